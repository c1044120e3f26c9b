//! Looks up the result of each accepted create, update and patch in the store.

use fairlead_plane_history::Verb;

use crate::Guarantee;
use crate::describe::item;
use crate::findings::Findings;
use crate::run::Run;

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-55",
    name: "writes-are-stored",
    statement: "The object that an accepted write returns was stored at its resource version.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for (call, reply, epoch) in run.answered().filter(|(call, ..)| call.is_accepted()) {
        let request = call.request;
        let Some(written) = reply.response.object.as_ref().filter(|it| it.rv > 0 && epoch.covers(it.rv, reply.pos))
        else {
            continue;
        };
        let is_put = matches!(request.verb, Verb::Create | Verb::Update | Verb::Patch);
        if is_put && matches!(request.subresource.as_str(), "" | "status") && epoch.stores(&request.key.resource) {
            found.case();
            if epoch.find(&request.key.resource, written).is_none() {
                found.violation(
                    reply.pos,
                    [],
                    format!("{} acknowledged {}, which the store does not have", request.server, item(written)),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::Item;

    #[test]
    fn acknowledged_write_is_in_the_store() {
        detects(&GUARANTEE, |h, bad| {
            let id = h.send("ctl", &map("a"), |_| {});
            let rv = h.put(map(if bad { "b" } else { "a" })).rv;
            h.respond(id, 201, |it| it.object = Some(Item { rv, ..map("a").item() }));
        });
    }
}
