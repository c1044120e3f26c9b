//! Holds a new pod's network until its rules are in the kernel.

use std::time::Duration;

use fairlead_client::rest::{self, ListOptions};
use fairlead_client::typed::Api;
use fairlead_nft::conntrack;
use fairlead_typed::networking_v1::NetworkPolicy;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::Sandbox;
use crate::compile::Caches;
use crate::pods::{Leases, sandbox_key};

const ADMISSION_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Why a pod must not get its network yet.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The API server did not respond with the namespace's policies.
    #[error("cannot list the pod's NetworkPolicies: {}", fairlead_errors::chain(.0))]
    Api(rest::Error),
    /// The kernel was not updated.
    #[error("cannot enforce NetworkPolicy: {0}")]
    Kernel(String),
    /// Something did not happen within a minute.
    #[error("cannot enforce NetworkPolicy: timed out waiting for {0}")]
    Timeout(&'static str),
    /// The enforcer is no longer running.
    #[error("cannot enforce NetworkPolicy: the node agent is shutting down")]
    Stopped,
}

/// The sandboxes of this node, with a number that rises at each change.
#[derive(Clone, Debug, Default)]
pub(crate) struct Registry {
    pub(crate) version: u64,
    pub(crate) leases: Leases,
}

impl Registry {
    pub(crate) fn insert(&mut self, sandbox: &Sandbox) {
        let holder = (sandbox.namespace.clone(), sandbox.uid.clone());
        self.leases.extend(sandbox.addresses.iter().map(|address| (*address, holder.clone())));
        self.version += 1;
    }
}

/// The registry's version in the last sync, and why that failed.
pub(crate) type Progress = (u64, Option<String>);

/// Admits pods to the network; cheap to clone.
#[derive(Clone, Debug)]
pub struct Gate {
    pub(crate) node_name: String,
    pub(crate) api: Api<NetworkPolicy>,
    pub(crate) caches: Caches,
    pub(crate) registry: watch::Sender<Registry>,
    pub(crate) progress: watch::Receiver<Progress>,
}

impl Gate {
    /// Returns when the kernel has the pod's rules, from at least all policies that existed at the call, and has forgotten the
    /// connections of the addresses' previous holders. The pod's link must stay down until then.
    ///
    /// # Errors
    /// If that cannot be ensured. Call [`Gate::release`] then, and also after dropping the future.
    pub async fn admit(&self, sandbox: Sandbox) -> Result<(), Error> {
        let deadline = Instant::now() + ADMISSION_TIMEOUT;
        let is_cached = || {
            let pods = self.caches.pods.on_node(&self.node_name);
            std::future::ready(Ok(pods.iter().any(|pod| sandbox_key(pod) == (&*sandbox.namespace, &*sandbox.uid))))
        };
        until(deadline, "the pod to arrive from the API server", is_cached).await?;
        until(deadline, "the current policies", || self.has_current_policies(&sandbox.namespace)).await?;
        let (mut version, mut progress) = (0, self.progress.clone());
        self.registry.send_modify(|registry| {
            registry.insert(&sandbox);
            version = registry.version;
        });
        let synced = async { progress.wait_for(|(synced, _)| *synced >= version).await.map(|done| done.1.clone()) };
        let synced = timeout_at(deadline, synced).await.map_err(|_| Error::Timeout("the rules to be written"))?;
        if let Some(failure) = synced.map_err(|_| Error::Stopped)? {
            return Err(Error::Kernel(failure));
        }
        let is_stale = move |flow: &conntrack::Flow| {
            [flow.source, flow.destination, flow.backend].iter().any(|end| sandbox.addresses.contains(&end.ip()))
        };
        let deleted = conntrack::delete(is_stale).await;
        deleted.map(drop).map_err(|error| Error::Kernel(format!("cannot delete old connections: {error}")))
    }

    /// Forgets a pod's addresses. Call it when its link is gone.
    pub fn release(&self, uid: &str) {
        self.registry.send_modify(|registry| {
            registry.leases.retain(|_, (_, holder)| holder != uid);
            registry.version += 1;
        });
    }

    /// Watches of different resources are not ordered, so the cache may have a pod and lack the policy that was created before.
    async fn has_current_policies(&self, namespace: &str) -> Result<bool, Error> {
        let listed = self.api.within(namespace).list(&ListOptions::default()).await.map_err(Error::Api)?;
        let is_cached = |policy: &NetworkPolicy| {
            let cached = self.caches.policies.named(namespace, policy.name());
            cached.is_some_and(|cached| cached.uid() == policy.uid() && cached.spec() == policy.spec())
        };
        Ok(listed.len() == self.caches.policies.within(namespace).len() && listed.iter().all(is_cached))
    }
}

async fn until<F>(deadline: Instant, what: &'static str, check: impl Fn() -> F) -> Result<(), Error>
where
    F: Future<Output = Result<bool, Error>>,
{
    let poll = async {
        let mut interval = POLL_INTERVAL_MIN;
        while !check().await? {
            sleep(interval).await;
            interval = POLL_INTERVAL_MAX.min(interval * 2);
        }
        Ok(())
    };
    timeout_at(deadline, poll).await.map_err(|_| Error::Timeout(what))?
}
