//! Gives each change in the store to a request that may have made it.
//!
//! A request that was rejected, was a dry run or was never forwarded explains nothing. One with an unknown outcome explains
//! one later change. Of several candidates the least versatile is used up, so that the others remain for later changes.

use std::collections::HashMap;

use fairlead_plane_history::{Key, Phase, Verb};

use crate::Guarantee;
use crate::findings::Findings;
use crate::guarantees::is_marking;
use crate::run::{Call, Epoch, KeyRef, Run, Selector, Version, key_ref};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-55",
    name: "changes-are-requested",
    statement: "Every change in the store was asked for by a request that was not rejected, and no request takes \
                effect twice.",
    check,
};

/// A write that may have an effect left.
struct OpenWrite<'a> {
    call: &'a Call<'a>,
    /// The object that a delete has begun to remove. It may take several changes for that.
    removes: Option<&'a str>,
}

fn check(run: &Run<'_>, found: &mut Findings) {
    let mut open = HashMap::<KeyRef<'_>, Vec<OpenWrite<'_>>>::new();
    let mut rejected = HashMap::new();
    let mut writes = run.calls.iter().filter(|call| call.request.verb.is_write()).peekable();
    let mut flips: Vec<usize> = run.faults.iter().filter(|it| it.kind == "flip-owner").map(|it| it.pos).collect();
    let setup_ends = run.phase(Phase::Faults).unwrap_or(usize::MAX);
    for (epoch, version) in run.changes() {
        while let Some(call) = writes.next_if(|call| call.pos < version.known) {
            match may_have_effect(call) {
                true => open.entry(call.target()).or_default().push(OpenWrite { call, removes: None }),
                false => drop(rejected.insert(call.target(), call)),
            }
        }
        let key = key_ref(&version.object.key);
        let namespace = version.object.key.namespace.as_str();
        if is_the_apiservers(epoch, version) {
            continue;
        }
        let mut explain = |key| open.get_mut(&key).is_some_and(|open| use_one(open, epoch, version));
        if explain(key) || explain((key.0, namespace, "")) {
            found.case();
            continue;
        }
        if follows_its_service(epoch, version) {
            continue;
        }
        // The harness prepares some objects without the proxy, and one fault writes to the store itself.
        // A history that begins in a running cluster may record an update before the object that it updates.
        let presupposes = |it: &OpenWrite<'_>| it.call.request.verb != Verb::Create && epoch.prev(version).is_none();
        let is_unrequested = open.get(&key).is_none_or(|open| !open.is_empty() && open.iter().all(presupposes))
            && !rejected.contains_key(&key);
        // In a cluster of the user's, other clients have objects of their own.
        if is_unrequested && (version.known < setup_ends || run.is_external()) {
            continue;
        }
        let changes_owners = version.old.is_some_and(|old| old.owners != version.object.owners);
        if changes_owners && flips.first().is_some_and(|&pos| pos < version.pos) {
            flips.remove(0);
            continue;
        }
        let suspect = rejected.get(&key).or(rejected.get(&(key.0, namespace, "")));
        let causes = suspect.into_iter().flat_map(|call| [call.pos, call.delivered.map_or(call.pos, |it| it.pos)]);
        let key = &version.object.key;
        let revision = version.revision;
        found.violation(version.pos, causes, format!("no request explains the change of {key} at revision {revision}"));
    }
}

fn may_have_effect(call: &Call<'_>) -> bool {
    !call.request.dry_run
        && match call.sent.map(|reply| reply.response.code) {
            // It may have marked its object before another request removed that, or removed some of many.
            Some(404 | 409) => call.is_removal(),
            Some(code) => !(300..500).contains(&code),
            // The proxy has responded in the apiserver's place.
            None => call.delivered.is_none_or(|reply| reply.response.code == 0),
        }
}

/// Whether the apiserver makes such a change by itself, or as a side effect of a request for another object.
fn is_the_apiservers(epoch: &Epoch<'_>, version: &Version<'_>) -> bool {
    let Key { resource, namespace, name } = &version.object.key;
    match resource.as_str() {
        "apiservices" | "customresourcedefinitions" | "flowschemas" | "ipaddresses" | "servicecidrs" => true,
        "prioritylevelconfigurations" => true,
        "poddisruptionbudgets" | "resourcequotas" => version.old.is_some() && !version.deleted,
        "clusterroles" | "clusterrolebindings" | "roles" | "rolebindings" => {
            version.object.labels.contains_key("kubernetes.io/bootstrapping")
        }
        "services" | "endpoints" | "endpointslices" => namespace == "default" && name == "kubernetes",
        "leases" if is_marking(version) => true,
        "configmaps" | "leases" => namespace == "kube-system" && name.contains("apiserver-"),
        "events" => version.deleted || name.starts_with("kubernetes."),
        custom => epoch
            .version_at(("customresourcedefinitions", "", custom), version.revision)
            .is_some_and(|definition| definition.object.deleted_at.is_some()),
    }
}

/// Whether it removes the Endpoints of a deleted Service, as the apiserver does after such a delete.
fn follows_its_service(epoch: &Epoch<'_>, version: &Version<'_>) -> bool {
    let (resource, namespace, name) = key_ref(&version.object.key);
    resource == "endpoints"
        && version.deleted
        && epoch.version_at(("services", namespace, name), version.revision).is_some_and(|service| service.deleted)
}

fn use_one<'a>(open: &mut Vec<OpenWrite<'a>>, epoch: &Epoch<'_>, version: &Version<'a>) -> bool {
    let is_over = |call: &Call<'_>| call.sent.is_some_and(|it| it.response.code < 500 && it.pos < version.not_before);
    open.retain(|it| !is_over(it.call));
    let deadline = |call: &Call<'_>| call.sent.map_or(usize::MAX, |reply| reply.pos);
    let ranked =
        open.iter().enumerate().filter_map(|(index, it)| Some((rank(it, epoch, version)?, deadline(it.call), index)));
    let is_contested = ranked.clone().count() > 1;
    let Some((.., index)) = ranked.min() else { return false };
    // The write that removes the last finalizer returns the version before the removal, which another may have made.
    let is_finalized = !version.object.finalizers.is_empty() && epoch.next(version).is_some_and(|next| next.deleted);
    match open[index].call {
        call if call.request.verb == Verb::DeleteCollection => {}
        call if call.is_removal() && !version.deleted => open[index].removes = Some(&version.object.uid),
        _ if is_contested && is_finalized => {}
        _ => drop(open.remove(index)),
    }
    true
}

/// `None` if the request cannot have made the change. Lower if it can have made fewer others.
fn rank(open: &OpenWrite<'_>, epoch: &Epoch<'_>, version: &Version<'_>) -> Option<u8> {
    let call = open.call;
    let object = version.object;
    let request = call.request;
    let before = epoch.prev(version).map(|it| it.revision);
    let returned = call.sent.filter(|_| call.is_accepted()).and_then(|reply| reply.response.object.as_ref());
    let uids = [request.if_uid.as_str(), open.removes.unwrap_or_default(), returned.map_or("", |it| &it.uid)];
    let is_conditional = request.if_rv.is_some_and(|rv| rv > 0) && open.removes.is_none() && !version.is_create();
    if uids.iter().any(|uid| !uid.is_empty() && *uid != object.uid) || is_conditional && request.if_rv != before {
        return None;
    }
    let is_rejected = call.sent.is_some_and(|reply| (400..500).contains(&reply.response.code));
    let may_have_rival = |responded: usize| {
        epoch.next(version).map_or(responded >= epoch.complete_before, |next| next.not_before <= responded)
    };
    let fits = match (request.verb, request.subresource.as_str()) {
        _ if call.is_removal() && !keeps_finalizers(version) => false,
        (Verb::DeleteCollection, _) => {
            (version.deleted || object.deleted_at.is_some())
                && Selector::of_request(request).is_none_or(|selector| selector.matches(object))
        }
        _ if is_rejected && version.deleted => false,
        // Only another change of the object fails a delete that has marked it.
        _ if is_rejected && !call.sent.is_some_and(|reply| may_have_rival(reply.pos)) => false,
        (Verb::Delete, _) => version.deleted || object.deleted_at.is_some(),
        (Verb::Create, "eviction") => !version.is_create(),
        (Verb::Create, "binding") => version.is_binding(),
        (Verb::Create, subresource) => subresource.is_empty() && version.is_create(),
        // No update sets the deletion timestamp.
        _ if object.deleted_at.is_some() && version.old.is_some_and(|old| old.deleted_at.is_none()) => false,
        // Without its last finalizer, a terminating object is removed.
        _ => !version.deleted || object.deleted_at.is_some(),
    };
    match returned.map(|item| item.rv).filter(|&rv| rv > 0 && !call.is_removal()) {
        _ if !fits => None,
        Some(rv) => (rv == version.revision || version.deleted && Some(rv) == before).then_some(0),
        None if is_conditional && !is_rejected => Some(1),
        None if call.is_accepted() || is_rejected => Some(2),
        None if uids.iter().any(|uid| !uid.is_empty()) => Some(3),
        None if request.verb == Verb::Create => Some(4),
        None => Some(5),
    }
}

/// A delete may drop the garbage collector's finalizers, and no others. A removed object counts as having none.
fn keeps_finalizers(version: &Version<'_>) -> bool {
    let mut before = version.old.into_iter().flat_map(|old| &old.finalizers);
    let is_kept = |finalizer| !version.deleted && version.object.finalizers.contains(finalizer);
    before.all(|it| is_kept(it) || matches!(it.as_str(), "orphan" | "foregroundDeletion"))
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::{Phase, Side};

    use super::*;
    use crate::script::*;

    #[test]
    fn only_a_write_that_may_have_been_accepted_explains_a_change() {
        for (code, side, dry_run) in [(403, Side::Both, false), (500, Side::Client, false), (500, Side::Both, true)] {
            detects(&GUARANTEE, |h, bad| {
                let id = h.send("ctl", &map("a"), |it| it.dry_run = bad && dry_run);
                h.put(map("a"));
                h.respond(id, if bad { code } else { 500 }, |it| it.side = if bad { side } else { Side::Both });
            });
        }
    }

    #[test]
    fn write_with_an_unknown_outcome_explains_one_change() {
        detects(&GUARANTEE, |h, bad| {
            h.write("ctl", map("a"));
            h.request("ctl", Verb::Patch, &map("a").key, |_| {});
            for _ in 0..=usize::from(bad) {
                h.put(map("a"));
            }
        });
    }

    #[test]
    fn delete_removes_one_object_in_several_changes() {
        detects(&GUARANTEE, |h, bad| {
            h.write("ctl", pod("a"));
            h.request("ctl", Verb::Delete, &pod("a").key, |_| {});
            h.put(pod("a").terminating());
            h.remove(pod("a"));
            h.write("ctl", pod("a").uid("new"));
            if bad {
                h.remove(pod("a"));
            }
        });
    }

    #[test]
    fn delete_drops_only_the_collectors_finalizers() {
        for (verb, subresource) in [(Verb::Delete, ""), (Verb::DeleteCollection, ""), (Verb::Create, "eviction")] {
            for removes in [false, true] {
                detects(&GUARANTEE, |h, bad| {
                    let finalizer = if bad { "example.com/hold" } else { "orphan" };
                    h.write("ctl", pod("a").edit(|it| it.finalizers.push(finalizer.into())));
                    h.request("ctl", verb, &pod("a").key, |it| it.subresource = subresource.into());
                    if removes {
                        h.remove(pod("a"));
                    } else {
                        h.put(pod("a").terminating());
                    }
                });
            }
        }
    }

    #[test]
    fn a_rejected_delete_may_have_a_rival_beyond_the_recorded_history() {
        detects(&GUARANTEE, |h, bad| {
            h.write("ctl", pod("a"));
            let id = h.request("ctl", Verb::Delete, &pod("a").key, |_| {});
            h.put(pod("a").terminating());
            if !bad {
                h.record(Phase::Final);
            }
            h.respond(id, 409, |_| {});
        });
    }

    #[test]
    fn only_a_change_before_its_response_excuses_a_rejected_delete() {
        detects(&GUARANTEE, |h, bad| {
            h.write("ctl", pod("a"));
            let id = h.request("ctl", Verb::Delete, &pod("a").key, |_| {});
            h.put(pod("a").terminating());
            if !bad {
                h.write("ctl", pod("a").terminating());
            }
            h.respond(id, 409, |_| {});
            h.write("ctl", map("b"));
            h.delete("ctl", pod("a"));
        });
    }

    #[test]
    fn neither_a_patch_nor_a_lone_rejected_delete_marks_an_object() {
        for wrong in [(Verb::Patch, 200), (Verb::Delete, 409)] {
            detects(&GUARANTEE, |h, bad| {
                let (verb, code) = if bad { wrong } else { (Verb::Delete, 200) };
                h.write("ctl", pod("a"));
                let id = h.request("ctl", verb, &pod("a").key, |_| {});
                h.put(pod("a").terminating());
                h.respond(id, code, |_| {});
            });
        }
    }

    #[test]
    fn patch_that_races_with_a_delete_explains_the_removal() {
        allows(&GUARANTEE, |h| {
            let held = || map("a").edit(|it| it.finalizers.push("example.com/hold".into()));
            h.write("ctl", held());
            let [delete, patch] = [Verb::Delete, Verb::Patch].map(|verb| h.request("ctl", verb, &held().key, |_| {}));
            let marked = h.accept(delete, held().terminating());
            h.write("ctl", map("b"));
            h.remove(held());
            h.respond(patch, 200, |it| it.object = Some(marked));
        });
    }

    #[test]
    fn the_accepted_conditional_delete_has_marked_the_object_and_not_its_rival() {
        for (rival, code) in [(Verb::Delete, 409), (Verb::Patch, 200)] {
            allows(&GUARANTEE, |h| {
                let rv = Some(h.write("ctl", pod("a")).rv);
                let rival = h.request("old", rival, &pod("a").key, |it| it.if_rv = rv.filter(|_| code == 409));
                let delete = h.request("ctl", Verb::Delete, &pod("a").key, |it| it.if_rv = rv);
                let marked = h.put(pod("a").terminating());
                h.write("ctl", map("b"));
                h.remove(pod("a"));
                h.respond(rival, code, |it| it.object = (code == 200).then_some(marked));
                h.respond(delete, 200, |_| {});
            });
        }
    }

    #[test]
    fn only_setup_may_record_an_object_after_a_request_that_updates_it() {
        detects(&GUARANTEE, |h, bad| {
            let faults = h.history.records.pop_if(|_| !bad);
            h.request("ctl", Verb::Update, &map("a").key, |it| it.if_uid = "other".into());
            h.put(map("a"));
            if faults.is_some() {
                h.record(Phase::Faults);
            }
            h.write("ctl", map("b"));
        });
    }

    #[test]
    fn endpoints_are_removed_with_their_service() {
        detects(&GUARANTEE, |h, bad| {
            let of = |resource| object(resource, "a", Default::default());
            h.write("ctl", of("services"));
            h.write("ctl", of("endpoints"));
            if !bad {
                h.delete("ctl", of("services"));
            }
            h.remove(of("endpoints"));
        });
    }
}
