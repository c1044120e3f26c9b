//! Every member tries the destination, so that wrong settings show before it leads, and a leader that has lost it finds a successor.

use std::io;
use std::time::Duration;

use fairlead_destination::Destination;
use tokio::time::Instant;

use super::Health;
use super::agreement::Seen;
use super::record_cache::RecordCache;
use super::retention;
use super::task::{Member, POLL, detached};
use crate::raft::Feed;

const READ_EVERY: Duration = Duration::from_secs(5);

/// After how long without a success a leader hands over. By then, an outage for all members has ended the others' successes too.
const LOST_AFTER: Duration = Duration::from_secs(35);

/// For how long a member whose uploads have failed is not chosen as a successor, so that a failure of all moves the leadership
/// around only once in that time.
const FAILED_UPLOADS_KEPT: Duration = Duration::from_secs(10 * 60);

/// How often a small file is written and deleted, unless that fails.
const WRITE_EVERY: Duration = Duration::from_secs(10 * 60);

/// How long a leader may take to publish a record that the members have agreed on.
const PUBLISH_MAX: Duration = Duration::from_secs(10);

/// Writes and deletes `file`, and returns warnings. `timeline` is one whose record must be there. Blocks.
fn probe(destination: &Destination, timeline: Option<&str>, seen: Seen, file: Option<&str>) -> io::Result<Vec<String>> {
    let Some(timeline) = timeline else { return destination.directories().map(|_| Vec::new()) };
    if seen.generation().is_none() {
        let cause = "it was emptied or unmounted, or the members do not share it";
        let message = format!("{destination} lacks the record of {timeline}: {cause}");
        return Err(io::Error::new(io::ErrorKind::NotFound, message));
    }
    let hold = retention::hold_reason(destination)?;
    let mut warnings =
        Vec::from_iter(hold.map(|reason| format!("deletions are held ({reason}), so the archive grows")));
    if let Some(file) = file {
        let path = format!("{timeline}/{file}");
        destination.put(&path, "A member has tried the destination.\n".into())?;
        warnings.extend(destination.delete(&[path]).err().map(|error| format!("nothing can expire: {error}")));
    }
    Ok(warnings)
}

/// Tells Raft whether this member reaches the destination.
pub(super) async fn report_contact(feed: &Feed, health: &Health) {
    let began = Instant::now();
    loop {
        let (is_reachable, is_lost) = contact(health, began);
        feed.set_contact(is_reachable, is_lost);
        tokio::time::sleep(2 * POLL).await;
    }
}

/// Whether this member can take over, and whether it should hand over. A probe's small file may pass where uploads do not.
fn contact(health: &Health, began: Instant) -> (bool, bool) {
    health.update(|it| it.failed_uploads = it.failed_uploads.filter(|(_, last)| last.elapsed() < FAILED_UPLOADS_KEPT));
    let has_failed = health.read(|it| it.failed_uploads.is_some_and(|(since, last)| last - since >= LOST_AFTER));
    let is_unfit = has_failed || health.read(|it| it.refused == Some(it.seen));
    let is_lost = health.read(|it| it.reached.unwrap_or(began).elapsed() >= LOST_AFTER);
    (health.is_reachable() && !is_unfit, is_lost || is_unfit)
}

pub(super) async fn run(member: &Member) {
    let file = format!("probe-{:08x}", crc32c::crc32c(member.host.owner().member.as_bytes()));
    let (mut written, mut record_cache) = (None::<Instant>, RecordCache::new());
    // The generation that must be published by now, and a later one with the time at which it was seen.
    let (mut due, mut awaited) = (0, None::<(u64, Instant)>);
    loop {
        record_cache.refresh(&*member.host);
        let (check, record) = (member.health.wanted_check(), record_cache.agreed());
        // The record is published before the first backup begins.
        let timeline = record.filter(|it| !it.backups.is_empty()).map(|it| it.timeline.clone());
        let is_asked = member.health.read(|it| it.probed_check) < check;
        // Reads alone must not vouch for a destination that rejects the leader's writes.
        written = written.filter(|_| member.health.read(|it| it.write_error.is_none()));
        let writes = timeline.is_some() && (is_asked || written.is_none_or(|at| at.elapsed() >= WRITE_EVERY));
        let (destination, name, file) =
            (member.target.destination.clone(), timeline.clone(), writes.then(|| file.clone()));
        let agreed = record.map(|it| it.timeline.clone());
        let probing = detached(move || {
            let seen = agreed.map_or(Ok(Seen::Unknown), |it| Seen::fetch(&destination, &it).map(|(seen, _)| seen))?;
            Ok((seen, probe(&destination, name.as_deref(), seen, file.as_deref())))
        });
        let (seen, result) = probing.await.unwrap_or_else(|error| (Seen::Unknown, Err(error)));
        if writes {
            written = result.as_ref().is_ok_and(Vec::is_empty).then(Instant::now);
        }
        let reached = result.is_ok().then(Instant::now);
        let error = match (&result, &timeline) {
            (Ok(_), Some(timeline)) if seen.generation() < Some(due) => Some(format!(
                "{} has an outdated record of {timeline}: the leader cannot write to it, or the members do not share it",
                member.target.destination
            )),
            _ => result.as_ref().err().map(ToString::to_string),
        };
        if let Some(error) = error.as_ref().filter(|_| member.health.read(|it| it.probe_error.is_none())) {
            tracing::error!(target: "archive", error, "this member cannot use the archive's destination");
        }
        let next = Instant::now() + READ_EVERY;
        member.health.update(|it| {
            (it.is_probed, it.seen) = (result.is_ok(), seen);
            (it.probe_error, it.probe_warnings, it.probed_check) = (error, result.unwrap_or_default(), check);
            it.reached = reached.or(it.reached);
        });
        while Instant::now() < next && member.health.wanted_check() == check {
            tokio::time::sleep(2 * POLL).await;
            record_cache.refresh(&*member.host);
            let newer = record_cache.agreed().map(|it| it.generation).filter(|it| *it > due);
            awaited = awaited.or(newer.map(|it| (it, Instant::now())));
            if let Some((generation, _)) = awaited.take_if(|it| it.1.elapsed() >= PUBLISH_MAX) {
                due = generation;
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_leader_whose_uploads_keep_failing_hands_over_and_is_no_successor_for_a_while() {
        let (health, began) = (Health::default(), Instant::now());
        let after = async |time, fails: bool| {
            tokio::time::sleep(time).await;
            health.update(|it| {
                (it.is_probed, it.reached) = (true, Some(Instant::now()));
                it.failed_uploads = fails.then(|| (began, Instant::now())).or(it.failed_uploads);
            });
            contact(&health, began)
        };
        assert_eq!(after(LOST_AFTER / 2, true).await, (true, false));
        assert_eq!(after(LOST_AFTER / 2, true).await, (false, true));
        assert_eq!(after(FAILED_UPLOADS_KEPT / 2, false).await, (false, true));
        assert_eq!(after(FAILED_UPLOADS_KEPT / 2, false).await, (true, false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_with_an_outdated_record_is_no_successor_until_it_finds_another() {
        let (health, began) = (Health::default(), Instant::now());
        health.update(|it| (it.is_probed, it.reached, it.refused) = (true, Some(began), Some(Seen::Generation(3))));
        for (generation, expected) in [(3, (false, true)), (9, (true, false))] {
            health.update(|it| it.seen = Seen::Generation(generation));
            assert_eq!(contact(&health, began), expected);
        }
    }
}
