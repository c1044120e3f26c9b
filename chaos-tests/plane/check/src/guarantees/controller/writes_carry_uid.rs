//! Looks for a precondition on the deletes and status writes of Fairlead's components.

use fairlead_plane_history::Verb;

use crate::Guarantee;
use crate::describe::action;
use crate::findings::Findings;
use crate::run::Run;

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-77",
    name: "writes-carry-uid",
    statement: "Every delete and status write of a Fairlead component is conditional on the object's UID or \
                resource version (rule 5).",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for call in &run.calls {
        let request = call.request;
        let is_guarded = request.verb == Verb::Delete || request.verb.is_write() && request.subresource == "status";
        if is_guarded && run.is_from_component(call) && run.sender(call).is_some_and(|info| !info.foreign) {
            found.case();
            if request.if_uid.is_empty() && request.if_rv.is_none() {
                found.violation(
                    call.pos,
                    [],
                    format!("{} asked to {} without a precondition", request.client, action(request)),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn only_users_may_omit_the_uid() {
        for (verb, subresource) in [(Verb::Delete, ""), (Verb::Patch, "status")] {
            detects(&GUARANTEE, |h, bad| {
                h.request("user", verb, &pod("a").key, |it| it.subresource = subresource.into());
                h.request("ctl", verb, &pod("a").key, |it| {
                    (it.subresource, it.if_uid) = (subresource.into(), if bad { "" } else { "a-uid" }.into());
                });
            });
        }
    }
}
