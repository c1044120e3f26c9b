//! A model of the takeover of a Lease, checked exhaustively with `stateright`.
//!
//! Two candidates decide by the product's [`Candidate`], [`Leader`] and [`Record`]. The apiserver is abstract: a compare-and-swap
//! register, the fence and the mark. Each write may reach a server that fences or one that does not.
//!
//! - A pause is a process that takes no step while time passes. A lost read is a read that is not made.
//! - A failed update of the Lease may take effect at any later time, or never. That covers lost requests and lost responses.
//! - A successful request and its response are one step, since a late response allows nothing that an early one does not.
//! - Writes of other objects do not affect each other, so a run tracks one of them, which may be any.
//! - The present is a fixed instant, and a tick moves all other instants back. So runs may be of any length.
//!
//! Not modelled: clock drift, and the release, deletion or editing of the Lease.

use std::time::Duration;

use fairlead_api::time::Instant as TimeOfDay;
use stateright::{Checker, HasDiscoveries, Model, Property};
use tokio::time::Instant;

use super::Election;
use super::record::Record;
use super::rules::{Candidate, Leader};
use super::takeover::GRACE;
use super::watch::Notice;
use crate::planted::{self, Bug};

const LEASE_DURATION: Duration = Duration::from_millis(1_500);
const RENEW_DEADLINE: Duration = Duration::from_millis(1_000);
/// Longer than the grace, so that periodic renewals alone do not answer a mark in time.
const RETRY_PERIOD: Duration = Duration::from_millis(750);
/// The first term has epoch 1, so the first leader can be replaced and then return.
const EPOCH_MAX: i64 = 3;
/// Every record has this time. [`Takeover::store`] keeps successive renewals distinct.
const TIME_OF_DAY: TimeOfDay = TimeOfDay { seconds: 0, nanos: 0 };

const NO_DEPOSED_WRITE: &str = "no write takes effect after another candidate has taken the Lease";
const LIVE_LEADER_STAYS: &str = "a live leader keeps its term";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Faults {
    /// Pauses, failed and delayed requests, and false marks. As the module `leader_election` assumes, an unfenced write is in
    /// flight for no longer than the lease duration minus the renew deadline.
    All,
    /// [`Faults::All`] without that assumption.
    SlowUnfencedWrites,
    /// False marks. The leader renews exactly when that is due, and a renewal takes at most one tick.
    MarksOnly,
}

#[derive(Clone, Debug, Hash, PartialEq)]
struct State {
    lease: Record,
    processes: [Process; 2],
    /// The latest update that has failed for its sender but can still take effect. Earlier ones are lost.
    delayed: Option<Record>,
    write: Option<Write>,
}

#[derive(Clone, Debug, Default, Hash, PartialEq)]
struct Process {
    candidate: Candidate,
    term: Option<Term>,
    update: Option<Update>,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq)]
struct Term {
    leader: Leader,
    /// When the next renewal is due. `None` if it may come at any time.
    due: Option<Instant>,
    /// Whether another candidate has taken the Lease since. Only properties read it.
    is_deposed: bool,
}

/// A claim or a renewal in flight.
#[derive(Clone, Debug, Hash, PartialEq)]
struct Update {
    /// `None` once the Lease has changed, so that the response is a conflict.
    record: Option<Record>,
    asked: Instant,
}

/// A leader's write of another object, in flight.
#[derive(Clone, Copy, Debug, Hash, PartialEq)]
struct Write {
    sender: usize,
    /// The epoch in its fencing header.
    fence: Option<i64>,
    /// The last instant at which it can take effect unfenced. `None` if that is past, or if it requires the fence.
    unfenced_until: Option<Instant>,
    is_deposed: bool,
}

/// A number is the index of a process.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Tick,
    /// A candidate reads the Lease, and claims it if it is free.
    Read(usize),
    Renew(usize),
    /// The server executes an update and responds.
    Respond(usize),
    /// An update ends with an error or a timeout.
    Fail(usize),
    StoreDelayed,
    /// A server marks the Lease, whether or not its holder is alive.
    Mark,
    /// A mark that the leader does not see, because its watch has broken.
    CutAndMark,
    /// A server that does not fence has rejected a leader's write or watch.
    WithdrawConsent(usize),
    Write(usize),
}

struct Takeover {
    /// Whether each candidate allows a takeover. The first one leads at the start.
    consents: [bool; 2],
    faults: Faults,
    bug: Option<Bug>,
    elections: [Election; 2],
    now: Instant,
    tick: Duration,
}

impl Takeover {
    fn new(consents: [bool; 2], faults: Faults, bug: Option<Bug>) -> Takeover {
        let elections = [("a", consents[0]), ("b", consents[1])].map(|(identity, fenced)| Election {
            lease_duration: LEASE_DURATION,
            renew_deadline: RENEW_DEADLINE,
            retry_period: RETRY_PERIOD,
            fenced,
            ..Election::new("test", identity)
        });
        let tick = if faults == Faults::MarksOnly { GRACE / 4 } else { GRACE };
        Takeover { consents, faults, bug, elections, now: Instant::now() + 2 * LEASE_DURATION, tick }
    }

    fn step(&self, state: &mut State, action: Action) -> Option<()> {
        match action {
            Action::Tick => self.pass_time(state),
            Action::Read(at) => {
                let (Process { candidate, update, .. }, election) = (&mut state.processes[at], &self.elections[at]);
                if candidate.observe(&state.lease, election, self.now).is_none() {
                    let record = candidate.claim(&state.lease, election, TIME_OF_DAY);
                    *update = Some(Update { record: Some(record), asked: self.now });
                }
            }
            Action::Renew(at) => {
                state.processes[at].term.as_mut()?.due = self.next_renewal(self.now);
                self.renew(state, at, self.now)?;
            }
            Action::Respond(at) => match state.processes[at].update.take()? {
                Update { record: Some(record), asked } => self.succeed(state, at, record, asked),
                Update { record: None, asked } => self.renew(state, at, asked)?,
            },
            Action::Fail(at) => {
                let Update { record, asked } = state.processes[at].update.take()?;
                state.delayed = record.or(state.delayed.take());
                if let Some(term) = &mut state.processes[at].term {
                    term.leader.renewal_failed(&self.elections[at], asked);
                }
            }
            Action::StoreDelayed => {
                let record = state.delayed.take()?;
                self.store(state, record);
            }
            Action::Mark | Action::CutAndMark => {
                state.lease.is_disconnected = true;
                state.fail_comparisons();
                if let Some(Term { leader, due: Some(due), .. }) = &mut state.processes[0].term {
                    let notice = match action {
                        Action::Mark => Notice::Changed(state.lease.clone()),
                        _ => Notice::Broken,
                    };
                    if let Some(delay) = leader.early_renewal(&notice, &self.elections[0]) {
                        *due = (*due).min(self.now + delay);
                    }
                }
            }
            Action::WithdrawConsent(at) => state.processes[at].term.as_mut()?.leader.withdraw_consent().then_some(())?,
            Action::Write(sender) => {
                let Term { leader, is_deposed, .. } = state.processes[sender].term?;
                let fence = self.elections[sender].fenced.then_some(leader.transitions);
                let unfenced_until = (!leader.requires_fence()).then(|| self.now + (LEASE_DURATION - RENEW_DEADLINE));
                state.write = Some(Write { sender, fence, unfenced_until, is_deposed });
            }
        }
        for process in &mut state.processes {
            // A renewal in flight can still extend an expired term.
            if process.update.is_none() {
                process.term.take_if(|term| !term.leader.is_valid(self.now));
            }
        }
        Some(())
    }

    fn next_renewal(&self, asked: Instant) -> Option<Instant> {
        (self.faults == Faults::MarksOnly).then(|| asked + RETRY_PERIOD)
    }

    /// Sends a renewal of the stored record, which a leader with a stale copy reads after a conflict.
    fn renew(&self, state: &mut State, at: usize, asked: Instant) -> Option<()> {
        let (process, election) = (&mut state.processes[at], &self.elections[at]);
        let leader = process.term?.leader;
        if leader.is_replaced(&state.lease, election) {
            process.term = None;
        } else {
            process.update = Some(Update { record: Some(leader.renewal(&state.lease, election, TIME_OF_DAY)), asked });
        }
        Some(())
    }

    /// Stores a claim or a renewal, and reports that to its sender.
    fn succeed(&self, state: &mut State, at: usize, record: Record, asked: Instant) {
        self.store(state, record);
        let (process, election) = (&mut state.processes[at], &self.elections[at]);
        if let Some(term) = &mut process.term {
            term.leader.renewal_succeeded(&state.lease, election, asked);
        } else {
            let leader = Leader::new(&state.lease, election, asked);
            process.term = Some(Term { leader, due: self.next_renewal(asked), is_deposed: false });
            // That record never returns, and forgetting it saves states.
            process.candidate.seen = None;
        }
    }

    fn store(&self, state: &mut State, record: Record) {
        for (at, process) in state.processes.iter_mut().enumerate() {
            // The new record has a later `renewTime` than any that was read.
            if let Some((seen, _)) = &mut process.candidate.seen {
                seen.renewed.clear();
            }
            if record.holder != self.elections[at].identity {
                if let Some(term) = &mut process.term {
                    term.is_deposed = true;
                }
                if let Some(write) = state.write.as_mut().filter(|write| write.sender == at) {
                    write.is_deposed = true;
                }
            }
        }
        state.lease = record;
        state.fail_comparisons();
    }

    /// Moves each instant back by a tick, but no further than makes a difference.
    fn pass_time(&self, state: &mut State) {
        let age = |instant: &mut Instant, age_max: Duration| *instant = (*instant - self.tick).max(self.now - age_max);
        for process in &mut state.processes {
            if let Some((_, since)) = &mut process.candidate.seen {
                age(since, LEASE_DURATION);
            }
            if let Some(update) = &mut process.update {
                age(&mut update.asked, RENEW_DEADLINE);
            }
            if let Some(term) = &mut process.term {
                age(&mut term.leader.until, Duration::ZERO);
                if let Some(due) = &mut term.due {
                    age(due, Duration::ZERO);
                }
            }
        }
        if let Some(write) = state.write.as_mut().filter(|_| self.faults != Faults::SlowUnfencedWrites) {
            write.unfenced_until =
                write.unfenced_until.map(|until| until - self.tick).filter(|until| *until >= self.now);
        }
        state.write.take_if(|write| write.fence.is_none() && write.unfenced_until.is_none());
    }

    /// Whether any server would store `write` now.
    fn is_accepted(&self, write: &Write, lease: &Record) -> bool {
        let passes_fence = |epoch| {
            self.bug == Some(Bug::EpochIgnored)
                || epoch == lease.transitions && self.elections[write.sender].identity == lease.holder
        };
        write.unfenced_until.is_some() || write.fence.is_some_and(passes_fence)
    }

    fn is_leading(&self, process: &Process) -> bool {
        process.term.is_some_and(|term| term.leader.is_valid(self.now))
    }

    fn enabled(&self, state: &State, actions: &mut Vec<Action>) {
        let mut may_tick = true;
        for (at, process) in state.processes.iter().enumerate() {
            match (&process.update, process.term) {
                (Some(update), Some(Term { due: Some(_), .. })) => {
                    actions.push(Action::Respond(at));
                    may_tick &= update.asked == self.now;
                }
                (Some(_), _) => actions.extend([Action::Respond(at), Action::Fail(at)]),
                (None, Some(Term { due: Some(due), .. })) if due > self.now => {}
                (None, Some(term)) => {
                    actions.push(Action::Renew(at));
                    may_tick &= term.due.is_none();
                }
                (None, None) => {
                    if state.lease.transitions < EPOCH_MAX || state.lease.holder == self.elections[at].identity {
                        actions.push(Action::Read(at));
                    }
                }
            }
            if self.faults != Faults::MarksOnly && process.term.is_some() {
                actions.push(Action::WithdrawConsent(at));
                if state.write.is_none() && self.is_leading(process) {
                    actions.push(Action::Write(at));
                }
            }
        }
        if state.delayed.is_some() {
            actions.push(Action::StoreDelayed);
        }
        if state.lease.accepts_mark(state.lease.transitions) {
            actions.push(Action::Mark);
            if self.faults == Faults::MarksOnly {
                actions.push(Action::CutAndMark);
            }
        }
        if may_tick {
            actions.push(Action::Tick);
        }
    }
}

impl State {
    /// After a change of the Lease, no update in flight can take effect. A candidate gives up, and a leader will retry.
    fn fail_comparisons(&mut self) {
        self.delayed = None;
        for process in &mut self.processes {
            match &mut process.update {
                Some(update) if process.term.is_some() => update.record = None,
                _ => process.update = None,
            }
        }
    }
}

impl Model for Takeover {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let processes = self.consents.map(|allows_takeover| Process {
            candidate: Candidate { allows_takeover, seen: None },
            ..Process::default()
        });
        let mut state = State { lease: Record::default(), processes, delayed: None, write: None };
        for action in [Action::Read(0), Action::Respond(0)] {
            state = self.next_state(&state, action).expect("a Lease without a holder is free");
        }
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        planted::with(self.bug, || self.enabled(state, actions));
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut state = state.clone();
        planted::with(self.bug, || self.step(&mut state, action))?;
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Takeover>> {
        type Check = Property<Takeover>;
        if self.faults == Faults::MarksOnly {
            return vec![
                Check::always(LIVE_LEADER_STAYS, |model, state| {
                    model.is_leading(&state.processes[0]) && state.lease.transitions == 1
                }),
                Check::sometimes("the leader removes a mark that a candidate has seen", |_, state| {
                    let seen = &state.processes[1].candidate.seen;
                    !state.lease.is_disconnected && seen.as_ref().is_some_and(|(seen, _)| seen.is_disconnected)
                }),
            ];
        }
        vec![
            Check::always(NO_DEPOSED_WRITE, |model, state| {
                state.write.is_none_or(|write| !write.is_deposed || !model.is_accepted(&write, &state.lease))
            }),
            Check::sometimes("a successor begins while the former leader's permit is valid", |model, state| {
                state.processes.iter().all(|process| model.is_leading(process))
            }),
            Check::sometimes("a leader returns while a write of its former term is in flight", |model, state| {
                state.write.is_some_and(|write| {
                    write.is_deposed && model.elections[write.sender].identity == state.lease.holder
                })
            }),
            Check::sometimes("a leader writes unfenced after it has withdrawn its consent", |model, state| {
                state.write.is_some_and(|write| model.consents[write.sender] && write.unfenced_until.is_some())
            }),
        ]
    }
}

/// Explores all states, or stops at the first violation.
fn check(consents: [bool; 2], faults: Faults, bug: Option<Bug>) -> impl Checker<Takeover> {
    let model = Takeover::new(consents, faults, bug);
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("consents {consents:?}, faults {faults:?}, bug {bug:?}: {} states", checker.unique_state_count());
    checker
}

fn assert_violated(checker: &impl Checker<Takeover>, property: &'static str) {
    println!("  counterexample: {:?}", checker.assert_any_discovery(property).into_actions());
}

#[test]
fn no_deposed_write_takes_effect_if_both_candidates_consent() {
    check([true, true], Faults::All, None).assert_properties();
}

#[test]
fn no_deposed_write_takes_effect_if_one_candidate_does_not_consent() {
    check([true, false], Faults::All, None).assert_properties();
}

#[test]
fn live_leader_answers_every_mark_and_stays() {
    check([true, true], Faults::MarksOnly, None).assert_properties();
}

#[test]
fn unfenced_write_is_unsafe_without_a_bound_on_its_delay() {
    assert_violated(&check([false, true], Faults::SlowUnfencedWrites, None), NO_DEPOSED_WRITE);
}

#[test]
fn model_finds_each_planted_bug() {
    for (bug, consents, faults, property) in [
        (Bug::FailedRenewalIgnored, [true, false], Faults::All, NO_DEPOSED_WRITE),
        (Bug::TakeoverWithoutConsent, [true, false], Faults::All, NO_DEPOSED_WRITE),
        (Bug::FenceNotRequired, [true, true], Faults::All, NO_DEPOSED_WRITE),
        (Bug::EpochIgnored, [true, true], Faults::All, NO_DEPOSED_WRITE),
        (Bug::TakeoverWithoutGrace, [true, true], Faults::MarksOnly, LIVE_LEADER_STAYS),
        (Bug::MarkUnanswered, [true, true], Faults::MarksOnly, LIVE_LEADER_STAYS),
    ] {
        assert_violated(&check(consents, faults, Some(bug)), property);
    }
}
