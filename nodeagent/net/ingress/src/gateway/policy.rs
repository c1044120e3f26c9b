//! BackendTLSPolicies. We have no TLS to backends, so a Service port that has a policy gets no requests from HTTPRoutes.
//!
//! Their CRD can be installed after the others, and its version depends on the release of the Gateway API.

use std::collections::BTreeSet;

use fairlead_client::cache::{Informer, InformerOptions, Key};
use fairlead_client::rest::{Client, ListOptions, Resource};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::objects::{Parsed, PolicySpec, Reference};
use super::{GROUP, RETRY_INTERVAL, crd_informer, parse_all};
use crate::plan::Compiler;

const fn in_version(version: &'static str) -> Resource {
    Resource::namespaced(GROUP, version, "backendtlspolicies", "BackendTLSPolicy")
}

pub(crate) const TLS_POLICIES: [Resource; 3] = [in_version("v1"), in_version("v1alpha3"), in_version("v1alpha2")];

#[derive(Clone, Default)]
enum State {
    #[default]
    Unknown,
    NotInstalled,
    Forbidden,
    Watched(Resource, Informer),
}

/// Watches the policies whenever their CRD exists.
#[derive(Clone, Default)]
pub(crate) struct Source(watch::Sender<State>);

impl Source {
    /// Waits until [`Source::follow`] has a first result.
    pub(crate) async fn known(&self) {
        drop(self.0.subscribe().wait_for(|state| !matches!(state, State::Unknown)).await);
    }

    /// Never returns.
    pub(crate) async fn follow(&self, client: &Client, changed: &Notify) {
        let crd = crd_informer(client, "backendtlspolicies");
        let mut changes = crd.changes(None);
        let set = |state| {
            self.0.send_replace(state);
            changed.notify_one();
        };
        let follow = async {
            crd.synced().await;
            loop {
                let is_installed = !crd.lister().is_empty();
                if !is_installed {
                    set(State::NotInstalled);
                }
                tokio::select! {
                    _ = changes.next() => {}
                    () = watch_policies(client, &set), if is_installed => {}
                }
            }
        };
        futures::join!(crd.run(CancellationToken::new()), follow);
    }

    pub(super) fn current(&self, compiler: &mut Compiler<'_>) -> Policies {
        match self.0.borrow().clone() {
            State::Unknown | State::Forbidden => Policies { is_unreadable: true, all: Vec::new() },
            State::NotInstalled => Policies::default(),
            State::Watched(resource, informer) => {
                let policy = |parsed| Policy { resource: resource.clone(), parsed, gateways: BTreeSet::new() };
                Policies { is_unreadable: false, all: parse_all(compiler, &informer).into_iter().map(policy).collect() }
            }
        }
    }
}

async fn watch_policies(client: &Client, set: &(dyn Fn(State) + Sync)) {
    let resource = 'served: loop {
        for resource in TLS_POLICIES {
            match client.api(&resource).list(&ListOptions { limit: 1, ..ListOptions::default() }).await {
                Ok(_) => break 'served resource,
                Err(error) if error.status().is_some_and(|status| status.code == 403) => set(State::Forbidden),
                Err(error) => tracing::debug!(%error, "failed to list BackendTLSPolicies"),
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    };
    let informer = Informer::new(client.api(&resource), InformerOptions::default());
    let mut changes = informer.changes(None);
    let publish = async {
        informer.synced().await;
        loop {
            set(State::Watched(resource.clone(), informer.clone()));
            changes.next().await;
        }
    };
    futures::join!(informer.run(CancellationToken::new()), publish);
}

pub(super) struct Policy {
    pub(super) resource: Resource,
    pub(super) parsed: Parsed<PolicySpec>,
    /// The Gateways whose routes lead to its targets.
    pub(super) gateways: BTreeSet<Key>,
}

#[derive(Default)]
pub(super) struct Policies {
    is_unreadable: bool,
    pub(super) all: Vec<Policy>,
}

impl Policies {
    /// Fails unless a route of these Gateways may reach a Service's port without TLS. Notes the Gateways in its policies.
    pub(super) fn check(&mut self, service: &Key, port: &str, gateways: &[Key]) -> Result<(), String> {
        if self.is_unreadable {
            return Err("nodes may not list BackendTLSPolicies, so any backend might require TLS".into());
        }
        let mut result = Ok(());
        for policy in &mut self.all {
            let Parsed { object, spec } = &policy.parsed;
            let selects = |target: &Reference| {
                target.is("", "Service")
                    && (object.namespace(), target.name.as_str()) == (service.namespace(), service.name())
                    && target.section_name.as_ref().is_none_or(|name| name == port)
            };
            if spec.target_refs.iter().chain(&spec.target_ref).any(selects) {
                policy.gateways.extend(gateways.iter().cloned());
                result = Err(format!(
                    "Service {service} has the BackendTLSPolicy {}, which is not supported",
                    object.name()
                ));
            }
        }
        result
    }
}
