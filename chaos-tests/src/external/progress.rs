//! The line of progress of a run on an external store, which counts expected rejections apart from failures.
//!
//! A wait for a lock that times out counts as unknown here. Only the final table knows whether another client held the lock.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::history::{Code, Outcome};
use crate::record::Counted;

/// The lock and election services report an expired lease without a gRPC code of its own.
pub(crate) const LEASE_EXPIRED: [&str; 3] =
    ["requested lease not found", "session is expired", "lost before its token"];

/// Counts the errors that a healthy store returns too, such as for an expired lease or a compacted revision.
#[derive(Debug, Default)]
pub(crate) struct Rejections {
    failed: AtomicU64,
    unknown: AtomicU64,
}

impl Rejections {
    pub(crate) fn note(&self, outcome: &Outcome) {
        let is_expired = |error: &str| LEASE_EXPIRED.iter().any(|text| error.contains(text));
        let counter = match outcome {
            Outcome::Failed(failure) if failure.code != Code::Other || is_expired(&failure.message) => &self.failed,
            Outcome::Unknown(error) if is_expired(error) => &self.unknown,
            _ => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// How many of the failed and of the unknown requests were expected rejections.
    pub(crate) fn counted(&self) -> Counted {
        let (failed, unknown) = (self.failed.load(Ordering::Relaxed), self.unknown.load(Ordering::Relaxed));
        Counted { succeeded: 0, failed, unknown }
    }
}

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
    use crate::history::Failure;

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
