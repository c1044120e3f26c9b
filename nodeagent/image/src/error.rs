//! The errors of the image store.

use std::fmt::Display;

/// A failure to import, pull or remove an image. The text ends up in pod statuses and events.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The registry has no such image.
    #[error("{0}")]
    NotFound(String),
    /// The registry has responded with 400.
    #[error("{0}")]
    BadRequest(String),
    /// Anything else.
    #[error("{0}")]
    Failed(String),
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub(crate) fn during(self, operation: impl Display) -> Self {
        match self {
            Self::NotFound(cause) => Self::NotFound(format!("{operation}: {cause}")),
            Self::BadRequest(cause) => Self::BadRequest(format!("{operation}: {cause}")),
            Self::Failed(cause) => Self::Failed(format!("{operation}: {cause}")),
        }
    }
}

pub(crate) fn failed<T>(message: impl Into<String>) -> Result<T> {
    Err(Error::Failed(message.into()))
}

/// Names the operation that failed.
pub(crate) trait Context<T> {
    fn context(self, operation: impl Display) -> Result<T>;
}

impl<T, E: Display> Context<T> for std::result::Result<T, E> {
    fn context(self, operation: impl Display) -> Result<T> {
        self.map_err(|cause| Error::Failed(format!("{operation}: {cause}")))
    }
}
