//! Which addresses of the pool were freed, when, and by which namespace.
//!
//! A node whose agent is stopped leads an address to its former Service for up to a minute, and clients remember it for longer.
//! The list is stored in a Lease, which the manager may write anyway, so that a new leader knows it too.

use std::net::IpAddr;

use fairlead_client::clock::{self, Clock};
use fairlead_client::controller::Writer;
use fairlead_typed::Kind as _;
use fairlead_typed::coordination_v1::Lease;
use tokio::sync::Mutex;

use crate::provider::Error;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "load-balancer-history";
/// A line `ADDRESS NAMESPACE SECONDS` for each address, the one that was freed longest ago first.
const ANNOTATION: &str = "fairlead.io/freed-addresses";
const ADDRESSES_MAX: usize = 1024;
/// The lifetime of an announced address in a node's kernel.
pub(super) const QUARANTINE_SECONDS: i64 = 60;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Freed {
    pub(super) address: IpAddr,
    /// Until [`QUARANTINE_SECONDS`] have passed, the only namespace that is given the address.
    pub(super) reserved_for: Option<String>,
}

pub(super) struct History {
    clock: Clock,
    started: i64,
    /// Keeps the workers' writes from conflicting.
    writing: Mutex<()>,
}

fn lines(lease: &Lease) -> impl Iterator<Item = (IpAddr, &str, i64)> {
    lease.annotation(ANNOTATION).unwrap_or_default().lines().filter_map(|line| {
        let mut words = line.split(' ');
        Some((words.next()?.parse().ok()?, words.next()?, words.next()?.parse().ok()?))
    })
}

impl History {
    pub(super) fn new() -> History {
        let start = clock::now();
        History { clock: Clock::starting_at(start), started: start.seconds, writing: Mutex::default() }
    }

    /// The address that was freed longest ago comes first.
    pub(super) async fn read(&self, writer: &Writer) -> Result<Vec<Freed>, Error> {
        let lease = writer.read::<Lease>(NAMESPACE, NAME).await?.unwrap_or_default();
        let now = self.clock.now().seconds;
        let freed = lines(&lease).map(|(address, namespace, seconds)| {
            // An earlier leader's clock may have been ahead.
            let age = now.saturating_sub(if seconds > now { self.started } else { seconds });
            Freed { address, reserved_for: (age <= QUARANTINE_SECONDS).then(|| namespace.to_owned()) }
        });
        Ok(freed.collect())
    }

    /// Call it before the claim is deleted.
    pub(super) async fn add(&self, address: IpAddr, namespace: &str, writer: &Writer) -> Result<(), Error> {
        let _writing = self.writing.lock().await;
        let mut lease = writer.read::<Lease>(NAMESPACE, NAME).await?.unwrap_or_else(|| Lease::named(NAMESPACE, NAME));
        let all =
            lines(&lease).filter(|line| line.0 != address).chain([(address, namespace, self.clock.now().seconds)]);
        let all: Vec<_> = all.map(|(address, namespace, seconds)| format!("{address} {namespace} {seconds}")).collect();
        let text = all[all.len().saturating_sub(ADDRESSES_MAX)..].join("\n");
        lease.meta_mut().annotations_mut().insert(ANNOTATION, text.as_str());
        match lease.resource_version() {
            "" => writer.create(&lease).await?,
            _ => writer.update(&lease).await?,
        };
        Ok(())
    }
}
