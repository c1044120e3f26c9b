//! The scheduling loop of one term as leader. It starts from an empty cache, and decides nothing until every kind has been listed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_client::cache::Key;
use fairlead_client::controller::Context;
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::planted::{self, Bug};
use fairlead_client::rest::Client;
use fairlead_task::SpawnBoxed as _;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::bind::{self, Abort, Failure};
use crate::cache::{PendingPod, PodInfo};
use crate::config::Config;
use crate::cycle::{Cycles, Decision, Diagnosis};
use crate::events::Announcer;
use crate::metrics::Metrics;
use crate::plugin::{Placement, Point, Remedy, Trigger};
use crate::profile::{self, Profile};
use crate::queue::Place;
use crate::report::{Report, Status};
use crate::scheduler::Error;
use crate::state::State;
use crate::watch::{self, Update};

/// Cycles pause while this many bindings and reports are in flight. Bindings that wait for a permit or a volume do not count.
const WRITES_MAX: usize = 256;

/// Cycles, and watch events, handled before the other gets a turn.
const CYCLES_PER_TURN: usize = 32;
const UPDATES_PER_TURN: usize = 1024;

/// How stale the gauges may be.
const GAUGE_INTERVAL: Duration = Duration::from_millis(500);

/// The longest message of an event.
const NOTE_BYTES_MAX: usize = 1024;

enum Outcome {
    Bound(Arc<PodInfo>),
    NotBound { pod: Arc<PodInfo>, failure: Failure, started: Instant },
    Reported { pod: Arc<PodInfo>, is_complete: bool, spared: Vec<Arc<PodInfo>> },
}

struct Term {
    context: Context,
    state: State,
    cycles: Cycles,
    metrics: Arc<Metrics>,
    announcer: Announcer,
    recorders: BTreeMap<String, Recorder>,
    writes: JoinSet<Outcome>,
    /// Bindings that may wait for minutes.
    slow_bindings: JoinSet<Outcome>,
}

/// Schedules until the context's shutdown. Events are sent by `event_client`.
pub(crate) async fn run(
    context: Context,
    event_client: Client,
    config: Arc<Config>,
    metrics: Arc<Metrics>,
) -> Result<(), Error> {
    let profiles = profile::build(&config).map_err(Error::Profiles)?;
    let recorders =
        profiles.iter().map(|each| (each.name.clone(), context.recorder(&each.name, &event_client))).collect();
    let (announcer, sending) = Announcer::new(&event_client, context.clock());
    let (mut background, mut updates) = watch::start(context.client());
    let kinds = background.len();
    background.spawn_boxed(sending);
    let mut term = Term {
        state: State::new(profiles, config.timings(), Arc::clone(&metrics)),
        cycles: Cycles::new(context.client().chance().clone()),
        context: context.clone(),
        metrics,
        announcer,
        recorders,
        writes: JoinSet::new(),
        slow_bindings: JoinSet::new(),
    };
    let result = tokio::select! {
        biased;
        () = context.shutdown().cancelled() => Ok(()),
        _ = background.join_next() => Err(Error::Panicked("a watch")),
        result = term.serve(&mut updates, kinds) => result,
    };
    background.shutdown().await;
    term.writes.shutdown().await;
    term.slow_bindings.shutdown().await;
    term.metrics.clear_gauges();
    result
}

impl Term {
    async fn serve(&mut self, updates: &mut mpsc::Receiver<Update>, mut unlisted: usize) -> Result<(), Error> {
        while unlisted > 0 {
            let update = updates.recv().await.ok_or(Error::Panicked("a watch"))?;
            unlisted -= usize::from(update.is_first);
            update.apply(&mut self.state);
        }
        tracing::info!(nodes = self.state.snapshot.node_count(), "caches are synced; scheduling");
        let panicked = |_| Error::Panicked("a binding");
        let mut gauges = tokio::time::interval(GAUGE_INTERVAL);
        gauges.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut are_gauges_stale = true;
        loop {
            let deadline = self.state.queue.next_deadline();
            let is_ready = self.state.queue.has_ready() && self.writes.len() < WRITES_MAX;
            tokio::select! {
                biased;
                _ = gauges.tick(), if are_gauges_stale => {
                    self.metrics.observe(&self.state);
                    are_gauges_stale = false;
                    continue;
                }
                Some(outcome) = self.slow_bindings.join_next() => self.settle(outcome.map_err(panicked)?),
                Some(outcome) = self.writes.join_next() => self.settle(outcome.map_err(panicked)?),
                Some(update) = updates.recv() => update.apply(&mut self.state),
                () = tokio::task::yield_now(), if is_ready => {}
                () = async { tokio::time::sleep_until(deadline.unwrap_or_else(Instant::now)).await }, if deadline.is_some() => {}
            }
            while let Some(outcome) = self.writes.try_join_next() {
                self.settle(outcome.map_err(panicked)?);
            }
            for update in std::iter::from_fn(|| updates.try_recv().ok()).take(UPDATES_PER_TURN) {
                update.apply(&mut self.state);
            }
            self.turn();
            are_gauges_stale = true;
        }
    }

    fn turn(&mut self) {
        for key in std::mem::take(&mut self.state.doubted) {
            self.recheck(&key);
        }
        self.state.queue.flush();
        for _ in 0..CYCLES_PER_TURN.min(WRITES_MAX.saturating_sub(self.writes.len())) {
            let Some(key) = self.state.queue.pop() else { return };
            self.attempt(&key);
        }
    }

    /// A list can be older than a binding, or a restore of the store can have undone it. A live read tells which.
    fn recheck(&mut self, key: &Key) {
        let Some(entry) = self.state.queue.get_mut(key) else { return };
        let Place::Assumed { is_acknowledged, .. } = &mut entry.place else { return };
        *is_acknowledged = false;
        let (pod, client) = (Arc::clone(&entry.pod.info), self.context.client().clone());
        self.writes.spawn_boxed(async move {
            if bind::live_node(&client, &pod).await.is_none_or(|node| !node.is_empty()) {
                return Outcome::Bound(pod);
            }
            let failure = Failure { message: "the pod's binding was lost".to_owned(), is_error: true };
            Outcome::NotBound { pod, failure, started: Instant::now() }
        });
    }

    fn attempt(&mut self, key: &Key) {
        let Some(entry) = self.state.queue.get_mut(key) else { return };
        let (pod, profile) = (entry.pod.clone(), Arc::clone(&entry.profile));
        if let Some(gate) = profile.at(Point::PreEnqueue).iter().find(|member| !member.plugin.pre_enqueue(&pod)) {
            return self.state.queue.park(key, gate.bit, true);
        }
        let started = Instant::now();
        entry.attempts += 1;
        let history = (entry.attempts, *entry.first_attempt.get_or_insert(started));
        let decision = self.cycles.decide(&profile, &pod, &self.state.snapshot);
        self.metrics.algorithm_time.observe(started.elapsed().as_secs_f64());
        match decision {
            Decision::Node(slot) => self.bind(pod, profile, slot, started, history),
            Decision::Unschedulable(diagnosis) => {
                self.metrics.attempt(&profile.name, "unschedulable", started.elapsed());
                self.metrics.preemptions.inc_by(u64::from(!profile.at(Point::PostFilter).is_empty()));
                self.reject(&pod, diagnosis, started);
            }
        }
    }

    fn bind(
        &mut self,
        pod: PendingPod,
        profile: Arc<Profile>,
        slot: usize,
        started: Instant,
        (attempts, since): (u32, Instant),
    ) {
        let (snapshot, info) = (&self.state.snapshot, Arc::clone(&pod.info));
        let chosen = &snapshot.slots()[slot];
        let node = chosen.name().to_owned();
        let Some(cause) = self.state.queue.get(&info.key).map(|entry| entry.cause(started, &node)) else { return };
        let reserved = profile.at(Point::Reserve).iter().try_for_each(|member| {
            member.plugin.reserve(&pod, chosen, snapshot).map_err(|error| Failure::of(Point::Reserve, member, &error))
        });
        if let Err(failure) = reserved {
            bind::unreserve(&profile, &pod, &node);
            return self.fail(&info.key, failure, started);
        }
        let abort = Abort::default();
        self.state.queue.assume(&info.key, abort.clone());
        self.state.place(&info, &node);
        self.state.nominate(&info, "");
        let may_wait = !info.claims.is_empty() || !profile.at(Point::Permit).is_empty();
        let placement = Placement { pod, node, client: self.context.client().clone() };
        let (announcer, metrics) = (self.announcer.clone(), Arc::clone(&self.metrics));
        let tasks = if may_wait { &mut self.slow_bindings } else { &mut self.writes };
        tasks.spawn_boxed(async move {
            if let Err(failure) = cause.scope(bind::run(&profile, &placement, &abort)).await {
                return Outcome::NotBound { pod: info, failure, started };
            }
            announcer.scheduled(&info, &profile.name, &placement.node);
            metrics.attempt(&profile.name, "scheduled", started.elapsed());
            metrics.bound(attempts, since.elapsed());
            if planted::is(Bug::AssumedPodExpires) {
                tokio::time::sleep(Duration::from_secs(1)).await;
                let failure = Failure { message: "the assumed pod has expired".to_owned(), is_error: true };
                return Outcome::NotBound { pod: info, failure, started };
            }
            Outcome::Bound(info)
        });
    }

    fn reject(&mut self, pod: &PendingPod, Diagnosis { message, rejected_by, remedy }: Diagnosis, started: Instant) {
        let mut to_delete = Vec::new();
        match remedy {
            Remedy::None(_) => {}
            Remedy::Hopeless(_) => self.state.nominate(&pod.info, ""),
            Remedy::Preempt { node, victims } => {
                self.metrics.victims.observe(victims.len() as f64);
                self.take_node(&pod.info, &node);
                to_delete.extend(victims.into_iter().filter(|victim| self.condemn(victim)));
            }
        }
        self.state.queue.park(&pod.info.key, rejected_by, false);
        self.report(&pod.info.key, "Unschedulable", message, to_delete, started);
    }

    /// Nominates a pod. Pods of lower priority lose their nomination there, and look for another node.
    fn take_node(&mut self, pod: &Arc<PodInfo>, node: &str) {
        self.state.nominate(pod, node);
        let others = self.state.snapshot.node(node).map(|node| node.nominated.clone()).unwrap_or_default();
        for other in others.iter().filter(|other| other.priority < pod.priority) {
            self.state.nominate(other, "");
            self.state.queue.wake(&other.key);
        }
    }

    /// Marks a victim, and returns whether it must be deleted. One whose binding can still be stopped is only sent back.
    fn condemn(&mut self, victim: &PodInfo) -> bool {
        let place = self.state.queue.get(&victim.key).map(|entry| &entry.place);
        let is_stopped = matches!(place, Some(Place::Assumed { abort, .. }) if abort.try_abort());
        let is_new = self.state.snapshot.evicting.insert(victim.uid.clone());
        is_new && !is_stopped && !victim.is_preempted
    }

    /// Unmarks a victim that `preemptor` did not delete. Other pods nominated to its node may be waiting for that deletion.
    fn spare(&mut self, victim: &PodInfo, preemptor: &Key) {
        self.state.snapshot.evicting.remove(&victim.uid);
        let Some((node, _)) = self.state.snapshot.pod(&victim.key) else { return };
        for other in node.nominated.iter().filter(|other| other.key != *preemptor) {
            self.state.queue.wake_after_backoff(&other.key);
        }
    }

    fn fail(&mut self, key: &Key, failure: Failure, started: Instant) {
        let (result, reason) =
            if failure.is_error { ("error", "SchedulerError") } else { ("unschedulable", "Unschedulable") };
        if let Some(entry) = self.state.queue.get(key) {
            self.metrics.attempt(&entry.profile.name, result, started.elapsed());
        }
        tracing::info!(pod = %key, cause = failure.message, "a pod was not bound; retrying");
        self.state.queue.fail(key);
        self.report(key, reason, failure.message, Vec::new(), started);
    }

    fn report(&mut self, key: &Key, reason: &str, message: String, victims: Vec<Arc<PodInfo>>, started: Instant) {
        let nominated = self.state.snapshot.nomination(key).map_or("", |node| node.name()).to_owned();
        let Some(entry) = self.state.queue.get_mut(key) else { return };
        let PendingPod { object: pod, info } = entry.pod.clone();
        if let Some(recorder) = self.recorders.get(&entry.profile.name) {
            let about: &Object = &pod;
            recorder.record(
                about,
                Severity::Warning,
                "FailedScheduling",
                &message[..message.floor_char_boundary(NOTE_BYTES_MAX)],
            );
        }
        let status = Status { reason: reason.to_owned(), message, nominated, generation: pod.generation() };
        let previous = entry.reported.replace(status.clone()).or_else(|| Status::of(&pod));
        if victims.is_empty() && previous.as_ref() == Some(&status) {
            return self.state.queue.reported(key);
        }
        entry.is_reporting = true;
        let cause = entry.cause(started, reason);
        let (client, announcer) = (self.context.client().clone(), self.announcer.clone());
        let report = Report { client, announcer, pod, status, victims, now: self.context.now() };
        self.writes.spawn_boxed(async move {
            let (is_complete, spared) = cause.scope(report.write()).await;
            Outcome::Reported { pod: info, is_complete, spared }
        });
    }

    fn settle(&mut self, outcome: Outcome) {
        let (Outcome::Bound(pod) | Outcome::NotBound { pod, .. } | Outcome::Reported { pod, .. }) = &outcome;
        let (key, uid) = (pod.key.clone(), &pod.uid);
        if let Outcome::Reported { spared, .. } = &outcome {
            spared.iter().for_each(|victim| self.spare(victim, &key));
        }
        // The pod's own event may have arrived first, and then there is nothing to settle.
        let entry = self.state.queue.get_mut(&key).filter(|entry| entry.pod.info.uid == *uid);
        match outcome {
            Outcome::Bound(_) => {
                if let Some(Place::Assumed { is_acknowledged, .. }) = entry.map(|entry| &mut entry.place) {
                    *is_acknowledged = true;
                }
            }
            Outcome::NotBound { pod, failure, started } => {
                if entry.is_some_and(|entry| matches!(entry.place, Place::Assumed { .. })) {
                    self.state.release(&key);
                    self.fail(&key, failure, started);
                } else if !pod.claims.is_empty() {
                    self.state.notify(Trigger::Storage, None, None);
                }
            }
            Outcome::Reported { is_complete, .. } => {
                let Some(entry) = entry.filter(|entry| entry.is_reporting) else { return };
                if !is_complete {
                    // Whatever is in the status, the next attempt must write it again.
                    entry.reported.iter_mut().for_each(|status| status.reason.clear());
                    self.state.queue.fail(&key);
                }
                self.state.queue.reported(&key);
            }
        }
    }
}
