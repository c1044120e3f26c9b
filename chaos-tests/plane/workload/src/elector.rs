//! The client library's elector under test: a leader that writes all the time, and stops, crashes or pauses.
//!
//! It runs in the harness's process. A crash drops its futures and a pause does not poll them; either way the writes that it has
//! already sent go on, as they would on a network.

use std::sync::Arc;
use std::time::Duration;

use fairlead_client::leader_election::{Election, Elector, Term};
use fairlead_client::rest::{Client, Patch};
use fairlead_client::typed::Api;
use fairlead_plane_history::{self as history, ElectorStep, Key, Process, ProcessInfo, ProcessStep, Role};
use fairlead_typed::Kind as _;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::ConfigMap;
use futures::future::join_all;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::actor::Me;
use crate::config_maps::changed;
use crate::{Electing, Ending};

struct Candidate {
    me: Arc<Me>,
    settings: Electing,
    /// The name of the Lease, and of the ConfigMap that its holder writes.
    lease: String,
    /// After this a leader neither writes nor ends its term.
    stop: CancellationToken,
}

/// Stands for election for ever, under a new identity after each restart.
pub(crate) async fn run(me: Arc<Me>, settings: Electing, lease: String, stop: CancellationToken) {
    let candidate = Candidate { me, settings, lease, stop };
    loop {
        candidate.live().await;
        // Long enough for another candidate to take a released Lease.
        sleep(Duration::from_millis(candidate.settings.retry_period_ms * 2)).await;
    }
}

impl Candidate {
    fn process(&self, step: ProcessStep) {
        self.me.recorder.record(Process { name: self.me.name.clone(), step });
    }

    fn report(&self, step: ElectorStep) {
        self.me.recorder.record(history::Elector { client: self.me.name.clone(), step });
    }

    /// From a start to an exit.
    async fn live(&self) {
        let Electing { lease_seconds, renew_deadline_ms, retry_period_ms, .. } = self.settings;
        let lease = Key::new("leases", &self.me.aside, &self.lease);
        let election =
            history::Election { lease, lease_duration_ms: lease_seconds * 1000, renew_deadline_ms, retry_period_ms };
        let info = ProcessInfo { role: Role::Elector, election: Some(election), ..ProcessInfo::default() };
        self.process(ProcessStep::Start(Box::new(info)));
        let identity = self.me.unique();
        let election = Election {
            namespace: self.me.aside.clone(),
            lease_duration: Duration::from_secs(lease_seconds),
            renew_deadline: Duration::from_millis(renew_deadline_ms),
            retry_period: Duration::from_millis(retry_period_ms),
            fenced: true,
            ..Election::new(&self.lease, &identity)
        };
        let mut elector = Elector::new(&self.me.client, election);
        let code = loop {
            let term = elector.acquire().await;
            let epoch = Lease::from_ref(term.lease()).spec().lease_transitions().unwrap_or_default();
            self.report(ElectorStep::Acquired { identity: identity.clone(), epoch });
            match self.lead(term).await {
                Some(Ending::Stop) => break Some(0),
                Some(Ending::Crash) => break None,
                Some(Ending::Pause) | None => self.report(ElectorStep::Lost),
            }
        };
        self.process(ProcessStep::Exit { code, panic: None });
    }

    /// Returns how the leader ended its term, or `None` if it lost it first.
    async fn lead(&self, mut term: Term) -> Option<Ending> {
        let writes = TaskTracker::new();
        let client = self.me.client.tracking_writes(writes.clone()).permitted(Arc::new(term.permit().clone()));
        let mut work = Box::pin(async {
            join_all((0..self.me.size).map(|_| self.write(&client))).await;
            std::future::pending::<()>().await;
        });
        let ending = tokio::select! {
            biased;
            () = &mut work => return None,
            _ = term.keep() => return None,
            ending = self.ending() => ending,
        };
        match ending {
            Ending::Crash => self.process(ProcessStep::Kill),
            Ending::Pause => {
                self.process(ProcessStep::Pause);
                let lease = Duration::from_secs(self.settings.lease_seconds);
                sleep(self.me.chance.between(lease, lease * 2)).await;
                self.process(ProcessStep::Resume);
                // The writers wake first, so only the permit can stop them.
                tokio::select! {
                    biased;
                    () = &mut work => {}
                    _ = term.keep() => {}
                }
            }
            Ending::Stop => {
                self.process(ProcessStep::Terminate);
                drop(work);
                writes.close();
                writes.wait().await;
                self.report(ElectorStep::Releasing);
                // A Lease that cannot be released runs out.
                drop(term.release().await);
            }
        }
        Some(ending)
    }

    async fn ending(&self) -> Ending {
        sleep(self.me.about(Duration::from_millis(self.settings.term_ms))).await;
        match self.me.pick(&self.settings.endings).filter(|_| !self.stop.is_cancelled()) {
            Some(ending) => *ending,
            None => std::future::pending().await,
        }
    }

    async fn write(&self, client: &Client) {
        let maps = Api::<ConfigMap>::new(client).within(&self.me.aside);
        while !self.stop.is_cancelled() {
            let map = changed(&self.me, ConfigMap::named(&self.me.aside, &self.lease));
            let patched = maps.patch(&self.lease, &Patch::Merge(map.fields.clone())).await;
            if patched.is_err_and(|error| error.is_not_found()) {
                drop(maps.create(&map).await);
            }
            sleep(self.me.about(self.me.period)).await;
        }
    }
}
