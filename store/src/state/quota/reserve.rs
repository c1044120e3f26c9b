//! The reserve above the quota, and who may write into it.
//!
//! A write is admitted while its prefix has taken no more of the reserve than is left of it. So a runaway stops at half, and
//! small writers go on in the other half. What a prefix has taken is read from the state, so that all members agree on it, and
//! neither a restart nor a compaction gives a runaway another half:
//!
//! - The newest rows of the history, as far as they lie above the quota, are charged to their prefixes.
//! - The rest of the excess has been compacted, and its writer is not known. Any prefix is charged as much of it as its own keys
//!   could explain. That refuses new keys under large prefixes, and never under small ones.
//!
//! Growth and updates have separate accounts, because Kubernetes updates a pod to delete it. Tombstones are not counted, or the
//! clean-up would use up the reserve. For the same reason, a delete refunds as many bytes of updates as its key had.
//! Grants leave no row, so each member charges those that it has admitted to their clients.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use tokio::time::Instant;

use super::{LEASE_BYTES, PUT_OVERHEAD_BYTES, Quota, length};
use crate::base::flow::{self, Client};
use crate::base::planted::{self, Bug};
use crate::state::mvcc::{Error, Mark, View};

/// The reserve is a tenth of the quota, but at most this. Writes wait while it is read, once after each compaction.
const RESERVE_BYTES_MAX: i64 = 1 << 30;
/// A prefix with more keys counts as large.
const SIZED_KEYS_MAX: usize = 100_000;
/// The sizes of so many prefixes are remembered, for so long.
const SIZES_MAX: usize = 1024;
const SIZES_VALID_FOR: Duration = Duration::from_secs(2);

// Each share is how many times what is left of the reserve may have been taken. `docs/design/sharing.md` has them in a table.
/// The growth under one first segment. It is above 3, at which two runaways stop, such as pods and the Events about them.
const SEGMENT_GROWTH_SHARE: i64 = 5;
/// The updates under one first segment, which has the runaway's neighbours too.
const SEGMENT_UPDATE_SHARE: i64 = 255;
/// All growth together. The rest is for updates.
const ALL_GROWTH_SHARE: i64 = 11;
/// Beyond these shares of all growth, large prefixes get no more enlarging updates, and no steady ones: both can add to a value
/// a little at a time.
const LARGE_ENLARGING_SHARE: i64 = 3;
const LARGE_STEADY_SHARE: i64 = 63;
/// Enlarging updates get only this part of their prefix's share, so that those which begin a deletion still find room.
const ENLARGING_PART: i64 = 4;
/// A client's grants get this part of what is left. Each member counts them for itself, and anew after a restart.
const GRANTS_PART: i64 = 8;
/// An update is steady if it adds no more than this, as the mark of a deletion does.
const STEADY_BYTES_MAX: i64 = 64;
/// A row has at most this besides its key and value: 33 bytes, two lengths and four numbers.
const ROW_OVERHEAD_BYTES_MAX: i64 = 33 + 2 * 6 + 4 * 11;

impl Quota {
    /// The bytes that a state of `size` may still grow by, the reserve included.
    pub(crate) fn headroom(self, size: i64) -> i64 {
        self.bytes.map_or(i64::MAX, |quota| quota.saturating_add(self.reserve()) - size)
    }

    fn reserve(self) -> i64 {
        self.bytes.map_or(0, |quota| (quota / 10).min(RESERVE_BYTES_MAX))
    }
}

/// A write that does not fit below the quota.
pub(crate) struct Claim {
    pub(crate) client: Client,
    /// Empty for a lease's grant.
    pub(crate) puts: Vec<pb::PutRequest>,
    pub(crate) cost: i64,
    /// Whether no other prefix has been written lately.
    pub(crate) is_alone: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Admit,
    Refuse,
    /// Refuse, and raise the alarm: the reserve is gone, or there is nobody to keep it for.
    Alarm,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Use {
    /// A new key, or a value that is much larger than the last.
    Growth,
    Update,
}

impl Use {
    fn of(bytes: i64, replaced: i64) -> Use {
        if replaced > 0 && bytes <= replaced + replaced / 8 + PUT_OVERHEAD_BYTES { Use::Update } else { Use::Growth }
    }

    /// The scopes that a write of `key` is charged to, each with how many times what is left it may take. The first segment
    /// stops a runaway that uses many prefixes.
    fn shares(self, key: &[u8]) -> [(Scope<&[u8]>, i64); 2] {
        let segment_share = if self == Use::Growth { SEGMENT_GROWTH_SHARE } else { SEGMENT_UPDATE_SHARE };
        [(Scope::Segment(flow::first_segment(key)), segment_share), (Scope::Prefix(flow::prefix(key)), 1)]
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Scope<B> {
    Segment(B),
    Prefix(B),
}

impl Scope<&[u8]> {
    fn to_owned(self) -> Scope<Vec<u8>> {
        match self {
            Scope::Segment(name) => Scope::Segment(name.to_vec()),
            Scope::Prefix(name) => Scope::Prefix(name.to_vec()),
        }
    }

    /// The bytes of the keys in this scope, as far as `bytes_max`.
    fn live_bytes(self, view: &View<'_>, bytes_max: i64) -> Result<i64, Error> {
        let (Scope::Segment(name) | Scope::Prefix(name)) = self;
        let scope_of = if matches!(self, Scope::Segment(_)) { flow::first_segment } else { flow::prefix };
        let mut bytes = 0;
        let mut keys = 0;
        let mut next = Some(name.to_vec());
        while let Some(from) = next.take() {
            view.live_rows(Bytes::from(from), &mut |key, row_bytes| {
                keys += 1;
                if !key.starts_with(name) || keys > SIZED_KEYS_MAX || bytes >= bytes_max {
                    return ControlFlow::Break(());
                }
                if scope_of(key) == name {
                    bytes += row_bytes;
                    return ControlFlow::Continue(());
                }
                // A deeper scope begins here. "0" follows "/", so this skips all of it.
                let slash = key.iter().skip(name.len()).position(|byte| *byte == b'/');
                next = slash.map(|at| [&key[..name.len() + at], b"0"].concat());
                ControlFlow::Break(())
            })?;
        }
        Ok(if keys > SIZED_KEYS_MAX { bytes_max } else { bytes.min(bytes_max) })
    }
}

/// Sums for any number of names in fixed memory (a count-min sketch). A sum is too high only if its name shares both of its
/// counters with larger ones.
struct Sums(Vec<i64>);

impl Sums {
    const COUNTERS: usize = 1 << 14;

    fn counters(name: impl Hash) -> [usize; 2] {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(name);
        let half = Sums::COUNTERS / 2;
        [hash as usize % half, half + (hash >> 32) as usize % half]
    }

    fn add(&mut self, name: impl Hash, bytes: i64) {
        Sums::counters(name).into_iter().for_each(|at| self.0[at] += bytes);
    }

    fn get(&self, name: impl Hash) -> i64 {
        let [first, second] = Sums::counters(name);
        self.0[first].min(self.0[second])
    }
}

impl Default for Sums {
    fn default() -> Sums {
        Sums(vec![0; Sums::COUNTERS])
    }
}

/// The rows above the quota since one compaction.
struct Rows {
    compact_revision: i64,
    counted: Mark,
    by_scope: Sums,
    growth_bytes: i64,
    update_bytes: i64,
    tombstone_bytes: i64,
    /// The bytes of the keys that were deleted, by scope and in all.
    refunds: Sums,
    refund_bytes: i64,
}

impl Rows {
    fn refunded_bytes(&self) -> i64 {
        self.refund_bytes.min(self.update_bytes)
    }

    /// The bytes that clean-ups have added, which do not count against the reserve.
    fn exempt_bytes(&self) -> i64 {
        self.tombstone_bytes + self.refunded_bytes()
    }

    fn taken(&self, used: Use, scope: Scope<&[u8]>) -> i64 {
        let refund = if used == Use::Update { self.refunds.get(scope) } else { 0 };
        (self.by_scope.get((used, scope)) - refund).max(0)
    }
}

/// Who has taken how much of the reserve. Only the grants cannot be read from the state again.
#[derive(Default)]
pub(crate) struct Charges {
    rows: Option<Rows>,
    grants: Sums,
    sizes: HashMap<Scope<Vec<u8>>, (i64, Instant)>,
}

impl Charges {
    /// The bytes above the quota that do not count against the reserve, as far as they are known.
    pub(crate) fn exempt_bytes(&self, compact_revision: i64) -> i64 {
        self.rows.as_ref().filter(|rows| rows.compact_revision == compact_revision).map_or(0, Rows::exempt_bytes)
    }

    /// Forgets everything, once the state is well below its quota.
    pub(crate) fn clear(&mut self) {
        if self.rows.is_some() {
            *self = Charges::default();
        }
    }

    /// Decides about a write, on a state that has `lease_bytes` of leases besides what `view` shows.
    pub(crate) fn decide(
        &mut self,
        view: &View<'_>,
        quota: Quota,
        lease_bytes: i64,
        claim: &Claim,
        now: Instant,
    ) -> Result<Verdict, Error> {
        let size = view.bytes_in_use() + lease_bytes;
        let Charges { rows, grants, sizes } = self;
        // Leaked leases may be the excess, and the newest rows must not be charged for them.
        let leaked_max = lease_bytes.min(quota.reserve() / 4 * 3);
        let rows = count(rows, view, quota.reserve() - quota.headroom(size) - leaked_max)?;
        let headroom = quota.headroom(size - rows.exempt_bytes());
        if headroom <= PUT_OVERHEAD_BYTES {
            return Ok(Verdict::Alarm);
        }
        let excess = quota.reserve() - headroom;
        let growth = excess - (rows.update_bytes - rows.refunded_bytes());
        let compacted = if planted::is(Bug::ChargesForgotten) { 0 } else { (growth - rows.growth_bytes).max(0) };
        let mut compacted_of = |scope: Scope<&[u8]>| -> Result<i64, Error> {
            sizes.retain(|_, (_, at)| now - *at < SIZES_VALID_FOR);
            if let Some((bytes, _)) = sizes.get(&scope.to_owned()) {
                return Ok(compacted.min(*bytes));
            }
            let bytes = scope.live_bytes(view, quota.reserve())?;
            if sizes.len() < SIZES_MAX {
                sizes.insert(scope.to_owned(), (bytes, now));
            }
            Ok(compacted.min(bytes))
        };
        let granted = grants.get(&claim.client).min(lease_bytes);

        if claim.is_alone {
            // The last writer that a runaway's refusal has left is alone too, but the excess is not its own.
            let own = match claim.puts.first().map(|put| Scope::Prefix(flow::prefix(&put.key))) {
                Some(scope) if excess > 0 => {
                    rows.taken(Use::Growth, scope) + rows.taken(Use::Update, scope) + compacted_of(scope)?
                }
                _ => lease_bytes,
            };
            if 2 * own >= excess {
                return Ok(Verdict::Alarm);
            }
        }

        let left = headroom - claim.cost;
        let may_grow = growth <= ALL_GROWTH_SHARE * left;
        if claim.puts.is_empty() {
            if !may_grow || granted > left / GRANTS_PART {
                return Ok(Verdict::Refuse);
            }
            grants.add(&claim.client, LEASE_BYTES);
        }
        for put in &claim.puts {
            let (bytes, replaced) = (length(&put.key) + length(&put.value), view.live_row_bytes(&put.key)?);
            // The put will be charged by the size of its row, which only apply knows. It must fit each account that it can go to.
            for used in [Use::of(bytes, replaced), Use::of(bytes + ROW_OVERHEAD_BYTES_MAX, replaced)] {
                let added = if used == Use::Growth { claim.cost } else { 0 };
                // An update becomes growth if a delete overtakes it. So updates end too, half-way from growth's share to the end.
                let is_overdrawn = |(scope, share): (Scope<&[u8]>, i64)| {
                    rows.taken(Use::Growth, scope) + added > quota.reserve() - quota.reserve() / (2 * (share + 1))
                };
                if Use::Growth.shares(&put.key).into_iter().any(is_overdrawn) {
                    return Ok(Verdict::Refuse);
                }
                let (room, large_share) = match used {
                    Use::Growth => (left, None),
                    Use::Update if bytes <= replaced + STEADY_BYTES_MAX => (left, Some(LARGE_STEADY_SHARE)),
                    Use::Update => (left / ENLARGING_PART, Some(LARGE_ENLARGING_SHARE)),
                };
                let spares_large = large_share.is_some_and(|share| growth <= share * left);
                for (scope, share) in used.shares(&put.key) {
                    let allowed = share * room - rows.taken(used, scope);
                    let is_large = !spares_large && compacted > allowed && compacted_of(scope)? > allowed;
                    if allowed < 0 || is_large || (used == Use::Growth && !may_grow) {
                        return Ok(Verdict::Refuse);
                    }
                }
            }
        }
        Ok(Verdict::Admit)
    }
}

/// Charges the rows that are new and lie within the newest `excess` bytes. After a compaction, all are new.
fn count<'a>(rows: &'a mut Option<Rows>, view: &View<'_>, excess: i64) -> Result<&'a Rows, Error> {
    let compact_revision = view.compact_revision();
    // Taken out, so that an error leaves nothing half counted.
    let mut counting = rows.take().filter(|rows| rows.compact_revision == compact_revision).unwrap_or_else(|| Rows {
        compact_revision,
        counted: view.compaction_mark(),
        by_scope: Sums::default(),
        growth_bytes: 0,
        update_bytes: 0,
        tombstone_bytes: 0,
        refunds: Sums::default(),
        refund_bytes: 0,
    });
    view.written_since(counting.counted, &mut |row| {
        let bytes = row.bytes.min(excess - row.later);
        if bytes <= 0 {
            return ControlFlow::Break(());
        }
        if row.is_delete && !planted::is(Bug::TombstonesCharged) {
            counting.tombstone_bytes += bytes;
            counting.refund_bytes += row.replaced;
            Use::Update.shares(row.key).into_iter().for_each(|(scope, _)| counting.refunds.add(scope, row.replaced));
        } else {
            let used = Use::of(row.bytes, row.replaced);
            match used {
                Use::Growth => counting.growth_bytes += bytes,
                Use::Update => counting.update_bytes += bytes,
            }
            used.shares(row.key).into_iter().for_each(|(scope, _)| counting.by_scope.add((used, scope), bytes));
        }
        ControlFlow::Continue(())
    })?;
    counting.counted = view.mark();
    Ok(rows.insert(counting))
}

#[cfg(test)]
#[path = "reserve_test.rs"]
mod tests;
