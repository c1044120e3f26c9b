//! Expiry: what may be deleted, the operator's hold on it, and the job that deletes and checks the whole timeline.
//!
//! The record forgets files before they are deleted, so a reader can tell expiry from a loss.

use std::io::{self, ErrorKind};

use fairlead_destination::Destination;

use super::catalog::{Kind, Part, Timeline};
use super::record::Record;
use super::{audit, integrity};

/// While this object is in the archive's root, no timeline expires.
const HOLD: &str = "hold";
const REASON_BYTES_MAX: usize = 1000;

/// Stops all deletions in an archive until [`release`].
///
/// # Errors
/// Those of the destination, and for a reason of more than 1,000 bytes.
pub fn hold(destination: &Destination, reason: &str) -> io::Result<()> {
    if reason.len() > REASON_BYTES_MAX {
        return Err(io::Error::new(ErrorKind::InvalidInput, format!("a reason has at most {REASON_BYTES_MAX} bytes")));
    }
    destination.put(HOLD, format!("{reason}\n").into())
}

/// Ends a [`hold`].
///
/// # Errors
/// Those of the destination.
pub fn release(destination: &Destination) -> io::Result<()> {
    destination.delete(&[HOLD.to_owned()])
}

/// The reason of the hold, without control characters, if there is one.
///
/// # Errors
/// Those of the destination.
pub fn hold_reason(destination: &Destination) -> io::Result<Option<String>> {
    match destination.get(HOLD, 2 * REASON_BYTES_MAX as u64) {
        Ok(text) => Ok(Some(String::from_utf8_lossy(&text).trim().replace(char::is_control, " "))),
        Err(error) if error.kind() == ErrorKind::InvalidData => Ok(Some(String::new())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        // Another user, such as root, has written it.
        Err(error) if error.kind() == ErrorKind::PermissionDenied && destination.exists(HOLD)? => {
            Ok(Some("its reason is not readable".to_owned()))
        }
        Err(error) => Err(error),
    }
}

/// The index before which neither the newest backups nor any point of the retention's time needs a file, if that has advanced.
/// `backups` are those that exist.
pub(super) fn kept_from(record: &Record, backups: &[Part]) -> Option<u64> {
    let retention = record.effective_retention()?;
    let age = |running: i64| u64::try_from(record.running.saturating_sub(running)).unwrap_or(0) / 1000;
    let old = record.backups.iter().rfind(|it| age(it.running) >= retention.seconds)?.end;
    let by_time = backups.iter().rfind(|it| it.end <= old).map_or(old, |it| it.end);
    let count = usize::try_from(retention.backups).unwrap_or(usize::MAX).max(1);
    let by_count = backups.get(backups.len().saturating_sub(count))?.end;
    Some(by_time.min(by_count)).filter(|end| *end > record.kept_from && record.backups[0].end < *end)
}

/// The files before `kept_from`, in the order of deletion.
pub(super) fn expired(timeline: &Timeline, kept_from: u64) -> Vec<Part> {
    // The record may have advanced while a leader wrote to another disk.
    let kept_from = kept_from.min(timeline.backups.last().map_or(0, |it| it.end));
    // The newest segment stays, because it proves whose timeline this is.
    let needed_from = kept_from.min(timeline.head().map_or(0, |it| it.end));
    let backups = timeline.backups.iter().filter(|it| it.end < kept_from);
    backups.chain(timeline.segments.iter().chain(&timeline.cut).filter(|it| it.end < needed_from)).copied().collect()
}

pub(super) struct Swept {
    pub(super) losses: Vec<String>,
    /// The number of files, or why some remain.
    pub(super) deleted: io::Result<usize>,
}

/// Lists the whole timeline, and deletes what the record has forgotten. Blocks.
pub(super) fn sweep(destination: &Destination, record: &Record) -> io::Result<Swept> {
    let timeline = Timeline::list(destination, record.timeline.clone())?;
    let expired = expired(&timeline, record.kept_from);
    let delete = || {
        if expired.is_empty() || hold_reason(destination)?.is_some() {
            return Ok(0);
        }
        // One request may delete in any order, and the backups must go before their segments.
        for parts in expired.chunk_by(|a, b| a.kind == b.kind) {
            let paths: Vec<String> = parts.iter().map(|part| part.path(&timeline.name)).collect();
            destination.delete(&paths)?;
            let (kind, retention) =
                (if parts[0].kind == Kind::Backup { "backups" } else { "segments" }, record.retention);
            tracing::info!(target: "archive", count = paths.len(), first = paths.first(), last = paths.last(), ?retention, "deleted expired {kind}");
        }
        integrity::delete_checksums(destination, &timeline.name, record.kept_from)?;
        Ok(expired.len())
    };
    Ok(Swept { deleted: delete(), losses: audit::losses(&timeline, record, 0) })
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::super::Point;
    use super::super::catalog::tests::random;
    use super::super::record::Retention;
    use super::*;

    #[test]
    fn retention_breaks_no_chain_that_it_keeps_wherever_it_is_interrupted() {
        let mut deleted = 0;
        for seed in 0..200 {
            let rng = &mut StdRng::seed_from_u64(seed);
            let (before, count, seconds) = (random(rng), rng.random_range(1..4), rng.random_range(0..60));
            // Entry N is made in second N.
            let mut record = Record { retention: Some(Retention { backups: count, seconds }), ..Record::default() };
            for backup in &before.backups {
                record.running = 1000 * backup.revision;
                record.add_backup(backup.end, backup.revision);
            }
            record.running = 60_000;
            let mut after = before.clone();
            for part in expired(&before, kept_from(&record, &before.backups).unwrap_or(0)) {
                after.remove(&part);
                deleted += 1;
                assert!(after.backups.iter().all(|it| after.chain(it).end == before.chain(it).end), "seed {seed}");
            }
            assert!(before.backups.last().is_none_or(|newest| !expired(&before, u64::MAX).contains(newest)));
            let count = count as usize;
            assert!(after.backups.len() >= count.min(before.backups.len()), "seed {seed}");
            assert!(after.backups.len() <= count || after.backups[1].end > 60 - seconds, "seed {seed}");
            assert_eq!(after.segments.is_empty(), before.segments.is_empty(), "seed {seed}");
            for point in (60 - seconds..=60).map(|it| Point::Revision(it.cast_signed())) {
                assert_eq!(after.chain_to(point).is_some(), before.chain_to(point).is_some(), "seed {seed}: {point}");
            }
        }
        assert!(deleted > 200);
    }
}
