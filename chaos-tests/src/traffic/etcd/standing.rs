//! Where a member is in its life in the cluster. Clients, faults and the final audit all follow this.

use tokio::sync::watch;

/// A stage in the life of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It has an address and has not been added.
    Spare,
    /// It was added, and is a learner or has not served yet. It exits if it cannot reach its peers.
    Joining,
    Voter,
    /// Its removal was requested. Its clients stay, to see whether it still serves.
    Leaving,
    /// Its data directory was deleted.
    Wiped,
    Gone,
}

/// The stage of one member. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Standing(watch::Sender<Stage>);

impl Standing {
    pub(crate) fn new(stage: Stage) -> Standing {
        Standing(watch::Sender::new(stage))
    }

    pub(crate) fn get(&self) -> Stage {
        *self.0.borrow()
    }

    pub(crate) fn set(&self, stage: Stage) {
        self.0.send_replace(stage);
    }

    /// Only a voter has to stay up: a member in any other stage may exit by itself.
    pub(crate) fn is_voter(&self) -> bool {
        self.get() == Stage::Voter
    }

    /// Whether faults choose it.
    pub(crate) fn is_target(&self) -> bool {
        matches!(self.get(), Stage::Joining | Stage::Voter)
    }

    /// Whether it is restarted after a fault.
    pub(crate) fn should_run(&self) -> bool {
        matches!(self.get(), Stage::Joining | Stage::Voter | Stage::Leaving)
    }

    /// Whether clients send requests to it.
    pub(crate) fn has_clients(&self) -> bool {
        matches!(self.get(), Stage::Voter | Stage::Leaving)
    }

    /// Waits until [`Standing::has_clients`].
    pub(crate) async fn until_it_has_clients(&self) {
        let mut changes = self.0.subscribe();
        // The sender is `self`, so the wait cannot fail.
        while !self.has_clients() && changes.changed().await.is_ok() {}
    }
}
