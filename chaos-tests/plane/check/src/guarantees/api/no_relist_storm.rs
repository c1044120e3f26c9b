//! Counts how often a client lists what it also watches, in a sliding window.

use std::collections::{BTreeMap, HashMap};

use fairlead_plane_history::{Role, Verb, Version};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, ms};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-57",
    name: "no-relist-storm",
    statement: "No informer lists more often in 10 s than the limit allows, whatever fails.",
    check,
};

const WINDOW_MS: u64 = 10_000;

fn check(run: &Run<'_>, found: &mut Findings) {
    let mut scopes = BTreeMap::<_, (bool, Vec<usize>)>::new();
    for call in run.calls.iter().filter(|call| matches!(call.request.verb, Verb::List | Verb::Watch)) {
        let (request, Some(incarnation)) = (call.request, run.incarnation(&call.request.client, call.pos)) else {
            continue;
        };
        if incarnation.info.role == Role::Informer || run.is_from_component(call) {
            let (is_watched, lists) =
                scopes.entry((&request.client, incarnation.start, request.scope(), &request.key.name)).or_default();
            *is_watched |= call.is_watch();
            if request.initial_events || !call.is_watch() && request.version != Version::Continue {
                lists.push(call.pos);
            }
        }
    }
    let mut informers = HashMap::<_, Vec<_>>::new();
    for informer in &run.informers {
        informers.entry((informer.client, informer.scope)).or_default().push(informer);
    }
    let mut most = 0;
    for ((client, _, scope, _), (_, lists)) in scopes.iter().filter(|(_, (is_watched, _))| *is_watched) {
        found.cases += lists.len() as u64;
        let informers = informers.get(&(client.as_str(), scope)).map_or(&[][..], Vec::as_slice);
        for (index, &pos) in lists.iter().enumerate() {
            let first = lists.partition_point(|&it| run.at(pos).saturating_sub(run.at(it)) > ms(WINDOW_MS));
            let count = (index + 1 - first) as u64;
            most = most.max(count);
            let sharing = || {
                informers
                    .iter()
                    .filter(|it| it.start < pos && it.steps.last().is_none_or(|last| last.0 > lists[first]))
                    .count()
            };
            if count > run.limits.relists && count > run.limits.relists.saturating_mul(sharing() as u64) {
                found.violation(
                    pos,
                    lists[first..index].iter().copied(),
                    format!("{client} listed {} {count} times in 10 s", scope.resource),
                );
                break;
            }
        }
    }
    if most > 0 {
        found.note(format!("most lists of one scope by one client in 10 s: {most}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn lists_must_back_off() {
        detects(&GUARANTEE, |h, bad| {
            for _ in 0..30 {
                h.list(Version::Latest, 1, &[]);
                h.watch(|_| {});
                h.wait(if bad { 100 } else { 1_000 });
            }
        });
    }

    #[test]
    fn live_lists_of_an_unwatched_scope_are_no_relists() {
        allows(&GUARANTEE, |h| (0..30).for_each(|_| h.list(Version::Latest, 1, &[])));
    }
}
