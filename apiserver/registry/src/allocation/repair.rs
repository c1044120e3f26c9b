//! Compares what Services have with what is taken, and sets right what is not: addresses that were taken for a Service that
//! never came to be, addresses that a Service has and nobody has taken, ports alike.
//!
//! All is compared every three minutes, out of the caches; an address that somebody deletes is taken again at once. What has
//! just been taken may be for a write that is still under way: it is left alone for as long as a request can last.
//! Does not: give a Service another address; when two have the same one, the log says so.
//! Source: k8s.io/kubernetes `pkg/registry/core/service/{ipallocator,portallocator}/controller`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_api::status::{Reason, Status};
use fairlead_kinds::check::ip;
use tokio::time;
use tokio_util::sync::CancellationToken;

use super::addresses::{ADDRESSES, gone, is_of, is_ours, object, owner};
use super::families::{Addresses, V4};
use super::ledger::SERVICES;
use super::{Allocation, node_ports};
use crate::objects::{Change, Objects};

/// How often all is compared.
const ROUND: Duration = Duration::from_secs(180);
/// How long a request can last, in seconds, and so an address be taken for nobody.
const REQUEST_SECONDS: i64 = 60;
/// In how many rounds in a row a port is found with nobody until it is free.
const ROUNDS: u8 = 3;

/// A task: run it, on every apiserver.
#[derive(Debug)]
pub struct Repair(Arc<Allocation>);

impl Repair {
    /// Of what this has allocated, and others like it.
    pub fn new(allocation: Arc<Allocation>) -> Repair {
        Repair(allocation)
    }

    /// Runs until `shutdown`.
    #[fairlead_task::compiled_once]
    pub async fn run(self, shutdown: CancellationToken) {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            () = self.work() => {}
        }
    }

    async fn work(&self) {
        let (mut addresses, mut lonely) = (self.objects().follow(&ADDRESSES), HashMap::new());
        let mut round = time::interval(ROUND);
        round.set_missed_tick_behavior(time::MissedTickBehavior::Delay);
        loop {
            let done = tokio::select! {
                change = addresses.next() => match change {
                    Change::Gone(address) => self.lost(&address).await,
                    Change::All(_) | Change::Set(_) => Ok(()),
                },
                _ = round.tick() => self.round(&mut lonely).await,
            };
            if let Err(status) = done {
                let error = status.message;
                tracing::warn!(
                    error,
                    "failed to repair cluster IP and node port allocations; retrying at the next interval"
                );
            }
        }
    }

    /// `lonely` counts the rounds in which ports were found that no Service has.
    async fn round(&self, lonely: &mut HashMap<i64, u8>) -> Result<(), Status> {
        let services = self.objects().list(&SERVICES, "").await?;
        for service in &services {
            self.service(service).await?;
        }
        for address in self.objects().list(&ADDRESSES, "").await? {
            self.address(&address).await?;
        }
        self.ports(&services, lonely).await
    }

    fn objects(&self) -> &dyn Objects {
        &*self.0.pool.objects
    }

    /// Whose address is gone may still have it.
    async fn lost(&self, address: &Object) -> Result<(), Status> {
        let Some((namespace, name)) = owner(address) else { return Ok(()) };
        match self.objects().get(&SERVICES, &namespace, &name).await? {
            Some(service) => self.service(&service).await,
            None => Ok(()),
        }
    }

    /// Every address of a Service is taken, and for it.
    async fn service(&self, service: &Object) -> Result<(), Status> {
        for address in held(service) {
            let taken = self.objects().get(&ADDRESSES, "", &address).await?;
            if taken.is_some_and(|taken| is_of(&taken, service) && is_ours(&taken)) {
                continue;
            }
            // Caches lag, and a Service that changes gives its address back.
            let now = self.objects().get_live(&SERVICES, service.namespace(), service.name()).await?;
            if now.is_some_and(|now| held(&now).contains(&address)) {
                self.retake(service, &address).await?;
            }
        }
        Ok(())
    }

    /// Takes an address for the Service that has it.
    async fn retake(&self, service: &Object, address: &str) -> Result<(), Status> {
        let (namespace, name) = (service.namespace(), service.name());
        let networks = self.0.pool.networks().await?;
        if !ip::parse(address).is_some_and(|parsed| networks.iter().any(|network| network.has(parsed))) {
            tracing::warn!(namespace, name, address, "cluster IP is not within any ServiceCIDR; recreate this Service");
            return Ok(());
        }
        if let Some(taken) = self.objects().get_live(&ADDRESSES, "", address).await? {
            if is_of(&taken, service) && is_ours(&taken) {
                return Ok(());
            }
            if !is_of(&taken, service) && self.is_held(&taken).await? {
                tracing::warn!(
                    namespace,
                    name,
                    address,
                    "cluster IP is allocated to more than one Service; recreate this Service"
                );
                return Ok(());
            }
            gone(self.objects().delete(&ADDRESSES, "", address, taken.uid()).await)?;
        }
        tracing::info!(namespace, name, address, "created the missing IPAddress for a Service's cluster IP");
        match self.objects().create(&ADDRESSES, object(service, address)).await {
            Err(status) if status.reason != Some(Reason::AlreadyExists) => Err(status),
            _ => Ok(()),
        }
    }

    /// An address that nobody has is free, after a while.
    async fn address(&self, taken: &Object) -> Result<(), Status> {
        let since = taken.creation_timestamp().map_or(0, |then| then.seconds);
        let is_new = owner(taken).is_some() && self.0.pool.world.now().seconds - since < REQUEST_SECONDS;
        if is_new || !is_ours(taken) || self.is_held(taken).await? {
            return Ok(());
        }
        tracing::info!(address = taken.name(), "released a cluster IP that no Service uses");
        gone(self.objects().delete(&ADDRESSES, "", taken.name(), taken.uid()).await)
    }

    /// Whether the Service for which an address is taken has it.
    async fn is_held(&self, taken: &Object) -> Result<bool, Status> {
        let Some((namespace, name)) = owner(taken) else { return Ok(false) };
        let has = |service: Option<Arc<Object>>| {
            service.is_some_and(|service| held(&service).iter().any(|address| address == taken.name()))
        };
        Ok(has(self.objects().get(&SERVICES, &namespace, &name).await?)
            || has(self.objects().get_live(&SERVICES, &namespace, &name).await?))
    }

    async fn ports(&self, services: &[Arc<Object>], lonely: &mut HashMap<i64, u8>) -> Result<(), Status> {
        let mut held: HashSet<i64> = HashSet::new();
        for service in services {
            for port in node_ports::all(service).into_iter().filter(|port| !held.insert(*port)) {
                let (namespace, name) = (service.namespace(), service.name());
                tracing::warn!(
                    namespace,
                    name,
                    port,
                    "node port is allocated to more than one Service; recreate this Service"
                );
            }
        }
        *lonely = self
            .0
            .ledger
            .change(|ports| {
                let mut found = HashMap::new();
                for port in ports.iter().filter(|port| !held.contains(port)).collect::<Vec<_>>() {
                    match lonely.get(&port).copied().unwrap_or_default() + 1 {
                        ROUNDS.. => ports.free(port),
                        rounds => drop(found.insert(port, rounds)),
                    }
                }
                for port in &held {
                    // It may be taken already, or of an older range.
                    let _ = ports.take(*port);
                }
                Ok(found)
            })
            .await?;
        Ok(())
    }
}

/// The addresses that a Service has, as IPAddress objects are named.
fn held(service: &Object) -> Vec<String> {
    let addresses = Addresses::stored(service, V4);
    let all = if addresses.are_taken() { addresses.all } else { Vec::new() };
    all.iter().filter_map(|address| ip::parse(address)).map(|address| address.to_string()).collect()
}
