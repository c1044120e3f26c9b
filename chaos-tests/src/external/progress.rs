//! The line of progress of a run on an external store, which counts expected rejections apart from failures.
//!
//! A wait for a lock that times out counts as unknown here. Only the whole history shows whether another client held the lock.

use crate::record::Counted;

/// `rejected` is a part of `all`.
pub(super) fn line(rejected: Counted, all: Counted) -> String {
    let (failed, unknown) = (all.failed.saturating_sub(rejected.failed), all.unknown.saturating_sub(rejected.unknown));
    let line = format!("{} succeeded, {failed} failed, {unknown} unknown", all.succeeded);
    match rejected.all() {
        0 => line,
        count => format!("{line}, {count} rejected as expected"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Code, Failure, Outcome};
    use crate::record::Rejections;

    #[test]
    fn requests_on_expired_leases_are_counted_apart_from_failures() {
        let failed = |code, message: &str| Outcome::Failed(Failure { code, message: message.to_owned() });
        let (rejections, all) = (Rejections::default(), Counted { succeeded: 9, failed: 3, unknown: 2 });
        rejections.note(&failed(Code::Other, "etcdserver: no leader"));
        rejections.note(&Outcome::Unknown("no answer in time".to_owned()));
        assert_eq!(line(rejections.counted(), all), "9 succeeded, 3 failed, 2 unknown");

        rejections.note(&failed(Code::LeaseNotFound, ""));
        rejections.note(&failed(Code::Other, "mutex: session is expired"));
        rejections.note(&Outcome::Unknown("etcdserver: requested lease not found".to_owned()));
        assert_eq!(line(rejections.counted(), all), "9 succeeded, 1 failed, 1 unknown, 3 rejected as expected");
    }
}
