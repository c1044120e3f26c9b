//! The record of the ports that are taken on nodes: one for the whole cluster, shared with upstream's apiservers.
//!
//! Each change is made in memory and swapped in; it is made again when another apiserver was faster. Changes of this one take
//! turns. Where there is no record yet, it begins with what Services have.
//! Source: k8s.io/kubernetes `pkg/registry/core/service/allocator/storage/storage.go`.

use std::sync::Arc;

use fairlead_api::gvk::GroupResource;
use fairlead_api::status::Status;
use tokio::sync::Mutex;

use super::node_ports;
use super::port_set::{Ports, Range};
use crate::objects::Objects;
use crate::storage::{self, Backend, Key, Record, Revision, Scope, Swapped, Write};

pub(super) static SERVICES: GroupResource = GroupResource::of("", "services");

/// See above.
#[derive(Debug)]
pub(super) struct Ledger {
    backend: Arc<dyn Backend>,
    objects: Arc<dyn Objects>,
    key: Key,
    pub(super) range: Range,
    turn: Mutex<()>,
}

/// The ports that are taken, as of a revision of the record; without one there is none.
struct Page {
    ports: Ports,
    revision: Option<Revision>,
}

impl Ledger {
    /// Below this root (`/registry`).
    pub(super) fn new(backend: Arc<dyn Backend>, objects: Arc<dyn Objects>, root: &str, range: Range) -> Ledger {
        let key = Key::new(format!("{}/ranges/servicenodeports", root.trim_end_matches('/')));
        Ledger { backend, objects, key, range, turn: Mutex::new(()) }
    }

    /// Changes the record; `how` may be called more than once, each time with other ports.
    pub(super) async fn change<T>(&self, mut how: impl FnMut(&mut Ports) -> Result<T, Status>) -> Result<T, Status> {
        fairlead_apiserver_base::pacing::release();
        let _turn = self.turn.lock().await;
        let mut page = self.read().await?;
        loop {
            let before = page.ports.clone();
            let done = how(&mut page.ports)?;
            if page.ports == before && page.revision.is_some() {
                return Ok(done);
            }
            let write = Write::Put { value: page.ports.encode().into(), ttl: None };
            match self.backend.swap(&self.key, page.revision, write).await.map_err(|error| failed(&error))? {
                Swapped::Done(_) => return Ok(done),
                Swapped::Lost(now) => page = self.page(now).await?,
            }
        }
    }

    /// The ports as they are now.
    pub(super) async fn ports(&self) -> Result<Ports, Status> {
        Ok(self.read().await?.ports)
    }

    async fn read(&self) -> Result<Page, Status> {
        let scope = Scope::Object(self.key.clone());
        let range = storage::backend::Range { scope: &scope, start: None, limit: Some(1), revision: None };
        let read = self.backend.range(range).await.map_err(|error| failed(&error))?;
        self.page(read.records.into_iter().next()).await
    }

    async fn page(&self, record: Option<Record>) -> Result<Page, Status> {
        let revision = record.as_ref().map(|record| record.revision);
        if let Some(ports) = record.and_then(|record| Ports::decode(self.range, &record.value)) {
            return Ok(Page { ports, revision });
        }
        let mut ports = Ports::new(self.range);
        for service in self.objects.list(&SERVICES, "").await? {
            for port in node_ports::all(&service) {
                // Two Services may have one port, and ranges change: the repair tells.
                let _ = ports.take(port);
            }
        }
        Ok(Page { ports, revision })
    }
}

fn failed(error: &storage::Error) -> Status {
    Status::internal(&format!("failed to store node port allocations: {error}"))
}
