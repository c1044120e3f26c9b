//! A model of one member that sends several batches at once, over an abstract log, with the rules of the product.
//!
//! Any call may fail before or after it has taken effect, and may still arrive later. A new leader keeps any part of the
//! uncommitted entries. The sender learns of terms and entries late, or through a snapshot, and may give a batch up.

use std::collections::BTreeSet;
use std::io::{Error, ErrorKind};
use std::sync::Arc;

use tonic::{ConnectError, Status};

use super::rules::{self, Arrival, Attempts, InFlight, Next, Turn};
use crate::base::model_check::{Machine, assert_finds, assert_holds, assert_safe};
use crate::base::planted::Bug;
use crate::raft::peers::forward::outcome_of;
use crate::raft::peers::{Binding, Forwarded, NotProposed};
use crate::state::apply::batches::{Batches, Tracked};
use crate::state::command::BatchId;
use crate::storage::engine::Batch;

const ONCE: &str = "a batch is applied at most once";
const ORDER: &str = "batches are applied in the order of their numbers";
const ALL_APPLIED: &str = "all batches are applied, one of them after it was lost with its term";

/// What is left of the bounds.
#[derive(Clone, Copy, Debug, PartialEq, Hash)]
struct Budget {
    batches: u64,
    elections: u8,
    errors: u8,
    /// Snapshots, evictions from the table, and batches that are given up.
    mishaps: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Request {
    batch: u64,
    term: u64,
    after: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
enum Step {
    Ready,
    /// The request is on its way.
    Calling(Request),
    /// The leader has it in its log, and has not responded.
    Appended(Request),
    AwaitingProof,
    Ended,
}

/// A batch at its sender.
#[derive(Clone, Copy, Debug, PartialEq, Hash)]
struct Sending {
    step: Step,
    term: u64,
    attempts: Attempts,
    has_installed: bool,
    since: u64,
}

#[derive(Clone, Debug, PartialEq, Hash)]
struct Resend {
    is_tracked: bool,
    budget: Budget,
    /// Term and batch; 0 is the first entry of a term.
    log: Vec<(u64, u64)>,
    committed: usize,
    table: Batches,
    /// The batches that have taken effect.
    effects: Vec<u64>,
    /// Requests whose call has failed, and which may still arrive.
    strays: BTreeSet<Request>,
    known_term: u64,
    applied: usize,
    in_flight: InFlight,
    batches: Vec<Sending>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Failure {
    ConnectRefused,
    /// `ECONNREFUSED` on an established connection.
    RefusedLate,
    Reset,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Start,
    Send(u64),
    Arrive(u64),
    ArriveLate(Request),
    Fail(u64, Failure),
    LeaveTerm(u64),
    Resend(u64),
    GiveUp(u64),
    Commit,
    Elect { keeps: usize },
    LearnTerm,
    Apply,
    InstallSnapshot,
    Evict,
}

impl Failure {
    fn status(self) -> Status {
        let mut status = Status::unavailable("");
        status.set_source(match self {
            Failure::ConnectRefused => Arc::new(ConnectError(Error::from(ErrorKind::ConnectionRefused).into())),
            Failure::RefusedLate => Arc::new(Error::from(ErrorKind::ConnectionRefused)),
            Failure::Reset => Arc::new(Error::from(ErrorKind::ConnectionReset)),
        });
        status
    }
}

fn spend(left: &mut u8) -> Option<()> {
    *left = left.checked_sub(1)?;
    Some(())
}

impl Resend {
    fn new(is_tracked: bool, budget: Budget) -> Resend {
        let (table, effects, strays, in_flight, batches) = Default::default();
        let (log, committed, applied) = (vec![(1, 0)], 1, 1);
        Resend {
            is_tracked,
            budget,
            log,
            committed,
            table,
            effects,
            strays,
            known_term: 1,
            applied,
            in_flight,
            batches,
        }
    }

    fn term(&self) -> u64 {
        self.log.last().map_or(0, |(term, _)| *term)
    }

    fn sending(&mut self, batch: u64) -> &mut Sending {
        &mut self.batches[batch as usize - 1]
    }

    /// Forgets the attempts of the last term.
    fn restart(&mut self, batch: u64, step: Step) {
        let term = if step == Step::Ended { 0 } else { self.known_term };
        let sending = self.sending(batch);
        *sending = Sending { step, term, attempts: Attempts::default(), has_installed: false, since: sending.since };
        if step == Step::Ended {
            self.in_flight.terms.remove(&batch);
        }
    }

    /// The leader's side. `false`: it responds that it has not appended the batch.
    fn arrive(&mut self, Request { batch, term, after }: Request) -> bool {
        let current = self.term();
        if rules::term_to_append_in(term, current) != current {
            return false;
        }
        let arrival = rules::arrival(batch, after, self.log.last().map_or(0, |(_, last)| *last));
        if arrival == Arrival::Due {
            self.log.push((current, batch));
        }
        arrival != Arrival::Early
    }

    fn respond(&mut self, Request { batch, term, after }: Request, result: &Result<Forwarded, NotProposed>) {
        let sending = self.sending(batch);
        sending.step = Step::Ready;
        if sending.attempts.respond(Turn::Bound(Binding { term, after }), result) != Next::Send {
            self.restart(batch, Step::Ended);
        }
    }

    fn commit(&mut self) -> Option<()> {
        let (_, batch) = *self.log.get(self.committed)?;
        if batch > 0 {
            let tracked = Tracked { id: BatchId { member: 1, boot: 1, batch }, since: self.sending(batch).since };
            if !self.is_tracked || self.table.admit(tracked, self.committed as u64, &mut Batch::default()) {
                self.effects.push(batch);
            }
        }
        self.committed += 1;
        Some(())
    }

    fn batch_actions(&self, batch: u64, sending: Sending) -> Vec<Action> {
        let fail = |failure| Action::Fail(batch, failure);
        let mut actions = match sending.step {
            Step::Ready if sending.term == self.known_term => vec![Action::Send(batch)],
            Step::Ready => vec![Action::LeaveTerm(batch)],
            Step::Calling(_) => vec![Action::Arrive(batch), fail(Failure::ConnectRefused)],
            Step::Appended(_) => Vec::new(),
            Step::AwaitingProof => vec![Action::Resend(batch)],
            Step::Ended => return Vec::new(),
        };
        if matches!(sending.step, Step::Calling(_) | Step::Appended(_)) {
            actions.extend([fail(Failure::RefusedLate), fail(Failure::Reset)]);
        }
        actions.push(Action::GiveUp(batch));
        actions
    }
}

impl Machine for Resend {
    type Action = Action;

    const ALWAYS: &[&'static str] = &[ONCE, ORDER];
    const SOMETIMES: &[&'static str] = &[ALL_APPLIED];

    fn actions(&self) -> Vec<Action> {
        use Action::{Apply, Commit, Evict, InstallSnapshot, LearnTerm, Start};
        let mut actions = vec![Start, Commit, LearnTerm, Apply, InstallSnapshot];
        actions.extend(self.is_tracked.then_some(Evict));
        actions.extend((self.committed..=self.log.len()).map(|keeps| Action::Elect { keeps }));
        actions.extend(self.strays.iter().copied().map(Action::ArriveLate));
        actions.extend((1..).zip(&self.batches).flat_map(|(batch, sending)| self.batch_actions(batch, *sending)));
        actions
    }

    fn after(mut self, action: Action) -> Option<Resend> {
        match action {
            Action::Start => {
                self.budget.batches = self.budget.batches.checked_sub(1)?;
                let (step, term, since) =
                    (Step::Ready, self.known_term, if self.is_tracked { self.applied } else { 0 });
                let since = since as u64;
                self.batches.push(Sending { step, term, attempts: Attempts::default(), has_installed: false, since });
                self.in_flight.terms.insert(self.batches.len() as u64, 0);
            }
            Action::Send(batch) => {
                let Turn::Bound(Binding { term, after }) = self.in_flight.turn(batch, self.known_term)? else {
                    return None;
                };
                self.in_flight.terms.insert(batch, term);
                self.sending(batch).step = Step::Calling(Request { batch, term, after });
            }
            Action::Arrive(batch) => {
                let Step::Calling(request) = self.sending(batch).step else { return None };
                self.sending(batch).step = Step::Appended(request);
                if !self.arrive(request) {
                    self.respond(request, &Ok(Forwarded::NotAppended));
                }
            }
            Action::ArriveLate(request) => {
                self.strays.remove(&request);
                self.arrive(request);
            }
            Action::Fail(batch, failure) => {
                let step = self.sending(batch).step;
                let (Step::Calling(request) | Step::Appended(request)) = step else { return None };
                if failure != Failure::ConnectRefused {
                    spend(&mut self.budget.errors)?;
                    self.strays.extend((step == Step::Calling(request)).then_some(request));
                }
                self.respond(request, &outcome_of(&failure.status()));
            }
            Action::LeaveTerm(batch) if self.sending(batch).attempts.need_proof() => {
                self.sending(batch).step = Step::AwaitingProof;
            }
            Action::LeaveTerm(batch) => self.restart(batch, Step::Ready),
            Action::Resend(batch) => {
                let Sending { term, has_installed, .. } = *self.sending(batch);
                (self.log[self.applied - 1].0 > term).then_some(())?;
                let step = if rules::resends(has_installed, self.is_tracked) { Step::Ready } else { Step::Ended };
                self.restart(batch, step);
            }
            Action::GiveUp(batch) => {
                spend(&mut self.budget.mishaps)?;
                if let Step::Calling(request) = self.sending(batch).step {
                    self.strays.insert(request);
                }
                self.restart(batch, Step::Ended);
            }
            Action::Commit => self.commit()?,
            Action::Elect { keeps } => {
                spend(&mut self.budget.elections)?;
                let term = self.term() + 1;
                self.log.truncate(keeps);
                self.log.push((term, 0));
            }
            Action::LearnTerm => self.known_term = self.term(),
            Action::Apply => {
                let (term, batch) = *self.log[..self.committed].get(self.applied)?;
                (self.applied, self.known_term) = (self.applied + 1, self.known_term.max(term));
                if batch > 0 {
                    if let Step::Calling(request) = self.sending(batch).step {
                        self.strays.insert(request);
                    }
                    self.restart(batch, Step::Ended);
                }
            }
            Action::InstallSnapshot => {
                (self.applied < self.committed).then_some(())?;
                spend(&mut self.budget.mishaps)?;
                (self.applied, self.known_term) = (self.committed, self.known_term.max(self.log[self.committed - 1].0));
                self.batches.iter_mut().for_each(|it| it.has_installed = it.step != Step::Ended);
            }
            Action::Evict => {
                spend(&mut self.budget.mishaps)?;
                self.table.evict(&mut Batch::default());
            }
        }
        Some(self)
    }

    fn violated(&self) -> Option<&'static str> {
        let (last, earlier) = self.effects.split_last()?;
        if earlier.contains(last) { Some(ONCE) } else { earlier.iter().any(|it| it > last).then_some(ORDER) }
    }

    fn shows(&self, _: &str) -> bool {
        let is_resent = |(term, batch): &(u64, u64)| *term > 1 && *batch == 1;
        self.budget.batches == 0 && self.effects.len() == self.batches.len() && self.log.iter().any(is_resent)
    }
}

/// Enough for each planted bug.
const SMALL: Budget = Budget { batches: 2, elections: 1, errors: 1, mishaps: 1 };

#[test]
fn batches_are_applied_once_and_in_order_with_and_without_tracking() {
    for is_tracked in [false, true] {
        assert_holds(Resend::new(is_tracked, Budget { elections: 2, ..SMALL }));
        assert_holds(Resend::new(is_tracked, Budget { batches: 3, mishaps: 0, ..SMALL }));
    }
}

#[test]
fn each_planted_bug_is_found() {
    use Bug::{RefusalMeansUnsent, ResendOverSnapshot, ResendUnbound, ResendUnproven};
    for bug in [RefusalMeansUnsent, ResendUnproven, ResendUnbound, ResendOverSnapshot] {
        assert_finds(Resend::new(false, Budget { batches: 1, ..SMALL }), bug, ONCE);
    }
    assert_finds(Resend::new(false, Budget { mishaps: 0, ..SMALL }), Bug::OnlyLastBatchRemembered, ONCE);
    assert_finds(Resend::new(true, Budget { batches: 1, ..SMALL }), Bug::BatchAppliedAgain, ONCE);
    for bug in [Bug::ResendOutOfOrder, Bug::AppendOutOfOrder] {
        assert_finds(Resend::new(false, SMALL), bug, ORDER);
    }
}

#[test]
fn tracking_alone_keeps_batches_once_and_in_order_whichever_other_rule_is_broken() {
    for bug in rules::HIDDEN_BY_TRACKING {
        assert_safe(Resend::new(true, Budget { batches: 1, elections: 2, errors: 2, mishaps: 2 }), Some(bug));
        assert_safe(Resend::new(true, Budget { mishaps: 0, ..SMALL }), Some(bug));
    }
}
