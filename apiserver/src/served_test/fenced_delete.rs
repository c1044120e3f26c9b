//! A leader that is deposed between the two writes with which a pod is deleted without a grace period.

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

/// Removes the Lease after the first write that it has fenced.
#[derive(Debug)]
struct Deposing(Memory);

#[async_trait]
impl Backend for Deposing {
    async fn swap_while(
        &self,
        lease: &Unchanged,
        key: &Key,
        expected: Option<Revision>,
        write: Write,
    ) -> Result<Option<Swapped<Record>>, Error> {
        let swapped = self.0.swap_while(lease, key, expected, write).await?;
        if matches!(swapped, Some(Swapped::Done(_))) {
            self.0.swap(&lease.key, Some(lease.revision), Write::Delete).await?;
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

/// Deletes a pod without a node, which gets no grace period. Returns the response, and that to a get afterwards.
async fn delete_and_get(query: &str) -> (Answer, Answer) {
    let memory = Memory::default();
    let server = Server::through(Arc::new(Deposing(memory.clone())), memory, Config::default(), |_| Gate::default());
    for (collection, body) in [
        (LEASES, "{metadata: {name: boss}, spec: {leaseTransitions: 3}}"),
        (PODS, "{metadata: {name: a}, spec: {containers: [{name: c, image: i}]}}"),
    ] {
        assert_eq!(server.yaml(&format!("POST {collection}"), body).await.code, 201);
    }
    let deleted =
        server.send(&format!("DELETE {PODS}/a{query}"), &["fairlead-lease-epoch: kube-system/boss/3"], "").await;
    assert_eq!(server.send(&format!("GET {LEASES}/boss"), &[], "").await.code, 404);
    (deleted, server.send(&format!("GET {PODS}/a"), &[], "").await)
}

#[tokio::test(start_paused = true)]
async fn a_delete_that_has_marked_its_pod_succeeds_and_writes_nothing_more() {
    // A forced delete has to mark too: that is how a node learns to skip the pod's grace period.
    for query in ["", "?gracePeriodSeconds=0"] {
        let (deleted, left) = delete_and_get(query).await;
        assert_eq!((deleted.code, left.code), (200, 200), "{query}: {}", deleted.text);
        assert_eq!(left.json()["metadata"]["deletionGracePeriodSeconds"], 0, "{query}: {}", left.text);
        assert_eq!(deleted.json(), left.json(), "{query}");
    }
}
