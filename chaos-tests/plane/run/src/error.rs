//! Why a run has no verdict.

use std::fmt::Display;

use fairlead_chaos_tests::run::Error as StoreError;
use fairlead_errors::chain;

/// A run that could not be carried out.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A program or something else that the run needs is missing.
    #[error("{0}")]
    Precondition(String),
    /// The harness failed, or a component did not start.
    #[error("{0}")]
    Harness(String),
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Error {
        match error {
            StoreError::Precondition { what } => Error::Precondition(what),
            other => Error::Harness(chain(&other)),
        }
    }
}

/// Turns any error into one of the harness.
pub trait During<T> {
    /// `action` completes "cannot".
    fn during(self, action: impl Display) -> Result<T, Error>;
}

impl<T, E: std::error::Error + 'static> During<T> for Result<T, E> {
    fn during(self, action: impl Display) -> Result<T, Error> {
        self.map_err(|error| Error::Harness(format!("cannot {action}: {}", chain(&error))))
    }
}
