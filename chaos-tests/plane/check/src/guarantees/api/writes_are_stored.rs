//! Looks up the effect of each accepted write in the store, and compares it with the request and the response.

use fairlead_plane_history::{Facts, Item, Verb};

use crate::Guarantee;
use crate::describe::{action, item};
use crate::findings::Findings;
use crate::run::{Call, Epoch, KeyRef, ObservedObject, Reply, Run, Selector, Version, item_key, key_ref, pod_facts};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-55",
    name: "writes-are-stored",
    statement: "An accepted write, delete, eviction or binding has its effect in the store before its response, with \
                the content that was sent and returned.",
    check,
};

struct Accepted<'a> {
    run: &'a Run<'a>,
    call: &'a Call<'a>,
    reply: Reply<'a>,
    epoch: &'a Epoch<'a>,
}

fn check<'a>(run: &'a Run<'a>, found: &mut Findings) {
    for (call, reply, epoch) in run.answered().filter(|(call, ..)| call.request.verb.is_write() && call.is_accepted()) {
        let request = call.request;
        let accepted = Accepted { run, call, reply, epoch };
        // Reviews and the like are never stored, and have no version.
        let returned = reply.response.object.as_ref().filter(|it| it.rv > 0 || epoch.stores(&request.key.resource));
        let is_known = reply.pos < epoch.complete_before && epoch.stores(&request.key.resource);
        let problem = match (request.verb, request.subresource.as_str(), returned) {
            (Verb::DeleteCollection, ..) if is_known => accepted.collection_problem(),
            _ if call.is_removal() && is_known => accepted.removal_problem(returned),
            (Verb::Create, "binding", _) if is_known => accepted.binding_problem(),
            (Verb::Create | Verb::Update | Verb::Patch, "" | "status" | "finalize", Some(written))
                if epoch.covers(written.rv, reply.pos) =>
            {
                accepted.put_problem(written).map(|problem| format!("it returned {}, {problem}", item(written)))
            }
            _ => continue,
        };
        found.case();
        if let Some(problem) = problem {
            let causes = accepted.states(call.target()).map(|version| version.pos);
            let summary = format!("{} accepted a request to {}, but {problem}", request.server, action(request));
            found.violation(reply.pos, causes, summary);
        }
    }
}

fn is_leaving(version: &Version<'_>) -> bool {
    version.deleted || version.object.deleted_at.is_some()
}

impl<'a> Accepted<'a> {
    /// The versions that a key may have had during the request.
    fn states(&self, key: KeyRef<'_>) -> impl Iterator<Item = &'a Version<'a>> + use<'a> {
        self.epoch.states(key, self.call.pos, self.reply.pos).into_iter().flatten()
    }

    fn put_problem(&self, written: &Item) -> Option<&'static str> {
        let &Accepted { run, call, reply, epoch } = self;
        let Some(version) = epoch.find(&call.request.key.resource, written) else {
            return Some("which the store does not have");
        };
        let is_current = self.states(call.target()).any(|it| it.revision == version.revision);
        let is_new = version.is_create() && version.pos > call.pos;
        // The write that takes away the last finalizer returns a state that is never stored.
        let is_finalized = |it: &Version<'_>| it.deleted && run.writer(it).is_none_or(|writer| !writer.is_removal());
        let may_have_removed = version.object.deleted_at.is_some()
            && (reply.pos >= epoch.complete_before || self.states(call.target()).any(is_finalized));
        match () {
            () if !is_current => Some("which was not that object's version at the time"),
            () if (call.request.verb == Verb::Create || reply.response.code == 201) && !is_new => {
                Some("which it did not create")
            }
            () if may_have_removed => None,
            () if run.differs(ObservedObject::one(written, reply.pos), version) => {
                Some("whose content differs from the stored one")
            }
            () if !self.has_what_was_sent(version) => Some("which lacks what the request had"),
            () => None,
        }
    }

    /// Defaults and admission may add to an object. What a webhook or a policy does to it is unknown.
    fn has_what_was_sent(&self, version: &Version<'_>) -> bool {
        let entries = |pos| self.run.contents.get(&pos).map_or(&[][..], |content| &content.entries);
        let stored = version.object;
        let body = self.call.request.body.as_ref();
        ["mutatingwebhookconfigurations", "mutatingadmissionpolicies"].iter().any(|it| self.epoch.stores(it))
            || entries(self.call.pos).iter().all(|entry| entries(version.pos).contains(entry))
                && body.is_none_or(|sent| {
                    sent.labels.iter().all(|(name, value)| stored.labels.get(name) == Some(value))
                        && sent.finalizers.iter().all(|finalizer| stored.finalizers.contains(finalizer))
                        && sent.owners.iter().all(|owner| stored.owners.contains(owner))
                        && has_spec(&sent.facts, &stored.facts)
                })
    }

    fn removal_problem(&self, returned: Option<&Item>) -> Option<String> {
        let &Accepted { run, call, reply, epoch } = self;
        let request = call.request;
        let resource = &call.request.key.resource;
        let uids = [request.if_uid.as_str(), returned.map_or("", |item| &item.uid)];
        let states =
            || self.states(call.target()).filter(|it| uids.iter().all(|uid| ["", &it.object.uid].contains(uid)));
        // Without a grace period, only a finalizer keeps a pod.
        let must_go = |it: &Version<'_>| request.force && resource == "pods" && it.object.finalizers.is_empty();
        let is_effect = |it: &Version<'_>| if it.deleted { it.pos > call.pos } else { is_leaving(it) && !must_go(it) };
        if !states().any(is_effect) {
            return Some("the store shows no deletion".to_owned());
        }
        let is_met = |it: &Version<'_>| {
            Some(it.revision) == request.if_rv && (is_leaving(it) || epoch.next(it).is_some_and(is_leaving))
        };
        if request.verb == Verb::Delete && request.if_rv.is_some_and(|rv| rv > 0) && !states().any(is_met) {
            return Some("the object had another resource version than the precondition".to_owned());
        }
        let returned = returned?;
        let version = states().find(|it| it.revision == returned.rv);
        let state = version.and_then(|it| if it.deleted { epoch.prev(it) } else { Some(it) });
        let is_wrong = item_key(resource, returned) != call.target()
            || returned.rv > 0
                && state.is_none_or(|state| run.body_differs(ObservedObject::one(returned, reply.pos), state));
        is_wrong.then(|| format!("it returned {}, which differs from what it deleted", item(returned)))
    }

    fn collection_problem(&self) -> Option<String> {
        let selector = Selector::of_request(self.call.request)?;
        let floor = self.epoch.floor(self.call.pos);
        let is_complete = self.reply.response.list.as_ref().is_none_or(|list| !list.more);
        let earlier = self.epoch.since(selector.resource, 0).take_while(|it| is_complete && it.revision <= floor);
        let mut current = earlier.filter(|it| self.epoch.next(it).is_none_or(|next| next.revision > floor));
        let left = current.find(|version| {
            version.is_selected(&selector)
                && self.states(key_ref(&version.object.key)).all(|it| it.is_selected(&selector) && !is_leaving(it))
        })?;
        Some(format!("{} stayed in the store", left.object.key))
    }

    fn binding_problem(&self) -> Option<String> {
        let request = self.call.request;
        let is_it = |it: &Version<'_>| {
            it.is_binding()
                && it.pos > self.call.pos
                && ["", &it.object.uid].contains(&&*request.if_uid)
                && pod_facts(it.object).is_some_and(|pod| pod.node == request.node)
        };
        (!self.states(self.call.target()).any(is_it)).then(|| "the store shows no such binding".to_owned())
    }
}

/// Compares the facts that only a client sets.
fn has_spec(sent: &Facts, stored: &Facts) -> bool {
    match (sent, stored) {
        (Facts::Lease(sent), Facts::Lease(stored)) => sent == stored,
        (Facts::ReplicaSet(sent), Facts::ReplicaSet(stored)) => sent.replicas == stored.replicas,
        (Facts::Deployment(sent), Facts::Deployment(stored)) => sent.replicas == stored.replicas,
        (Facts::StatefulSet(sent), Facts::StatefulSet(stored)) => sent.replicas == stored.replicas,
        (Facts::Pod(sent), Facts::Pod(stored)) => sent.node == stored.node,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn acknowledged_write_is_in_the_store() {
        detects(&GUARANTEE, |h, bad| {
            let id = h.send("ctl", &map("a"), |_| {});
            let rv = h.put(map(if bad { "b" } else { "a" })).rv;
            h.respond(id, 201, |it| it.object = Some(Item { rv, ..map("a").item() }));
        });
    }

    #[test]
    fn acknowledged_delete_removes_or_marks_its_objects() {
        for (verb, name) in [(Verb::Delete, "a"), (Verb::DeleteCollection, "")] {
            detects(&GUARANTEE, |h, bad| {
                h.put(map("a"));
                let id = h.request("ctl", verb, &map(name).key, |_| {});
                h.put(if bad { map("a") } else { map("a").terminating() });
                h.respond(id, 200, |_| {});
            });
        }
    }
}
