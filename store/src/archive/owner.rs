//! Keeps two live clusters from writing one timeline.
//!
//! A copy of a cluster's disks has the same record and the same log, so at its start it looks like that cluster after a crash.
//! Only the original can tell: a leader that does not know what has become of the last writer puts a claim into the published
//! record. A writer reads that file every few seconds, and rejects a claim if it still has a quorum.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::record::{Owner, Published};
use super::task::Member;
use crate::base::planted::{self, Bug};

/// The longest time between two of a writer's reads of its published record.
pub(super) const CHECK_MAX: Duration = Duration::from_secs(5);

/// How long a claim must stand.
const CLAIM_WAIT: Duration = Duration::from_secs(12);

const CLAIM_POLL: Duration = Duration::from_millis(500);

/// A deposed leader may upload once more. A writer that overwrites more claims than that is alive.
const OVERWRITES_MAX: u32 = 1;

/// Whether the last writer was of this very cluster. `first_led` is the first term in which this process has heard from a leader.
pub(super) fn is_known(writer: &Owner, own: &Owner, first_led: Option<u64>) -> bool {
    writer.process == own.process
        || (own.place.is_some() && writer.place == own.place)
        || first_led.is_some_and(|term| term <= writer.term)
}

/// Whether the writer of `published` is alive in another cluster. Leaves the last state of the file in `published`.
pub(super) async fn is_alive(member: &Member, published: &mut Published, first_led: Option<u64>) -> io::Result<bool> {
    let (own, timeline) = (member.host.owner(), published.record.timeline.clone());
    let (mut claimed, mut overwrites) = (None::<Instant>, 0);
    let has_ended = |it: &Published| it.is_released || is_known(&it.record.writer, &own, first_led);
    while !has_ended(published) && !planted::is(Bug::CopyContinuesTimeline) {
        if published.rejected == Some(own.process) {
            return Ok(true);
        } else if published.claim.is_none() || claimed.is_none() {
            overwrites += u32::from(claimed.is_some());
            if overwrites > OVERWRITES_MAX {
                return Ok(true);
            }
            let writer = &published.record.writer;
            tracing::info!(target: "archive", timeline, member = writer.member, host = writer.host, "asking whether the timeline's last writer is alive");
            let claim = Published { claim: Some(own.process), ..published.clone() };
            member.quickly(move |destination| claim.put(destination)).await?;
            claimed = Some(Instant::now());
        } else if claimed.is_some_and(|at| at.elapsed() >= CLAIM_WAIT) {
            break;
        }
        tokio::time::sleep(CLAIM_POLL).await;
        let name = timeline.clone();
        let fetched = member.quickly(move |destination| Published::fetch_intact(destination, &name)).await?;
        *published = fetched.ok_or_else(|| io::Error::other(format!("the record of {timeline} has vanished")))?;
    }
    Ok(false)
}
