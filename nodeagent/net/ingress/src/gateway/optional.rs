//! Watches the kinds whose CRD can be installed after the others, and whose version depends on the release of the Gateway API.

use fairlead_client::cache::{Informer, InformerOptions};
use fairlead_client::rest::{Client, ListOptions, Resource};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::{GROUP, RETRY_INTERVAL, crd_informer};

const fn versions(plural: &'static str, kind: &'static str) -> [Resource; 3] {
    [
        Resource::namespaced(GROUP, "v1", plural, kind),
        Resource::namespaced(GROUP, "v1alpha3", plural, kind),
        Resource::namespaced(GROUP, "v1alpha2", plural, kind),
    ]
}

pub(crate) const TLS_POLICIES: [Resource; 3] = versions("backendtlspolicies", "BackendTLSPolicy");
pub(crate) const GRPC_ROUTES: [Resource; 3] = versions("grpcroutes", "GRPCRoute");
pub(crate) const TLS_ROUTES: [Resource; 3] = versions("tlsroutes", "TLSRoute");

#[derive(Clone, Default)]
pub(super) enum State {
    #[default]
    Unknown,
    NotInstalled,
    Unreadable,
    Watched(Resource, Informer),
}

/// Watches one kind whenever its CRD exists.
#[derive(Clone)]
pub(crate) struct Source {
    state: watch::Sender<State>,
    versions: [Resource; 3],
}

impl Source {
    pub(super) fn new(versions: [Resource; 3]) -> Source {
        Source { state: watch::Sender::default(), versions }
    }

    /// Waits until [`Source::follow`] has a first result.
    pub(crate) async fn known(&self) {
        drop(self.state.subscribe().wait_for(|state| !matches!(state, State::Unknown)).await);
    }

    /// Never returns.
    pub(crate) async fn follow(&self, client: &Client, changed: &Notify) {
        let crd = crd_informer(client, &self.versions[0].name);
        let mut changes = crd.every_change();
        let set = |state| {
            self.state.send_replace(state);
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
                    () = self.watch(client, &set), if is_installed => {}
                }
            }
        };
        futures::join!(crd.run(CancellationToken::new()), follow);
    }

    pub(super) fn state(&self) -> State {
        self.state.borrow().clone()
    }

    async fn watch(&self, client: &Client, set: &(dyn Fn(State) + Sync)) {
        let resource = 'served: loop {
            let mut absent = 0;
            for resource in self.versions.clone() {
                match client.api(&resource).list(&ListOptions { limit: 1, ..ListOptions::default() }).await {
                    Ok(_) => break 'served resource,
                    Err(error) if error.status().is_some_and(|status| status.code == 403) => set(State::Unreadable),
                    Err(error) if error.is_not_found() => absent += 1,
                    Err(error) => tracing::debug!(resource = %resource.name, %error, "failed to list"),
                }
            }
            // A CRD that serves none of our versions must not keep the other kinds waiting.
            if absent == self.versions.len() && matches!(self.state(), State::Unknown) {
                set(State::Unreadable);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        };
        let informer = Informer::new(client.api(&resource), InformerOptions::default());
        let mut changes = informer.every_change();
        let publish = async {
            informer.synced().await;
            loop {
                set(State::Watched(resource.clone(), informer.clone()));
                changes.next().await;
            }
        };
        futures::join!(informer.run(CancellationToken::new()), publish);
    }
}
