//! F-101: a neighbour floods the store or fills its quota, while a quiet client uses the same members under other prefixes.
//!
//! The neighbour has a thread of its own, so that the quiet client and the proxies do not wait for it inside the suite. Both
//! bypass the clients' proxies. The neighbour goes on until the quiet client has stopped, and then its keys are removed.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{Error, Fault, Ground, figures, no_space};
use crate::external::Row;
use crate::history::neighbour::{COUNTS, DELAYS};
use crate::history::{Compact, Figures, Request};
use crate::traffic::etcd::Neighbour;
use crate::traffic::etcd::neighbour::{Load, Tally};
use crate::traffic::etcd::quiet::Quiet;

/// A neighbour whose last effect is older at the end has not lasted for the fault's time.
const EFFECT_AGE_MAX: Duration = Duration::from_secs(90);
const COMPACTION_WITHIN: Duration = Duration::from_secs(15);

pub(super) struct Crowding {
    number: u64,
    neighbour: Neighbour,
    tally: Arc<Mutex<Tally>>,
    running: Option<Running>,
}

struct Running {
    since: Instant,
    quiet: Quiet,
    stop_load: DropGuard,
    load: JoinHandle<anyhow::Result<()>>,
}

impl Crowding {
    pub(super) fn new(number: u64, neighbour: Neighbour) -> Crowding {
        Crowding { number, neighbour, tally: Arc::default(), running: None }
    }
}

/// Writes the keys that a neighbour reads. That comes before the schedule, whose times it would shift.
pub(crate) async fn prepare(ground: &Ground, neighbour: Neighbour) -> Result<(), Error> {
    let prepared = idle_load(ground)?.prepare(neighbour).await;
    prepared.map_err(|error| Error::of_cluster("store the neighbour's keys", format!("{error:#}")))
}

fn idle_load(ground: &Ground) -> Result<Load, Error> {
    Load::connect(&ground.cluster.client_urls(), Arc::default()).map_err(Error::unusable)
}

#[tonic::async_trait]
impl Fault for Crowding {
    async fn apply(&mut self, ground: &Ground, on: &[String]) -> Result<Figures, Error> {
        let mut seats = ground.seats();
        seats.retain(|seat| on.iter().any(|name| ground.number(name) == seat.member));
        let dead_locks = matches!(self.neighbour, Neighbour::Leases { .. });
        let quiet = Quiet::start(&ground.recorder, &seats, self.number, dead_locks).await;
        let quiet = quiet.map_err(|error| Error::of_cluster("serve the quiet client", error))?;

        let urls = Vec::from_iter(seats.into_iter().map(|seat| seat.url));
        let (neighbour, tally, stop) = (self.neighbour, Arc::clone(&self.tally), CancellationToken::new());
        let stop_load = stop.clone().drop_guard();
        let load = fairlead_task::spawn_blocking(move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
                stop.run_until_cancelled(Load::connect(&urls, tally)?.run(neighbour)).await;
                Ok(())
            })
        });
        self.running = Some(Running { since: Instant::now(), quiet, stop_load, load });
        Ok(Figures::new())
    }

    async fn witness(&mut self, _: &Ground) -> Result<Figures, Error> {
        let elapsed = self.running.as_ref().map_or(Duration::ZERO, |running| running.since.elapsed());
        summarize(self.neighbour, &self.tally.lock().unwrap_or_else(PoisonError::into_inner), elapsed)
    }

    async fn heal(&mut self, ground: &Ground) -> Result<Figures, Error> {
        let Some(Running { quiet, stop_load, load, .. }) = self.running.take() else { return Ok(Figures::new()) };
        quiet.stop().await;
        drop(stop_load);
        let ended = load.await.map_err(|error| Error::Io { what: "the neighbour".to_owned(), source: error.into() })?;
        ended.map_err(Error::unusable)?;

        let cleared = idle_load(ground)?.clear().await;
        let revision = cleared.map_err(|error| Error::of_cluster("delete the neighbour's keys", error))?;
        if self.neighbour == Neighbour::Quota {
            return no_space::release(ground, revision).await;
        }
        // The final hashes would otherwise read all that the neighbour has written.
        let running = ground.names().iter().position(|name| !ground.was_told(name)).unwrap_or(0);
        let compact = Request::Compact(Compact { revision, physical: true });
        ground.session(running)?.ask_within(compact, COMPACTION_WITHIN).await;
        Ok(Figures::new())
    }
}

/// The neighbour's figures, if it has had its effect until the end.
fn summarize(neighbour: Neighbour, tally: &Tally, elapsed: Duration) -> Result<Figures, Error> {
    let (effect, lacking) = neighbour.effect();
    if tally.last_effect.is_none_or(|last| last.elapsed() > EFFECT_AGE_MAX) {
        let cause = tally.last_error.as_ref().map(|error| format!("; its last error was: {error}")).unwrap_or_default();
        let seconds = elapsed.min(EFFECT_AGE_MAX).as_secs();
        return Err(Error::NoEffect(format!("in the neighbour's last {seconds} s {lacking}{cause}")));
    }
    let row = Row::new("", &tally.samples);
    let per_minute = (row.succeeded as f64 * 60.0 / elapsed.as_secs_f64()) as u64;
    let mut seen = figures([(effect, tally.effects), ("succeeded_per_minute", per_minute)]);
    let counts = COUNTS.into_iter().zip([row.succeeded, row.failed, row.unanswered].map(|count| count as i64));
    let delays = DELAYS.into_iter().zip(row.delays.into_iter().flatten().map(|delay| delay.as_micros() as i64));
    seen.extend(counts.chain(delays).map(|(name, value)| (name.to_owned(), value)));
    Ok(seen)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::external::Sample;

    #[tokio::test(start_paused = true)]
    async fn a_neighbour_counts_only_with_a_recent_effect() {
        let samples = vec![Sample::Succeeded(Duration::from_millis(3)), Sample::Failed];
        let mut tally = Tally { samples, ..Tally::default() };
        let summary = |tally: &Tally| summarize(Neighbour::Quota, tally, Duration::from_secs(30));
        assert!(summary(&tally).unwrap_err().to_string().contains("no put was refused"));

        (tally.effects, tally.last_effect) = (1, Some(Instant::now()));
        let seen = summary(&tally).unwrap();
        assert_eq!(
            ["refusals", "succeeded_per_minute", "failed", "median_us"].map(|name| seen[name]),
            [1, 2, 1, 3_000]
        );

        tokio::time::advance(EFFECT_AGE_MAX * 2).await;
        summary(&tally).unwrap_err();
    }
}
