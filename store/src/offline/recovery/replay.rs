//! Applies log entries to a state without Raft, with the applier that a member uses.

use std::io;

use bytes::{Bytes, BytesMut};

use super::base::Base;
use super::{Salvage, failed};
use crate::raft::offline::{Content, content};
use crate::state::apply::{Proposal, offline_applier};
use crate::state::command::{Command, decode_header, encode_header};
use crate::state::member;
use crate::state::mvcc::{LostValues, Mvcc};
use crate::storage::log::{Entry, LogId};

/// What a replay has done.
#[derive(Default)]
pub(super) struct Replayed {
    pub(super) entries: usize,
    /// Transactions that were left out of those entries.
    pub(super) skipped: u32,
    /// The revision afterwards.
    pub(super) revision: i64,
}

/// Nobody knows the branch of a transaction that compares a lost value. An exact replay stops before its entry; any other skips it.
pub(super) fn apply(base: &Base, entries: &[&Entry], how: Salvage) -> io::Result<Replayed> {
    let (mvcc, mut applier) = offline_applier(&base.engine)?;
    let mut replayed = Replayed::default();
    for entry in entries {
        let mut content = content(entry).map_err(failed)?;
        if let Content::Commands(commands) = &mut content
            && !base.lost_values.is_empty()
            && !applier.begin().skips(commands).map_err(failed)?
        {
            let skipped = remove_undecidable(commands, &base.lost_values, &mvcc)?;
            if skipped > 0 && how == Salvage::Exact {
                break;
            }
            replayed.skipped += skipped;
        }
        let (LogId { term, index }, mut applying) = (entry.id, applier.begin());
        match content {
            Content::Blank => {}
            Content::Commands(commands) => _ = applying.without_replies(term, index, commands).map_err(failed)?,
            Content::Membership(seats, record) => {
                applying.membership(record);
                let (members, batch) = applying.members();
                member::membership_applied(Some((term, index)), seats, members, batch);
            }
        }
        applying.write(term, index, &mut || false).map_err(failed)?;
        replayed.entries += 1;
    }
    Ok(Replayed { revision: mvcc.revision(), ..replayed })
}

/// Removes the transactions that compare a `lost` value from an entry's `commands`, and returns their number.
fn remove_undecidable(commands: &mut Bytes, lost: &LostValues, mvcc: &Mvcc) -> io::Result<u32> {
    let (id, count) = decode_header(commands).map_err(failed)?;
    let (mut kept, mut removed) = (BytesMut::new(), 0);
    for _ in 0..count {
        let before = commands.clone();
        if let Proposal::Command(command) | Proposal::Stamped(_, command) | Proposal::Once(_, _, command) =
            Proposal::decode(commands).map_err(failed)?
            && let Command::Txn(txn) = command
            && mvcc.read(|view| lost.are_compared_by(&txn, view)).map_err(failed)?
        {
            removed += 1;
        } else {
            kept.extend_from_slice(&before[..before.len() - commands.len()]);
        }
    }
    let mut header = BytesMut::new();
    encode_header(id, count - removed, &mut header);
    *commands = [&header[..], &kept[..], &commands[..]].concat().into();
    Ok(removed)
}
