//! F-48: the members restart one by one on slow disks, the leader last, while one client renews many leases one after the other.
//!
//! The other traffic is suspended, so nothing but the renewals themselves can make a renewal wait for a sync.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{Script, holder, until_ok};
use crate::fault::figures;
use crate::history::incident::{RENEWED_KEYS, RENEWED_KEYS_END, RENEWED_TTL};
use crate::history::{Figures, KeepAlive, Put, Range, Request, Revoke};
use crate::traffic::etcd::{Seat, Session};

/// Between the end of one round of renewals and the start of the next.
const PAUSE: Duration = Duration::from_secs(3);
/// Clients that grant the leases, so that none is old when the renewals begin.
const GRANTERS: u16 = 10;

pub(super) async fn play(script: &Script<'_>, count: u16, delay: Duration) -> Result<Figures> {
    ensure!(script.voters.len() > 2, "the incident needs three voters");
    let _suspended = script.operator.lull.suspend();
    let shares = (0..GRANTERS).map(|first| grant(script, (first..count).step_by(GRANTERS.into()).len()));
    let leases = try_join_all(shares).await?.concat();
    for member in &script.voters {
        script.hosts.delay_syncs(*member, delay).await?;
    }
    let seats: Vec<Seat> = script.voters.iter().map(|member| script.seat(*member).clone()).collect();
    let open = || Session::open(&script.operator.recorder, &seats, script.leader, false, RENEWED_TTL / 4);
    let (client, mut reader) = (open()?, open()?);
    let (sender, mut rounds) = watch::channel(Duration::ZERO);
    let steps = async {
        let figures = restart_all(script, delay, &mut rounds).await?;
        let keys = Range { key: RENEWED_KEYS.to_owned(), end: Some(RENEWED_KEYS_END.to_owned()), ..Range::default() };
        until_ok(&mut reader, || Request::Range(keys.clone())).await;
        script.hosts.lift(script.fault).await.map(|()| figures)
    };
    let figures = tokio::select! {
        never = renew(client, &leases, sender) => match never {},
        figures = steps => figures?,
    };
    for lease in leases {
        reader.ask(Request::Revoke(Revoke { lease })).await;
    }
    Ok(figures)
}

/// Grants leases, each with one key.
async fn grant(script: &Script<'_>, count: usize) -> Result<Vec<i64>> {
    let (mut session, mut leases) = (script.session_with_timeout(script.leader, RENEWED_TTL / 4)?, Vec::new());
    for _ in 0..count {
        let lease = holder::grant(script, &mut session, RENEWED_TTL).await.context("a lease was not granted")?;
        let put = Put { key: format!("{RENEWED_KEYS}{lease}"), value: script.unique(), lease, ..Put::default() };
        session.ask(Request::Put(put)).await.ok().context("the key of a lease was not written")?;
        leases.push(lease);
    }
    Ok(leases)
}

/// Renews each lease in turn, at the next member after a failure, and reports how long each round took.
async fn renew(mut session: Session, leases: &[i64], rounds: watch::Sender<Duration>) -> Infallible {
    loop {
        let begun = Instant::now();
        for lease in leases {
            until_ok(&mut session, || Request::KeepAlive(KeepAlive { lease: *lease })).await;
        }
        rounds.send_replace(begun.elapsed());
        sleep(PAUSE).await;
    }
}

/// Waits for the end of a round, and returns how long it took.
async fn next_round(rounds: &mut watch::Receiver<Duration>) -> Result<Duration> {
    rounds.mark_unchanged();
    rounds.changed().await?;
    Ok(*rounds.borrow())
}

async fn restart_all(script: &Script<'_>, delay: Duration, rounds: &mut watch::Receiver<Duration>) -> Result<Figures> {
    let before = next_round(rounds).await?;
    ensure!(before < RENEWED_TTL / 3, "a round of renewals took {} ms even before the restarts", before.as_millis());
    for member in script.peers(script.leader) {
        restart(script, member, delay).await?;
    }
    // The next leader then sees no renewal in its first seconds.
    next_round(rounds).await?;
    restart(script, script.leader, delay).await?;
    // By then a lease that the new leader failed to extend has expired.
    let (until, mut longest) = (Instant::now() + RENEWED_TTL, Duration::ZERO);
    while Instant::now() < until {
        longest = longest.max(next_round(rounds).await?);
    }
    let sent = Instant::now();
    until_ok(&mut script.session(script.leader)?, || script.put(0)).await;
    let took = sent.elapsed();
    ensure!(took >= delay, "a put took only {} ms, which is less than one sync", took.as_millis());
    let ms = |time: Duration| time.as_millis() as u64;
    Ok(figures([("round_before_ms", ms(before)), ("round_after_ms", ms(longest)), ("put_ms", ms(took))]))
}

/// Stops a member with SIGTERM, starts it with slow syncs, and waits until it serves a linearizable read.
async fn restart(script: &Script<'_>, member: usize, delay: Duration) -> Result<()> {
    script.hosts.take_down(member, true).await?;
    script.hosts.bring_up(member).await?;
    script.hosts.delay_syncs(member, delay).await?;
    crate::operate::until_serving(script.seat(member)).await;
    Ok(())
}
