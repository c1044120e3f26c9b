//! Restores of the store from a backup, as a backend reports them, and the resource versions that they invalidate.
//!
//! After a restore the store reuses revisions for other changes. A revision from before the restore was noticed, or one that the
//! store has not reached, may belong to the lost history, so the client gets "expired" and lists again.
//! Does not: recognise a revision of the lost history once the store has passed it. Restoring with a revision bump prevents that.

use async_trait::async_trait;
use tokio::sync::watch;

use super::{Backend, Error, Event, Revision, Watch};

/// The latest restore that was noticed; the default is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Restore {
    /// How many were noticed so far.
    pub(crate) count: u64,
    /// The store's revision when it was noticed.
    pub(crate) revision: Revision,
}

/// A subscription to the restores that a [`Backend`] notices; the default reports none.
#[derive(Clone, Debug, Default)]
pub struct Restores(Option<watch::Receiver<Restore>>);

impl Restores {
    pub(crate) fn of(source: &watch::Sender<Restore>) -> Self {
        Restores(Some(source.subscribe()))
    }

    pub(crate) fn latest(&self) -> Restore {
        self.0.as_ref().map(|restores| *restores.borrow()).unwrap_or_default()
    }

    /// Returns when a later restore than `known` is noticed.
    pub(crate) async fn after(&self, known: Restore) {
        if let Some(mut restores) = self.0.clone()
            && restores.wait_for(|latest| *latest != known).await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }

    /// The error for a client that knows `revision`, which may belong to a lost history.
    pub(crate) fn expired(&self, revision: Revision) -> Error {
        Error::Expired { requested: revision, compacted: Some(self.latest().revision), continue_token: None }
    }

    /// Checks the revision of a "not older than" read. The store is known to have `reached` its revision.
    ///
    /// # Errors
    /// [`Error::Expired`] if the store was restored and is still behind `revision`.
    pub(crate) async fn check_reached(
        &self,
        backend: &dyn Backend,
        revision: Revision,
        reached: Revision,
    ) -> Result<(), Error> {
        if revision > reached && self.latest().count > 0 && revision > backend.revision().await? {
            return Err(self.expired(revision));
        }
        Ok(())
    }

    /// Checks the revision after which a watch resumes.
    ///
    /// # Errors
    /// As for [`Restores::check_reached`], and [`Error::Expired`] for a revision from before the restore was noticed.
    pub(crate) async fn check_resumable(
        &self,
        backend: &dyn Backend,
        after: Revision,
        reached: Revision,
    ) -> Result<(), Error> {
        self.check_reached(backend, after, reached).await?;
        if after < self.latest().revision { Err(self.expired(after)) } else { Ok(()) }
    }
}

/// Moves [`Error::Expired`] and [`Error::TooLargeRevision`] from the start of a watch into its stream, where clients expect them.
pub(crate) fn expire_in_stream(watch: Result<Box<dyn Watch>, Error>) -> Result<Box<dyn Watch>, Error> {
    match watch {
        Err(error @ (Error::Expired { .. } | Error::TooLargeRevision { .. })) => Ok(Box::new(Failed(error))),
        watch => watch,
    }
}

struct Failed(Error);

#[async_trait]
impl Watch for Failed {
    async fn next(&mut self) -> Result<Event, Error> {
        Err(self.0.clone())
    }
}
