//! The store's members, their alarms, and charts of writes and syncs.

use std::collections::BTreeSet;

use fairlead_client::etcd::pb::StatusResponse;
use maud::{Markup, html};

use crate::chart;
use crate::problem::Result;
use crate::store::{Member, Metrics, Sample, revision};
use crate::ui::{self, Tone};
use crate::view::{REFRESH, View};

pub(super) async fn show(view: &View) -> Result<()> {
    let heading = ui::heading("Store", "Read from each member directly, with or without a quorum", html! {});
    view.layout(html! { (heading) (ui::region("store")) }).await;
    let members = || async {
        let store = view.store()?;
        let (members, voters) = store.members().await;
        Ok(render(&members, voters, &store.sample(&members)))
    };
    view.live("store", REFRESH, members).await;
    Ok(())
}

fn statuses(members: &[Member]) -> impl Iterator<Item = &StatusResponse> {
    members.iter().filter_map(|member| member.status.as_ref().ok())
}

/// The member that a majority of the voters name as their leader.
fn leader(members: &[Member], voters: usize) -> Option<&Member> {
    let followers = |member: &Member| {
        statuses(members).filter(|status| !status.is_learner && Some(status.leader) == member.id).count()
    };
    members.iter().find(|member| followers(member) > voters / 2)
}

fn render(members: &[Member], voters: usize, samples: &[Sample]) -> Markup {
    let (leader, responding) = (leader(members, voters), statuses(members).count());
    let metrics = || members.iter().filter_map(|member| member.metrics.as_ref().ok());
    let figure = |value: Option<f64>| value.map_or("–".to_owned(), |value| value.to_string());
    let most = |value: fn(&Metrics) -> f64| figure(metrics().map(value).reduce(f64::max));
    let sum = |value: fn(&Metrics) -> f64| figure(metrics().map(value).reduce(|a, b| a + b));
    let term = figure(statuses(members).map(|status| status.raft_term as f64).reduce(f64::max));
    let newest = figure(statuses(members).map(|status| revision(status) as f64).reduce(f64::max));
    let alarms: BTreeSet<_> =
        statuses(members).flat_map(|status| &status.errors).filter(|error| error.contains("alarm")).collect();
    let committed = statuses(members).map(|status| status.raft_index).max().unwrap_or(0);
    let rows = html! { @for member in members { (row(member, committed, samples.first())) } };
    let columns = ["Member", "Role", "Term", "Applied", "Lag", "Mean sync", "Size and quota", "Watchers", "Version"];
    html! {
        @if leader.is_none() {
            (ui::notice(Tone::Bad, "No quorum is visible", &format!("{responding} of {} members respond, and no majority names a leader.", members.len())))
        }
        @for alarm in &alarms { (ui::notice(Tone::Bad, "Alarm", alarm)) }
        div.tiles {
            div {
                (ui::tile("Leader", leader.map_or("none", |leader| &leader.name), Tone::Soft, &format!("term {term} · changes: {}", most(|each| each.leader_changes))))
            }
            div {
                (ui::tile("Members", &members.len().to_string(), if responding == members.len() { Tone::Ok } else { Tone::Bad }, &format!("{responding} responding")))
            }
            a href="/keys" { (ui::tile("Revision", &newest, Tone::Soft, &format!("{} keys", most(|each| each.keys)))) }
            div {
                (ui::tile("Watchers", &sum(|each| each.watchers), Tone::Soft, &format!("{} catching up", sum(|each| each.slow_watchers))))
            }
            div {
                (ui::tile("Alarms", &figure((responding > 0).then_some(alarms.len() as f64)), Tone::Soft, "for space or corruption"))
            }
        }
        (ui::card("Members", ui::table(&columns, rows, "No members.")))
        (charts(samples))
    }
}

fn row(member: &Member, committed: u64, first: Option<&Sample>) -> Markup {
    html! {
        tr {
            td title=[member.id.map(|id| format!("ID {id:x}"))] {
                b { (member.name) } @if member.name != member.url { br; small.soft { (member.url) } }
            }
            @match &member.status {
                Err(problem) => { td { (ui::pill(Tone::Bad, "Unreachable")) } td.text.soft colspan="7" { (problem.message) } },
                Ok(status) => {
                    @let (size, lag) = (status.db_size as f64, committed.saturating_sub(status.raft_applied_index));
                    td { (role(member, status)) } td { (status.raft_term) } td { (status.raft_applied_index) } td { (lag) span.soft { " entries" } }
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
                    td.soft { (status.version) }
                },
            }
        }
    }
}

fn role(member: &Member, status: &StatusResponse) -> Markup {
    match status.leader {
        0 => ui::pill(Tone::Warn, "No leader"),
        leader if Some(leader) == member.id => ui::pill(Tone::Lead, "Leader"),
        _ if status.is_learner => ui::pill(Tone::Soft, "Learner"),
        _ => ui::pill(Tone::Ok, "Follower"),
    }
}

fn charts(samples: &[Sample]) -> Markup {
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
