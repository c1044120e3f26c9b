//! A trial of a sweep on the control plane: the components' default timing, one member of the store, and one condition at one level.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use fairlead_chaos_tests::fault::Spec;
use fairlead_chaos_tests::nemesis::Role;
use fairlead_chaos_tests::sweep::{Condition, Flags, Harm, Observed, Point, Subject, fingerprint};
use fairlead_plane_history::{Event, Facts, FaultStep, History, Phase, ProcessStep, Request, Verb};
use fairlead_plane_workload::{Kind, Workload};
use futures::future::LocalBoxFuture;

use crate::fault::{EVENT_WATCHER, measured_ms};
use crate::scenario::build::{CONTROLLERS, cluster, informer, plan};
use crate::scenario::default_timing;
use crate::target::Kind as Component;
use crate::{Fault, Layout, Options, Plan, Step, Target, Timing, run};

/// A lasting condition outlasts the Lease by this much.
const BEYOND_LEASE_MS: u64 = 10_000;
const EVENT_WATCHERS: u32 = 50;

/// The programs of a control plane.
#[derive(Debug)]
pub struct PlaneSubject {
    target: Target,
    flags: Flags,
    timing: Timing,
    ledgers: PathBuf,
}

impl PlaneSubject {
    /// `ledgers` is the directory of the undo ledgers.
    ///
    /// # Errors
    /// If a time of the election is invalid.
    pub fn new(target: Target, flags: Flags, ledgers: PathBuf) -> Result<PlaneSubject, String> {
        let mut timing = default_timing();
        for (name, ms) in [
            ("leader-elect-lease-duration", &mut timing.lease_duration_ms),
            ("leader-elect-renew-deadline", &mut timing.renew_deadline_ms),
            ("leader-elect-retry-period", &mut timing.retry_period_ms),
        ] {
            let Some(text) = flags.value(name) else { continue };
            let seconds = text.strip_suffix('s').and_then(|it| it.parse::<u8>().ok());
            *ms = 1_000 * u64::from(seconds.ok_or_else(|| format!("--{name} needs whole seconds, from 1s to 255s"))?);
        }
        Ok(PlaneSubject { target, flags, timing, ledgers })
    }

    /// The balancer's configuration follows from the scenario's name, which begins with the condition's.
    fn plan(&self, point: Point) -> anyhow::Result<(Plan, Target)> {
        let (level, steady_ms) = (point.level, self.timing.lease_duration_ms + BEYOND_LEASE_MS);
        let mut layout = Layout { timing: self.timing.clone(), ..cluster(1, 0, 0) };
        let mut target = self.target.clone();
        (target.store_flags, target.apiserver_flags) = (self.flags.store(), self.flags.apiserver());
        let step = match point.condition {
            Condition::StoreDelay => Step::new(Fault::StoreDelay(level), "store", steady_ms),
            Condition::HaproxySync => {
                layout.apiservers = 3;
                Step::new(Fault::Store(Role::All, Spec::SlowFsync { delay_ms: level }), "store", steady_ms)
            }
            Condition::StorePause => Step::new(Fault::Store(Role::All, Spec::Pause), "store", level),
            Condition::StoreStreams => {
                target.store_flags.push(format!("--max-concurrent-streams={level}"));
                Step::new(Fault::EventWatchers(EVENT_WATCHERS), "store", steady_ms)
            }
            other => bail!("{other} is no condition of the control plane"),
        };
        // A probe waits 15 s for a response.
        let probes = Workload::new(Kind::Probe).clients(3).period_ms(500);
        let workloads =
            vec![probes, Workload::new(Kind::Writer).period_ms(500).size(3), informer().clients(3).period_ms(2_000)];
        let mut plan = plan(layout, workloads, [step], &[]);
        (plan.scenario, plan.seed) = (point.file_name(), 1);
        // Clients that could only fail have backed off.
        (plan.limits.catch_up_ms, plan.limits.min_writes) = (10_000, 1);
        Ok((plan, target))
    }

    async fn run(&self, point: Point, history: PathBuf) -> anyhow::Result<Observed> {
        let (plan, target) = self.plan(point)?;
        let argv = std::env::args().skip(1).collect();
        let ran = run(&plan, &target, &Options { history, ledgers: self.ledgers.clone(), argv, ..Options::default() })
            .await?;
        let mut observed = observe(&History::open(&ran.history)?, point.condition)?;
        observed.violated = ran.report.violated().into_iter().map(str::to_owned).collect();
        let page = ran.page.as_deref().and_then(Path::file_name).unwrap_or_default();
        observed.report = page.to_string_lossy().into_owned();
        Ok(observed)
    }
}

impl Subject for PlaneSubject {
    fn name(&self) -> &str {
        self.target.name()
    }

    fn version(&self) -> String {
        let versions = self.target.versions([Component::Apiserver, Component::Controllers].into_iter());
        let each =
            versions.unwrap_or_default().into_iter().map(|(component, version)| format!("{component} {version}"));
        each.collect::<Vec<_>>().join(", ")
    }

    fn identity(&self) -> String {
        let components =
            [Component::Apiserver, Component::Controllers].map(|it| fingerprint(self.target.program(it).path()));
        format!(
            "{} {components:?} {} {}",
            fingerprint(self.target.store().program.program()),
            self.version(),
            self.flags
        )
    }

    fn trial<'a>(
        &'a self,
        point: Point,
        directory: &'a Path,
        stem: &'a str,
    ) -> LocalBoxFuture<'a, anyhow::Result<Observed>> {
        Box::pin(self.run(point, directory.join(format!("{stem}.plane.jsonl"))))
    }
}

/// What has happened between the start of the fault and the end state.
fn observe(history: &History, condition: Condition) -> anyhow::Result<Observed> {
    let (mut observed, mut started, mut term) = (Observed::default(), None, None);
    let (mut requests, mut event_watches) = (HashMap::<u64, (u64, &Request)>::new(), 0);
    // Fairlead's leader stops at its renew deadline, but the Lease does not show that if it then takes it again.
    let (mut deadline, mut renewed) = (None, None);
    for record in history.records.iter().take_while(|it| it.event != Event::Phase(Phase::Final)) {
        let harms: &[(Harm, bool)] = match &record.event {
            Event::Doubt(doubt) => bail!("{doubt}"),
            Event::Fault(fault) => {
                match (&fault.step, started) {
                    (FaultStep::Start { .. }, _) => started = Some(record.at),
                    (FaultStep::Witness(witness), _) => observed.measured = measured_ms(witness),
                    (FaultStep::Healed, Some(at)) if condition == Condition::StorePause => {
                        observed.measured = Some((record.at - at) / 1_000_000);
                    }
                    (FaultStep::Healed, _) => {}
                }
                &[]
            }
            Event::Store(change) if change.object.key.name == CONTROLLERS => {
                let Facts::Lease(lease) = &change.object.facts else { continue };
                let now = (&lease.holder, lease.transitions);
                &[(Harm::TermEnds, term.replace(now).is_some_and(|before| before != now))]
            }
            // Upstream's controller manager exits when its term ends.
            Event::Process(process) => {
                let is_leader = process.name.starts_with(Component::Controllers.prefix());
                if let ProcessStep::Start(info) = &process.step
                    && let Some(election) = info.election.as_ref().filter(|_| is_leader && !info.foreign)
                {
                    deadline = Some(election.renew_deadline_ms * 1_000_000);
                }
                &[(Harm::TermEnds, is_leader && matches!(process.step, ProcessStep::Exit { .. }))]
            }
            // These clients open another watch only when theirs has ended.
            Event::Request(request) => {
                requests.insert(request.id, (record.at, request));
                let (is_informer, is_watch) = (request.client.starts_with("informer-"), request.verb == Verb::Watch);
                event_watches += u32::from(is_watch && request.client == EVENT_WATCHER);
                &[
                    (Harm::WatchEnds, is_informer || event_watches > EVENT_WATCHERS),
                    (Harm::Relist, is_informer && (!is_watch || request.initial_events)),
                ]
            }
            Event::Response(response) if response.side.is_delivered() => {
                let Some(&(sent, request)) = requests.get(&response.id) else { continue };
                let is_overdue = deadline.zip(renewed).is_some_and(|(deadline, at)| record.at > at + deadline);
                if request.key.name == CONTROLLERS && request.verb.is_write() && matches!(response.code, 200 | 201) {
                    renewed = Some(sent);
                }
                let has_failed = request.client.starts_with("probe-") && matches!(response.code, 0 | 429 | 500..);
                &[(Harm::FailedRequests, has_failed), (Harm::TermEnds, is_overdue)]
            }
            _ => &[],
        };
        for &(harm, is_seen) in harms {
            if is_seen && started.is_some() && !observed.harms.contains(&harm) {
                observed.harms.push(harm);
            }
        }
    }
    started.context("the fault was not injected")?;
    Ok(observed)
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::{self as history, Header, Impact, Record, Response};

    use super::*;

    fn request(client: &str, verb: Verb) -> Event {
        Request { id: 7, client: client.to_owned(), verb, ..Request::default() }.into()
    }

    #[test]
    fn only_what_follows_the_start_of_the_fault_is_a_harm() {
        let response = |code| Event::from(Response { id: 7, code, ..Response::default() });
        let watches = |count| vec![request(EVENT_WATCHER, Verb::Watch); count];
        let exit = history::Process {
            name: "controllers-1".to_owned(),
            step: ProcessStep::Exit { code: Some(1), panic: None },
        };
        for (events, expected) in [
            (vec![request("probe-1", Verb::Update), response(409)], &[][..]),
            (vec![request("probe-1", Verb::Update), response(504)], &[Harm::FailedRequests]),
            (vec![request("informer-1", Verb::Watch)], &[Harm::WatchEnds]),
            (vec![request("informer-1", Verb::List)], &[Harm::WatchEnds, Harm::Relist]),
            (watches(50), &[]),
            (watches(51), &[Harm::WatchEnds]),
            (vec![exit.into()], &[Harm::TermEnds]),
        ] {
            let step = FaultStep::Start { kind: "pause".to_owned(), targets: Vec::new(), impact: Impact::Cluster };
            let start = vec![Event::from(history::Fault { id: 1, step })];
            let harms = |events: Vec<Event>| {
                let records = events.into_iter().map(|event| Record { at: 0, event }).collect();
                observe(&History { header: Header::new("test", 1), records }, Condition::StorePause).unwrap().harms
            };
            assert_eq!(harms([start.clone(), events.clone()].concat()), expected);
            assert_eq!(harms([events, start].concat()), []);
        }
    }

    #[test]
    fn a_renewal_beyond_the_deadline_ends_the_term_although_the_lease_keeps_its_holder() {
        let lease = history::Key { name: CONTROLLERS.to_owned(), ..history::Key::default() };
        let election = history::Election {
            lease: lease.clone(),
            lease_duration_ms: 15_000,
            renew_deadline_ms: 10_000,
            retry_period_ms: 2_000,
        };
        let renewal = Event::from(Request { id: 7, verb: Verb::Update, key: lease, ..Request::default() });
        let response = Event::from(Response { id: 7, code: 200, ..Response::default() });
        let fault = FaultStep::Start { kind: "pause".to_owned(), targets: Vec::new(), impact: Impact::Cluster };
        for (foreign, second, expected) in [(false, 9, &[][..]), (false, 11, &[Harm::TermEnds]), (true, 11, &[])] {
            let info =
                history::ProcessInfo { role: history::Role::Controller, foreign, election: Some(election.clone()) };
            let process =
                history::Process { name: "controllers-1".to_owned(), step: ProcessStep::Start(Box::new(info)) };
            let events = [
                (0, Event::from(process)),
                (0, renewal.clone()),
                (0, response.clone()),
                (1, history::Fault { id: 1, step: fault.clone() }.into()),
                (2, renewal.clone()),
                (second, response.clone()),
            ];
            let records = events.map(|(second, event)| Record { at: second * 1_000_000_000, event }).into();
            let history = History { header: Header::new("test", 1), records };
            assert_eq!(observe(&history, Condition::StorePause).unwrap().harms, expected);
        }
    }
}
