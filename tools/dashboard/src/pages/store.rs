//! The store's members, their alarms, and charts of writes and syncs.

use fairlead_store_health::{Health, Quorum};
use maud::{Html, html};

use crate::problem::{Cause, Result};
use crate::store::observer::{count, statuses};
use crate::store::{Member, Metrics, Observation, Role, STATUS_INTERVAL, Sample};
use crate::ui::{self, Tone};
use crate::view::View;
use crate::{chart, vitals};

pub(super) async fn show(view: &View) -> Result<()> {
    let heading = ui::heading("Store", "Read from each member directly, with or without a quorum", html! {});
    view.layout(html! { (heading) (ui::region("store")) }).await;
    loop {
        match view.store() {
            Ok(store) => {
                if let Some(seen) = view.vitals.store.observation(store) {
                    view.set("store", Ok(render(&seen, &store.sample(&seen.members)))).await;
                }
            }
            Err(problem) => view.set("store", Err(problem)).await,
        }
        tokio::time::sleep(STATUS_INTERVAL / 2).await;
    }
}

fn notices(Observation { members, quorum }: &Observation, health: &Health) -> Html {
    let refusal =
        members.iter().filter(|member| member.state().is_some()).find_map(|member| member.status.as_ref().err());
    html! {
        (vitals::alert(health, &health.cause(), false))
        @match quorum {
            Quorum::Present if !members.iter().all(Member::responds) => {
                (ui::notice(Tone::Warn, "The store has a quorum", &format!("{}. The rest are down, or cannot be reached from here.", count(members))))
            },
            Quorum::Unknown(reason) => (ui::notice(Tone::Warn, "Quorum not checked", &format!("{reason}."))),
            _ => {},
        }
        @if let Some(problem) = refusal {
            @let hint = if problem.cause == Cause::Unavailable { " A login with --user needs a quorum." } else { "" };
            (ui::notice(Tone::Soft, "Read from /metrics", &format!("Terms and alarms need a member's status: {}.{hint}", problem.message)))
        }
    }
}

fn render(seen: &Observation, samples: &[Sample]) -> Html {
    let (members, health) = (&seen.members[..], seen.health());
    let responding = members.iter().filter(|member| member.responds()).count();
    let current = seen.leader();
    let leader = match seen.quorum {
        Quorum::Lost(_) => "none",
        _ => current.map_or("not known", |leader| &leader.name),
    };
    let states = || members.iter().filter_map(Member::state);
    let metrics = || members.iter().filter_map(|member| member.metrics.as_ref().ok());
    let figure = |value: Option<f64>| value.map_or("–".to_owned(), |value| value.to_string());
    let most = |value: fn(&Metrics) -> f64| figure(metrics().map(value).reduce(f64::max));
    let sum = |value: fn(&Metrics) -> f64| figure(metrics().map(value).reduce(|a, b| a + b));
    let term = figure(statuses(members).map(|status| status.raft_term as f64).reduce(f64::max));
    let newest = figure(states().map(|state| state.revision as f64).reduce(f64::max));
    let (writes, tone) = match health {
        Health::Writable => ("Accepted", Tone::Ok),
        Health::Unchecked(_) => ("Not checked", Tone::Soft),
        Health::Refusing(_) => ("Refused", Tone::Bad),
        Health::NoQuorum(_) => ("Failing", Tone::Bad),
    };
    let committed = states().map(|state| state.committed).max().unwrap_or(0);
    let rows = html! { @for member in members { (row(member, current, committed, samples.first())) } };
    let columns = ["Member", "Role", "Term", "Applied", "Lag", "Mean sync", "Size and quota", "Watchers", "Version"];
    html! {
        (notices(seen, &health))
        div.tiles {
            div {
                (ui::tile("Leader", leader, Tone::Soft, &format!("term {term} · changes: {}", most(|each| each.leader_changes))))
            }
            div {
                (ui::tile("Members", &members.len().to_string(), if responding == members.len() { Tone::Ok } else { Tone::Bad }, &format!("{responding} responding")))
            }
            a href="/keys" { (ui::tile("Revision", &newest, Tone::Soft, &format!("{} keys", most(|each| each.keys)))) }
            div {
                (ui::tile("Watchers", &sum(|each| each.watchers), Tone::Soft, &format!("{} catching up", sum(|each| each.slow_watchers))))
            }
            div {
                (ui::tile("Writes", writes, tone, "by the quorum and the alarms"))
            }
        }
        (ui::card("Members", ui::table(&columns, rows, "No members.")))
        (charts(samples))
    }
}

fn row(member: &Member, leader: Option<&Member>, committed: u64, first: Option<&Sample>) -> Html {
    html! {
        tr {
            td title=[member.id.map(|id| format!("ID {id:x}"))] {
                b { (member.name) } @if member.name != member.url { br; small.soft { (member.url) } }
            }
            @match member.state() {
                None => {
                    td { @if member.responds() { (ui::pill(Tone::Soft, "Not permitted")) } @else { (ui::pill(Tone::Bad, "Unreachable")) } }
                    td.text.soft colspan="7" { @if let Err(problem) = &member.status { (problem.message) } }
                },
                Some(state) => {
                    @let (size, lag, status) = (state.size, committed.saturating_sub(state.applied), member.status.as_ref());
                    @let is_deposed = state.role == Role::Leader && leader.is_some_and(|leader| leader.id != member.id);
                    td { @if is_deposed { (ui::pill(Tone::Warn, "Former leader")) } @else { (role(state.role)) } }
                    td { @if let Ok(status) = status { (status.raft_term) } @else { "–" } }
                    td { (state.applied) } td { (lag) span.soft { " entries" } }
                    @match &member.metrics {
                        Ok(metrics) => {
                            @let recent = metrics.sync_latency(first.and_then(|first| first.metrics.get(&member.url)));
                            td { (recent.or(metrics.sync_latency(None)).map_or("–".to_owned(), ui::seconds)) }
                            td {
                                (ui::meter(size, metrics.quota, &format!("{} of {}", ui::bytes(size), ui::bytes(metrics.quota.max(0.0)))))
                            }
                            td { (metrics.watchers) }
                        },
                        Err(problem) => { td { "–" } td.text colspan="2" { (ui::bytes(size)) br; small.soft { (problem.message) } } },
                    }
                    td.soft { (status.map_or("–", |status| &status.version)) }
                },
            }
        }
    }
}

fn role(role: Role) -> Html {
    match role {
        Role::Leaderless => ui::pill(Tone::Warn, "No leader"),
        Role::Leader => ui::pill(Tone::Lead, "Leader"),
        Role::Learner => ui::pill(Tone::Soft, "Learner"),
        Role::Follower => ui::pill(Tone::Ok, "Follower"),
    }
}

fn charts(samples: &[Sample]) -> Html {
    let (mut writes, mut syncs) = (Vec::new(), Vec::new());
    for (before, after) in samples.iter().zip(samples.iter().skip(1)) {
        writes
            .push((after.at, (after.revision - before.revision).max(0) as f64 / (after.at - before.at).as_secs_f64()));
        let latencies = after.metrics.iter().filter_map(|(url, metrics)| metrics.sync_latency(before.metrics.get(url)));
        syncs.extend(latencies.reduce(f64::max).map(|slowest| (after.at, slowest)));
    }
    html! {
        div.columns {
            (ui::card("Writes", chart::area(Tone::Lead, &writes, |rate| format!("{rate:.1}"), "revisions per second")))
            (ui::card("Log sync", chart::area(Tone::Ok, &syncs, ui::seconds, "on the slowest member")))
        }
    }
}
