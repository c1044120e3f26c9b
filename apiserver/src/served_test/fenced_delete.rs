//! A leader that is deposed just after the first write of a delete or an eviction.

use std::sync::Arc;

use async_trait::async_trait;

use crate::endpoints::testing::{Answer, Server};
use crate::registry::Config;
use crate::registry::terms::Gate;
use crate::storage::backend::{BackendWatch, Range, Ranged};
use crate::storage::memory::Memory;
use crate::storage::{Backend, Error, Key, Record, Revision, Scope, Swapped, Unchanged, Write};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// Removes the Lease after the first write that it has fenced, and the given key just before.
#[derive(Debug)]
pub(super) struct Deposing(pub(super) Memory, pub(super) Option<Key>);

#[async_trait]
impl Backend for Deposing {
    async fn swap_while(
        &self,
        leases: &[Unchanged],
        key: &Key,
        expected: Option<Revision>,
        write: Write,
    ) -> Result<Option<Swapped<Record>>, Error> {
        if let Some(other) = &self.1 {
            self.0.swap(other, self.0.latest(other).await?.changed, Write::Delete).await?;
        }
        let swapped = self.0.swap_while(leases, key, expected, write).await?;
        if matches!(swapped, Some(Swapped::Done(_))) {
            self.0.swap(&leases[0].key, Some(leases[0].revision), Write::Delete).await?;
        }
        Ok(swapped)
    }

    async fn range(&self, range: Range<'_>) -> Result<Ranged, Error> {
        self.0.range(range).await
    }

    async fn count(&self, scope: &Scope) -> Result<usize, Error> {
        self.0.count(scope).await
    }

    async fn swap(&self, key: &Key, expected: Option<Revision>, write: Write) -> Result<Swapped<Record>, Error> {
        self.0.swap(key, expected, write).await
    }

    fn watch(&self, scope: &Scope, from: Revision) -> Box<dyn BackendWatch> {
        self.0.watch(scope, from)
    }

    async fn revision(&self) -> Result<Revision, Error> {
        self.0.revision().await
    }

    async fn compact(&self, revision: Revision) -> Result<(), Error> {
        self.0.compact(revision).await
    }

    async fn is_progress_trusted(&self) -> bool {
        self.0.is_progress_trusted().await
    }
}

/// Sends a fenced request about a pod with this spec. Returns the response, and that to a get afterwards.
async fn send_and_get(spec: &str, request: &str, body: &str) -> (Answer, Answer) {
    let memory = Memory::default();
    let server =
        Server::through(Arc::new(Deposing(memory.clone(), None)), memory, Config::default(), |_| Gate::default());
    for (collection, body) in [
        (LEASES, "{metadata: {name: boss}, spec: {leaseTransitions: 3}}".to_owned()),
        (PODS, format!("{{metadata: {{name: a}}, spec: {{containers: [{{name: c, image: i}}], {spec}}}}}")),
    ] {
        assert_eq!(server.yaml(&format!("POST {collection}"), &body).await.code, 201);
    }
    let headers = ["fairlead-lease-epoch: kube-system/boss/3", "content-type: application/yaml"];
    let response = server.send(request, &headers, body).await;
    assert_eq!(server.send(&format!("GET {LEASES}/boss"), &[], "").await.code, 404);
    (response, server.send(&format!("GET {PODS}/a"), &[], "").await)
}

#[tokio::test(start_paused = true)]
async fn a_delete_that_has_marked_its_pod_removes_it() {
    // A forced delete has to mark too: that is how a node learns to skip the pod's grace period.
    for (spec, query) in [("", ""), ("nodeName: node", "?gracePeriodSeconds=0")] {
        let (deleted, left) = send_and_get(spec, &format!("DELETE {PODS}/a{query}"), "").await;
        assert_eq!((deleted.code, left.code), (200, 404), "{query}: {}", deleted.text);
    }
}

#[tokio::test(start_paused = true)]
async fn an_eviction_that_has_marked_its_pod_deletes_it() {
    let (request, body) =
        (format!("POST {PODS}/a/eviction"), "{apiVersion: policy/v1, kind: Eviction, metadata: {name: a}}");
    let (evicted, left) = send_and_get("nodeName: node", &request, body).await;
    assert_eq!(evicted.code, 201, "{}", evicted.text);
    assert!(left.text.contains("deletionTimestamp") && left.text.contains("DisruptionTarget"), "{}", left.text);
    let (evicted, left) = send_and_get("", &request, body).await;
    assert_eq!((evicted.code, left.code), (201, 404), "{}", evicted.text);
}
