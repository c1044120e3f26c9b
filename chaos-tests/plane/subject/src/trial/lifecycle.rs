//! Prepares the cluster for the subject, and starts and kills the subject.

use fairlead_client::rest::Patch;
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_plane_history::{Key, lock};
use fairlead_plane_run::parts::{READY_WITHIN, until};
use fairlead_typed::Kind as _;
use fairlead_typed::coordination_v1::Lease;

use super::{Stop, Trial, during};
use crate::process::Process;
use crate::report::Lane;
use crate::workload::Step;
use crate::{Error, project, threads};

const MANAGER: &str = "controllers-1";

impl Trial<'_> {
    pub(super) async fn set_up(&mut self) -> Result<(), Stop> {
        let (workload, custom) = (self.workload, project::custom_resources(&self.workload.setup));
        // A running garbage collector would take up to 30 s to notice the CRDs, and act at random times until then.
        if !custom.is_empty() {
            self.cluster.kill(MANAGER).await?;
        }
        for object in self.environment.setup(self.cluster, workload)? {
            let step = Step::Apply(object);
            self.steps.change(&step, &self.state).await.map_err(during(format!("setup ({step})")))?;
        }
        // A subject may expect its CRDs to be served when it starts.
        let mut used = Vec::new();
        for step in &workload.steps {
            used.push(self.steps.resource(step).await.map_err(during(step.to_string()))?);
        }
        self.environment.authenticate(self.cluster, workload.service_account.as_ref()).await?;
        self.cluster.start_component(MANAGER).await?;
        let collects = !workload.disable_controllers.iter().any(|name| name.starts_with("garbage"));
        used.retain(|resource| collects && custom.contains(resource));
        if !until(READY_WITHIN, || used.iter().all(|it| lock(&self.traffic).watched_by_cluster.contains(it))).await {
            return Err(Error::Inconclusive(format!("the garbage collector does not watch {}", used.join(", "))).into());
        }
        self.catch_up().await
    }

    /// Returns when the subject's ports are free again.
    pub(super) async fn kill_subject(&mut self) {
        let Some(members) = self.subject.take().map(|subject| subject.members()) else { return };
        until(READY_WITHIN, || !members.iter().copied().any(threads::is_alive)).await;
    }

    /// Kills the subject if it runs, and starts it.
    pub(super) async fn restart(&mut self) -> Result<(), Error> {
        self.kill_subject().await;
        let (leases, mut was_leader) = (lock(&self.traffic).leases.clone(), false);
        for lease in &leases {
            was_leader |= self.release(lease).await?;
        }
        lock(&self.traffic).restart(was_leader);
        self.note(Lane::Process, "the subject starts");
        let started = Process::start(&self.environment.command, &self.environment.variables, &self.log);
        self.subject =
            Some(started.map_err(|error| Error::Precondition(format!("cannot start the subject: {error}")))?);
        self.serves_webhooks = false;
        self.clock.forget_processes();
        self.clock.restart();
        Ok(())
    }

    /// Releases a leader's Lease as client-go does, so that the next process need not wait for it to expire. Returns false
    /// for any other Lease.
    async fn release(&self, key: &Key) -> Result<bool, Error> {
        let failed = |error| Error::Inconclusive(format!("cannot release {key}: {}", chain(&error)));
        let leases = Api::<Lease>::new(self.cluster.admin()).within(&key.namespace);
        let is_election = leases.get(&key.name).await.map_err(failed)?.is_some_and(|lease| {
            lease.spec().holder_identity().is_some()
                && lease.spec().renew_time().is_some()
                && lease.meta().owner_references().is_empty()
        });
        if is_election {
            let mut released = Lease::default();
            released.spec_mut().set_holder_identity("");
            released.spec_mut().set_lease_duration_seconds(1);
            leases.patch(&key.name, &Patch::Merge(released.into_object().fields)).await.map_err(failed)?;
        }
        Ok(is_election)
    }
}
