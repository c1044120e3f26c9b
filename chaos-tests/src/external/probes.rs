//! Probes each endpoint with writes and lease renewals, and shows gaps as they occur.
//!
//! Writes and renewals are sent at a fixed interval without waiting for earlier ones, so that a request that hangs until its
//! timeout does not lengthen a gap. They use a key and a lease apart from the load's, and are not in the history.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fairlead_task::SpawnBoxed as _;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::gaps::Gaps;
use super::{Probe, Subject, progress};
use crate::history::Figures;

/// The probes' part of the rate is one in this many requests.
pub(super) const RATE_SHARE: u32 = 3;
const INTERVAL_MIN: Duration = Duration::from_millis(20);
/// A gap is shown, and counts as a fault's effect, if it exceeds the interval by this much.
const GAP_MIN: Duration = Duration::from_millis(500);
/// Of one kind at one endpoint. Further probes wait.
const IN_FLIGHT_MAX: usize = 256;
const SUMMARY_EVERY: Duration = Duration::from_secs(5);

const KINDS: [(Probe, &str); 2] = [(Probe::Write, "write"), (Probe::Renewal, "renewal")];

#[derive(Debug, Default)]
struct State {
    /// By endpoint and [`Probe`].
    gaps: Vec<[Gaps; 2]>,
    /// Cluster ID and term of each leader so far. A restore starts the terms again.
    terms: BTreeSet<(u64, u64)>,
    /// The gaps that have ended.
    outages: Vec<(Duration, Duration)>,
    window_start: Duration,
    elections_in_window: u32,
}

/// The running probes of one subject.
pub struct Probes {
    subject: Arc<dyn Subject>,
    endpoints: Vec<(u64, String)>,
    pub(super) interval: Duration,
    state: Mutex<State>,
}

impl Probes {
    /// The probes run until the tasks are shut down.
    pub fn start(subject: Arc<dyn Subject>) -> (Arc<Probes>, JoinSet<()>) {
        let endpoints = subject.endpoints();
        let count = endpoints.len();
        // A store also gets a Status request in each interval.
        let requests = (count * (KINDS.len() + 1)) as u32;
        let interval = (Duration::from_secs(1) * requests * RATE_SHARE / subject.schedule().rate).max(INTERVAL_MIN);
        let state = Mutex::new(State { gaps: vec![[Gaps::since(subject.now()); 2]; count], ..State::default() });
        let (probes, mut tasks) = (Arc::new(Probes { subject, endpoints, interval, state }), JoinSet::new());
        for index in 0..count {
            for (kind, name) in KINDS {
                tasks.spawn_boxed(Arc::clone(&probes).probe(index, kind, name));
            }
        }
        tasks.spawn_boxed(Arc::clone(&probes).summarize());
        (probes, tasks)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_gap(&self, time: Duration) -> bool {
        time > self.interval + GAP_MIN
    }

    async fn probe(self: Arc<Self>, index: usize, kind: Probe, name: &'static str) {
        let (subject, url) = (&self.subject, &self.endpoints[index].1);
        let (mut ticks, mut in_flight, mut is_shown) = (interval(self.interval), FuturesUnordered::new(), false);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick(), if in_flight.len() < IN_FLIGHT_MAX => {
                    in_flight.push(self.send(index, kind));
                    let gap = self.state().gaps[index][kind as usize].current(subject.now());
                    if self.is_gap(gap) && !std::mem::replace(&mut is_shown, true) {
                        subject.show(&format!("{url}: {name}s have stopped"));
                    }
                }
                Some((sent, is_ok)) = in_flight.next() => {
                    if let Some(gap) = self.note(index, kind, sent, is_ok) {
                        is_shown = false;
                        subject.show(&format!("{url}: {name}s resumed after a gap of {gap:.2?}"));
                    }
                }
            }
        }
    }

    /// When the probe was sent, and whether it succeeded.
    async fn send(&self, index: usize, kind: Probe) -> (Duration, bool) {
        (self.subject.now(), self.subject.probe(index, kind).await)
    }

    /// The gap that a successful probe has ended.
    fn note(&self, index: usize, kind: Probe, sent: Duration, is_ok: bool) -> Option<Duration> {
        let state = &mut *self.state();
        let gaps = &mut state.gaps[index][kind as usize];
        gaps.failures_in_window += u32::from(!is_ok && sent >= state.window_start);
        let now = self.subject.now();
        let gap = is_ok.then(|| gaps.succeeded(sent, now)).filter(|gap| self.is_gap(*gap))?;
        state.outages.push((now - gap, now));
        Some(gap)
    }

    /// Counts an election, unless this term of this cluster is known. Returns whether it is new.
    pub(super) fn note_term(&self, cluster: u64, term: u64) -> bool {
        let mut state = self.state();
        let is_new = state.terms.insert((cluster, term));
        state.elections_in_window += u32::from(is_new);
        is_new
    }

    /// The start and the end of each gap so far.
    pub fn outages(&self) -> Vec<(Duration, Duration)> {
        let (state, now) = (self.state(), self.subject.now());
        let open = state.gaps.iter().flatten().map(|gaps| gaps.current(now)).filter(|gap| self.is_gap(*gap));
        state.outages.iter().copied().chain(open.map(|gap| (now - gap, now))).collect()
    }

    async fn summarize(self: Arc<Self>) {
        loop {
            sleep(SUMMARY_EVERY).await;
            self.subject.show(&progress::line(self.subject.rejected(), self.subject.counted()));
        }
    }

    /// The URLs that have not served both a write and a renewal that were sent after `since`.
    pub(super) fn not_serving(&self, since: Duration) -> Vec<String> {
        let state = self.state();
        let each = self.endpoints.iter().zip(&state.gaps);
        each.filter(|(_, gaps)| gaps.iter().any(|it| it.last_sent <= since)).map(|((_, url), _)| url.clone()).collect()
    }

    /// Waits until every endpoint has served new probes.
    pub(super) async fn until_all_serve(&self) {
        let since = self.subject.now();
        while !self.not_serving(since).is_empty() {
            sleep(INTERVAL_MIN).await;
        }
    }

    pub(super) fn start_window(&self) {
        let mut state = self.state();
        state.gaps.iter_mut().flatten().for_each(Gaps::start_window);
        (state.window_start, state.elections_in_window) = (self.subject.now(), 0);
    }

    /// What was measured since [`Probes::start_window`], and whether it has a failure, a gap or an election.
    pub(super) fn window(&self) -> (Figures, bool) {
        let (state, now) = (self.state(), self.subject.now());
        let (mut figures, mut failures, mut has_gap) = (Figures::new(), 0, false);
        for ((number, _), both) in self.endpoints.iter().zip(&state.gaps) {
            for (gaps, (_, name)) in both.iter().zip(KINDS) {
                let gap = gaps.longest_in_window(now);
                figures.insert(format!("endpoint_{number}_{name}_gap_ms"), gap.as_millis() as i64);
                failures += gaps.failures_in_window;
                has_gap |= self.is_gap(gap);
            }
        }
        figures.insert("elections".to_owned(), state.elections_in_window.into());
        figures.insert("failed_probes".to_owned(), failures.into());
        (figures, has_gap || failures > 0 || state.elections_in_window > 0)
    }

    /// Shows the longest gaps of each endpoint.
    pub fn show_longest_gaps(&self) {
        let (gaps, now) = (self.state().gaps.clone(), self.subject.now());
        for ((_, url), both) in self.endpoints.iter().zip(gaps) {
            let [writes, renewals] = both.map(|gaps| gaps.longest(now).as_millis());
            let every = self.interval.as_millis();
            self.subject.show(&format!(
                "{url}: longest gap {writes} ms in writes, {renewals} ms in lease renewals (probed every {every} ms)"
            ));
        }
    }
}
