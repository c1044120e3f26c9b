//! Rejected membership changes, with etcd's codes and texts.

use tonic::{Code, Status};

use crate::rpc::status::{self, Known};
use crate::state::member::rules::Rejection;

const fn known(code: Code, text: &'static str) -> Known {
    Known { code, text }
}

pub(super) const BAD_URLS: Known = known(Code::InvalidArgument, "etcdserver: given member URLs are invalid");
const NOT_FOUND: Known = known(Code::NotFound, "etcdserver: member not found");
const URL_EXISTS: Known = known(Code::FailedPrecondition, "etcdserver: Peer URLs already exists");
const TOO_MANY_LEARNERS: Known = known(Code::FailedPrecondition, "etcdserver: too many learner members in cluster");
const NOT_LEARNER: Known = known(Code::FailedPrecondition, "etcdserver: can only promote a learner member");
pub(super) const LEARNER_NOT_READY: Known =
    known(Code::FailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader");
/// The code is the one that etcd sends, not the one that its client library lists.
const NOT_ENOUGH_STARTED: Known =
    known(Code::Unknown, "etcdserver: re-configuration failed due to not enough started members");
const UNHEALTHY: Known = known(Code::Unavailable, "etcdserver: unhealthy cluster");
pub(super) const OLD_CLUSTER: Known = known(
    Code::FailedPrecondition,
    "fairlead: this request needs cluster version 3, which is reached once every member runs this release or a newer one",
);

impl From<Rejection> for Status {
    fn from(rejection: Rejection) -> Status {
        Status::from(match rejection {
            Rejection::NotFound => NOT_FOUND,
            Rejection::UrlExists => URL_EXISTS,
            Rejection::TooManyLearners => TOO_MANY_LEARNERS,
            Rejection::NotLearner => NOT_LEARNER,
            Rejection::NotEnoughStarted => NOT_ENOUGH_STARTED,
            Rejection::Unhealthy => UNHEALTHY,
        })
    }
}

/// The status for the error text of a forwarded promotion. After any other failure its outcome is unknown.
pub(super) fn of_promotion(text: &str) -> Known {
    let certain = [NOT_FOUND, NOT_LEARNER, LEARNER_NOT_READY, NOT_ENOUGH_STARTED, OLD_CLUSTER, status::NOT_LEADER];
    certain.into_iter().find(|known| known.text == text).unwrap_or(status::TIMEOUT)
}
