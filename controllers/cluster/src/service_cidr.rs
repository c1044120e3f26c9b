//! The ServiceCIDR controller: sets the `Ready` condition, and holds a deleted range while a Service has an address in it that
//! no other range covers.

use std::net::IpAddr;
use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::rest::ListOptions;
use fairlead_client::typed::{Api, Delta, Lister};
use fairlead_client::workqueue::Queue;
use fairlead_typed::meta_v1::Condition;
use fairlead_typed::networking_v1::{IPAddress, ServiceCIDR};
use fairlead_typed::{InstantExt as _, Kind as _};
use ipnet::IpNet;

use crate::Settings;
use crate::finalizer::{is_unsettled, settle};

const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";

/// How long after its deletion an apiserver with a lagging cache may still allocate from a range.
const GRACE_SECONDS: i64 = 10;

const READY: &str = "Kubernetes Service CIDR is ready";
const IN_USE: &str =
    "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR";

struct ServiceCidrs {
    ranges: Lister<ServiceCIDR>,
    addresses: Lister<IPAddress>,
    clock: Clock,
}

pub(crate) async fn run(context: Context, _: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("ipaddresses", "service-cidrs-controller")?;
    let lister = controller.lister::<ServiceCIDR>();
    let ranges = controller.watch::<ServiceCIDR>(move |delta, queue| {
        queue.add(delta.key());
        enqueue_terminating(&lister, queue);
    });
    let lister = ranges.clone();
    let addresses = controller.watch::<IPAddress>(move |delta, queue| {
        if !matches!(delta, Delta::Added(_)) {
            enqueue_terminating(&lister, queue);
        }
    });
    controller.run(1, ServiceCidrs { ranges, addresses, clock: context.clock() }).await
}

fn enqueue_terminating(ranges: &Lister<ServiceCIDR>, queue: &Queue<Key>) {
    ranges.list().iter().filter(|range| range.is_terminating()).for_each(|range| queue.add(Key::of(range)));
}

/// Whether the apiserver can allocate this address from the range.
fn covers(range: &ServiceCIDR, ip: IpAddr) -> bool {
    let mut networks = range.spec().cidrs().iter().filter_map(|cidr| cidr.parse::<IpNet>().ok());
    networks
        .any(|network| network.contains(&ip) && ip != network.network() && (ip.is_ipv6() || ip != network.broadcast()))
}

/// Whether an address is a cluster IP in `range`, and in none of `all` that is going to stay.
fn needs(address: &IPAddress, range: &ServiceCIDR, all: &[ServiceCIDR]) -> bool {
    let is_covered = |ip| all.iter().any(|other| !other.is_terminating() && covers(other, ip));
    address.label("ipaddress.kubernetes.io/managed-by") == Some("ipallocator.k8s.io")
        && address.name().parse::<IpAddr>().is_ok_and(|ip| covers(range, ip) && !is_covered(ip))
}

impl Reconciler for ServiceCidrs {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(range) = self.ranges.get(key) else { return Ok(Next::Done) };
        match (range.deletion_timestamp(), is_unsettled(&*range, FINALIZER)) {
            // The event for this write brings the key back for its condition.
            (None, true) => settle(writer, range.to_mut(), FINALIZER).await?,
            (None, false) => self.set_ready(writer, &range, "True", "", READY).await?,
            (Some(_), false) => {}
            (Some(deleted), true) => {
                let wait = deleted.plus_seconds(GRACE_SECONDS).since(self.clock.now());
                if self.is_needed(writer, &range).await? {
                    self.set_ready(writer, &range, "False", "Terminating", IN_USE).await?;
                    // The cache may never show the address, and then has no event for its deletion.
                    return Ok(Next::Retry);
                }
                if !wait.is_zero() {
                    return Ok(Next::After(wait));
                }
                settle(writer, range.to_mut(), FINALIZER).await?;
            }
        }
        Ok(Next::Done)
    }
}

impl ServiceCidrs {
    async fn is_needed(&self, writer: &Writer, range: &ServiceCIDR) -> Result<bool, Error> {
        let all = Api::<ServiceCIDR>::new(writer.client()).list(&ListOptions::default()).await?;
        if self.addresses.list().iter().any(|address| needs(address, range, &all)) {
            return Ok(true);
        }
        let live = Api::<IPAddress>::new(writer.client()).list(&ListOptions::default()).await?;
        Ok(live.iter().any(|address| needs(address, range, &all)))
    }

    async fn set_ready(
        &self,
        writer: &Writer,
        range: &ServiceCIDR,
        status: &str,
        reason: &str,
        message: &str,
    ) -> Result<(), Error> {
        if range.status().condition("Ready").is_some_and(|ready| ready.status() == status) {
            return Ok(());
        }
        let ready =
            Condition::default().with_type("Ready").with_status(status).with_reason(reason).with_message(message);
        let mut updated = range.clone();
        updated.status_mut().set_condition(ready.with_last_transition_time(self.clock.now()));
        writer.update_status(&updated).await?;
        Ok(())
    }
}
