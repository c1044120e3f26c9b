//! Applies the jumps of the revision, and the changes of the fence that holds them back.

use super::{Answer, Applying, Error};
use crate::state::apply::fence;
use crate::state::fence::Fence;
use crate::state::jump::Jump;
use crate::state::member;

impl Applying<'_> {
    pub(super) fn jump(&mut self, jump: Jump) -> Result<Answer, Error> {
        let from = self.group.revision();
        if self.tables.members.fence().is_set() {
            fence::defer(jump, self.tables, self.group.batch());
        } else if let Some(to) = jump.target(from) {
            self.group.jump(to)?;
            self.auth.jump(to, self.group.batch());
            tracing::info!(target: "apply", from, to, "skipped the revisions that a lost history may have used");
        }
        Ok(Answer::Cluster(member::Answer::Accepted))
    }

    pub(super) fn fence(&mut self, next: Fence, index: u64) -> Result<Answer, Error> {
        let deferred = self.tables.members.fence().get().jump;
        let answer = fence::apply(next, index, self.tables, self.group.batch());
        match deferred {
            Some(jump) if answer == member::Answer::Accepted => self.jump(jump),
            _ => Ok(Answer::Cluster(answer)),
        }
    }
}
