//! The command line: the flags of upstream's cloud-controller-manager, and those of the bare-metal provider.

use std::ffi::OsString;
use std::time::Duration;

use fairlead_component::flags::{self, Flag, FlagError, duration, has, list, parsed, path, switch, without_effect};
use ipnet::IpNet;

use super::Config;
use crate::manager::CONTROLLERS;

const WORKERS_MAX: usize = 1_000;

const SWITCHES: &str = "allocate-node-cidrs configure-cloud-routes load-balancer-node-addresses";

const IDLE_SWITCHES: &str = "
allow-untagged-cloud authentication-skip-lookup authentication-tolerate-lookup-failure contention-profiling
enable-leader-migration permit-address-sharing permit-port-sharing profiling use-service-account-credentials";

const IDLE_VALUES: &str = "
authentication-token-webhook-cache-ttl authorization-webhook-cache-authorized-ttl
authorization-webhook-cache-unauthorized-ttl cert-dir cidr-allocator-type cluster-name
controller-start-interval external-cloud-volume-plugin feature-gates kube-api-content-type leader-migration-config
log-flush-frequency min-resync-period requestheader-allowed-names requestheader-client-ca-file
requestheader-extra-headers-prefix requestheader-group-headers requestheader-uid-headers requestheader-username-headers
vmodule webhook-bind-address webhook-cert-dir webhook-secure-port webhook-tls-cert-file webhook-tls-private-key-file webhooks";

const USAGE: &str = "\
Gives LoadBalancer Services their addresses, and initializes nodes that run with --cloud-provider=external.

Usage:
  fairlead cloud-controller-manager [flags]      (also under the name cloud-controller-manager)

Upstream's other flags are accepted, and logged as having no effect.

Provider:
  --cloud-provider=bare-metal              the only built-in provider
  --load-balancer-pool=                    addresses for LoadBalancers: CIDRs, FIRST-LAST ranges or single addresses, separated by commas
  --load-balancer-node-addresses=false     without a pool, give LoadBalancers the addresses of the nodes
  --load-balancer-class=                   serve the Services with this spec.loadBalancerClass, instead of those without one
  --cloud-config=                          a YAML inventory of machines
  --cluster-cidr=                          the pods' ranges; the pool must not overlap them, and only routes within them are deleted
  --service-cluster-ip-range=              the Services' ranges; the pool must not overlap them

Controllers:
  --controllers=*                          cloud-node, cloud-node-lifecycle, route, service; * for all, -name to disable one
  --concurrent-node-syncs=1                nodes that are initialized at once
  --concurrent-service-syncs=1             Services that are reconciled at once
  --node-monitor-period=5s                 how often the machine of a node that is not ready is checked
  --node-status-update-frequency=5m        how often a node's addresses are refreshed
  --allocate-node-cidrs=false              nodes have pod CIDRs, to which a provider with routes should route
  --configure-cloud-routes=true            with false, create no routes even so
  --route-reconciliation-period=10s        how often routes are checked

API server:
  --kubeconfig=                            the API server's address and the credentials for it
  --master=                                the API server's URL; overrides the kubeconfig
  --kube-api-qps=20                        requests per second
  --kube-api-burst=30                      requests in a burst

Leader election:
  --leader-elect=true                      elect a leader among replicas
  --leader-elect-lease-duration=15s        how long other replicas wait for a silent leader
  --leader-elect-renew-deadline=10s        how long a leader acts without renewing its Lease
  --leader-elect-retry-period=2s           time between attempts to acquire or renew the Lease
  --leader-elect-resource-lock=leases      the only kind of lock
  --leader-elect-resource-name=cloud-controller-manager
                                           the Lease's name
  --leader-elect-resource-namespace=kube-system
                                           the Lease's namespace

Health, metrics and logs:
  --bind-address=0.0.0.0                   where /healthz and /metrics are served
  --secure-port=10258                      their port; 0 serves nothing
  --tls-cert-file=                         the port's certificate; self-signed if empty
  --tls-private-key-file=                  the key of that certificate
  --tls-min-version=VersionTLS12           or VersionTLS13
  --tls-cipher-suites=                     allowed cipher suites
  --tls-curve-preferences=                 allowed key exchange groups
  --disable-http2-serving=false            serve HTTP/1.1 only
  --http2-max-streams-per-connection=      limit on a connection's streams
  --client-ca-file=                        the CAs of callers' certificates
  --authentication-kubeconfig=             the API server that reviews callers' tokens
  --authorization-kubeconfig=              the API server that authorizes callers
  --authorization-always-allow-paths=/healthz,/readyz,/livez
                                           paths served without authorization
  --logging-format=text                    or json
  --v=0                                    log verbosity; 4 and above adds debug messages
  --version=false                          print the version and exit
";

/// What the command line asks for.
#[derive(Debug)]
pub enum Request {
    /// Run, after logging these notices.
    Serve(Box<Config>, Vec<String>),
    /// Print [`usage`].
    Help,
    /// Print the version.
    Version,
}

/// What `--help` prints.
pub fn usage() -> &'static str {
    USAGE
}

/// Parses the arguments after the program's name.
///
/// # Errors
/// When a flag is unknown, or its value cannot be used.
pub fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Request, FlagError> {
    let (mut config, mut notices) = (Config::default(), Vec::new());
    let is_switch = |name: &str| has(SWITCHES, name) || has(IDLE_SWITCHES, name);
    let is_known = |name: &str| USAGE.contains(&format!("  --{name}=")) || has(IDLE_VALUES, name);
    for flag in flags::split(arguments, is_switch, is_known) {
        let flag = flag?;
        match flag.name.as_str() {
            "help" | "h" => return Ok(Request::Help),
            "version" if switch(&flag.value).map_err(|why| flag.invalid(why))? => return Ok(Request::Version),
            "version" => {}
            name if has(IDLE_SWITCHES, name) || has(IDLE_VALUES, name) => notices.push(without_effect(name)),
            _ if config.common.set(&flag)? || set(&mut config, &flag).map_err(|why| flag.invalid(why))? => {}
            _ => return Err(FlagError::Unknown(flag.name)),
        }
    }
    notices.extend(config.common.finish());
    Ok(Request::Serve(Box::new(config), notices))
}

/// `Ok(false)` if there is no such flag.
fn set(config: &mut Config, flag: &Flag) -> Result<bool, String> {
    let value = flag.value.as_str();
    let text = || Some(value.to_owned()).filter(|value| !value.is_empty());
    match flag.name.as_str() {
        "cloud-provider" => config.cloud_provider = text(),
        "cloud-config" => config.cloud_config = path(value),
        // A list's first value replaces the default, and further ones are appended.
        "load-balancer-pool" if flag.is_repeated => config.pool = format!("{},{value}", config.pool).parse()?,
        "load-balancer-pool" => config.pool = value.parse()?,
        "load-balancer-node-addresses" => config.uses_node_addresses = switch(value)?,
        "load-balancer-class" => config.load_balancer_class = text(),
        "cluster-cidr" => config.cluster_cidrs = cidrs(value)?,
        "service-cluster-ip-range" => config.service_cidrs = cidrs(value)?,
        "controllers" if flag.is_repeated => config.controllers.extend(controllers(value)?),
        "controllers" => config.controllers = controllers(value)?,
        "concurrent-node-syncs" => config.node_workers = workers(value)?,
        "concurrent-service-syncs" => config.service_workers = workers(value)?,
        "node-monitor-period" => config.node_monitor_period = period(value)?,
        "node-status-update-frequency" => config.node_update_period = period(value)?,
        "allocate-node-cidrs" => config.allocates_node_cidrs = switch(value)?,
        "configure-cloud-routes" => config.configures_cloud_routes = switch(value)?,
        "route-reconciliation-period" => config.route_period = period(value)?,
        "kube-api-qps" => config.kube_api_rate = parsed(value)?,
        "kube-api-burst" => config.kube_api_burst = parsed(value)?,
        _ => return Ok(false),
    }
    Ok(true)
}

fn cidrs(value: &str) -> Result<Vec<IpNet>, String> {
    list(value).iter().map(|cidr| parsed::<IpNet>(cidr.trim()).map(|cidr| cidr.trunc())).collect()
}

fn workers(value: &str) -> Result<usize, String> {
    Some(parsed(value)?)
        .filter(|count| (1..=WORKERS_MAX).contains(count))
        .ok_or(format!("must be from 1 to {WORKERS_MAX}"))
}

fn period(value: &str) -> Result<Duration, String> {
    Some(duration(value)?).filter(|period| !period.is_zero()).ok_or_else(|| "must be above 0".to_owned())
}

/// The entries, with older names replaced.
fn controllers(value: &str) -> Result<Vec<String>, String> {
    let canonical = |entry: String| {
        let (sign, name) = entry.split_at(usize::from(entry.starts_with('-')));
        match CONTROLLERS.iter().find(|(new, old, _)| name == *new || name == *old) {
            Some((name, ..)) => Ok(format!("{sign}{name}")),
            None if entry == "*" => Ok(entry),
            None => Err(format!("{name:?} is not one of {}", CONTROLLERS.map(|(name, ..)| name).join(", "))),
        }
    };
    list(value).into_iter().map(canonical).collect()
}
