//! The manager's settings.

mod flags;

use std::path::PathBuf;
use std::time::Duration;

use fairlead_component::flags::Common;
use fairlead_component::{LeaderElection, Serving};
use ipnet::IpNet;

pub use self::flags::{Request, parse, usage};
use crate::Pool;
use crate::manager::COMPONENT;

const PORT: u16 = 10258;

/// The settings, with upstream's defaults. [`usage`] describes the flags that set them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The API server, the election, the port and logging.
    pub common: Common,
    /// `--load-balancer-pool`.
    pub pool: Pool,
    /// `--load-balancer-node-addresses`.
    pub uses_node_addresses: bool,
    /// `--load-balancer-class`.
    pub load_balancer_class: Option<String>,
    /// `--cloud-provider`. Only [`Manager::build`](crate::Manager::build) checks it.
    pub cloud_provider: Option<String>,
    /// `--cloud-config`.
    pub cloud_config: Option<PathBuf>,
    /// `--cluster-cidr`.
    pub cluster_cidrs: Vec<IpNet>,
    /// `--service-cluster-ip-range`.
    pub service_cidrs: Vec<IpNet>,
    pub(crate) controllers: Vec<String>,
    pub(crate) allocates_node_cidrs: bool,
    pub(crate) configures_cloud_routes: bool,
    pub(crate) route_period: Duration,
    pub(crate) node_monitor_period: Duration,
    pub(crate) node_update_period: Duration,
    pub(crate) node_workers: usize,
    pub(crate) service_workers: usize,
    pub(crate) kube_api_rate: f32,
    pub(crate) kube_api_burst: u32,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            common: Common::new(LeaderElection::named(COMPONENT), Serving::on(PORT)),
            pool: Pool::default(),
            uses_node_addresses: false,
            load_balancer_class: None,
            cloud_provider: None,
            cloud_config: None,
            cluster_cidrs: Vec::new(),
            service_cidrs: Vec::new(),
            controllers: vec!["*".to_owned()],
            allocates_node_cidrs: false,
            configures_cloud_routes: true,
            route_period: Duration::from_secs(10),
            node_monitor_period: Duration::from_secs(5),
            node_update_period: Duration::from_secs(300),
            node_workers: 1,
            service_workers: 1,
            kube_api_rate: 20.0,
            kube_api_burst: 30,
        }
    }
}

impl Config {
    /// Whether `--controllers` enables this one. The first entry that names it decides, otherwise a `*`.
    pub(crate) fn runs(&self, name: &str) -> bool {
        let named = self.controllers.iter().find(|entry| entry.trim_start_matches('-') == name);
        named.map_or_else(|| self.controllers.iter().any(|entry| entry == "*"), |entry| !entry.starts_with('-'))
    }

    pub(crate) fn configures_routes(&self) -> bool {
        self.allocates_node_cidrs && self.configures_cloud_routes && self.runs("node-route-controller")
    }
}
