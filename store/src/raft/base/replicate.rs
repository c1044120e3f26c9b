//! The entry point of every write that a service makes.

use std::sync::Arc;

use super::consensus::{Consensus, Unserved};
use super::trace::Trace;
use crate::state::apply::{Answer, Applied, Proposal, Reply};
use crate::state::member::version;

#[tonic::async_trait]
pub(crate) trait Replicate: Send + Sync {
    /// Brings a proposal into the log, and waits until this member has applied it. The caller has checked its size, and that
    /// the cluster version allows it. A dropped call may still be applied.
    async fn replicate(&self, proposal: Proposal, trace: &Trace) -> Result<Reply, Unserved>;

    fn cluster_version(&self) -> u32;
}

/// Adapts another program's [`Consensus`], which takes only plain commands.
pub(crate) struct CommandsOnly(pub(crate) Arc<dyn Consensus>);

#[tonic::async_trait]
impl Replicate for CommandsOnly {
    async fn replicate(&self, proposal: Proposal, trace: &Trace) -> Result<Reply, Unserved> {
        // Without a node, the services reject users, members, request IDs and the fence before they get here.
        let Proposal::Command(command) = proposal else { return Err(Unserved::Stopped) };
        let Applied { revision, index, outcome } = self.0.propose_traced(command, trace).await?;
        Ok(Reply { revision, index, answer: Answer::Command(outcome) })
    }

    fn cluster_version(&self) -> u32 {
        version::CURRENT
    }
}
