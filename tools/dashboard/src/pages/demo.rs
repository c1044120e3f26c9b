//! The demo's processes and links, the buttons that inject faults, and the timeline of leaders and writes.

use std::time::{Duration, Instant};

use maud::{Html, html};

use crate::demo::{Moment, Process, State};
use crate::problem::{Cause, Result};
use crate::ui::{self, Tone};
use crate::view::View;
use crate::{Snapshot, Tier, chart, lock, vitals};

const REFRESH: Duration = Duration::from_millis(400);
const WIDTH: f64 = 860.0;
const BOX: (f64, f64) = (106.0, 50.0);
const PER_ROW: usize = 7;

pub(super) async fn show(view: &View) -> Result<()> {
    let demo =
        view.settings.demo.as_ref().ok_or_else(|| Cause::NotConfigured.with("This page is part of fairlead demo."))?;
    let heading = ui::heading("Demo", "Break the cluster, and watch it recover", ui::region("controls"));
    view.layout(html! { form method="post" { (heading) div #result data-keep {} (ui::region("demo")) } }).await;
    tokio::join!(
        view.live("controls", REFRESH, || std::future::ready(Ok(controls(&lock(&demo.state).current)))),
        view.live("demo", REFRESH, || std::future::ready(Ok(render(&lock(&demo.state))))),
    );
    Ok(())
}

fn button(label: &str, command: &str) -> Html {
    html! { button name="command" value=(command) title=(command) { (label) } }
}

fn controls(snapshot: &Snapshot) -> Html {
    html! {
        div.tools {
            @if snapshot.writes.is_some() { (button("Stop writing", "workload off")) } @else { (button("Start writing", "workload on")) }
            (button("Kill the leader", "kill leader")) (button("Heal all links", "heal"))
        }
    }
}

fn tier_name(tier: Tier) -> &'static str {
    match tier {
        Tier::Store => "store",
        Tier::Apiserver => "apiserver",
        Tier::Controllers => "controllers",
        Tier::Scheduler => "scheduler",
        Tier::Node => "node",
    }
}

fn condition(process: &Process) -> (Tone, &'static str) {
    match process.state {
        "running" if process.is_leader => (Tone::Lead, "leader"),
        "running" => (Tone::Ok, "running"),
        "stopped" => (Tone::Bad, "stopped"),
        other => (Tone::Warn, other),
    }
}

fn render(state: &State) -> Html {
    let processes = html! {
        ul.feed.processes { @for process in &state.current.processes {
            @let (name, (tone, word)) = (&process.name, condition(process));
            li {
                div { b { (name) } " " (ui::pill(tone, word)) }
                div.tools {
                    @let verbs: &[&str] = match process.state {
                        "stopped" => &["Restart"], "paused" => &["Kill", "Resume", "Partition"], _ => &["Kill", "Pause", "Partition"]
                    };
                    @for verb in verbs { (button(verb, &format!("{} {name}", verb.to_lowercase()))) }
                }
            }
        } }
    };
    let messages = html! {
        @if state.messages.is_empty() { (ui::empty("Nothing has happened yet.")) }
        ul.feed {
            @for (is_ok, what, details) in &state.messages {
                li { div { (ui::pill(if *is_ok { Tone::Soft } else { Tone::Bad }, what)) " " (details) } }
            }
        }
    };
    html! {
        @match &state.current.verdict {
            Some((health, verdict)) if health.is_failing() => (vitals::alert(health, verdict, true)),
            Some((health, verdict)) => (ui::notice(Tone::Ok, health.title(), verdict)),
            None => {},
        }
        div.columns.aside {
            div { (ui::card("", topology(&state.current))) (ui::card("Leaders and writes", timeline(state))) }
            (ui::card("Processes", processes))
        }
        (ui::card("What happened", messages))
    }
}

/// The centre of each process: the members in a triangle, the apiservers below, then their clients.
fn positions(processes: &[Process]) -> Vec<(f64, f64)> {
    let level = |process: &Process| [Tier::Store, Tier::Apiserver].iter().position(|tier| *tier == process.tier);
    let place = |(index, process): (usize, &Process)| {
        let peers = |among: &[Process]| among.iter().filter(|other| level(other) == level(process)).count();
        let (rank, count) = (peers(&processes[..index]), peers(processes).min(PER_ROW));
        let (pitch, y) = match process.tier {
            Tier::Store => (250.0, if rank % 2 == 1 { 45.0 } else { 105.0 }),
            Tier::Apiserver => (250.0, 220.0),
            _ => (119.0, 350.0 + 70.0 * (rank / PER_ROW) as f64),
        };
        (WIDTH / 2.0 + pitch * ((rank % PER_ROW) as f64 - (count - 1) as f64 / 2.0), y)
    };
    processes.iter().enumerate().map(place).collect()
}

fn topology(snapshot: &Snapshot) -> Html {
    let placed: Vec<_> = snapshot.processes.iter().zip(positions(&snapshot.processes)).collect();
    let find = |name: &str| placed.iter().find(|(process, _)| process.name == name);
    let height = placed.iter().map(|(_, (_, y))| *y).fold(0.0, f64::max) + 45.0;
    html! {
        div.wide { svg.topology viewBox={ "0 0 " (WIDTH) " " (height) } role="img" aria-label="The processes and their links" {
            @for (from, to, is_cut) in &snapshot.links { @if let Some((&(a, (x1, y1)), &(b, (x2, y2)))) = find(from).zip(find(to)) {
                @let (top, bottom) = (y1 - BOX.1 / 2.0, y2 + BOX.1 / 2.0);
                @let curve = format!("M{x1} {top}C{x1} {0} {x2} {0} {x2} {bottom}", (top + bottom) / 2.0);
                path.peer[a.tier == b.tier].cut[*is_cut].idle[a.state != "running" || b.state != "running"]
                    d=(if a.tier == b.tier { format!("M{x1} {y1}L{x2} {y2}") } else { curve }) { title { (from) " – " (to) } }
            } }
            @for (process, (x, y)) in &placed {
                @let (tone, word) = condition(process);
                g.(tone) transform={ "translate(" (x - BOX.0 / 2.0) " " (y - BOX.1 / 2.0) ")" } {
                    rect width=(BOX.0) height=(BOX.1) rx="9" {}
                    text.name x="11" y="21" { (process.name) }
                    text.state x=(BOX.0 - 10.0) y="21" { (word) }
                    text x="11" y="39" { (tier_name(process.tier)) }
                }
            }
        } }
    }
}

fn timeline(state: &State) -> Html {
    let (moments, processes): (Vec<&Moment>, _) = (state.timeline.iter().collect(), &state.current.processes);
    let window = chart::window(moments.first().map_or_else(Instant::now, |first| first.since));
    let x = |at: Instant| 100.0 * (1.0 - at.elapsed().as_secs_f64() / window);
    let percent = |value: f64| format!("{value:.2}%");
    let bars = |tone: Tone, count: fn(&Moment) -> u64| {
        let rate = |moment: &Moment| count(moment) as f64 / (moment.until - moment.since).as_secs_f64().max(0.1);
        let peak = moments.iter().map(|moment| rate(moment)).fold(0.0, f64::max);
        let bar = |moment: &&Moment| {
            format!("M{:.2} 100V{:.0}H{:.2}V100", x(moment.since), 90.0 - 85.0 * rate(moment) / peak, x(moment.until))
        };
        let path: String = moments.iter().filter(|moment| count(moment) > 0).map(bar).collect();
        html! { svg.bars.(tone) viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true" { path d=(path) {} } }
    };
    html! {
        div.timeline {
            @for tier in [Tier::Store, Tier::Controllers, Tier::Scheduler] { @if processes.iter().any(|process| process.tier == tier) {
                @let leader = |moment: &Moment| moment.leaders.iter().copied().find(|index| processes.get(*index).is_some_and(|process| process.tier == tier));
                span { (tier_name(tier)) }
                svg { @for term in moments.chunk_by(|a, b| leader(a) == leader(b)) { @if let Some(index) = leader(term[0]) {
                    @let (start, end) = (x(term[0].since), x(term[term.len() - 1].until));
                    svg class={ "c" (index % 3) } x=(percent(start)) width=(percent((end - start).max(0.0))) {
                        rect width="100%" height="100%" {} text x="6" y="15" { (processes[index].name) }
                    }
                } } }
            } }
            span { (moments.iter().map(|moment| moment.succeeded).sum::<u64>()) " writes" } (bars(Tone::Ok, |moment| moment.succeeded))
            span { (moments.iter().map(|moment| moment.failed).sum::<u64>()) " failed" } (bars(Tone::Bad, |moment| moment.failed))
            (chart::time_axis(window))
        }
    }
}
