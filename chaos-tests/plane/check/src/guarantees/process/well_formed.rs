//! Finds records that contradict how histories are recorded. No checker can be trusted on such a history.

use std::collections::{HashMap, HashSet};

use fairlead_plane_history::{ContainerStep, Event, FaultStep, InformerStep, Phase, Side, Verb, WatchStep};

use crate::run::Run;

#[derive(Default)]
struct Exchange {
    verb: Verb,
    is_sent: bool,
    is_delivered: bool,
    is_streaming: bool,
}

/// The first such record, and what is wrong with it.
pub(super) fn first_flaw(run: &Run<'_>) -> Option<(usize, &'static str)> {
    let mut exchanges = HashMap::new();
    let mut informers = HashSet::new();
    let mut faults = HashSet::new();
    let mut containers = HashSet::new();
    let mut phase = None::<Phase>;
    let mut last_change = None;
    run.events().find_map(|(pos, _, event)| {
        let (is_right, problem) = match event {
            _ if !run.contents.is_empty()
                && objects(event) > run.contents.get(&pos).map_or(0, |it| it.objects.len()) =>
            {
                (false, "an object has no digest")
            }
            Event::Phase(next) => (phase.replace(*next) < Some(*next), "the phases are out of order"),
            Event::Restore(_) => return last_change.take().and(None),
            Event::Store(change) => {
                let this = (change.revision, &change.object.key);
                let is_right = last_change.replace(this) != Some(this) && [0, this.0].contains(&change.object.rv);
                (is_right, "a change is repeated or has two revisions")
            }
            Event::Request(it) if it.body.as_ref().is_some_and(|body| body.key != it.key) => {
                (false, "a request has two keys")
            }
            Event::Request(it) if it.verb == Verb::List && !it.key.name.is_empty() => (false, "a list has a name"),
            Event::Request(it) => {
                let exchange = Exchange { verb: it.verb, ..Exchange::default() };
                (exchanges.insert(it.id, exchange).is_none(), "two requests have one id")
            }
            Event::Response(it) => {
                let is_right = exchanges.get_mut(&it.id).is_some_and(|exchange| {
                    let is_second =
                        exchange.is_sent && it.side.is_sent() || exchange.is_delivered && it.side.is_delivered();
                    exchange.is_sent |= it.side.is_sent();
                    exchange.is_delivered |= it.side.is_delivered();
                    exchange.is_streaming = exchange.verb == Verb::Watch && it.is_success();
                    !is_second && (it.list.is_none() || matches!(exchange.verb, Verb::List | Verb::DeleteCollection))
                });
                (is_right, "a response has no such request")
            }
            Event::Watch(it) => {
                let goes_on = it.step != WatchStep::End || it.side == Side::Server;
                let was_open =
                    exchanges.get_mut(&it.id).is_some_and(|it| std::mem::replace(&mut it.is_streaming, goes_on));
                (was_open, "a watch step has no open watch")
            }
            Event::Informer(it) => match it.step {
                InformerStep::Start { .. } => (informers.insert(it.id), "an informer starts twice"),
                InformerStep::Stop => (informers.remove(&it.id), "an informer does not run"),
                _ => (informers.contains(&it.id), "an informer does not run"),
            },
            Event::Fault(it) => match it.step {
                FaultStep::Start { .. } => (faults.insert(it.id), "a fault starts twice"),
                _ => (faults.contains(&it.id), "a fault has no start"),
            },
            Event::Container(it) => {
                let is_new = containers.insert((&it.node, &it.pod, &it.uid, &it.name, it.attempt));
                (it.step == ContainerStep::Start || !is_new, "a container has no start")
            }
            _ => return None,
        };
        (!is_right).then_some((pos, problem))
    })
}

/// How many objects a record has whose content is checked.
fn objects(event: &Event) -> usize {
    match event {
        Event::Store(it) => usize::from(!it.deleted),
        Event::Response(it) => {
            it.list.iter().flat_map(|list| &list.items).chain(&it.object).filter(|it| it.rv > 0).count()
        }
        Event::Watch(it) => usize::from(it.side.is_sent() && matches!(it.step, WatchStep::Event(..))),
        Event::Informer(it) => match &it.step {
            InformerStep::Synced(items) | InformerStep::Snapshot(items) => items.len(),
            step => usize::from(!matches!(step, InformerStep::Start { .. } | InformerStep::Stop)),
        },
        _ => 0,
    }
}
