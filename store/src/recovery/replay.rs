//! Applies log entries to a state without Raft, with the applier that a member uses.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rand::SeedableRng as _;

use super::failed;
use crate::apply::{Applier, Command, Proposal, Tables, decode_header};
use crate::auth::Auth;
use crate::engine::Engine;
use crate::lease::Lessor;
use crate::log::{Entry, LogId};
use crate::metrics::Metrics;
use crate::mvcc::{self, LostValues, Mvcc};
use crate::raft::offline::{Content, content};
use crate::{member, watch};

/// Stops before an entry that compares one of the `lost` values. Returns the number of applied entries and the revision afterwards.
pub(super) fn apply(engine: &Arc<dyn Engine>, entries: &[&Entry], lost: &LostValues) -> io::Result<(usize, i64)> {
    let (mvcc, writer) = Mvcc::open(Arc::clone(engine), mvcc::Config::default()).map_err(failed)?;
    let tables = Tables::load(&**engine, Lessor::default()).map_err(failed)?;
    let hub = watch::Hub::new(Arc::new(mvcc.clone()), watch::Config::default(), rand::rngs::StdRng::seed_from_u64(0));
    let metrics = Metrics::new(prometheus::Registry::new()).map_err(failed)?;
    let applier = Applier::new(mvcc.clone(), writer, tables, hub, &metrics, Duration::MAX, Box::new(|_, _| {}));
    let mut applier = applier.with_auth(Auth::default(), &**engine).map_err(failed)?;
    for (applied, entry) in entries.iter().enumerate() {
        if !lost.is_empty() && compares(entry, lost, &mvcc)? {
            return Ok((applied, mvcc.revision()));
        }
        let (LogId { term, index }, mut applying) = (entry.id, applier.begin());
        match content(entry).map_err(failed)? {
            Content::Blank => {}
            Content::Commands(commands) => drop(applying.proposals(term, index, commands).map_err(failed)?),
            Content::Membership(seats, record) => {
                applying.membership(record);
                let (members, batch) = applying.members();
                member::membership_applied(Some((term, index)), seats, members, batch);
            }
        }
        applying.write(term, index, &mut || false).map_err(failed)?;
    }
    Ok((entries.len(), mvcc.revision()))
}

fn compares(entry: &Entry, lost: &LostValues, mvcc: &Mvcc) -> io::Result<bool> {
    let Content::Commands(mut commands) = content(entry).map_err(failed)? else { return Ok(false) };
    let (_, count) = decode_header(&mut commands).map_err(failed)?;
    for _ in 0..count {
        if let Proposal::Command(command) | Proposal::Stamped(_, command) | Proposal::Once(_, _, command) =
            Proposal::decode(&mut commands).map_err(failed)?
            && let Command::Txn(txn) = command
            && mvcc.read(|view| lost.are_compared_by(&txn, view)).map_err(failed)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}
