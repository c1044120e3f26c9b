//! A client that acts in steps, and what each client is given.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::object::Object;
use fairlead_client::chance::Chance;
use fairlead_client::rest::{Client, DeleteOptions, Error, ListOptions, Propagation, Selection};
use fairlead_client::typed::Api;
use fairlead_plane_history::Recorder;
use fairlead_typed::ResourceKind;

use crate::Objects;

/// The label that names the client that an object belongs to.
pub(crate) const CLIENT_LABEL: &str = "chaos.fairlead.io/client";

/// A client that acts in steps.
#[async_trait]
pub(crate) trait Actor: Send + Sync {
    /// Makes one change or one read. The first step creates what the client needs.
    async fn step(&self, me: &Me) -> Result<(), Error>;

    /// Undoes what would keep the cluster from converging. It may be called again.
    async fn settle(&self, _me: &Me) -> Result<(), Error> {
        Ok(())
    }

    /// How the cluster differs from the end state that the client wants.
    async fn unmet(&self, _me: &Me) -> Result<Vec<String>, Error> {
        Ok(Vec::new())
    }
}

/// One client.
pub(crate) struct Me {
    pub(crate) name: String,
    pub(crate) client: Client,
    /// The namespace of writers, listers, watchers and informers.
    pub(crate) namespace: String,
    /// The namespace of probes and electors.
    pub(crate) aside: String,
    pub(crate) objects: Objects,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) nodes: Arc<[String]>,
    /// Whether the nodes run real containers.
    pub(crate) has_containers: bool,
    pub(crate) period: Duration,
    pub(crate) size: u32,
    pub(crate) chance: Chance,
    pub(crate) serial: AtomicU64,
}

impl Me {
    pub(crate) fn api<K: ResourceKind>(&self, namespace: &str) -> Api<K> {
        Api::new(&self.client).within(namespace)
    }

    /// A random number below `bound`.
    pub(crate) fn below(&self, bound: u32) -> u32 {
        (self.chance.fraction() * f64::from(bound)) as u32
    }

    pub(crate) fn pick<'a, T>(&self, all: &'a [T]) -> Option<&'a T> {
        all.get((self.chance.fraction() * all.len() as f64) as usize)
    }

    /// Between half and one and a half times `mean`.
    pub(crate) fn about(&self, mean: Duration) -> Duration {
        self.chance.between(mean / 2, mean * 3 / 2)
    }

    /// A name or value that no other call in the run returns.
    pub(crate) fn unique(&self) -> String {
        format!("{}-{}", self.name, self.serial.fetch_add(1, Ordering::Relaxed))
    }

    pub(crate) fn labels(&self) -> [(&'static str, String); 1] {
        [(CLIENT_LABEL, self.name.clone())]
    }

    /// A new object with this client's label.
    pub(crate) fn object<K: ResourceKind>(&self, namespace: &str, name: &str) -> K {
        let mut object = K::default();
        object.set_namespace(namespace);
        object.set_name(name);
        object.meta_mut().set_labels(self.labels());
        object
    }

    /// The objects with this client's label.
    pub(crate) async fn own<K: ResourceKind>(&self, namespace: &str) -> Result<Vec<K>, Error> {
        let selection = Selection { labels: format!("{CLIENT_LABEL}={}", self.name), ..Selection::default() };
        self.api(namespace).list(&ListOptions { selection, ..ListOptions::default() }).await
    }

    pub(crate) async fn create<K: ResourceKind>(&self, object: &K) -> Result<K, Error> {
        self.api(object.namespace()).create(object).await
    }

    /// Creates an object unless it exists.
    pub(crate) async fn ensure<K: ResourceKind>(&self, object: &K) -> Result<(), Error> {
        match self.create(object).await {
            Err(error) if !error.is_already_exists() => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes the object with this UID.
    pub(crate) async fn delete<K: ResourceKind>(&self, object: &K, propagation: Propagation) -> Result<(), Error> {
        let options = DeleteOptions { propagation: Some(propagation), ..of_uid(object) };
        self.api::<K>(object.namespace()).delete(object.name(), &options).await
    }
}

fn of_uid(object: &Object) -> DeleteOptions {
    DeleteOptions { uid: object.uid().to_owned(), ..DeleteOptions::default() }
}
