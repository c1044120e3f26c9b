//! The provider for machines without a cloud: load balancer addresses from a pool or of the nodes, and nodes from an optional inventory.
//!
//! It has no routes, which the pod network sets up itself, and leaves it to the nodes to announce the addresses.

mod addresses;
mod history;
mod ingress_ports;
mod inventory;
mod node_addresses;
mod plan;
mod pool;

use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::controller::Controller;

use self::addresses::Addresses;
pub use self::inventory::Inventory;
use self::inventory::Machines;
pub use self::pool::Pool;
use crate::Config;
use crate::provider::{Instances, LoadBalancers, Provider};

const NAME: &str = "bare-metal";

pub(crate) struct BareMetal {
    pool: Pool,
    uses_node_addresses: bool,
    machines: Arc<Machines>,
}

impl BareMetal {
    pub(crate) fn new(config: &Config) -> Result<BareMetal, String> {
        if let Some(other) = config.cloud_provider.as_deref().filter(|name| *name != NAME) {
            return Err(format!("--cloud-provider={other} is not built in: the only provider is {NAME}"));
        }
        for (flag, cidrs) in
            [("cluster-cidr", &config.cluster_cidrs), ("service-cluster-ip-range", &config.service_cidrs)]
        {
            if let Some(cidr) = cidrs.iter().find(|cidr| config.pool.overlaps(cidr)) {
                return Err(format!("--load-balancer-pool={} overlaps {cidr} of --{flag}", config.pool));
            }
        }
        Ok(BareMetal {
            pool: config.pool.clone(),
            uses_node_addresses: config.uses_node_addresses,
            machines: Arc::new(Machines::open(config.cloud_config.clone())?),
        })
    }
}

impl Provider for BareMetal {
    fn instances(&self) -> Option<Arc<dyn Instances>> {
        Some(Arc::<Machines>::clone(&self.machines))
    }

    fn load_balancers(&self, controller: &mut Controller<Key>) -> Option<Arc<dyn LoadBalancers>> {
        if self.pool.is_empty() && self.uses_node_addresses {
            return Some(Arc::new(node_addresses::NodeAddresses::new(controller)));
        }
        if self.pool.is_empty() {
            tracing::warn!(
                "--load-balancer-pool is not set, so LoadBalancer Services are left to another implementation"
            );
            return None;
        }
        Some(Arc::new(Addresses::new(self.pool.clone(), controller)))
    }
}
