//! F-38: a follower receives a snapshot over a slow link, while so much is written that the leader would purge its log.
//!
//! The leader's metrics show that the transfer outlasted the writes and the fault's time, and how many transfers it took.

use std::time::Duration;

use anyhow::{Result, ensure};
use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep, sleep_until};

use super::{LARGE_VALUE_BYTES, PURGE_ENTRIES, Script, until_ok};
use crate::fault::figures;
use crate::history::{Figures, Put, Request};
use crate::operate::members::leader;

const SENT: &str = "etcd_network_snapshot_send_success";
const FAILED: &str = "etcd_network_snapshot_send_failures";
const IN_FLIGHT: &str = "etcd_network_snapshot_send_inflights_total";
/// 512 KiB, which take 32 s at [`BYTES_PER_SECOND`].
const BALLAST_PUTS: usize = 64;
const BYTES_PER_SECOND: u32 = 16 << 10;
/// Lets the simulation read each entry before it is purged.
const BALLAST_PAUSE: Duration = Duration::from_millis(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A transfer to a member that does not listen yet is in flight for fewer polls than this.
const POLLS_IN_FLIGHT: u32 = 3;

/// A put of a new key. Its value is random after the key, because a member sends its files compressed.
fn ballast(script: &Script<'_>, seed: usize) -> Request {
    let key = script.unique();
    let padding =
        Alphanumeric.sample_string(&mut StdRng::seed_from_u64(seed as u64), LARGE_VALUE_BYTES - key.len() - 1);
    Request::Put(Put { value: format!("{key}.{padding}"), key, ..Put::default() })
}

pub(super) async fn play(script: &Script<'_>) -> Result<Figures> {
    let (hosts, member) = (script.hosts, script.follower()?);
    let mut session = script.session(script.leader)?;
    for number in 0..BALLAST_PUTS {
        until_ok(&mut session, || ballast(script, number)).await;
        sleep(BALLAST_PAUSE).await;
    }
    hosts.take_down(member, false).await?;
    // Before the purge: the leader keeps trying to send its snapshot, and one attempt may be under way when the member starts.
    for peer in script.peers(member) {
        hosts.throttle(script.fault, peer, member, BYTES_PER_SECOND);
    }
    script.write_until(leader(script.operator).await.1 + PURGE_ENTRIES).await?;

    let term = until_ok(&mut session, || script.put(0)).await.term;
    let (sender, _) = leader(script.operator).await;
    let before = hosts.metrics(sender).await?.sum(SENT);
    hosts.bring_up(member).await?;
    let mut polls = 0;
    while polls < POLLS_IN_FLIGHT {
        sleep(POLL_INTERVAL).await;
        polls = if hosts.metrics(sender).await?.sum(IN_FLIGHT) > 0.0 { polls + 1 } else { 0 };
    }
    let (failed_before, until) = (hosts.metrics(sender).await?.sum(FAILED), Instant::now() + script.time);
    script.write_until(leader(script.operator).await.1 + PURGE_ENTRIES).await?;
    sleep_until(until).await;
    let outlasted = hosts.metrics(sender).await?.sum(SENT) == before;
    hosts.lift(script.fault).await?;
    script.recover(&[], "after a slow snapshot transfer").await?;

    ensure!(outlasted, "the snapshot arrived before the writes were done");
    ensure!(until_ok(&mut session, || script.put(0)).await.term == term, "the leader changed during the transfer");
    let metrics = hosts.metrics(sender).await?;
    let (snapshots, aborted) = ((metrics.sum(SENT) - before) as u64, (metrics.sum(FAILED) - failed_before) as u64);
    ensure!(snapshots > 0, "the member caught up without a snapshot");
    Ok(figures([("member", member as u64 + 1), ("snapshots", snapshots + aborted), ("aborted", aborted)]))
}
