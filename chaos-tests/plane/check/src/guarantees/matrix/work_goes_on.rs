//! Times the work of every kind of client from the start of a fault that the cluster can do without, or from the end of another.

use std::collections::BTreeMap;

use fairlead_plane_history::{BAD_OBJECT, Cell, InformerStep, Role, WIDGETS};

use super::next_fault_at;
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, Version, ms, pod_facts, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-79",
    name: "work-goes-on",
    statement: "Behind a load balancer, controllers, schedulers, nodes, informers and clients work again within the \
                detection time after one member, apiserver or webhook fails, or after an outage ends.",
    check,
};

/// Something that a component or client has to do.
struct Work {
    /// The record that asks for it.
    pos: usize,
    /// `u64::MAX` if it was never done.
    done_at: u64,
    /// What is wrong until then.
    lack: String,
}

fn check(run: &Run<'_>, found: &mut Findings) {
    let mut all = None;
    for fault in &run.faults {
        let is_outage = match Cell::from_kind(fault.kind) {
            Some(cell) => cell.part.is_essential(),
            None if fault.kind == BAD_OBJECT => true,
            None => continue,
        };
        let (from, until, edge) = match is_outage {
            true => (fault.end_at, next_fault_at(run, fault), "ended"),
            false => (fault.at, fault.end_at, "began"),
        };
        let all = all.get_or_insert_with(|| [of_components(run), of_informers(run), of_probes(run)]);
        let mut longest = 0;
        let mut late = None;
        for work in all.iter().flatten().filter(|work| run.at(work.pos) < until && work.done_at > fault.at) {
            let asked_at = run.at(work.pos);
            let due = from.saturating_add(ms(run.limits.detect_ms));
            let due = due.max(asked_at.saturating_add(ms(run.limits.catch_up_ms)));
            // After an outage, the run waits for the work or its bound.
            if due <= until || is_outage && work.done_at <= until {
                found.case();
                longest = longest.max(work.done_at.min(run.final_at).saturating_sub(from.max(asked_at)));
                late = late.or((work.done_at > due).then_some((work, due)));
            }
        }
        if let Some((work, due)) = late {
            let summary = format!("{} after {} {edge}, {}", seconds(due - from), fault.kind, work.lack);
            found.violation(run.pos_at(due), [fault.pos, work.pos], summary);
        }
        found.note(format!("{}: work waited for up to {}", fault.kind, seconds(longest)));
    }
}

/// The ServiceAccount of a new namespace, the binding of a new pod, and the start of a bound one.
fn of_components(run: &Run<'_>) -> Vec<Work> {
    let works = run.changes().filter_map(|(epoch, version)| {
        let key = &version.object.key;
        let later = |is_done: fn(&Version<'_>) -> bool| epoch.after(version).find(|it| it.deleted || is_done(it));
        let (done, lack) = match key.resource.as_str() {
            "namespaces" if version.is_create() => {
                let mut accounts = epoch.since("serviceaccounts", version.revision);
                (accounts.find(|it| it.object.key.namespace == key.name), "had no ServiceAccount")
            }
            "pods" if version.is_create() => (later(|it| it.is_binding()), "was not scheduled"),
            "pods" if version.is_binding() => {
                (later(|it| pod_facts(it.object).is_some_and(|pod| pod.ready)), "was not started by its node")
            }
            _ => return None,
        };
        Some(Work { pos: version.pos, done_at: done.map_or(u64::MAX, |it| it.at), lack: format!("{key} {lack}") })
    });
    works.collect()
}

/// Each change has to reach a handler, or be overtaken by a later one. A failing webhook holds up the informers of Widgets.
fn of_informers(run: &Run<'_>) -> Vec<Work> {
    let mut works = Vec::new();
    for informer in run.informers.iter().filter(|informer| informer.scope.resource != WIDGETS) {
        let Some(selector) = &informer.selector else { continue };
        let handled = informer.steps.iter().filter_map(|&(pos, step)| match step {
            InformerStep::Add(item) | InformerStep::Update(item) | InformerStep::Delete(item) => Some((pos, item.rv)),
            _ => None,
        });
        let mut handled = handled.peekable();
        let changes = run.epoch_at(informer.start).since(&informer.scope.resource, 0);
        for version in changes.filter(|it| it.pos > informer.start && it.is_selected(selector)) {
            while handled.next_if(|&(_, rv)| rv < version.revision).is_some() {}
            let done_at = handled.peek().map_or(u64::MAX, |&(pos, _)| run.at(pos));
            let lack = format!("{} had not seen the change of {}", informer.client, version.object.key);
            works.push(Work { pos: version.pos, done_at, lack });
        }
    }
    works
}

/// Each write of a probe is followed by another.
fn of_probes(run: &Run<'_>) -> Vec<Work> {
    let mut works = Vec::<Work>::new();
    let mut last = BTreeMap::new();
    for call in run.calls.iter().filter(|call| call.request.verb.is_write() && call.is_accepted()) {
        let Some(reply) = call.sent.filter(|_| run.sender(call).is_some_and(|it| it.role == Role::Probe)) else {
            continue;
        };
        let client = &call.request.client;
        if let Some(previous) = last.insert(client, works.len()) {
            works[previous].done_at = reply.at;
        }
        works.push(Work { pos: reply.pos, done_at: u64::MAX, lack: format!("{client} could not write") });
    }
    works
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::{Facts, Key};

    use super::*;
    use crate::Status;
    use crate::script::*;

    fn create_namespace(h: &mut Script) {
        h.put(object("namespaces", "new", Facts::None));
    }

    fn create_account(h: &mut Script) {
        h.put(map("").edit(|it| it.key = Key::new("serviceaccounts", "new", "default")));
    }

    #[test]
    fn each_kind_of_work_is_timed_from_the_start_of_the_fault() {
        let kinds: [[fn(&mut Script); 2]; 5] = [
            [create_namespace, create_account],
            [|h| _ = h.put(pod("a")), |h| _ = h.put(pod("a").on("n1"))],
            [
                |h| _ = [h.put(pod("a")), h.put(pod("a").on("n1"))],
                |h| _ = h.put(pod("a").on("n1").with(|pod| pod.ready = true)),
            ],
            [
                |h| _ = h.put(map("a")),
                |h| h.informer(InformerStep::Add(fairlead_plane_history::Item { rv: h.revision, ..map("a").item() })),
            ],
            [
                |h| _ = h.write("probe", pod("p").edit(|it| it.key.resource = "secrets".into())),
                |h| {
                    h.write("probe", pod("p").edit(|it| it.key.resource = "secrets".into()));
                },
            ],
        ];
        for [ask, finish] in kinds {
            detects(&GUARANTEE, |h, bad| {
                h.start("probe", Role::Probe);
                h.start_informer();
                h.during("member-dead", "api", |h| {
                    h.wait(3_000);
                    ask(h);
                    h.wait(if bad { 8_000 } else { 6_000 });
                    finish(h);
                    h.wait(2_000);
                });
            });
        }
    }

    #[test]
    fn work_is_timed_from_the_end_of_an_outage() {
        detects(&GUARANTEE, |h, bad| {
            h.during("balancer-hung", "balancer", |h| {
                create_namespace(h);
                h.wait(60_000);
            });
            h.wait(if bad { 11_000 } else { 9_000 });
            create_account(h);
        });
    }

    #[test]
    fn fault_that_is_shorter_than_the_bound_proves_nothing() {
        let result = checked(&GUARANTEE, |h| {
            h.during("apiserver-hung", "api", |h| {
                create_namespace(h);
                create_account(h);
                h.wait(9_000);
            });
        });
        assert_eq!(result.status, Status::NotExercised);
    }
}
