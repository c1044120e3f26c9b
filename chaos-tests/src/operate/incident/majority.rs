//! F-23 and F-67: faults under which a majority can still communicate, and therefore has to serve.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::{Instant, sleep};

use super::{SYNCS_PER_REQUEST, Script, until_ok};
use crate::fault::figures;
use crate::history::Figures;
use crate::history::incident::Deadline;

/// Between two deadlines under one fault.
const PAUSE: Duration = Duration::from_millis(250);
/// Syncs that a restart may wait for, one after the other: to open log and state, to elect a leader, and to join.
const SYNCS_PER_RESTART: u32 = 40;

pub(super) async fn dialling(script: &Script<'_>, leader: bool, inbound: bool) -> Result<Figures> {
    let (hosts, follower) = (script.hosts, script.follower()?);
    let member = if leader { script.leader } else { follower };
    let link = |peer| if inbound { (peer, member) } else { (member, peer) };
    let links: Vec<(usize, usize)> = script.peers(member).into_iter().map(link).collect();
    let held = || links.iter().map(|(from, to)| hosts.held(*from, *to)).sum::<u64>();
    let before = held();
    links.iter().for_each(|(from, to)| hosts.block_dialling(script.fault, *from, *to));
    let when = format!(
        "while the {}, member {}, could not {}",
        if leader { "leader" } else { "follower" },
        member + 1,
        if inbound { "be dialled" } else { "dial" }
    );
    let needed = script.voters.len() / 2 + 1;
    let deadline = Deadline { needed, ..script.deadline(&script.voters, script.elections, &when) };
    let longest = keep_serving(script, &deadline).await?;
    // Another fault may keep the member down or silent for a while.
    while held() == before {
        sleep(PAUSE).await;
    }
    hosts.lift(script.fault).await?;
    script.meets(&script.deadline(&script.voters, script.elections, "after dialling worked again")).await?;
    Ok(figures([("member", member as u64 + 1), ("held", held() - before), ("served_ms", longest)]))
}

pub(super) async fn slow_syncs(script: &Script<'_>, delay: Duration, restart: bool) -> Result<Figures> {
    let hosts = script.hosts;
    for member in script.voters.iter().filter(|_| restart) {
        hosts.take_down(*member, false).await?;
    }
    for member in &script.voters {
        if restart {
            hosts.bring_up(*member).await?;
        }
        hosts.delay_syncs(*member, delay).await?;
    }
    let (begun, when) = (Instant::now(), format!("while every sync took {} ms", delay.as_millis()));
    let deadline = |syncs: u32, when: &str| script.deadline(&script.voters, script.elections + delay * syncs, when);
    if restart {
        let when = format!("after a restart {when}");
        ensure!(script.meets(&deadline(SYNCS_PER_RESTART, &when)).await?, "not every voter served {when}");
    }
    let restart_ms = begun.elapsed().as_millis() as u64;
    let longest = keep_serving(script, &deadline(2 * SYNCS_PER_REQUEST, &when)).await?;
    let sent = Instant::now();
    until_ok(&mut script.session(script.leader)?, || script.put(0)).await;
    let took = sent.elapsed();
    ensure!(took >= delay, "a put took only {} ms {when}", took.as_millis());
    hosts.lift(script.fault).await?;
    script.meets(&deadline(SYNCS_PER_REQUEST, "after syncs were fast again")).await?;
    Ok(figures([("restart_ms", restart_ms), ("served_ms", longest), ("put_ms", took.as_millis() as u64)]))
}

/// Sets the deadline again and again for the fault's time. Returns the longest wait in milliseconds.
async fn keep_serving(script: &Script<'_>, deadline: &Deadline) -> Result<u64> {
    let (until, mut longest) = (Instant::now() + script.time, 0);
    loop {
        let begun = Instant::now();
        script.meets(deadline).await?;
        longest = longest.max(begun.elapsed().as_millis() as u64);
        if Instant::now() >= until {
            return Ok(longest);
        }
        sleep(PAUSE).await;
    }
}
