//! What clients are told when storage refuses.
//!
//! Source: apiserver `pkg/storage/errors/storage.go`, `pkg/storage/errors.go`, `pkg/storage/etcd3/errors.go`.

use fairlead_api::gvk::GroupResource;
use fairlead_api::status::{Reason, Status};

use crate::storage::Error;

/// Seconds after which a store that did not answer is worth another try.
const RETRY_SECONDS: u32 = 2;
const LIST_EXPIRED: &str = "The resourceVersion for the provided list is too old.";
const CONTINUE_EXPIRED: &str = "The provided continue parameter is too old to display a consistent list result. You can start a \
    new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the \
    results. Continuing with the provided token results in an inconsistent list - objects that were created, modified, or \
    deleted between the time the first chunk was returned and now may show up in the list.";

/// Why a write is refused: by storage, or in the client's words already.
#[derive(Debug)]
pub(crate) enum Fault {
    Storage(Error),
    Status(Status),
}

impl From<Error> for Fault {
    fn from(error: Error) -> Fault {
        Fault::Storage(error)
    }
}

impl From<Status> for Fault {
    fn from(status: Status) -> Fault {
        Fault::Status(status)
    }
}

/// What a request was about when storage refused.
#[derive(Clone, Copy, Debug)]
pub(crate) struct About<'a> {
    pub(crate) resource: &'a GroupResource,
    /// Empty for a list.
    pub(crate) name: &'a str,
    /// `get`, `list`, `create`, …
    pub(crate) verb: &'static str,
}

/// An error that upstream passes on in its own words.
pub fn plain(message: impl Into<String>) -> Status {
    Status { reason: Some(Reason::Unknown), code: 500, message: message.into(), ..Status::success(None) }
}

impl About<'_> {
    /// In the client's words.
    pub(crate) fn explain(&self, fault: impl Into<Fault>) -> Status {
        match fault.into() {
            Fault::Status(status) => status,
            Fault::Storage(error) => self.status(error),
        }
    }

    fn status(&self, error: Error) -> Status {
        let About { resource, name, verb } = *self;
        match error {
            Error::NotFound { .. } => Status::not_found(resource, name),
            Error::Exists { .. } => Status::already_exists(resource, name),
            Error::Precondition { key, what, expected, found } => {
                let failed =
                    format!("Precondition failed: {what} in precondition: {expected}, {what} in object meta: {found}");
                let why = format!(
                    "StorageError: invalid object, Code: 4, Key: {key}, ResourceVersion: 0, AdditionalErrorMsg: {failed}"
                );
                Status::conflict(resource, name, &why)
            }
            Error::Fenced { lease, expected, found } => {
                let lease = lease.as_str();
                let why = format!(
                    "the client is no longer the leader: Lease {lease} has leaseTransitions {found}, expected {expected}"
                );
                Status::conflict(resource, name, &why)
            }
            Error::Deposed { lease } => {
                let why = format!("the client is no longer the leader: it does not hold Lease {}", lease.as_str());
                Status::conflict(resource, name, &why)
            }
            Error::Expired { continue_token: Some(token), .. } => {
                Status { continue_token: token, ..Status::expired(CONTINUE_EXPIRED) }
            }
            Error::Expired { continue_token: None, .. } => Status::expired(LIST_EXPIRED),
            Error::TooLargeRevision { requested, current } => {
                Status::too_large_resource_version(requested.get(), current.get(), 1)
            }
            Error::InvalidContinue { .. } => Status::bad_request(error.to_string()),
            Error::InvalidName { segment, reason } => {
                let segment = fairlead_api::text::quote(&segment);
                Status::bad_request(format!("Name parameter invalid: {segment}: {reason}"))
            }
            Error::Undecodable(error) => Status::internal(&error.to_string()),
            Error::RequestTooLarge => plain("etcdserver: request is too large"),
            Error::Alarm { message } => plain(message),
            Error::OutcomeUnknown { .. } => Status::timeout("request did not complete within the allotted timeout", 0),
            Error::NotReady { .. } => Status::too_many_requests("storage is (re)initializing", 1),
            Error::Unavailable { .. } | Error::TooSlow | Error::Ended => {
                Status::server_timeout(resource, verb, RETRY_SECONDS)
            }
            _ => Status::internal(&error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::{Key, Revision};

    #[test]
    fn storage_errors_become_upstreams_statuses() {
        let pods = GroupResource::of("", "pods");
        let about = About { resource: &pods, name: "a", verb: "get" };
        let key = Key::new("/registry/pods/ns/a");
        let token = || Some("next".to_owned());
        let expired = |continue_token| Error::Expired { requested: Revision::new(1), compacted: None, continue_token };
        for (error, code, message) in [
            (Error::NotFound { key: key.clone() }, 404, "pods \"a\" not found"),
            (Error::Exists { key: key.clone() }, 409, "pods \"a\" already exists"),
            (
                Error::Precondition { key, what: "UID", expected: "x".into(), found: "y".into() },
                409,
                "Operation cannot be fulfilled on pods \"a\": StorageError: invalid object, Code: 4, Key: /registry/pods/ns/a, \
                 ResourceVersion: 0, AdditionalErrorMsg: Precondition failed: UID in precondition: x, UID in object meta: y",
            ),
            (Error::Alarm { message: "no space" }, 500, "no space"),
            (expired(None), 410, LIST_EXPIRED),
            (expired(token()), 410, CONTINUE_EXPIRED),
            (
                Error::InvalidName { segment: "..".into(), reason: "it may not be '.' or '..'" },
                400,
                "Name parameter invalid: \"..\": it may not be '.' or '..'",
            ),
        ] {
            let status = about.explain(error);
            assert_eq!((status.code, status.message.as_str()), (code, message));
        }
        assert_eq!(about.explain(expired(token())).continue_token, "next");
    }
}
