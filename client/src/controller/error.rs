//! Why a reconcile failed, or a controller cannot run.

use fairlead_api::object::Object;

use crate::rest;

/// A controller's failure.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A request failed.
    #[error(transparent)]
    Request(#[from] rest::Error),
    /// The controller's client cannot be created.
    #[error("cannot create the client of {0}")]
    Client(&'static str, #[source] rest::BoxError),
    /// A worker or an event handler panicked.
    #[error("controller {0} panicked")]
    Panicked(&'static str),
    /// Anything else.
    #[error("{0}")]
    Other(String),
}

impl Error {
    pub(super) fn undecodable(placeholder: &Object) -> Error {
        let kind = &placeholder.kind.kind;
        let name = placeholder.name();
        let error = placeholder.decode_error();
        Error::Other(format!("{kind} {name} cannot be decoded: {}", error.unwrap_or_default()))
    }
}
