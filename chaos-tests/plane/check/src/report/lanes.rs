//! The timeline of the page: one lane for each fault kind, process and Lease.
//!
//! Activity is summed into a fixed number of columns, so that a lane's size does not depend on the traffic.

use std::collections::BTreeMap;

use fairlead_plane_history::{Event, Role};
use maud::{Html, html};

use super::duration;
use crate::Report;
use crate::guarantees::{executions, identities, is_contested, lease_facts};
use crate::run::{Run, seconds};

const COLUMNS: usize = 250;
/// The most process lanes in one group.
const LANES_MAX: usize = 24;

const GROUPS: [(&str, &[Role]); 7] = [
    ("Store", &[Role::Store]),
    ("Apiservers", &[Role::Apiserver]),
    ("Electors", &[Role::Elector]),
    ("Controllers", &[Role::Controller]),
    ("Schedulers", &[Role::Scheduler]),
    ("Nodes", &[Role::Node]),
    ("Clients", &[Role::Probe, Role::Informer, Role::Workload]),
];

/// The shapes of one lane, on a canvas of `COLUMNS` by 10.
#[derive(Clone)]
struct Lane {
    duration: u64,
    /// Successes and failures in each column.
    activity: Vec<(u32, u32)>,
    shapes: Vec<Html>,
}

impl Lane {
    fn new(duration: u64) -> Lane {
        Lane { duration: duration.max(1), activity: vec![(0, 0); COLUMNS], shapes: Vec::new() }
    }

    fn x(&self, at: u64) -> f64 {
        at.min(self.duration) as f64 / self.duration as f64 * COLUMNS as f64
    }

    fn count(&mut self, at: u64, is_ok: bool) {
        let column = (self.x(at) as usize).min(COLUMNS - 1);
        let (ok, failed) = &mut self.activity[column];
        *if is_ok { ok } else { failed } += 1;
    }

    fn bar(&mut self, from: u64, to: u64, class: &str, height: u8, title: &str) {
        let x = self.x(from).min(COLUMNS as f64 - 0.5);
        let width = (self.x(to) - self.x(from)).max(0.5);
        self.shapes.push(html! {
            rect.(class) x=(format!("{x:.2}")) width=(format!("{width:.2}")) height=(height) { title { (title) } }
        });
    }

    fn render(&self, name: &str) -> Html {
        let most = self.activity.iter().map(|(ok, failed)| ok + failed).max().unwrap_or(0).max(1);
        let mut good = String::new();
        let mut bad = String::new();
        for (x, &(ok, failed)) in self.activity.iter().enumerate().filter(|(_, it)| **it != (0, 0)) {
            // The square root keeps light traffic visible beside a burst.
            let height = 1.0 + 6.0 * (f64::from(ok + failed) / f64::from(most)).sqrt();
            good += &format!("M{x} 10h1v-{height:.1}h-1z");
            if failed > 0 {
                bad += &format!("M{x} 10h1v-{:.1}h-1z", (height * f64::from(failed) / f64::from(ok + failed)).max(1.0));
            }
        }
        html! { div.row {
            div.key { (name) }
            svg.lane role="img" aria-label=(name) viewBox={ "0 0 " (COLUMNS) " 10" } preserveAspectRatio="none" {
                path.f-ok d=(good) {} path.f-bad d=(bad) {} @for shape in &self.shapes { (shape) }
            }
        } }
    }
}

pub(super) fn timeline(run: &Run<'_>, report: &Report) -> Html {
    let empty = Lane::new(duration(run.history));
    let mut violations = empty.clone();
    for violation in report.results.iter().flat_map(|result| &result.violations) {
        let at = run.at(violation.line.saturating_sub(2));
        violations.bar(at, at, "f-bad", 10, &violation.summary);
    }
    let mut faults = BTreeMap::new();
    for fault in &run.faults {
        let (class, witness) = if fault.witnesses.is_empty() {
            ("f-unk", "no witness".to_owned())
        } else {
            ("f-warn", fault.witnesses.join("; "))
        };
        let title = format!("{} on {}: {witness}", fault.kind, fault.targets.join(", "));
        faults.entry(fault.kind).or_insert_with(|| empty.clone()).bar(fault.at, fault.end_at, class, 10, &title);
    }
    let processes = processes(run, &empty);
    let containers = containers(run, &empty);
    html! {
        h2 { "Timeline" }
        p.legend { @for (class, meaning) in LEGEND { i.(class) {} (meaning) } ". Point at a bar for details." }
        (axis(&empty))
        (phases(run, &empty))
        @if !violations.shapes.is_empty() { (violations.render("violations")) }
        @if !faults.is_empty() { h3.group { "Faults" } }
        @for (kind, lane) in &faults { (lane.render(kind)) }
        @for (title, roles) in GROUPS {
            @let names = process_names(run, roles);
            @let is_store = roles == [Role::Store];
            @if is_store || !names.is_empty() { h3.group { (title) } }
            @if is_store { (revisions(run, &empty)) }
            @for name in names.iter().take(LANES_MAX) {
                @if let Some(lane) = processes.get(name) { (lane.render(name)) }
                @if let Some(lane) = containers.get(name) { (lane.render("containers")) }
            }
            @if names.len() > LANES_MAX { p.soft { "And " (names.len() - LANES_MAX) " more." } }
        }
        (axis(&empty))
    }
}

const LEGEND: [(&str, &str); 7] = [
    ("f-ok", "requests, revisions or running containers"),
    ("f-bad", "failed requests"),
    ("f-lead", "holds the Lease"),
    ("f-warn", "fault"),
    ("f-unk", "fault without a witness"),
    ("f-pause", "paused"),
    ("f-soft", "down"),
];

fn process_names<'a>(run: &Run<'a>, roles: &[Role]) -> Vec<&'a str> {
    let processes = run
        .processes
        .iter()
        .filter(|(_, log)| log.incarnations.last().is_some_and(|incarnation| roles.contains(&incarnation.info.role)));
    processes.map(|(name, _)| *name).collect()
}

fn axis(lane: &Lane) -> Html {
    html! { div.axis { span {} div { @for tick in 0..=4 { span { (seconds(lane.duration / 4 * tick)) } } } } }
}

fn phases(run: &Run<'_>, lane: &Lane) -> Html {
    html! { div.row {
        div.key { "phase" }
        div.strip { @for (_, at, event) in run.events() { @if let Event::Phase(phase) = event {
            span style=(format!("left:{:.2}%", lane.x(at) * 100.0 / COLUMNS as f64)) { (format!("{phase:?}")) }
        } } }
    } }
}

fn revisions(run: &Run<'_>, empty: &Lane) -> Html {
    let mut lane = empty.clone();
    for (_, at, event) in run.events() {
        match event {
            Event::Store(_) => lane.count(at, true),
            Event::Restore(restore) => {
                lane.bar(at, at, "f-warn", 10, &format!("restored to revision {}", restore.revision))
            }
            _ => {}
        }
    }
    lane.render("revisions")
}

/// For each process: the requests that it sent or served, when it was down or paused, and its terms.
fn processes<'a>(run: &'a Run<'a>, empty: &Lane) -> BTreeMap<&'a str, Lane> {
    let mut lanes = BTreeMap::new();
    for (&name, log) in &run.processes {
        let mut lane = empty.clone();
        let mut down_since = 0;
        for incarnation in &log.incarnations {
            lane.bar(down_since, run.at(incarnation.start), "f-soft", 10, "down");
            incarnation.pauses.iter().for_each(|&(from, to)| {
                lane.bar(run.at(from), run.at(to.min(incarnation.end)), "f-pause", 10, "paused")
            });
            down_since = run.at(incarnation.end);
        }
        if down_since < lane.duration {
            lane.bar(down_since, u64::MAX, "f-soft", 10, "down");
        }
        lanes.insert(name, lane);
    }
    for call in &run.calls {
        for (name, reply) in [(&call.request.server, call.sent), (&call.request.client, call.delivered)] {
            if let Some((lane, reply)) = lanes.get_mut(name.as_str()).zip(reply) {
                lane.count(reply.at, !matches!(reply.response.code, 0 | 410 | 429 | 500..));
            }
        }
    }
    let identities = identities(run);
    for epoch in &run.epochs {
        for version in
            epoch.since("leases", 0).filter(|it| !it.deleted && it.old.and_then(lease_facts) != lease_facts(it.object))
        {
            let Some(lease) = lease_facts(version.object).filter(|_| is_contested(run, &version.object.key)) else {
                continue;
            };
            let end = epoch
                .after(version)
                .find(|it| it.deleted || lease_facts(it.object) != Some(lease))
                .map_or(epoch.end_at, |it| it.at);
            if let Some(lane) = identities
                .get(lease.holder.as_str())
                .and_then(|name| lanes.get_mut(name))
                .filter(|_| end > epoch.start_at)
            {
                lane.bar(
                    version.at.max(epoch.start_at),
                    end,
                    "f-lead",
                    3,
                    &format!("holds {} in epoch {}", version.object.key, lease.transitions),
                );
            }
        }
    }
    lanes
}

/// For each node: how many containers run.
fn containers<'a>(run: &Run<'a>, empty: &Lane) -> BTreeMap<&'a str, Lane> {
    let mut lanes = BTreeMap::new();
    for execution in executions(run).iter().filter(|it| !it.is_sandbox()) {
        let lane = lanes.entry(execution.container.node.as_str()).or_insert_with(|| empty.clone());
        let [from, to] = [execution.start, execution.stop].map(|pos| (lane.x(run.at(pos)) as usize).min(COLUMNS - 1));
        lane.activity[from..=to.max(from)].iter_mut().for_each(|(running, _)| *running += 1);
    }
    lanes
}
