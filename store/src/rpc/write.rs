//! A client's command on its way into the log: checked, stamped with its user, proposed.
//!
//! The check here only keeps denied requests out of the log. Apply repeats it, and its decision counts.

use std::time::Duration;

use tonic::Status;

use super::fence::FENCED;
use super::{Context, admission};
use crate::raft::Trace;
use crate::state::apply::{Answer, Proposal, Reply, fence};
use crate::state::auth::{self, Identity};
use crate::state::command::Command;
use crate::state::command::{Outcome, Refusal};
use crate::state::member::version;

/// Between two looks at the cluster version.
const VERSION_POLL: Duration = Duration::from_millis(20);

/// How long a request waits for a new cluster to raise its version.
const VERSION_WAIT_MAX: Duration = Duration::from_secs(3);

impl Context {
    /// Authorizes and proposes a command that grows the state by about `cost` bytes. Returns the revision after it, too.
    pub(super) async fn write(
        &self,
        command: Command,
        cost: i64,
        trace: &Trace,
    ) -> Result<(i64, Result<Outcome, Refusal>), Status> {
        let stamped = |identity: Option<Identity>, command| match identity.filter(|_| needs_permission(&command)) {
            Some(identity) => Proposal::Stamped(identity, command),
            None => Proposal::Command(command),
        };
        let Reply { revision, answer, .. } = self.admit_and_submit(command, cost, stamped, trace).await?;
        match answer {
            Answer::Command(outcome) => Ok((revision, outcome)),
            Answer::Denied(error) => Err(error.into()),
            other => Err(Status::internal(format!("unexpected apply result for a command: {other:?}"))),
        }
    }

    /// Like [`Context::write`], for a command that does not grow the state. A refusal by apply is an error.
    pub(crate) async fn propose(&self, command: Command, trace: &Trace) -> Result<(i64, Outcome), Status> {
        let (revision, outcome) = self.write(command, 0, trace).await?;
        Ok((revision, outcome?))
    }

    /// Checks a command's permissions, cost and size, submits the proposal that `wrap` makes of it and its user, and counts it.
    pub(super) async fn admit_and_submit(
        &self,
        command: Command,
        cost: i64,
        wrap: impl FnOnce(Option<Identity>, Command) -> Proposal,
        trace: &Trace,
    ) -> Result<Reply, Status> {
        let identity = self.authorized(|| self.stamp(&command)).await?;
        let prefix = command.prefix();
        let [on_success, on_failure] = command.stored_bytes();
        let mut kept_bytes = 0;
        let result = async {
            admission::size(self, command.body_len())?;
            let in_flight = admission::growth(self, &command, cost).await?;
            kept_bytes = in_flight.as_ref().map_or(0, |admitted| (admitted.cost() - cost).unsigned_abs() as usize);
            self.submit(wrap(identity, command), trace).await
        };
        let result = result.await;
        let bytes = match result.as_ref().map(|reply| &reply.answer) {
            Ok(Answer::Command(Ok(Outcome::Txn(response)))) if !response.succeeded => on_failure,
            Ok(Answer::Command(Ok(_))) => on_success + kept_bytes,
            _ => 0,
        };
        self.count_write(prefix, bytes, &result);
        result
    }

    /// Runs `check`, and before a rejection runs it again on a state that is up to date.
    pub(super) async fn authorized<T>(&self, check: impl Fn() -> Result<T, auth::Error>) -> Result<T, Status> {
        if let Ok(passed) = check() {
            return Ok(passed);
        }
        self.consensus.read_barrier().await?;
        Ok(check()?)
    }

    fn stamp(&self, command: &Command) -> Result<Option<Identity>, auth::Error> {
        if !needs_permission(command) && !matches!(command, Command::LeaseGrant(_)) {
            return Ok(None);
        }
        let access = self.access()?;
        if matches!(command, Command::LeaseGrant(_) | Command::LeaseRevoke(_)) {
            access.authenticated()?;
        }
        // The keys of leases are left to apply.
        access.command(command)?;
        Ok(access.into_identity())
    }

    /// Proposes something that every member must be able to apply. Every request that writes passes here.
    pub(super) async fn submit(&self, proposal: Proposal, trace: &Trace) -> Result<Reply, Status> {
        let needed = proposal.version_needed();
        if needed > version::FIRST && self.consensus.cluster_version() < needed {
            self.wait_for_version(needed).await?;
        }
        if !fence::admits(&proposal) {
            self.require_unfenced().await?;
        }
        let reply = self.consensus.replicate(proposal, &self.origin().client, trace).await?;
        if matches!(reply.answer, Answer::Fenced) { Err(FENCED.into()) } else { Ok(reply) }
    }

    async fn wait_for_version(&self, needed: u32) -> Result<(), Status> {
        self.consensus.read_barrier().await?;
        let raised = async {
            while self.consensus.cluster_version() < needed {
                tokio::time::sleep(VERSION_POLL).await;
            }
        };
        tokio::time::timeout(VERSION_WAIT_MAX, raised).await.map_err(|_| {
            Status::failed_precondition(format!(
                "fairlead: this request needs cluster version {needed} and the cluster has {}; upgrade and start every member",
                self.consensus.cluster_version()
            ))
        })
    }
}

/// Whether apply checks the command against its user's permissions.
fn needs_permission(command: &Command) -> bool {
    matches!(command, Command::Put(_) | Command::DeleteRange(_) | Command::Txn(_) | Command::LeaseRevoke(_))
}
