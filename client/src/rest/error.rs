//! What a request can end in: the server's Status, or why there is none, and then above all whether a write may have taken
//! effect.
//!
//! Promises: [`Error::Refused`], [`Error::Unreachable`], [`Error::NotPermitted`] and [`Error::Credentials`] mean that a write
//! has had no effect; whatever leaves that open is [`Error::Unanswered`].

use fairlead_api::object::Object;
use fairlead_api::status::{Reason, Status};

/// A cause of any type.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The server said no.
    #[error(transparent)]
    Refused(#[from] Box<Status>),
    /// No connection could be made: nothing was sent.
    #[error("cannot reach {server}")]
    Unreachable {
        /// The server's URL.
        server: String,
        /// What the connector said.
        #[source]
        source: BoxError,
    },
    /// It was sent, and no answer came, or only a part of it. A write may have taken effect.
    #[error("no response to {method} {path}")]
    Unanswered {
        /// The HTTP method.
        method: http::Method,
        /// The path.
        path: String,
        /// What went wrong.
        #[source]
        source: BoxError,
    },
    /// The answer is no object.
    #[error("cannot read the response to {method} {path}")]
    Unreadable {
        /// The HTTP method.
        method: http::Method,
        /// The path.
        path: String,
        /// What is wrong with it.
        #[source]
        source: BoxError,
    },
    /// There are no credentials to send.
    #[error("cannot get credentials from {what}")]
    Credentials {
        /// Where they were to come from.
        what: String,
        /// Why they did not.
        #[source]
        source: BoxError,
    },
    /// Whoever asks may no longer write (see [`super::Permit`]), or the object is a placeholder: nothing was sent.
    #[error("the write was not sent because it is not permitted: {0}")]
    NotPermitted(String),
}

impl Error {
    /// Rejects a write that is based on a placeholder for an undecodable object.
    pub(crate) fn check_decoded(object: &Object) -> Result<(), Error> {
        let Some(error) = object.decode_error() else { return Ok(()) };
        Err(Error::NotPermitted(format!("{} {} cannot be decoded: {error}", object.kind.kind, object.name())))
    }

    /// The server's answer, if it gave one.
    pub fn status(&self) -> Option<&Status> {
        match self {
            Error::Refused(status) => Some(status),
            _ => None,
        }
    }

    /// Why the server refused, if it did.
    pub fn reason(&self) -> Option<Reason> {
        self.status()?.reason
    }

    /// There is no such object, or no such resource.
    pub fn is_not_found(&self) -> bool {
        self.reason() == Some(Reason::NotFound)
    }

    /// Whether the server has none of the accepted media types.
    pub(crate) fn is_not_acceptable(&self) -> bool {
        self.status().is_some_and(|status| status.code == 406)
    }

    /// Whether the server cannot serve the request for now, whatever it asks for.
    pub(crate) fn is_unavailable(&self) -> bool {
        match self {
            Error::Unreachable { .. } | Error::Unanswered { .. } => true,
            Error::Refused(status) => {
                matches!(status.code, 429 | 502..=504) || status.reason == Some(Reason::ServerTimeout)
            }
            _ => false,
        }
    }

    /// The user lacks the permission.
    pub(crate) fn is_forbidden(&self) -> bool {
        self.status().is_some_and(|status| status.code == 403)
    }

    /// The object has changed, or is another one, since it was read.
    pub fn is_conflict(&self) -> bool {
        self.reason() == Some(Reason::Conflict)
    }

    /// There is one of that name.
    pub fn is_already_exists(&self) -> bool {
        self.reason() == Some(Reason::AlreadyExists)
    }

    /// The revision asked for is no longer kept.
    pub fn is_expired(&self) -> bool {
        matches!(self.reason(), Some(Reason::Expired | Reason::Gone))
    }

    /// The namespace takes nothing new, because it is ending.
    pub fn is_namespace_terminating(&self) -> bool {
        self.has_cause("NamespaceTerminating")
    }

    /// The revision asked for has not reached this server yet.
    pub(crate) fn is_too_large_resource_version(&self) -> bool {
        self.has_cause("ResourceVersionTooLarge")
    }

    fn has_cause(&self, reason: &str) -> bool {
        let details = self.status().and_then(|status| status.details.as_ref());
        details.is_some_and(|details| details.causes.iter().any(|cause| cause.reason == reason))
    }
}

/// Turns a 404 into `None`.
///
/// # Errors
/// Any other error.
pub fn found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}
