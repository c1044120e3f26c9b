//! F-49: the voters' site is lost, its standby is promoted, and the old site returns.
//!
//! ```text
//! the learner is cut off ─▶ writes ─▶ all are killed ─▶ promotion ─▶ the voters return ─▶ both sides write ─▶ the standby ends
//! ```
//! The history goes on with the old site. The promoted standby keeps its addresses, so the old leader calls it.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::{Instant, sleep, timeout};

use super::{START_TAKES, Script, until_ok};
use crate::fault::figures;
use crate::history::incident::{KEYS, KEYS_END, PROMOTED, PROMOTED_MEMBER, Promoted};
use crate::history::{Figures, Range, Request};
use crate::operate::call::{RETRY_AFTER, connect, note_json};
use crate::traffic::etcd::backup::oldest_revision;
use crate::traffic::etcd::{Seat, Session, Stage};

/// Puts that the learner gets, and as many that it misses.
const PUTS: usize = 10;

pub(super) async fn play(script: &Script<'_>) -> Result<Figures> {
    let (hosts, learner) = (script.hosts, script.learner()?);
    let served = fall_behind(script, learner).await?;
    for member in script.voters.iter().chain([&learner]) {
        hosts.take_down(*member, false).await?;
    }
    hosts.reconnect(script.fault, &[learner]);
    // What it does from now on is no part of the old site's history.
    script.seat(learner).standing.set(Stage::Gone);
    hosts.copy_data(learner).await?;
    let promoted = promote(script, learner, served).await.map_err(|error| format!("{error:#}"));
    note_json(&script.operator.recorder, PROMOTED.to_owned(), &promoted);
    hosts.take_down(learner, false).await?;
    hosts.swap_data(learner).await?;
    script.recover(&script.voters, "after the standby had ended").await?;
    Ok(figures([("member", learner as u64 + 1), ("served", served.unsigned_abs())]))
}

/// Returns a revision that the learner has served.
async fn fall_behind(script: &Script<'_>, learner: usize) -> Result<i64> {
    let (mut voter, mut session) = (script.session(script.leader)?, script.session(learner)?);
    let mut served = 0;
    for _ in 0..PUTS {
        served = until_ok(&mut voter, || script.put(0)).await.revision;
    }
    let local = || Request::Range(Range { key: KEYS.to_owned(), serializable: true, ..Range::default() });
    while until_ok(&mut session, local).await.revision < served {
        sleep(RETRY_AFTER).await;
    }
    script.hosts.isolate(script.fault, &[learner]);
    for _ in 0..PUTS {
        until_ok(&mut voter, || script.put(0)).await;
    }
    Ok(until_ok(&mut session, local).await.revision)
}

async fn promote(script: &Script<'_>, learner: usize, served: i64) -> Result<Promoted> {
    let printed = script.hosts.promote_standby(learner).await?;
    let number = |before: &str| {
        let digits = printed.split_once(before).and_then(|(_, rest)| rest.split(',').next()?.parse::<i64>().ok());
        digits.with_context(|| format!("the command printed no revisions: {printed}"))
    };
    let kept = number("has revision ")?;
    script.hosts.try_start(learner).await?;

    let (seat, within) = (Seat::at(PROMOTED_MEMBER, script.seat(learner).url.clone()), START_TAKES + script.elections);
    let mut session =
        Session::open(&script.operator.recorder, std::slice::from_ref(&seat), 0, true, script.request_timeout)?;
    let read = |key: &str, end: &str, revision| {
        Request::Range(Range { key: key.to_owned(), end: Some(end.to_owned()), revision, ..Range::default() })
    };
    let newest = until_ok(&mut session, || read(KEYS, KEYS_END, 0));
    let newest = timeout(within, newest).await.context("it did not serve after its promotion")?.revision;
    let promoted = Promoted { served, kept, bumped: oldest_revision(connect(&seat)?, kept + 1, newest).await };
    session.ask(read("\0", "\0", promoted.bumped)).await;
    session.ask(read(KEYS, KEYS_END, kept + 1)).await;
    serve_for(script, &mut session, Duration::ZERO).await.context("it took no write after its promotion")?;

    script.recover(&script.voters, "after the old site's return").await?;
    serve_for(script, &mut session, script.time).await.context("it took no write after the old site's return")?;
    let last = until_ok(&mut session, || read(KEYS, KEYS_END, 0));
    timeout(within, last).await.context("it served no read after the old site's return")?;
    Ok(promoted)
}

/// Writes to the standby for `time`, and at least once.
async fn serve_for(script: &Script<'_>, session: &mut Session, time: Duration) -> Result<()> {
    let until = Instant::now() + time;
    loop {
        timeout(script.elections, until_ok(session, || script.put(0))).await?;
        if Instant::now() >= until {
            return Ok(());
        }
        sleep(RETRY_AFTER).await;
    }
}
