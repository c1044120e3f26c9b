//! Checks the watch that the fault `bad-object` resumes from before its object, after it has deleted that.

use fairlead_plane_history::{BAD_OBJECT, Request, WATCH_PROBE};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::Run;

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-52",
    name: "watch-passes-bad-object",
    statement: "A watch that reaches a deleted object which cannot be decoded or converted gets 410 from Fairlead's \
                apiserver, so that its client lists again.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for fault in run.faults.iter().filter(|fault| fault.kind == BAD_OBJECT) {
        let probes = run.calls.iter().filter(|call| call.request.client == WATCH_PROBE && call.is_watch());
        for call in probes.filter(|call| fault.overlaps(call.at, call.at) && !run.has_foreign_server(call)) {
            found.case();
            let (pos, outcome) = match call.error() {
                Some((_, 410, _)) => continue,
                Some((pos, code, _)) => (pos, code.to_string()),
                None => (call.end().map_or(call.pos, |end| end.pos), "no error".to_owned()),
            };
            let Request { server, key, .. } = call.request;
            let summary =
                format!("{server} sent {outcome} to a watch of {key} from before a bad object that is deleted");
            found.violation(pos, [fault.pos, call.pos], summary);
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::{Side, WatchStep};

    use super::*;
    use crate::script::*;

    #[test]
    fn watch_neither_fails_nor_skips_the_object() {
        let error = |code| WatchStep::Error { code, reason: String::new() };
        for wrong in [error(500), WatchStep::End] {
            detects(&GUARANTEE, |h, bad| {
                h.during(BAD_OBJECT, "configmaps", |h| {
                    let id = h.watch(|it| it.client = WATCH_PROBE.into());
                    h.step(id, Side::Both, if bad { wrong.clone() } else { error(410) });
                });
            });
        }
    }
}
