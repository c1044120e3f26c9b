//! The consistency check: whether the rows of a state agree with each other and with its records in `meta`.
//!
//! Takes each row once, families in the order of [`Family::ALL`] and keys ascending, as a snapshot file has them. A reference from
//! one row to another is added to a [`Balance`] where it is seen and subtracted where its target is, so nothing is looked up.
//! Guarantees: accepts every state that apply and the compactor can produce, at any step of a compaction; never panics.
//! Memory: 8 bytes per lease, and [`VALUES_COMPARED_MAX`] checksums.
//! Does not: check history that a compaction has released, which may be present in any part; detect deliberate forgery.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::ControlFlow;

use bytes::Bytes;

use super::compact::Progress;
use super::deferred::Digest;
use super::earlier::{List, read_chunk_row};
use super::jumps::Jumps;
use super::key_row::{read_grave, read_latest};
use super::layout::Layout;
use super::live::Parts;
use super::record::{KeyValue, kv_offset};
use super::revision::{FIRST_REVISION, Revision, State, revision_of};
use super::size::row_bytes;
use super::store::read_state;
use crate::storage::engine::schema::{self, HistoryHeader};
use crate::storage::engine::{Family, Snapshot};

/// Live keys whose value is compared with their last event: about 50 MB. Further keys are matched by key and revision.
const VALUES_COMPARED_MAX: usize = 1 << 20;
/// Problems that are described; the rest are counted.
const PROBLEMS_LISTED_MAX: usize = 6;
/// Bytes of a key that a message shows.
const KEY_BYTES_SHOWN_MAX: usize = 80;

/// A check in progress.
pub(crate) struct Consistency {
    state: State,
    progress: Progress,
    layout: Layout,
    /// Whether History, Graves and Base are checked.
    with_history: bool,
    /// The only gaps that History may have.
    jumps: Jumps,
    /// The first revision that History must have.
    first: i64,
    /// The last row of History so far.
    last: Option<(Revision, HistoryHeader)>,
    /// (written, live) of the size account after the compact revision.
    account_at_compaction: Option<(i64, i64)>,
    keys: i64,
    live_bytes: i64,
    /// Checksums of the records in Latest, by revision.
    values: HashMap<Revision, u32>,
    /// Puts above the base revision. Each is referenced by the key's next event or by Latest.
    puts: Balance,
    /// Deletes above the compact revision. Each is referenced by the key's next event or by Graves.
    deletes: Balance,
    /// Chunks above the compact revision. Each is referenced by the event that wrote it.
    chunks: Balance,
    /// Versions in Base. Each is referenced by the event that replaced it, or by Latest if its value is apart.
    base_versions: Balance,
    /// Deferred records above the base revision, in Latest or in Base. Each is referenced by its stub.
    deferred: Balance,
    /// Their digests, except while a compaction is removing some of them.
    digests: Balance,
    /// Rows of LeaseKeys. Each is referenced by its key in Latest.
    attachments: Balance,
    /// Lease ids in key order.
    leases: Vec<u64>,
    /// The lease of the last row of LeaseKeys.
    last_lease: Option<u64>,
    problems: Vec<String>,
    problems_unlisted: u64,
}

/// The difference between a multiset of references and a multiset of rows, in constant space.
#[derive(Default)]
struct Balance {
    /// References minus rows.
    count: i64,
    sum: u64,
}

impl Balance {
    fn reference(&mut self, key: &[u8], id: impl Hash) {
        self.count += 1;
        self.sum = self.sum.wrapping_add(fingerprint(key, id));
    }

    fn row(&mut self, key: &[u8], id: impl Hash) {
        self.count -= 1;
        self.sum = self.sum.wrapping_sub(fingerprint(key, id));
    }

    /// Describes an imbalance of `rows`, which `referrers` point to.
    fn problem(&self, rows: &str, referrers: &str) -> Option<String> {
        match self.count {
            0 if self.sum == 0 => None,
            0 => Some(format!("the {rows} do not match the {referrers}")),
            1.. => Some(format!("{} of the {rows} that the {referrers} refer to are missing", self.count)),
            _ => Some(format!("the {referrers} for {} of the {rows} are missing", -self.count)),
        }
    }
}

fn fingerprint(key: &[u8], id: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    (key, id).hash(&mut hasher);
    hasher.finish()
}

fn shown(key: &[u8]) -> impl std::fmt::Display {
    key[..key.len().min(KEY_BYTES_SHOWN_MAX)].escape_ascii()
}

impl Consistency {
    /// The records of `meta` that [`Consistency::new`] reads.
    pub(crate) const RECORDS: [&'static [u8]; 6] = [
        schema::META_MVCC,
        schema::META_JUMPS,
        schema::META_COMPACTION,
        schema::META_BUMPED,
        schema::META_DEFERRED,
        schema::META_INDEXED,
    ];

    /// Starts the check of a state at `revision` whose records `meta` returns. The error describes the problem.
    pub(crate) fn new(
        revision: i64,
        meta: impl Fn(&[u8]) -> Option<Bytes>,
        with_history: bool,
    ) -> Result<Consistency, String> {
        let state = read_state(|key| Ok(meta(key))).map_err(|_| "the revision record does not decode")?;
        let progress = Progress::load(|key| Ok(meta(key))).map_err(|_| "the compaction record does not decode")?;
        let layout = Layout::load(|key| Ok(meta(key))).map_err(|_| "the deferral or index record does not decode")?;
        let jumps = Jumps::load(|key| Ok(meta(key))).map_err(|_| "the record of jumps does not decode")?;
        if state.revision != revision {
            return Err(format!("the header has revision {revision}, the state has revision {}", state.revision));
        }
        let compacted = state.compaction.revision;
        if progress.base > compacted {
            return Err(format!("history is removed up to revision {}, but compacted at {compacted}", progress.base));
        }
        // A watch may start at the compact revision, so its events stay. A bumped or imported one may lack any.
        let bumped = meta(schema::META_BUMPED).is_some_and(|record| record[..] == compacted.to_be_bytes());
        let first = if progress.base == compacted && !bumped { compacted } else { progress.base.saturating_add(1) };
        Ok(Consistency {
            state,
            progress,
            layout,
            // In format 3 they have live values too.
            with_history: with_history || layout.indexed_since().is_some(),
            first: jumps.next_change(first.max(FIRST_REVISION + 1) - 1),
            jumps,
            last: None,
            account_at_compaction: None,
            keys: 0,
            live_bytes: 0,
            values: HashMap::new(),
            puts: Balance::default(),
            deletes: Balance::default(),
            chunks: Balance::default(),
            base_versions: Balance::default(),
            deferred: Balance::default(),
            digests: Balance::default(),
            attachments: Balance::default(),
            leases: Vec::new(),
            last_lease: None,
            problems: Vec::new(),
            problems_unlisted: 0,
        })
    }

    /// Checks a whole state, and so reads all its rows. The error describes the problem.
    pub(crate) fn check(state: &dyn Snapshot) -> Result<(), String> {
        let mut records = HashMap::new();
        for name in Consistency::RECORDS {
            records.extend(state.get(Family::Meta, name).map_err(|error| error.to_string())?.map(|it| (name, it)));
        }
        let revision = revision_of(state).map_err(|error| error.to_string())?;
        let mut check = Consistency::new(revision, |name| records.get(name).cloned(), true)?;
        for family in Family::ALL {
            let scanned = state.scan_bulk(family, b"", None, &mut |key, value| {
                check.row(family, key, value);
                ControlFlow::Continue(())
            });
            scanned.map_err(|error| error.to_string())?;
        }
        check.finish()
    }

    /// Takes the next row.
    pub(crate) fn row(&mut self, family: Family, key: &[u8], value: &[u8]) {
        let valid = match family {
            Family::Latest => self.latest(key, value),
            Family::History if self.with_history => self.history(key, value),
            Family::Graves if self.with_history => self.grave(key, value),
            Family::Base if self.with_history => self.base(key, value),
            Family::Leases => self.lease(key, value),
            Family::LeaseKeys => self.attachment(key),
            _ => Some(()),
        };
        if valid.is_none() {
            self.report(format!("row \"{}\" of {} is malformed", shown(key), family.name()));
        }
    }

    /// Ends the check. The error lists what is missing or wrong.
    pub(crate) fn finish(mut self) -> Result<(), String> {
        if self.with_history {
            self.finish_history();
        }
        if let Some(recorded) = self.state.keys.filter(|recorded| *recorded != self.keys) {
            self.report(format!("there are {} live keys instead of {recorded}", self.keys));
        } else if self.live_bytes != self.state.account.live {
            self.report(format!("live keys take {} bytes instead of {}", self.live_bytes, self.state.account.live));
        }
        if let Some(problem) = self.attachments.problem("lease attachments", "live keys") {
            self.report(problem);
        }
        if self.problems_unlisted > 0 {
            self.problems.push(format!("{} more problems", self.problems_unlisted));
        }
        if self.problems.is_empty() { Ok(()) } else { Err(self.problems.join("; ")) }
    }

    fn finish_history(&mut self) {
        let (revision, account) = (self.state.revision, self.state.account);
        match self.last {
            Some((at, header)) if at.main == self.jumps.origin(revision) => {
                let complete = (header.written, header.live) == (account.written, account.live);
                if !complete {
                    self.report_incomplete(revision);
                }
            }
            _ if self.next_revision() <= revision => self.report_gap(self.next_revision(), revision),
            _ => {}
        }
        // After a gap the checks below would only repeat it.
        if !self.problems.is_empty() {
            return;
        }
        if self.account_at_compaction.is_some_and(|found| found != (account.compact_written, account.compact_live)) {
            self.report(format!("the sizes at compact revision {} do not match", self.state.compaction.revision));
        }
        let problems = [
            self.puts.problem("put events", "live keys and later events"),
            self.deletes.problem("delete events", "tombstones and later events"),
            self.chunks.problem("lists of earlier changes", "events"),
            self.base_versions.problem("versions at the compact revision", "events"),
            self.deferred.problem("first versions", "events").or(self.digests.problem("first values", "events")),
        ];
        problems.into_iter().flatten().for_each(|problem| self.report(problem));
    }

    fn latest(&mut self, row: &[u8], value: &[u8]) -> Option<()> {
        let found = read_latest(row, value).ok()?;
        let (record, kv, at) = (found.kv, found.read().ok()?, found.revision);
        found.earlier.find(at, 0)?;
        let is_own_row = row.split_first() == Some((&schema::KEY_PREFIX, kv.key));
        // etcd's revision bump leaves a row without a record, which an import keeps for the sake of HashKV.
        let is_own_revision = kv.mod_revision == at.main || (record.is_empty() && at.main <= self.progress.base);
        (is_own_row && is_own_revision && at.main <= self.state.revision).then_some(())?;
        self.keys += 1;
        self.live_bytes = self.live_bytes.saturating_add(row_bytes(found.record_bytes()));
        if kv.lease != 0 {
            self.attachments.reference(kv.key, kv.lease.cast_unsigned());
        }
        if self.with_history && at.main > self.progress.base {
            self.puts.reference(kv.key, at);
            let is_whole = found.parts == Parts::All;
            (is_whole != self.layout.keeps_apart(at, row_bytes(found.record_bytes()))).then_some(())?;
            if is_whole && !self.deferred_record(&kv, at, record) && self.values.len() < VALUES_COMPARED_MAX {
                self.values.insert(at, crc32c::crc32c(record));
            }
        } else if found.parts != Parts::All {
            self.base_versions.reference(kv.key, at);
        }
        Some(())
    }

    /// Counts a record of Latest or Base above the base revision if it is deferred, and returns whether it is.
    fn deferred_record(&mut self, kv: &KeyValue<'_>, at: Revision, record: &[u8]) -> bool {
        let is_deferred = self.layout.defers(at, kv.version, row_bytes(record.len()));
        if is_deferred {
            self.deferred.row(kv.key, at);
            if !self.may_be_removed(at) {
                self.digests.row(kv.key, (at, Digest::of(record)));
            }
        }
        is_deferred
    }

    /// Whether the running compaction may have removed the deferred record of the change `at`.
    fn may_be_removed(&self, at: Revision) -> bool {
        self.progress.running.is_some_and(|running| at.main <= running.revision)
    }

    fn history(&mut self, row: &[u8], value: &[u8]) -> Option<()> {
        let at = Revision::from(schema::read_revision(row)?);
        if at.main < self.first {
            return Some(());
        }
        let (header, event) = HistoryHeader::decode(value)?;
        let record = &event[kv_offset(event)?..];
        let kv = KeyValue::read(record)?;
        (kv.mod_revision == at.main && at.main <= self.state.revision).then_some(())?;
        let digest = if schema::has_flag(value, schema::FLAG_STUB) { Some(Digest::read(kv.value)?) } else { None };
        self.check_sequence(at, header, row_bytes(digest.map_or(record.len(), |digest| digest.record_bytes as usize)));
        let compacted = self.state.compaction.revision;
        if at.main == compacted {
            self.account_at_compaction = Some((header.written, header.live));
        }
        if at.main <= self.progress.base {
            return Some(());
        }
        if let Some(digest) = digest {
            self.deferred.reference(kv.key, at);
            if !self.may_be_removed(at) {
                self.digests.reference(kv.key, (at, digest));
            }
        }
        if at.main > compacted && schema::has_flag(value, schema::FLAG_CHUNK) {
            self.chunks.reference(kv.key, at);
        }
        if !header.delete {
            self.puts.row(kv.key, at);
            if self.values.remove(&at).is_some_and(|live| live != crc32c::crc32c(record)) {
                self.report(format!("key \"{}\" differs from its event at revision {}", shown(kv.key), at.main));
            }
        } else if at.main > compacted {
            self.deletes.row(kv.key, at);
        }
        let Some(previous) = header.previous.map(Revision::from) else { return header.created.then_some(()) };
        if header.created {
            if previous.main > compacted {
                self.deletes.reference(kv.key, previous);
            }
        } else if previous.main > self.progress.base {
            self.puts.reference(kv.key, previous);
            if schema::has_flag(value, schema::FLAG_MOVED) && self.is_compacted_already(at) {
                self.deferred.row(kv.key, previous);
            }
        } else if !self.is_compacted_already(at) {
            self.base_versions.reference(kv.key, previous);
        }
        Some(())
    }

    /// Checks that no row is missing before the row `at`, which costs `bytes` in the size account.
    fn check_sequence(&mut self, at: Revision, header: HistoryHeader, bytes: i64) {
        let sub = self.last.filter(|(last, _)| last.main == at.main).map_or(0, |(last, _)| last.sub + 1);
        if at.main > self.next_revision() {
            self.report_gap(self.next_revision(), at.main - 1);
        } else if at.sub != sub {
            self.report_incomplete(at.main);
        } else if let Some((last, before)) = self.last
            && before.written.checked_add(bytes) != Some(header.written)
        {
            // Sub-revisions do not show that the last events of a revision are missing; the running total does.
            self.report_incomplete(last.main);
        }
        self.last = Some((at, header));
    }

    /// The first revision of which History has shown no row yet.
    fn next_revision(&self) -> i64 {
        self.last.map_or(self.first, |(last, _)| self.jumps.next_change(last.main))
    }

    /// Whether the running compaction has passed the event at `at` and removed from Base the version that it replaced.
    fn is_compacted_already(&self, at: Revision) -> bool {
        self.progress.running.is_some_and(|running| at.main <= running.revision && at < self.progress.next)
    }

    fn grave(&mut self, row: &[u8], value: &[u8]) -> Option<()> {
        if let Some((key, next)) = read_chunk_row(row) {
            if next.main > self.state.compaction.revision {
                self.chunks.row(key, next);
            }
            return List::read(value)?.find(next, 0).map(drop);
        }
        let grave = read_grave(row, value).ok()?;
        let at = grave.revision;
        grave.earlier.list().find(at, 0)?;
        if at.main > self.state.compaction.revision {
            self.deletes.reference(schema::user_key(row), at);
        }
        Some(())
    }

    fn base(&mut self, row: &[u8], value: &[u8]) -> Option<()> {
        let (at, kv) = (Revision::from(schema::read_revision(row)?), KeyValue::read(value)?);
        // Above the base revision History has the version too, unless it is deferred, and Base may or may not have it yet.
        if at.main <= self.progress.base {
            self.base_versions.row(kv.key, at);
        } else {
            self.deferred_record(&kv, at, value);
        }
        (kv.mod_revision == at.main).then_some(())
    }

    fn lease(&mut self, row: &[u8], value: &[u8]) -> Option<()> {
        self.leases.push(u64::from_be_bytes(row.try_into().ok()?));
        (value.len() == 16).then_some(())
    }

    fn attachment(&mut self, row: &[u8]) -> Option<()> {
        let (lease, key) = row.split_first_chunk()?;
        let lease = u64::from_be_bytes(*lease);
        self.attachments.row(key, lease);
        if self.last_lease.replace(lease) != Some(lease) && self.leases.binary_search(&lease).is_err() {
            self.report(format!("lease {lease:016x} of key \"{}\" is missing", shown(key)));
        }
        Some(())
    }

    fn report_gap(&mut self, from: i64, to: i64) {
        if from == to {
            self.report(format!("revision {from} is missing from the history"));
        } else {
            self.report(format!("revisions {from} to {to} are missing from the history"));
        }
    }

    fn report_incomplete(&mut self, revision: i64) {
        self.report(format!("some events of revision {revision} are missing from the history"));
    }

    fn report(&mut self, problem: String) {
        if self.problems.len() < PROBLEMS_LISTED_MAX {
            self.problems.push(problem);
        } else {
            self.problems_unlisted += 1;
        }
    }
}
