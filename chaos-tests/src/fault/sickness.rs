//! F-69: the matrix of sick members. Every [`Sickness`] meets every choice of [`Victims`].

use serde::{Deserialize, Serialize};

use super::Spec;

/// The members that are sick.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Victims {
    /// The leader.
    Leader,
    /// One follower.
    Follower,
    /// A learner, which is added before and removed afterwards.
    Learner,
    /// A majority of the voters that includes the leader.
    MajorityWithLeader,
    /// A majority of the voters, while the leader is healthy.
    MajorityOfFollowers,
}

/// What is wrong with a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Sickness {
    /// No sync returns. Apply stalls too, once the memtables are full.
    HungDisk,
    /// The disk has no free space.
    FullDisk,
    /// Every sync fails with EIO. The member may exit, and is restarted afterwards.
    FailingDisk,
    /// The log works, but the database takes no writes.
    StalledApply,
    /// The member is killed.
    Down,
}

impl Victims {
    pub(crate) const ALL: [Victims; 5] =
        [Self::Leader, Self::Follower, Self::Learner, Self::MajorityWithLeader, Self::MajorityOfFollowers];
}

impl Sickness {
    const ALL: [Sickness; 5] = [Self::HungDisk, Self::FullDisk, Self::FailingDisk, Self::StalledApply, Self::Down];

    /// Whether the member has to keep running.
    pub(crate) fn stays_up(self) -> bool {
        !matches!(self, Self::FailingDisk | Self::Down)
    }

    /// The end of a sentence about members.
    pub(crate) fn predicate(self) -> &'static str {
        match self {
            Self::HungDisk => "had a hung disk",
            Self::FullDisk => "had a full disk",
            Self::FailingDisk => "had a failing disk",
            Self::StalledApply => "could not apply",
            Self::Down => "were down",
        }
    }
}

impl Spec {
    /// Every [`Spec::Sick`].
    #[must_use]
    pub fn matrix() -> Vec<Spec> {
        Sickness::ALL.map(|sickness| Victims::ALL.map(|victims| Spec::Sick { victims, sickness })).concat()
    }
}
