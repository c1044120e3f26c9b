//! Holds a new sandbox back until its NetworkPolicies are in force, and receives the runtime's problems with sandboxes.

use std::time::Duration;

use fairlead_client::typed::Informer;
use fairlead_cni::{During as _, Error, Result, Sandbox};
use fairlead_typed::networking_v1::NetworkPolicy;
use futures::future::BoxFuture;
use tokio::sync::watch;

/// The pod's worker then reports the failure and tries again. The enforcer's own, more specific timeout comes first.
const ADMIT_TIMEOUT: Duration = Duration::from_secs(70);

#[derive(Clone, Default)]
pub(crate) enum Enforcement {
    #[default]
    Starting,
    Disabled,
    Running(fairlead_policy_rules::Gate),
    /// The kernel cannot enforce policies, so only pods that no policy can select may start.
    Impossible(Informer<NetworkPolicy>, Error),
}

#[derive(Default)]
pub(crate) struct Gate {
    pub(crate) enforcement: watch::Sender<Enforcement>,
    pub(crate) problems: watch::Sender<Vec<Error>>,
}

impl std::fmt::Debug for Gate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Gate")
    }
}

pub(crate) fn for_policy(sandbox: &Sandbox) -> fairlead_policy_rules::Sandbox {
    let Sandbox { namespace, uid, addresses, .. } = sandbox.clone();
    fairlead_policy_rules::Sandbox { namespace, uid, addresses }
}

impl Gate {
    async fn pass(&self, sandbox: &Sandbox) -> std::result::Result<(), String> {
        let mut changes = self.enforcement.subscribe();
        loop {
            let enforcement = changes.borrow_and_update().clone();
            match enforcement {
                Enforcement::Starting => changes.changed().await.map_err(|error| error.to_string())?,
                Enforcement::Disabled => return Ok(()),
                Enforcement::Running(gate) => {
                    return gate.admit(for_policy(sandbox)).await.map_err(|error| error.to_string());
                }
                Enforcement::Impossible(policies, why) => {
                    policies.synced().await;
                    return if policies.lister().within(&sandbox.namespace).is_empty() { Ok(()) } else { Err(why.0) };
                }
            }
        }
    }
}

impl fairlead_cni::Gate for Gate {
    fn admit<'a>(&'a self, sandbox: &'a Sandbox) -> BoxFuture<'a, Result<()>> {
        Box::pin(async {
            let passed = tokio::time::timeout(ADMIT_TIMEOUT, self.pass(sandbox)).await;
            let late = |_| Err("the pod or the policies have not arrived from the apiserver".to_owned());
            passed.unwrap_or_else(late).during("enforce the pod's NetworkPolicies")
        })
    }

    fn report(&self, problems: Vec<Error>) {
        self.problems.send_replace(problems);
    }

    fn release(&self, sandbox: &Sandbox) {
        if let Enforcement::Running(gate) = &*self.enforcement.borrow() {
            gate.release(&sandbox.uid);
        }
    }
}
