//! Reads a log from its beginning for tools that check it, and says which commands were denied when they were applied.
//!
//! It keeps the auth state and no keys. So a command that also needs permission for the keys of a lease counts as denied.

use bytes::Bytes;

use super::batches::{Batches, Tracked};
use super::fence;
use super::proposal::Proposal;
use super::requests::{Attempt, Kept, Requests};
use crate::state::auth::{Auth, Identity};
use crate::state::command::{Command, Error, decode_header};
use crate::state::fence::Fence;
use crate::state::jump::Jump;
use crate::storage::engine::Batch;

/// One request of a log entry.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Logged {
    /// A command that was run.
    Permitted(Command),
    /// A command that had no effect, because its user lacked the permission.
    Denied(Command),
    /// A change of users, roles or whether auth is enabled.
    Auth,
    /// A change of the cluster's own tables.
    Cluster,
    /// A jump of the revision.
    Jump {
        /// It had no effect if the store was above this revision.
        known: i64,
        /// The new revision.
        to: i64,
    },
    /// A Txn that had no effect, because its request ID was applied before or has expired; or any request of a batch that was
    /// applied before, or that came while the fence was set.
    Skipped,
}

/// Follows a log that began without auth.
#[derive(Default)]
pub struct LogReader {
    auth: Auth,
    requests: Requests,
    batches: Batches,
    fence: Fence,
    jumped_to: i64,
}

impl LogReader {
    /// The requests of the next entry that has commands.
    ///
    /// # Errors
    /// When the entry is malformed.
    pub fn read(&mut self, index: u64, mut entry: Bytes) -> Result<Vec<Logged>, Error> {
        let is_skipped = Tracked::of(&entry).is_some_and(|it| !self.batches.admit(it, index, &mut Batch::default()));
        let (_, count) = decode_header(&mut entry)?;
        if is_skipped {
            return Ok(vec![Logged::Skipped; count as usize]);
        }
        let mut logged = |proposal| match proposal {
            proposal if self.fence.is_set() && !fence::admits(&proposal) => Logged::Skipped,
            Proposal::Fence(next) if next.follows(self.fence) => {
                std::mem::replace(&mut self.fence, next).jump.map_or(Logged::Cluster, |jump| self.jump(jump))
            }
            Proposal::Command(command) => self.command(None, command),
            Proposal::Stamped(identity, command) => self.command(Some(identity), command),
            Proposal::Once(id, identity, command) => {
                let attempt = Attempt::new(id, identity.as_ref(), index);
                match self.command(identity, command) {
                    Logged::Permitted(_) if self.requests.skip(attempt).is_some() => Logged::Skipped,
                    permitted @ Logged::Permitted(_) => {
                        self.requests.record(attempt, 0, Kept::Nothing, &mut Batch::default());
                        permitted
                    }
                    denied => denied,
                }
            }
            Proposal::Auth(change) => {
                // A rejected change leaves the state as it is.
                self.auth.apply(change, index, &mut Batch::default()).ok();
                Logged::Auth
            }
            Proposal::Fence(_) | Proposal::Cluster(_) => Logged::Cluster,
            Proposal::Jump(jump) => self.jump(jump),
        };
        (0..count).map(|_| Proposal::decode(&mut entry).map(&mut logged)).collect()
    }

    fn jump(&mut self, jump: Jump) -> Logged {
        if self.fence.is_set() {
            self.fence = self.fence.deferring(jump);
            return Logged::Cluster;
        }
        // Members that lost the same revisions each propose a jump, and not each one counts.
        if let Some(to) = jump.target(self.jumped_to) {
            self.auth.jump(to, &mut Batch::default());
            self.jumped_to = to;
        }
        Logged::Jump { known: jump.known, to: jump.to }
    }

    fn command(&self, identity: Option<Identity>, command: Command) -> Logged {
        let is_permitted = !self.auth.is_enabled()
            || self.auth.access_of(identity).command(&command).is_ok_and(|leases| leases.is_empty());
        if is_permitted { Logged::Permitted(command) } else { Logged::Denied(command) }
    }
}
