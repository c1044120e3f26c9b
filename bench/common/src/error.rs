//! Why a sample is invalid or a run cannot start. It is only ever shown, so it is a message.

use std::fmt::Display;

/// A message that names the failed operation and its causes.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    /// An error with this message.
    pub fn new(message: String) -> Error {
        Self(message)
    }
}

/// The result of a step of a benchmark.
pub type Result<T> = std::result::Result<T, Error>;

/// Turns any error into an [`Error`].
pub trait During<T> {
    /// Names the operation that failed.
    fn during(self, operation: impl Display) -> Result<T>;
}

impl<T, E: std::error::Error> During<T> for std::result::Result<T, E> {
    fn during(self, operation: impl Display) -> Result<T> {
        self.map_err(|error| Error::new(format!("cannot {operation}: {}", fairlead_errors::chain(&error))))
    }
}

/// Fails with the message `otherwise` unless `condition` holds.
pub fn require(condition: bool, otherwise: impl Display) -> Result<()> {
    if condition { Ok(()) } else { Err(Error::new(otherwise.to_string())) }
}
