//! Renews the node's Lease, whatever happens to status updates and to the runtime.

use std::sync::Arc;
use std::time::Duration;

use fairlead_client::chance::Backoff;
use fairlead_client::clock::Clock;
use fairlead_client::rest::{Client, Error};
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::Node;
use fairlead_typed::meta_v1::OwnerReference;
use tokio::time::Instant;

use super::NodeWatch;
use crate::certificate::Rejections;

const NAMESPACE: &str = "kube-node-lease";

/// Never returns. `phase`, from 0 to 1, shifts the renewals so that the nodes of one agent are spread over the interval.
pub(crate) async fn renew(
    client: Client,
    mut node: NodeWatch,
    seconds: u32,
    phase: f64,
    clock: Clock,
    rejections: Arc<Rejections>,
) {
    let api = Api::<Lease>::new(&client).within(NAMESPACE);
    let interval = Duration::from_secs(seconds.into()) / 4;
    let mut backoff = Backoff::new(Duration::from_millis(200), interval / 2, interval * 4, client.chance().clone());
    let (mut last, mut pause) = (None, interval.mul_f64(1.0 - phase));
    let mut owner_uid = String::new();
    let mut next = Instant::now() + interval;
    loop {
        // A new Node must own the Lease at once, or the garbage collector deletes it.
        let new_owner = node.wait_for(|node| node.as_ref().is_some_and(|node| node.uid() != owner_uid));
        if tokio::time::timeout_at(next, new_owner).await.is_ok_and(|result| result.is_err()) {
            return std::future::pending().await;
        }
        let started = Instant::now();
        next = started + interval;
        let Some(owner) = node.borrow().clone() else { continue };
        owner.uid().clone_into(&mut owner_uid);
        match tokio::time::timeout(interval, write(&api, last.take(), &owner, seconds, clock)).await {
            Ok(Ok(lease)) => {
                last = Some(lease);
                next = started + std::mem::replace(&mut pause, interval);
            }
            Ok(Err(error)) => {
                rejections.note(&error);
                tracing::warn!(node = owner.name(), error = chain(&error), "cannot renew the node's Lease");
                next = Instant::now() + backoff.failed();
            }
            Err(_) => tracing::warn!(node = owner.name(), "renewing the node's Lease timed out"),
        }
    }
}

async fn write(api: &Api<Lease>, last: Option<Lease>, node: &Node, seconds: u32, clock: Clock) -> Result<Lease, Error> {
    let current = match last {
        Some(lease) => Some(lease),
        None => api.get(node.name()).await?,
    };
    let exists = current.is_some();
    let mut lease = current.unwrap_or_else(|| Lease::named(NAMESPACE, node.name()));
    // A write without them keeps those that are stored.
    lease.metadata_mut().clear_managed_fields();
    let owner = OwnerReference::default().with_api_version("v1").with_kind("Node");
    lease.metadata_mut().set_owner_references([owner.with_name(node.name()).with_uid(node.uid())]);
    let spec = lease.spec_mut();
    spec.set_holder_identity(node.name());
    spec.set_lease_duration_seconds(seconds.into());
    spec.set_renew_time(clock.now());
    if exists { api.update(&lease).await } else { api.create(&lease).await }
}
