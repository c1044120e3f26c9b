//! The signs in a data directory that its cluster may have lost revisions.

use std::io;
use std::path::PathBuf;

use super::{DataDir, Error, birth};
use crate::base::config::{ClusterState, Config};
use crate::state::jump::Mark;

/// What a data directory shows of its past.
pub(crate) struct Past {
    pub(crate) member: PathBuf,
    pub(crate) mark: Option<Mark>,
    pub(crate) is_copy: bool,
    /// It was made at this start, and has none.
    pub(crate) is_fresh: bool,
}

/// The members of the cluster that these flags would found.
pub(crate) fn founder_ids(config: &Config) -> Option<Vec<u64>> {
    let ids = || super::initial_ids(config).into_iter().map(|(_, id, _)| id).collect();
    (config.initial_cluster_state == ClusterState::New).then(ids)
}

impl DataDir {
    /// Makes the member hold its clients until the revision has jumped.
    pub(crate) fn mark_jump(&self, mark: Mark) -> Result<(), Error> {
        mark.write(&self.member).map_err(|source| Error::Io {
            operation: "write to",
            path: self.member.clone(),
            source,
        })
    }

    /// Like [`DataDir::mark_jump`], for a member that drops voters which may be ahead of it. A restore's mark knows more.
    pub(crate) fn mark_forced(&self) -> io::Result<()> {
        if Mark::read(&self.member)?.is_some() { Ok(()) } else { Mark { known: None }.write(&self.member) }
    }

    /// What the directory itself shows of its past. One that is no copy is recorded as the original again.
    pub(crate) fn past(&self) -> Result<Past, Error> {
        let unreadable = |source| Error::Io { operation: "read the files in", path: self.member.clone(), source };
        let mark = Mark::read(&self.member).map_err(unreadable)?;
        let is_copy = birth::is_copy(&self.member).map_err(unreadable)?;
        if !is_copy && let Err(error) = birth::record(&self.member) {
            tracing::warn!(target: "store", %error, "cannot write member/BIRTH, by which a start notices an old copy");
        }
        Ok(Past { member: self.member.clone(), mark, is_copy, is_fresh: self.fresh })
    }
}
