//! Which requests are sent again, and after how long.
//!
//! | what happened | read | write |
//! |---|---|---|
//! | an answer that says when to come again (429 or 5xx with `Retry-After`) | then, up to [`ASKED_MAX`] times | the same: the server has done nothing |
//! | no connection, or one that the server closed before it took the request | soon, up to [`UNASKED_MAX`] times | the same: it has had no effect |
//! | sent, and no answer | soon, up to [`UNASKED_MAX`] times | never: it may have taken effect |
//! | any other answer | never | never |
//!
//! Pure. Source: client-go `rest/with_retry.go`; the second row is ours.

use std::time::Duration;

use super::error::Error;
use crate::planted::{self, Bug};

/// How often a server may put a request off.
pub(super) const ASKED_MAX: u32 = 10;

/// How often a request is repeated that no server has asked for.
pub(super) const UNASKED_MAX: u32 = 3;

/// The first wait of those.
const UNASKED_WAIT: Duration = Duration::from_millis(100);

/// How long to wait before the request is sent again; `None` when it is not. `attempt` counts from 0.
pub(super) fn wait(read: bool, error: &Error, attempt: u32) -> Option<Duration> {
    match error {
        Error::Refused(status) => {
            let seconds = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
            let puts_off = status.code == 429 || status.code >= 500;
            (puts_off && seconds > 0 && attempt < ASKED_MAX).then(|| Duration::from_secs(seconds.into()))
        }
        Error::Unreachable { .. } => unasked(attempt),
        Error::Unanswered { .. } if read || planted::is(Bug::UnknownWriteRetried) => unasked(attempt),
        _ => None,
    }
}

fn unasked(attempt: u32) -> Option<Duration> {
    (attempt < UNASKED_MAX).then(|| UNASKED_WAIT * 2u32.pow(attempt))
}

#[cfg(test)]
mod tests {
    use fairlead_api::status::Status;

    use super::*;

    #[test]
    fn the_table_holds() {
        let refused = |status: Status| Error::Refused(Box::new(status));
        let unreachable = || Error::Unreachable { server: String::new(), source: "".into() };
        let lost = || Error::Unanswered { method: http::Method::PUT, path: String::new(), source: "".into() };
        let second = Some(Duration::from_secs(1));
        let soon = Some(UNASKED_WAIT);
        for (error, read, write) in [
            (refused(Status::too_many_requests("later", 1)), second, second),
            (refused(Status::too_many_requests("later", 0)), None, None),
            (refused(Status::too_large_resource_version(2, 1, 1)), second, second),
            (refused(Status::internal("x")), None, None),
            (unreachable(), soon, soon),
            (lost(), soon, None),
        ] {
            assert_eq!((wait(true, &error, 0), wait(false, &error, 0)), (read, write), "{error}");
            assert_eq!(wait(true, &error, ASKED_MAX), None, "{error}");
        }
    }
}
