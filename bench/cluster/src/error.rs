//! Why a sample is invalid or a run cannot start. It is only ever shown, so it is a message.

use std::fmt::Display;

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Error(pub(crate) String);

pub(crate) type Result<T> = std::result::Result<T, Error>;

pub(crate) trait During<T> {
    /// Names the operation that failed.
    fn during(self, operation: impl Display) -> Result<T>;
}

impl<T, E: std::error::Error> During<T> for std::result::Result<T, E> {
    fn during(self, operation: impl Display) -> Result<T> {
        self.map_err(|error| Error(format!("cannot {operation}: {}", fairlead_client::rest::chain(&error))))
    }
}

pub(crate) fn require(condition: bool, otherwise: impl Display) -> Result<()> {
    if condition { Ok(()) } else { Err(Error(otherwise.to_string())) }
}
