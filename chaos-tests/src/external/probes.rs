//! Probes each endpoint with writes, lease renewals and Status, and shows gaps and leaders as they occur.
//!
//! Writes and renewals are sent at a fixed interval without waiting for earlier ones, so that a request that hangs until its
//! timeout does not lengthen a gap. They use a key and a lease apart from the load's, and are not in the history.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fairlead_client::etcd::{Error, kv, pb};
use fairlead_task::SpawnBoxed as _;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::gaps::Gaps;
use super::preflight::{Endpoint, lacks_space};
use super::run::Context;
use crate::history::{Figures, MemberStep};

/// The probes' part of the rate is one in this many requests.
pub(super) const RATE_SHARE: u32 = 3;
const INTERVAL_MIN: Duration = Duration::from_millis(20);
/// A gap is shown, and counts as a fault's effect, if it exceeds the interval by this much.
const GAP_MIN: Duration = Duration::from_millis(500);
/// Of one kind at one endpoint. Further probes wait.
const IN_FLIGHT_MAX: usize = 256;
const LEASE_TTL_SECONDS: i64 = 60;
const SUMMARY_EVERY: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
enum Kind {
    Write,
    Renewal,
}

const KINDS: [(Kind, &str); 2] = [(Kind::Write, "write"), (Kind::Renewal, "renewal")];

#[derive(Debug, Default)]
struct State {
    /// By endpoint and [`Kind`].
    gaps: Vec<[Gaps; 2]>,
    /// Cluster ID and term of each leader so far. A restore starts the terms again.
    terms: BTreeSet<(u64, u64)>,
    window_start: Duration,
    elections_in_window: u32,
}

pub(super) struct Probes {
    context: Arc<Context>,
    interval: Duration,
    state: Mutex<State>,
}

impl Probes {
    /// The probes run until the tasks are shut down.
    pub(super) fn start(context: &Arc<Context>) -> (Arc<Probes>, JoinSet<()>) {
        let count = context.endpoints.len();
        let requests = (count * (KINDS.len() + 1)) as u32;
        let interval = (Duration::from_secs(1) * requests * RATE_SHARE / context.settings.rate).max(INTERVAL_MIN);
        let state = Mutex::new(State { gaps: vec![Default::default(); count], ..State::default() });
        let (probes, mut tasks) = (Arc::new(Probes { context: Arc::clone(context), interval, state }), JoinSet::new());
        for index in 0..count {
            tasks.spawn_boxed(Arc::clone(&probes).poll_status(index));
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

    async fn probe(self: Arc<Self>, index: usize, kind: Kind, name: &'static str) {
        let (context, endpoint) = (&self.context, &self.context.endpoints[index]);
        let (mut ticks, mut in_flight, mut is_shown) = (interval(self.interval), FuturesUnordered::new(), false);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick(), if in_flight.len() < IN_FLIGHT_MAX => {
                    in_flight.push(self.send(endpoint, kind));
                    let gap = self.state().gaps[index][kind as usize].current(context.now());
                    if self.is_gap(gap) && !std::mem::replace(&mut is_shown, true) {
                        context.show(&format!("{}: {name}s have stopped", endpoint.seat.url));
                    }
                }
                Some((sent, is_ok)) = in_flight.next() => {
                    if let Some(gap) = self.note(index, kind, sent, is_ok).filter(|gap| self.is_gap(*gap)) {
                        is_shown = false;
                        context.show(&format!("{}: {name}s resumed after a gap of {gap:.2?}", endpoint.seat.url));
                    }
                }
            }
        }
    }

    /// When the probe was sent, and whether it succeeded.
    async fn send(&self, endpoint: &Endpoint, kind: Kind) -> (Duration, bool) {
        let (sent, client, lease) = (self.context.now(), &endpoint.client, self.context.probe_lease);
        let is_ok = match kind {
            Kind::Write => client.put(kv::put(format!("{}probe", self.context.prefix), "")).await.is_ok(),
            Kind::Renewal => match client.lease_renew(lease).await {
                // At the start, after a long outage, and after a restore. Another probe may grant it first.
                Err(Error::LeaseNotFound { .. }) => match client.lease_grant(LEASE_TTL_SECONDS, lease).await {
                    Ok(_) => true,
                    Err(error) => error.message().contains("lease already exists"),
                },
                renewed => renewed.is_ok(),
            },
        };
        (sent, is_ok)
    }

    /// The gap that a successful probe has ended.
    fn note(&self, index: usize, kind: Kind, sent: Duration, is_ok: bool) -> Option<Duration> {
        let state = &mut *self.state();
        let gaps = &mut state.gaps[index][kind as usize];
        gaps.failures_in_window += u32::from(!is_ok && sent >= state.window_start);
        is_ok.then(|| gaps.succeeded(sent, self.context.now()))
    }

    async fn poll_status(self: Arc<Self>, index: usize) {
        let (context, endpoint) = (&self.context, &self.context.endpoints[index]);
        if endpoint.version.is_none() {
            return context
                .show(&format!("{}: this user may not call Status, so no leader is shown", endpoint.seat.url));
        }
        let mut recorded = None;
        loop {
            if let Ok(status) = endpoint.client.status().await {
                let (header, term) = (status.header.unwrap_or_default(), status.raft_term);
                context.scope.note_member(endpoint.seat.member, header.member_id);
                // Once a second, and for each new term.
                let current = Some((context.now().as_secs(), term));
                if std::mem::replace(&mut recorded, current) != current {
                    let step =
                        MemberStep::Status { applied: status.raft_applied_index, revision: header.revision, term };
                    context.recorder.member(endpoint.seat.member, step);
                }
                self.note_leader(&header, &status);
                if let Some(why) = lacks_space(&status).filter(|_| !context.stop.is_cancelled()) {
                    context.doubt(format!("the run stopped early: {} {why}", endpoint.seat.url));
                    context.stop.cancel();
                }
            }
            sleep(self.interval).await;
        }
    }

    fn note_leader(&self, header: &pb::ResponseHeader, status: &pb::StatusResponse) {
        let (context, term) = (&self.context, status.raft_term);
        if status.leader == 0 || !self.state().terms.insert((header.cluster_id, term)) {
            return;
        }
        self.state().elections_in_window += 1;
        let seat = context.endpoint_of(status.leader).map(|endpoint| &endpoint.seat);
        if let Some(seat) = seat {
            context.recorder.member(seat.member, MemberStep::Leader { term });
        }
        let leader = seat.map_or(format!("member {:x}", status.leader), |seat| seat.url.clone());
        context.show(&format!("the leader is {leader} in term {term}"));
    }

    async fn summarize(self: Arc<Self>) {
        loop {
            sleep(SUMMARY_EVERY).await;
            let all = self.context.recorder.counted();
            self.context.show(&format!("{} succeeded, {} failed, {} unknown", all.succeeded, all.failed, all.unknown));
        }
    }

    /// The URLs that have not served both a write and a renewal that were sent after `since`.
    pub(super) fn not_serving(&self, since: Duration) -> Vec<String> {
        let state = self.state();
        let each = self.context.endpoints.iter().zip(&state.gaps);
        each.filter(|(_, gaps)| gaps.iter().any(|it| it.last_sent <= since))
            .map(|(it, _)| it.seat.url.clone())
            .collect()
    }

    /// Waits until every endpoint has served new probes.
    pub(super) async fn until_all_serve(&self) {
        let since = self.context.now();
        while !self.not_serving(since).is_empty() {
            sleep(INTERVAL_MIN).await;
        }
    }

    pub(super) fn start_window(&self) {
        let mut state = self.state();
        state.gaps.iter_mut().flatten().for_each(Gaps::start_window);
        (state.window_start, state.elections_in_window) = (self.context.now(), 0);
    }

    /// What was measured since [`Probes::start_window`], and whether it has a failure, a gap or an election.
    pub(super) fn window(&self) -> (Figures, bool) {
        let (state, now) = (self.state(), self.context.now());
        let (mut figures, mut failures, mut has_gap) = (Figures::new(), 0, false);
        for (endpoint, both) in self.context.endpoints.iter().zip(&state.gaps) {
            for (gaps, (_, name)) in both.iter().zip(KINDS) {
                let gap = gaps.longest_in_window(now);
                figures.insert(format!("endpoint_{}_{name}_gap_ms", endpoint.seat.member), gap.as_millis() as i64);
                failures += gaps.failures_in_window;
                has_gap |= self.is_gap(gap);
            }
        }
        figures.insert("elections".to_owned(), state.elections_in_window.into());
        figures.insert("failed_probes".to_owned(), failures.into());
        (figures, has_gap || failures > 0 || state.elections_in_window > 0)
    }

    pub(super) fn show_longest_gaps(&self) {
        let (gaps, now) = (self.state().gaps.clone(), self.context.now());
        for (endpoint, both) in self.context.endpoints.iter().zip(gaps) {
            let [writes, renewals] = both.map(|gaps| gaps.longest(now).as_millis());
            let (url, every) = (&endpoint.seat.url, self.interval.as_millis());
            self.context.show(&format!(
                "{url}: longest gap {writes} ms in writes, {renewals} ms in lease renewals (probed every {every} ms)"
            ));
        }
    }
}
