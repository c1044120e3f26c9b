//! Sums the replicas that the controllers of some pods want.

use std::collections::{HashMap, HashSet};

use fairlead_client::typed::{Cached, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::ResourceKind;
use fairlead_typed::apps_v1::{Deployment, ReplicaSet, StatefulSet};
use fairlead_typed::autoscaling_v1::Scale;
use fairlead_typed::core_v1::{Pod, ReplicationController};
use fairlead_typed::meta_v1::OwnerReference;

use crate::catalog::Catalog;

pub(super) struct Owners {
    pub(super) deployments: Lister<Deployment>,
    pub(super) replica_sets: Lister<ReplicaSet>,
    pub(super) stateful_sets: Lister<StatefulSet>,
    pub(super) replication_controllers: Lister<ReplicationController>,
    pub(super) catalog: Catalog,
}

fn resolve<K: ResourceKind>(lister: &Lister<K>, namespace: &str, owner: &OwnerReference) -> Option<Cached<K>> {
    lister.named(namespace, owner.name()).filter(|object| object.uid() == owner.uid())
}

impl Owners {
    /// Pods without a controller add nothing. The ReplicaSets of a Deployment count as that Deployment.
    pub(super) async fn scale(&self, pods: &[Cached<Pod>]) -> Result<i64, String> {
        let (mut seen, mut replicas) = (HashSet::new(), HashMap::new());
        for pod in pods {
            let Some(owner) = pod.controller().filter(|owner| seen.insert(owner.uid())) else { continue };
            let set = resolve(&self.replica_sets, pod.namespace(), owner);
            let deployment =
                set.as_ref().and_then(|set| set.controller()).filter(|owner| owner.kind() == Deployment::KIND);
            // A Deployment may be deleted before its ReplicaSets.
            let cached = [deployment, Some(owner)]
                .into_iter()
                .flatten()
                .find_map(|owner| Some((owner.uid().to_owned(), self.cached(pod.namespace(), owner)?)));
            let (uid, count) = match cached {
                Some(found) => found,
                None => (owner.uid().to_owned(), self.live(pod, owner).await?),
            };
            replicas.insert(uid, count);
        }
        Ok(replicas.values().sum())
    }

    fn cached(&self, namespace: &str, owner: &OwnerReference) -> Option<i64> {
        match owner.kind() {
            "Deployment" => resolve(&self.deployments, namespace, owner)?.spec().replicas(),
            "ReplicaSet" => resolve(&self.replica_sets, namespace, owner)?.spec().replicas(),
            "StatefulSet" => resolve(&self.stateful_sets, namespace, owner)?.spec().replicas(),
            "ReplicationController" => resolve(&self.replication_controllers, namespace, owner)?.spec().replicas(),
            _ => None,
        }
    }

    async fn live(&self, pod: &Pod, owner: &OwnerReference) -> Result<i64, String> {
        let missing = format!("found no controllers for pod {:?}", pod.name());
        // A ReplicaSet that is not cached yet may belong to a Deployment, whose scale is then the one that counts.
        if owner.api_version() == "apps/v1" && owner.kind() == ReplicaSet::KIND {
            return Err(missing);
        }
        let api = self.catalog.scales(owner.api_version(), owner.kind(), pod.namespace()).await?;
        match api.get(owner.name()).await.map(Scale::from_object) {
            Ok(scale) if scale.uid() == owner.uid() => Ok(scale.spec().replicas()),
            Err(error) if !error.is_not_found() => Err(error.to_string()),
            // The response names the object only if it is the object that is missing.
            Err(error)
                if error
                    .status()
                    .and_then(|status| status.details.as_ref())
                    .is_none_or(|details| details.name.is_empty()) =>
            {
                Err(format!("{} does not implement the scale subresource", api.resource().group_resource()))
            }
            _ => Err(missing),
        }
    }
}
