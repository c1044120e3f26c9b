//! Why a run has no verdict.

use std::io;
use std::path::{Path, PathBuf};

use crate::cluster::process;
use crate::fault;
use crate::history::{ReadError, WriteError};

/// A run that could not be done, or whose history is worth nothing.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Something that the run needs is not there.
    #[error("{what}")]
    Precondition {
        /// What, and what to do.
        what: String,
    },
    /// The cluster could not be started or stopped.
    #[error("failed to start or stop the cluster")]
    Cluster(#[from] process::Error),
    /// The harness failed at a fault.
    #[error("failed to inject or heal a fault")]
    Fault(#[from] fault::Error),
    /// Clients could not be made.
    #[error("failed to create a client")]
    Client(#[from] fairlead_etcd_client::Error),
    /// A file of the run could not be written or read.
    #[error("{}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The history could not be written.
    #[error("failed to record the history")]
    Write(#[from] WriteError),
    /// The history could not be read back.
    #[error("{}", path.display())]
    Read {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: ReadError,
    },
    /// A history without a plan cannot be replayed.
    #[error("{} has no plan: it was not recorded by a run", path.display())]
    NoPlan {
        /// Which.
        path: PathBuf,
    },
    /// The run has left something behind.
    #[error("the run did not clean up: {}; run `{} chaos doctor --undo`", left.join(", "), crate::program::name())]
    Left {
        /// What.
        left: Vec<String>,
    },
}

impl Error {
    /// Names the file, for `map_err`.
    pub(crate) fn file<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> Error {
        move |source| Error::File { path: path.to_owned(), source: source.into() }
    }
}
