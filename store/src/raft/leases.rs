//! Leadership as leases need it: the term that this member leads, a proof of it, and the requests behind that proof.

use std::sync::Arc;

use bytes::BytesMut;
use tokio::sync::watch;
use tokio::time::Instant;

use super::appender;
use super::consensus::{LeaseTime, Unserved};
use super::network::Forwarded;
use super::node::{Handle, Node};
use super::trace::Trace;
use crate::apply::{Applied, Command, Proposal, encode_header};
use crate::lease::{self, Leadership};
use crate::planted::{self, NamedBug};
use crate::raft::Consensus;

#[tonic::async_trait]
impl Leadership for Handle {
    fn leads(&self) -> watch::Receiver<Option<u64>> {
        self.leading()
    }

    async fn confirm(&self, term: u64) -> bool {
        let leads = self.leading();
        let confirmed = *leads.borrow() == Some(term) && self.lead_barrier().await;
        confirmed && *leads.borrow() == Some(term)
    }

    async fn propose(&self, command: Command) -> Result<Applied, Unserved> {
        Consensus::propose(self, command).await
    }

    async fn checkpoint(&self, checkpoints: Command) -> Result<(), Unserved> {
        let mut entry = BytesMut::new();
        // Batches of clients are numbered from 1.
        encode_header(self.answers().id(0), 1, &mut entry);
        Proposal::Command(checkpoints).encode(&mut entry);
        match appender::append_unchecked(self, entry.freeze()).await {
            Ok(Forwarded::Committed(_)) => Ok(()),
            _ => Err(Unserved::NotLeader),
        }
    }
}

impl Node {
    /// Renews a lease, where this member proves that it leads. `Some(None)`: no such lease, or its end is applied.
    pub(super) async fn renew_as_leader(self: &Arc<Self>, id: i64) -> Option<Option<i64>> {
        // It must not run out while the renewal waits. To extend a lease is safe without proof; to report that is not.
        if self.leads() && !planted::is(NamedBug::LeasesAgeUnserved) {
            self.tables().lessor.lock().expect("no holder panics").renew(id, Instant::now());
        }
        if !self.lead_barrier().await {
            return None;
        }
        let renewed = self.tables().lessor.lock().expect("no holder panics").renew(id, Instant::now());
        let Some(renewed) = renewed else { return lease::is_gone(&self.tables().lessor, id).await.then_some(None) };
        if renewed.clears_checkpoint {
            fail::fail_point!("beforeCheckpointInLeaseRenew");
            let _waiting = Arc::clone(&self.fitness().waiting_renewals);
            let checkpointing = self.tables().lessor.lock().expect("no holder panics").checkpointing();
            drop(checkpointing.read().await);
            let checkpoints = vec![fairlead_proto::served::etcdserverpb::LeaseCheckpoint { id, remaining_ttl: 0 }];
            let request = fairlead_proto::served::etcdserverpb::LeaseCheckpointRequest { checkpoints };
            if let Err(error) = self.propose(Command::LeaseCheckpoint(request), &Trace::default()).await {
                tracing::warn!(target: "lease", lease = %format_args!("{id:016x}"), %error, "failed to clear the lease checkpoint");
                // The next leader would give less than what was acknowledged here.
                return None;
            }
        }
        Some(Some(renewed.ttl))
    }

    /// A lease's time, where this member proves that it leads.
    pub(super) async fn lease_time_as_leader(&self, id: i64) -> Option<Option<LeaseTime>> {
        if !self.lead_barrier().await {
            return None;
        }
        let lessor = self.tables().lessor.lock().expect("no holder panics");
        let time = lessor.remaining(id, Instant::now());
        Some(time.map(|(remaining, granted)| LeaseTime { remaining, granted }))
    }
}
