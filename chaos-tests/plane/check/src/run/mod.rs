//! A history, indexed for the checkers.
//!
//! A `pos` is the index of a record, and an `at` is its time in nanoseconds. Order is decided by positions and
//! revisions; times are used only for bounds.

mod calls;
mod calm;
mod content;
mod informers;
mod object_index;
mod processes;
mod selector;
mod store;

use std::collections::BTreeMap;

use fairlead_plane_history::{
    Contents, EXTERNAL, Event, History, Impact, Limits, Phase, ProcessInfo, Request, Role, Verb, Version as Wanted,
};

pub(crate) use calls::{Call, Reply, Step};
pub(crate) use calm::{CalmPeriods, FaultSpan};
pub(crate) use content::ObservedObject;
pub(crate) use informers::InformerIncarnation;
pub(crate) use object_index::{ObjectIndex, Waits, is_active, node_facts, pod_facts};
pub(crate) use processes::{Incarnation, ProcessLog};
pub(crate) use selector::Selector;
pub(crate) use store::{Cursor, Epoch, KeyRef, Version, item_key, key_ref};

/// Milliseconds as nanoseconds.
pub(crate) fn ms(milliseconds: u64) -> u64 {
    milliseconds.saturating_mul(1_000_000)
}

/// Nanoseconds as text.
pub(crate) fn seconds(nanoseconds: u64) -> String {
    format!("{:.2} s", nanoseconds as f64 / 1e9)
}

pub(crate) struct Run<'h> {
    pub(crate) history: &'h History,
    pub(crate) contents: &'h Contents,
    pub(crate) limits: &'h Limits,
    /// In the order of their requests.
    pub(crate) calls: Vec<Call<'h>>,
    /// One more than there are restores.
    pub(crate) epochs: Vec<Epoch<'h>>,
    pub(crate) faults: Vec<FaultSpan<'h>>,
    pub(crate) processes: BTreeMap<&'h str, ProcessLog<'h>>,
    pub(crate) informers: Vec<InformerIncarnation<'h>>,
    pub(crate) calm: CalmPeriods,
    /// Periods of overload that count as faults. Empty except in [`Run::excusing_overload`].
    overloads: Vec<(u64, u64)>,
    phases: BTreeMap<Phase, usize>,
    /// When liveness checking stops.
    pub(crate) final_at: u64,
}

impl<'h> Run<'h> {
    pub(crate) fn new(history: &'h History) -> Run<'h> {
        static NONE: Contents = Contents::new();
        Run::with_overloads(history, &NONE, Vec::new())
    }

    /// The same run with each slow request counted as a fault, and the number of those. `None` if there are none.
    pub(crate) fn excusing_overload(&self) -> Option<(Run<'h>, usize)> {
        // Lists and reads of a given version may wait for a cache.
        let is_simple = |it: &Request| it.verb.is_write() || it.verb == Verb::Get && it.version == Wanted::Latest;
        let slow = self.calls.iter().filter(|call| is_simple(call.request)).filter_map(|call| {
            let until = call.delivered?.at;
            let is_disturbed = |fault: &FaultSpan<'_>| fault.overlaps(call.at, until) && self.may_disturb(fault, call);
            let is_slow = until.saturating_sub(call.at) > ms(self.limits.slow_ms);
            (is_slow && !self.faults.iter().any(is_disturbed)).then_some((call.at, until))
        });
        let slow: Vec<_> = slow.collect();
        let count = slow.len();
        (count > 0).then(|| (Run::with_overloads(self.history, self.contents, slow), count))
    }

    /// Whether overload excuses a delay during `from..=to`.
    pub(crate) fn is_overloaded(&self, from: u64, to: u64) -> bool {
        self.overloads.iter().any(|&(start, end)| start <= to && from <= end)
    }

    /// The fault `overload`, if it is active during `from..=to` and no other fault is.
    pub(crate) fn flood_alone(&self, from: u64, to: u64) -> Option<&FaultSpan<'h>> {
        let active = || self.faults.iter().filter(move |fault| fault.overlaps(from, to));
        active().next().filter(|_| active().all(|fault| fault.kind == "overload"))
    }

    pub(crate) fn with_overloads(history: &'h History, contents: &'h Contents, overloads: Vec<(u64, u64)>) -> Run<'h> {
        let mut phases = BTreeMap::new();
        for (pos, record) in history.records.iter().enumerate() {
            if let Event::Phase(phase) = record.event {
                phases.entry(phase).or_insert(pos);
            }
        }
        let last_at = history.records.last().map_or(0, |record| record.at);
        let start_of = |phase| phases.range(phase..).next().map_or(last_at, |(_, &pos)| history.records[pos].at);
        let faults_at = start_of(Phase::Faults);
        let final_at = start_of(Phase::Final);
        let faults = calm::faults(history);
        let processes = processes::index(history);
        let calm = CalmPeriods::new(history, &faults, &processes, overloads.clone(), faults_at, final_at);
        let mut calls = calls::index(history);
        let complete_before = phases.get(&Phase::End).map(|end| *phases.get(&Phase::Final).unwrap_or(end));
        let epochs = store::index(history, &mut calls, &calm, complete_before.unwrap_or(0));
        let limits = &history.header.limits;
        let informers = informers::index(history, &calls);
        Run {
            history,
            contents,
            limits,
            calls,
            epochs,
            faults,
            processes,
            informers,
            calm,
            overloads,
            phases,
            final_at,
        }
    }

    pub(crate) fn at(&self, pos: usize) -> u64 {
        self.history.records.get(pos).map_or(u64::MAX, |record| record.at)
    }

    /// All events with their positions and times.
    pub(crate) fn events(&self) -> impl Iterator<Item = (usize, u64, &'h Event)> + use<'h> {
        self.history.records.iter().enumerate().map(|(pos, record)| (pos, record.at, &record.event))
    }

    /// The position at which a phase begins.
    pub(crate) fn phase(&self, phase: Phase) -> Option<usize> {
        self.phases.get(&phase).copied()
    }

    /// The position of the last record not after a time.
    pub(crate) fn pos_at(&self, at: u64) -> usize {
        self.history.records.partition_point(|record| record.at <= at).saturating_sub(1)
    }

    pub(crate) fn epoch_at(&self, pos: usize) -> &Epoch<'h> {
        &self.epochs[self.epochs.partition_point(|epoch| epoch.start <= pos).saturating_sub(1)]
    }

    /// The epoch of the records `from..=to`, unless a restore or the recovery from one falls among them.
    pub(crate) fn stable_epoch(&self, from: usize, to: usize) -> Option<&Epoch<'h>> {
        Some(self.epoch_at(from)).filter(|epoch| self.at(from) >= epoch.stable_at && to < epoch.end)
    }

    /// The calls that an apiserver answered within one stable epoch.
    pub(crate) fn answered(&self) -> impl Iterator<Item = (&Call<'h>, Reply<'h>, &Epoch<'h>)> {
        self.calls.iter().filter_map(|call| Some((call, call.sent?, self.stable_epoch(call.pos, call.sent?.pos)?)))
    }

    /// The changes that guarantees apply to, each once.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (&Epoch<'h>, &Version<'h>)> {
        self.epochs.iter().flat_map(|epoch| epoch.versions.iter().filter(|it| it.is_checked).map(move |it| (epoch, it)))
    }

    /// The call that made a change, if the history shows it.
    pub(crate) fn writer(&self, version: &Version<'_>) -> Option<&Call<'h>> {
        version.writer.map(|call| &self.calls[call])
    }

    /// The change that a call made, if the history shows it.
    pub(crate) fn effect(&self, call: &Call<'_>) -> Option<(&Epoch<'h>, &Version<'h>)> {
        let epoch = self.epoch_at(call.pos);
        call.effect.map(|index| (epoch, &epoch.versions[index]))
    }

    /// The incarnation of a process that was started last before a position.
    pub(crate) fn incarnation(&self, name: &str, pos: usize) -> Option<&Incarnation<'h>> {
        let incarnations = &self.processes.get(name)?.incarnations;
        incarnations[..incarnations.partition_point(|incarnation| incarnation.start <= pos)].last()
    }

    /// Describes the process that sent a request.
    pub(crate) fn sender(&self, call: &Call<'_>) -> Option<&'h ProcessInfo> {
        self.incarnation(&call.request.client, call.pos).map(|incarnation| incarnation.info)
    }

    /// Whether a controller, scheduler or node agent sent a request.
    pub(crate) fn is_from_component(&self, call: &Call<'_>) -> bool {
        self.sender(call).is_some_and(|info| matches!(info.role, Role::Controller | Role::Scheduler | Role::Node))
    }

    /// Whether the cluster is one that the suite has not started.
    pub(crate) fn is_external(&self) -> bool {
        self.history.header.scenario == EXTERNAL
    }

    /// Whether a request went to an apiserver that is not Fairlead's.
    pub(crate) fn has_foreign_server(&self, call: &Call<'_>) -> bool {
        self.incarnation(&call.request.server, call.pos).is_some_and(|incarnation| incarnation.info.foreign)
    }

    /// Whether a change is known to be a user's.
    pub(crate) fn is_by_user(&self, version: &Version<'_>) -> bool {
        self.writer(version).is_some_and(|call| !self.is_from_component(call))
    }

    pub(crate) fn has_role(&self, role: Role) -> bool {
        self.processes.values().flat_map(|log| &log.incarnations).any(|incarnation| incarnation.info.role == role)
    }

    /// Whether a fault can matter to a request: it is aimed at more than other clients and other apiservers.
    pub(crate) fn may_disturb(&self, fault: &FaultSpan<'_>, call: &Call<'_>) -> bool {
        let is_shared = |name: &String| {
            self.incarnation(name, fault.pos).is_none_or(|incarnation| incarnation.info.role == Role::Store)
        };
        fault.affects(&call.request.client)
            || fault.targets(&call.request.server)
            || fault.targets.iter().any(is_shared)
    }

    /// Whether a request may have been decided on long before it arrived, because of a pause, a fault or overload.
    pub(crate) fn may_be_delayed(&self, call: &Call<'_>) -> bool {
        let client = call.request.client.as_str();
        let is_recent = |at: u64| at.abs_diff(call.at) <= ms(self.limits.slack_ms);
        // A fault on the client alone held nothing back if requests arrived shortly before its end.
        let let_through = |fault: &FaultSpan<'_>| {
            let from = fault.end_at.saturating_sub(ms(self.limits.slack_ms)).max(fault.at.midpoint(fault.end_at));
            let later = self.calls[self.calls.partition_point(|it| it.at < from)..].iter();
            // The record of a heal follows the heal itself.
            let mut during = later.take_while(|it| it.at.saturating_add(ms(self.limits.slow_ms)) < fault.end_at);
            fault.impact == Impact::Targets && during.any(|it| it.request.client == client)
        };
        let mut pauses = self.incarnation(client, call.pos).into_iter().flat_map(|incarnation| &incarnation.pauses);
        pauses.any(|&(_, resumed)| is_recent(self.at(resumed)))
            || self.is_overloaded(call.at.saturating_sub(ms(self.limits.slack_ms)), call.at)
            || self.faults.iter().any(|fault| is_recent(fault.end_at) && fault.affects(client) && !let_through(fault))
    }
}
