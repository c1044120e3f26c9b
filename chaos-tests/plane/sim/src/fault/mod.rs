//! The faults of the simulated cluster. They have the same meaning as in `fairlead chaos`, which also schedules and records them.

mod process;
mod store;

use std::ops::Deref;

use anyhow::bail;
use fairlead_plane_run::Fault;
use fairlead_plane_run::parts::{EFFECT_WITHIN, Injection, matches};

use crate::cluster::Cluster;
use crate::component::Component;

pub(crate) fn is_simulated(fault: &Fault) -> bool {
    match fault {
        Fault::Proxy(_) | Fault::ProxyLosing(_) | Fault::StaleCache(_) | Fault::Move(_) | Fault::FreezeCache => true,
        Fault::Kill | Fault::Terminate | Fault::Pause | Fault::HangRuntime => true,
        Fault::Store(_, spec) => store::is_simulated(spec),
        _ => false,
    }
}

/// An injection, with the simulated processes that it acts on.
pub(crate) struct Active<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) injection: &'a Injection<'a>,
}

impl<'a> Deref for Active<'a> {
    type Target = Injection<'a>;

    fn deref(&self) -> &Injection<'a> {
        self.injection
    }
}

impl Active<'_> {
    pub(crate) async fn inject(&self) -> anyhow::Result<String> {
        match &self.step.fault {
            Fault::Proxy(rule) => Ok(self.rule(rule, false).await?),
            Fault::ProxyLosing(rule) => Ok(self.rule(rule, true).await?),
            Fault::StaleCache(age_ms) => Ok(self.stale_cache(*age_ms).await?),
            Fault::Move(apiserver) => {
                let clients = self.cluster.clients.borrow().clone();
                Ok(self.move_clients(clients, apiserver).await?)
            }
            Fault::Kill => process::kill(self, &self.components(), true).await,
            Fault::Terminate => process::terminate(self, &self.components()).await,
            Fault::Pause => process::pause(self, &self.components()).await,
            Fault::HangRuntime => Ok(self.hang_runtime().await?),
            Fault::FreezeCache => store::freeze_cache(self).await,
            Fault::Store(role, spec) => store::inject(self, *role, spec).await,
            _ => bail!("it is not simulated"),
        }
    }

    /// The processes that the target names.
    fn components(&self) -> Vec<&Component> {
        self.cluster.components.iter().filter(|component| matches(&self.target, &component.name)).collect()
    }
}
