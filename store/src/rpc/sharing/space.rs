//! Admission by the quota: below it every write passes, and above it `state::quota::reserve` decides.
//!
//! The size that decides is the applied one, so the writes in flight must not be able to use up what is left. Each member admits
//! a sixteenth of it at a time. Writes beyond that wait, and their prefixes take turns.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};
use tokio::time::Instant;
use tonic::Status;

use super::gates::Gates;
use crate::base::simulated;
use crate::rpc::Context;
use crate::rpc::status::{NO_SPACE, STOPPED, TIMEOUT, TOO_MANY_REQUESTS};
use crate::state::command::Command;
use crate::state::quota::{self, Charges, Claim, Verdict};

/// A member has this part of the remaining space in flight, and one more write.
const IN_FLIGHT_PART: i64 = 16;
/// Writes of one prefix that would wait beyond this many bytes are refused.
const WAITING_BYTES_MAX: i64 = 64 << 20;

pub(in crate::rpc) struct Space {
    pub(super) in_flight_bytes: AtomicI64,
    /// Writes that wait for their admission. No other may overtake them.
    waiting: AtomicUsize,
    landed: Notify,
    prefixes: Gates<Bytes>,
    pub(super) charges: Arc<Mutex<Charges>>,
}

impl Default for Space {
    fn default() -> Space {
        Space {
            in_flight_bytes: AtomicI64::new(0),
            waiting: AtomicUsize::new(0),
            landed: Notify::new(),
            prefixes: Gates::new(1),
            charges: Arc::default(),
        }
    }
}

/// A write in flight.
pub(in crate::rpc) struct Admitted<'a> {
    space: &'a Space,
    cost: i64,
}

impl Admitted<'_> {
    /// The claimed cost, and the values that the write keeps.
    pub(in crate::rpc) fn cost(&self) -> i64 {
        self.cost
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.space.in_flight_bytes.fetch_sub(self.cost, Ordering::SeqCst);
        if self.space.waiting.load(Ordering::SeqCst) > 0 {
            self.space.landed.notify_one();
        }
    }
}

struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Space {
    fn has_room_in_flight(&self, headroom: i64) -> bool {
        self.in_flight_bytes.load(Ordering::SeqCst) <= headroom.max(0) / IN_FLIGHT_PART
    }

    fn admit(&self, cost: i64) -> Admitted<'_> {
        self.in_flight_bytes.fetch_add(cost, Ordering::SeqCst);
        Admitted { space: self, cost }
    }
}

impl Context {
    /// The size that the quota limits: keys, their history, and leases.
    pub(in crate::rpc) fn size(&self) -> i64 {
        self.mvcc.sizes().in_use + self.lease_bytes()
    }

    fn lease_bytes(&self) -> i64 {
        quota::lease_cost() * self.leases.count() as i64
    }

    /// Admits a command that grows the state by about `cost` bytes. Keep the result until the command is applied.
    pub(in crate::rpc) async fn claim_space(&self, command: &Command, cost: i64) -> Result<Admitted<'_>, Status> {
        let space = &self.sharing().space;
        let cost = cost + self.kept_value_bytes(command)?;
        let size = self.size();
        let is_free = space.waiting.load(Ordering::SeqCst) == 0 && space.has_room_in_flight(self.quota.headroom(size));
        if is_free && self.quota.admits(size, cost) {
            return Ok(space.admit(cost));
        }
        // Boxed, so that the rare wait does not enlarge the future of every write.
        let claim = Box::pin(tokio::time::timeout(self.limits.request_timeout(), self.claim_in_turn(command, cost)));
        claim.await.map_err(|_| TIMEOUT)?
    }

    /// A put with `ignore_value` writes the stored value again.
    fn kept_value_bytes(&self, command: &Command) -> Result<i64, Status> {
        let keeping = command.puts().into_iter().filter(|put| put.ignore_value);
        Ok(keeping.map(|put| self.mvcc.read(|view| view.live_row_bytes(&put.key))).sum::<Result<i64, _>>()?)
    }

    async fn claim_in_turn(&self, command: &Command, cost: i64) -> Result<Admitted<'_>, Status> {
        let space = &self.sharing().space;
        let prefix = command.prefix();
        if space.prefixes.users(&prefix) as i64 * cost > WAITING_BYTES_MAX {
            return Err(TOO_MANY_REQUESTS.into());
        }
        space.waiting.fetch_add(1, Ordering::SeqCst);
        let _waiting = Waiting(&space.waiting);
        let _turn = space.prefixes.enter(prefix).await;
        let charges = Arc::clone(&space.charges).lock_owned().await;
        let exempt_bytes = charges.exempt_bytes(self.mvcc.compact_revision());
        while !space.has_room_in_flight(self.quota.headroom(self.size() - exempt_bytes)) {
            space.landed.notified().await;
        }
        if self.quota.admits(self.size(), cost) {
            return Ok(space.admit(cost));
        }
        let (_charges, verdict) = self.decide(charges, command, cost).await?;
        match verdict {
            Verdict::Admit => return Ok(space.admit(cost)),
            Verdict::Refuse => self.sharing().quota_alarm.log_refusal(self, &command.prefix()),
            Verdict::Alarm => self.sharing().quota_alarm.raise(self).await,
        }
        Err(NO_SPACE.into())
    }

    async fn decide(
        &self,
        mut charges: OwnedMutexGuard<Charges>,
        command: &Command,
        cost: i64,
    ) -> Result<(OwnedMutexGuard<Charges>, Verdict), Status> {
        let puts: Vec<_> = command.puts().into_iter().cloned().collect();
        let is_alone = self.writers.is_one_prefix(puts.iter().map(|put| &put.key[..]));
        let claim = Claim { client: self.origin().client.clone(), puts, cost, is_alone };
        let ctx = self.clone();
        let now = Instant::now();
        let decided = simulated::blocking(move || {
            let verdict = ctx.mvcc.read(|view| charges.decide(view, ctx.quota, ctx.lease_bytes(), &claim, now))?;
            Ok((charges, verdict))
        });
        decided.await.map_err(|_| STOPPED)?
    }
}
