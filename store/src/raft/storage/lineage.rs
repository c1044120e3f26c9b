//! Names the history that a state belongs to.
//!
//! Raft takes two entries with the same term and index to be equal. They need not be, if a majority was rolled back and elects
//! a leader of the same term again, or if members were restored from different content. So the state records where each term
//! began, and a digest of that term's second entry, whose header has its proposer's random boot number. These are facts about
//! committed entries: in one history they never conflict, however far members lag and whichever of them are missing.
//!
//! ```text
//! each term, oldest first: term u64 | its first index u64 | digest u32 (0: not known)        big-endian
//! ```

use std::sync::{Mutex, MutexGuard};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::raft::base::types::{Entry, EntryPayload, LogId, Payload, term_of};
use crate::state::command::HEADER_BYTES;

/// The oldest term is kept, those of `--force-new-cluster`, and the newest ones.
const TERMS_MAX: usize = 64;
/// In place of a digest: the term is that of the one entry that `--force-new-cluster` appends.
const FORCED: u32 = u32::MAX;
const TERM_BYTES: usize = 20;
/// An entry's header without the count of its commands.
const BATCH_ID_BYTES: usize = HEADER_BYTES - 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Term {
    term: u64,
    first_index: u64,
    digest: u32,
}

/// The terms that a state has applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lineage(Vec<Term>);

impl Lineage {
    /// Of a state that was restored at `index` from what `content` describes. No leader has term 0.
    pub(crate) fn restored(index: u64, content: &[u8]) -> Lineage {
        Lineage(vec![Term { term: 0, first_index: index, digest: digest(content) }])
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.0.len() * TERM_BYTES);
        for Term { term, first_index, digest } in &self.0 {
            out.put_u64(*term);
            out.put_u64(*first_index);
            out.put_u32(*digest);
        }
        out.freeze()
    }

    /// Reads the whole records in `bytes`.
    pub(crate) fn decode(bytes: &[u8]) -> Lineage {
        let term = |mut it: &[u8]| Term { term: it.get_u64(), first_index: it.get_u64(), digest: it.get_u32() };
        Lineage(bytes.as_chunks::<TERM_BYTES>().0.iter().take(TERMS_MAX).map(|record| term(record)).collect())
    }

    /// Records `entry`, which follows `previous`. Returns whether that has changed anything.
    pub(super) fn apply(&mut self, previous: Option<LogId>, entry: &Entry) -> bool {
        let (term, index) = (term_of(&entry.log_id), entry.log_id.index());
        if term > previous.as_ref().map_or(0, term_of) {
            if self.0.len() == TERMS_MAX {
                self.0.remove(self.0.iter().skip(1).position(|it| it.digest != FORCED).map_or(1, |at| at + 1));
            }
            // A leader's term begins with a blank entry.
            let digest = if matches!(entry.payload, EntryPayload::Membership(_)) { FORCED } else { 0 };
            self.0.push(Term { term, first_index: index, digest });
            return true;
        }
        let Some(last) = self.0.last_mut().filter(|it| (it.term, it.first_index + 1) == (term, index)) else {
            return false;
        };
        last.digest = match &entry.payload {
            EntryPayload::Normal(Payload(batch)) => digest(&batch[..batch.len().min(BATCH_ID_BYTES)]),
            EntryPayload::Blank | EntryPayload::Membership(_) => digest(&[]),
        };
        true
    }

    /// Whether this history begins with a restore.
    pub(crate) fn is_restored(&self) -> bool {
        self.origin().is_some()
    }

    /// The lineage as its restore left it.
    pub(crate) fn only_origin(&self) -> Option<Lineage> {
        self.origin().map(|origin| Lineage(vec![*origin]))
    }

    fn origin(&self) -> Option<&Term> {
        self.0.first().filter(|first| first.term == 0)
    }

    /// Whether both have begun, and a restore lies between them.
    pub(crate) fn has_other_origin(&self, other: &Lineage) -> bool {
        !self.0.is_empty() && !other.0.is_empty() && self.origin() != other.origin()
    }

    /// Whether this entry is the first of a leader's term.
    pub(crate) fn begins_term(&self, term: u64, index: u64) -> bool {
        term > 0 && self.0.iter().any(|it| (it.term, it.first_index) == (term, index))
    }

    /// Whether `other` may continue this history from the membership at `term` and `index` on. It does not if it lacks the last
    /// `--force-new-cluster` of this one.
    pub(crate) fn may_lead_to(&self, (term, index): (u64, u64), other: &Lineage) -> bool {
        let shares_since = |term| self.0.iter().any(|it| it.term >= term && it.digest != 0 && other.0.contains(it));
        if let Some(forced) = self.0.iter().rfind(|it| it.digest == FORCED) {
            return shares_since(forced.term);
        }
        // Releases up to 0.4.0 have not recorded a force, so it has to be inferred.
        let theirs_since = other.0.get(usize::from(other.0.len() == TERMS_MAX));
        let would_show = [self.0.first(), theirs_since].iter().all(|since| since.is_some_and(|it| it.term <= term));
        shares_since(term) || !(would_show || other.0.is_empty() || self.begins_term(term, index))
    }

    /// A term of `other` that cannot be in the history of this lineage, which reaches `applied`.
    pub(crate) fn conflict(&self, applied: Option<LogId>, other: &Lineage) -> Option<u64> {
        let differs = |theirs: &Term| {
            let at = self.0.partition_point(|ours| ours.term < theirs.term);
            match self.0.get(at) {
                Some(ours) if ours.term == theirs.term => {
                    let digests = [ours.digest, theirs.digest];
                    ours.first_index != theirs.first_index || (!digests.contains(&0) && digests[0] != digests[1])
                }
                Some(later) => later.first_index <= theirs.first_index,
                None => applied.is_some_and(|id| term_of(&id) < theirs.term && id.index() >= theirs.first_index),
            }
        };
        other.0.iter().find(|theirs| differs(theirs)).map(|it| it.term)
    }
}

fn digest(bytes: &[u8]) -> u32 {
    crc32c::crc32c(bytes).max(1)
}

/// This member's lineage, shared by apply and the network.
#[derive(Default)]
pub(crate) struct Shared(Mutex<Known>);

#[derive(Default)]
pub(crate) struct Known {
    pub(crate) own: Lineage,
    /// The last entry that `own` has recorded.
    pub(crate) applied: Option<LogId>,
    /// Of the member that last appended to this one's log.
    pub(crate) leader: Lineage,
}

impl Shared {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().expect("no holder panics")
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry as _;

    use super::*;
    use crate::raft::base::types::log_id;

    /// Applies entries, each written as its term and a letter for its content. `F` is a forced membership.
    fn applied(entries: &str) -> (Lineage, Option<LogId>) {
        let (mut lineage, mut last) = (Lineage::default(), None);
        for (index, text) in (1..).zip(entries.split_whitespace()) {
            let id = log_id(text[..text.len() - 1].parse().unwrap(), index);
            let payload = match text.ends_with('F') {
                true => EntryPayload::Membership(crate::raft::base::types::Membership::new_with_defaults(
                    vec![[1].into()],
                    [],
                )),
                false => EntryPayload::Normal(Payload(text.to_owned().into())),
            };
            lineage.apply(last.replace(id), &Entry::new(id, payload));
        }
        (Lineage::decode(&lineage.encode()), last)
    }

    fn conflict(own: &str, other: &str) -> Option<u64> {
        let (own, last) = applied(own);
        own.conflict(last, &applied(other).0)
    }

    #[test]
    fn prefixes_of_one_history_never_conflict() {
        let entries: Vec<String> = (1..90).flat_map(|term| vec![format!("{}a", 2 * term); 1 + term % 3]).collect();
        let prefixes: Vec<_> = (0..entries.len()).step_by(5).map(|end| applied(&entries[..end].join(" "))).collect();
        for (own, last) in &prefixes {
            assert!(prefixes.iter().all(|(other, _)| own.conflict(*last, other).is_none()));
        }
        assert_eq!(prefixes.last().unwrap().0.0.len(), TERMS_MAX);
    }

    #[test]
    fn a_history_leads_to_those_that_share_its_terms_since_an_entry() {
        let long: String = (3..80).map(|term| format!(" {term}x")).collect();
        for (own, entry, other, leads_to) in [
            ("1a 1b 1c 2a 2b", (1, 3), "1a 1b 1c 1d 2a 2c", true),
            ("1a 1b 2f 3a 3b", (2, 3), "1a 1b 2a 2b 3a", false),
            ("1a 1b 2f 3a 3b 3c", (3, 6), "1a 1b 2a 2b 3a 3x 4a", false),
            ("1a 1b 2f 3a 3b 4a", (2, 3), "1a 1b 2f 3a 3b 3c 4a", true),
            ("1a 1b 2a 2b", (2, 4), "", false),
            ("1a 1b 2a 2b", (2, 4), &format!("1a 1b 2a 2b{long}"), true),
            ("1a 1b 2f", (2, 3), &format!("1a 1b{long}"), false),
            ("1a 1b 2F 3a 3b", (2, 3), &format!("1a 1b 2F{long}"), true),
            ("1a 1b 2F 3a 3b", (3, 5), &format!("1a 1b 2a{long}"), false),
            ("1a 1b 2F 3a 3b", (3, 5), "1a 1b 2a 3a 3x", false),
        ] {
            assert_eq!(applied(own).0.may_lead_to(entry, &applied(other).0), leads_to, "{own} / {other}");
        }
    }

    #[test]
    fn forks_conflict() {
        assert_eq!(conflict("1a 2a 2b", "1a 2a 2c 2d 3a"), Some(2), "the same term again");
        assert_eq!(conflict("1a 1b 2a", "1a 2a"), Some(2), "the term began elsewhere");
        assert_eq!(conflict("1a 1b 1c", "1a 1b 2a"), Some(2), "a committed entry was replaced");
        assert_eq!(conflict("1a 5a", "1a 2a"), Some(2), "this member's term is the higher one");
        assert_eq!(Lineage::restored(7, b"a").conflict(None, &Lineage::restored(7, b"b")), Some(0));
    }
}
