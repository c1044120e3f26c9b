//! The errors of starting and running a member.

use crate::storage::{engine, log};

/// Why a member could not start, or had to end.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The settings cannot be used.
    #[error("invalid heartbeat interval or election timeout: {0}")]
    Timing(String),
    /// The state's folder could not be opened.
    #[error("failed to open the database: {0}")]
    State(String),
    /// The log could not be used.
    #[error("the raft log failed")]
    Log(#[from] log::Error),
    /// The engine failed.
    #[error(transparent)]
    Engine(#[from] engine::Error),
    /// Apply's tables could not be loaded.
    #[error(transparent)]
    Apply(#[from] crate::state::apply::Error),
    /// openraft refused to start.
    #[error("failed to start raft: {0}")]
    Raft(String),
    /// The member must end, and says why.
    #[error("{0}")]
    Ended(String),
}
