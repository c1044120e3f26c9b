//! Which guarantees had a chance to fail. Some checkers count records that cannot violate them, such as reads of empty lists.

use crate::check::evidence::{Evidence, Run};
use crate::history::{Answer, CloseCause, Request, WatchStep};

/// What the history lacks for a checker, by the checker's name.
pub(super) fn lacking(checker: &str, evidence: &Evidence<'_>) -> Option<&'static str> {
    let has_step = |is: fn(&WatchStep) -> bool| evidence.watches.iter().flat_map(|it| &it.items).any(|it| is(it.1));
    let (has_case, reason) = match checker {
        "cycles" => (has_txn_below(evidence, "list/"), "no Txn appended to a list"),
        "fencing" => (has_txn_below(evidence, "fenced/"), "no holder of a lock wrote with its token"),
        "ordered" | "unique" | "reliable" | "atomic" => {
            (evidence.watches.iter().flat_map(Run::events).next().is_some(), "no watch received an event")
        }
        "bookmarkable" => (has_step(|step| matches!(step, WatchStep::Progress(_))), "no progress notification arrived"),
        "cancel" => (has_step(is_ended_by_store), "the store ended no watch"),
        _ => return None,
    };
    (!has_case).then_some(reason)
}

fn has_txn_below(evidence: &Evidence<'_>, prefix: &str) -> bool {
    evidence.ops.iter().any(|op| match (op.request, op.ok().map(|(_, response)| &response.answer)) {
        (Request::Txn(_), Some(Answer::Txn(txn))) if txn.succeeded => {
            op.request.puts().iter().any(|put| put.key.starts_with(prefix))
        }
        _ => false,
    })
}

fn is_ended_by_store(step: &WatchStep) -> bool {
    match step {
        WatchStep::Canceled(_) => true,
        WatchStep::Closed(closed) => closed.by == CloseCause::Server,
        _ => false,
    }
}
