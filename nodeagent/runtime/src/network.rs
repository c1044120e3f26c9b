//! Attaches sandboxes to the pod network, and detaches them.
//!
//! The sandboxes' records are the only record of which addresses are taken, and a record names its CNI plugins before they
//! run, so a crash cannot leak an address.

use std::fs::File;
use std::net::IpAddr;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::time::Duration;

use fairlead_cni::{Attachment, HostPort, HostPorts, Invocation, PluginList, Ranges, Veth};
use fairlead_cri::{Error, v1};
use fairlead_nft::Protocol;

use crate::node::{Node, State};
use crate::sandbox::{Sandbox, has_exited};
use crate::support::{Context, Result, failed, unsupported};

const NO_POD_CIDR: &str = "the node has no pod CIDR; the controller manager assigns one if it has --allocate-node-cidrs and a --cluster-cidr with room";

const REPAIR_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) fn error(error: fairlead_cni::Error) -> Error {
    Error::Failed(error.0)
}

fn host_ports(config: &v1::PodSandboxConfig) -> Result<Vec<HostPort>> {
    let port = |mapping: &v1::PortMapping| {
        let invalid = format!("invalid hostPort {} on {:?}", mapping.host_port, mapping.host_ip);
        let host_ip = Some(&mapping.host_ip).filter(|address| !address.is_empty());
        Ok(HostPort {
            protocol: Protocol::parse(mapping.protocol().as_str_name()).ok_or("unknown protocol").context(&invalid)?,
            host_ip: host_ip.map(|address| address.parse()).transpose().context(&invalid)?,
            host_port: mapping.host_port.try_into().context(&invalid)?,
            container_port: mapping.container_port.try_into().context(&invalid)?,
        })
    };
    config.port_mappings.iter().filter(|mapping| mapping.host_port != 0).map(port).collect()
}

impl Sandbox {
    fn describe_network(&self) -> fairlead_cni::Sandbox {
        let (v1::PodSandboxMetadata { namespace, name, uid, .. }, record) = (self.metadata(), self.record.lock());
        let addresses = record.addresses.iter().filter_map(|address| address.parse().ok()).collect();
        let host_ports = host_ports(&record.config).unwrap_or_default();
        fairlead_cni::Sandbox { id: self.id.clone(), namespace, name, uid, addresses, host_ports }
    }

    /// Keeps the network namespace alive after the shim, for the plugins that clean it up.
    pub(crate) fn hold_network_namespace(&self) -> Option<File> {
        let pid = Some(self.record.lock()).filter(|record| !record.plugins.is_empty())?.shim_pid;
        let shim = self.require_ready().ok()?;
        File::open(format!("/proc/{pid}/ns/net")).ok().filter(|_| !has_exited(&shim))
    }
}

impl Node {
    pub(crate) async fn set_pod_cidrs(&self, cidrs: &str) -> Result<()> {
        let mut ranges = Ranges::parse(cidrs).map_err(error)?;
        ranges.skip(rand::random());
        // An earlier release has written no file, so the addresses of its pods are added.
        ranges.remember(self.sandboxes().iter().flat_map(|sandbox| sandbox.describe_network().addresses));
        ranges.remember(crate::address_history::read(&self.state_dir));
        let veth = Veth { ranges, is_routed: self.network.attachment == Attachment::Routed, mtu: self.network.mtu };
        if !matches!(self.network.attachment, Attachment::Plugins { .. }) {
            veth.prepare().await.map_err(error)?;
        }
        {
            let current = &mut self.state.lock().veth;
            if current.as_ref().is_none_or(|current| current.ranges.cidrs() != veth.ranges.cidrs()) {
                *current = Some(veth);
            }
        }
        self.store_address_history().await;
        Ok(())
    }

    /// Why no sandbox can be attached, if so.
    pub(crate) fn network_problem(&self) -> Option<String> {
        match &self.network.attachment {
            Attachment::Plugins { conf_dir, bin_dirs } => {
                PluginList::load(conf_dir).and_then(|plugins| plugins.check(bin_dirs, false)).err().map(|error| error.0)
            }
            _ => self.state.lock().veth.is_none().then(|| NO_POD_CIDR.to_owned()),
        }
    }

    /// Fails if a new sandbox would take a port from a process of the node. Running sandboxes are never checked again.
    pub(crate) async fn check_host_ports(&self, config: &v1::PodSandboxConfig) -> Result<()> {
        let cidrs: Vec<_> = self.state.lock().veth.iter().flat_map(|veth| veth.ranges.cidrs()).copied().collect();
        // Plugins choose the pod's address families themselves.
        let has_plugins = matches!(self.network.attachment, Attachment::Plugins { .. });
        let is_mapped =
            |address: IpAddr| has_plugins || cidrs.iter().any(|cidr| cidr.addr().is_ipv4() == address.is_ipv4());
        fairlead_cni::check_ports_are_free(&host_ports(config)?, is_mapped).await.map_err(error)
    }

    /// Notes in a new sandbox's record what it takes from the network.
    pub(crate) fn reserve_network(&self, state: &mut State, sandbox: &Sandbox) -> Result<()> {
        let ports = host_ports(&sandbox.record.lock().config)?;
        if let Attachment::Plugins { conf_dir, bin_dirs } = &self.network.attachment {
            let plugins = PluginList::load(conf_dir).map_err(error)?;
            plugins.check(bin_dirs, !ports.is_empty()).map_err(error)?;
            if plugins.needs_ranges() && state.veth.is_none() {
                return failed(format!("the pod network is not ready: {NO_POD_CIDR}"));
            }
            let mut record = sandbox.record.lock();
            record.plugin_ranges =
                state.veth.iter().flat_map(|veth| veth.ranges.cidrs()).map(ToString::to_string).collect();
            plugins.text().clone_into(&mut record.plugins);
            record.plugin_dirs = bin_dirs.iter().map(|directory| directory.display().to_string()).collect();
            return Ok(());
        }
        HostPorts::check(&ports).or_else(unsupported)?;
        let taken = state.sandboxes.values().flat_map(|other| other.describe_network().addresses).collect();
        let Some(veth) = &mut state.veth else {
            return failed(format!("the pod network is not ready: {NO_POD_CIDR}"));
        };
        let addresses = veth.ranges.allocate(&taken).map_err(error)?;
        sandbox.record.lock().addresses = addresses.iter().map(IpAddr::to_string).collect();
        Ok(())
    }

    /// The running sandboxes that have an address.
    pub(crate) fn attached_sandboxes(&self) -> Vec<fairlead_cni::Sandbox> {
        let running = self.sandboxes().into_iter().filter(|sandbox| sandbox.require_ready().is_ok());
        running.map(|sandbox| sandbox.describe_network()).filter(|sandbox| !sandbox.addresses.is_empty()).collect()
    }

    /// Those whose host ports are not mapped by a plugin.
    fn built_in_sandboxes(&self) -> Vec<fairlead_cni::Sandbox> {
        // The plugins are read before the addresses, because `detach` clears both.
        let mut sandboxes = self.sandboxes();
        sandboxes.retain(|sandbox| sandbox.require_ready().is_ok());
        sandboxes.retain(|sandbox| sandbox.record.lock().plugins.is_empty());
        let described = sandboxes.iter().map(|sandbox| sandbox.describe_network());
        described.filter(|sandbox| !sandbox.addresses.is_empty()).collect()
    }

    async fn update_host_ports(&self, changed: &[HostPort]) -> Result<()> {
        if changed.is_empty() {
            return Ok(());
        }
        let mut host_ports = self.host_ports.lock().await;
        host_ports.set(&self.built_in_sandboxes(), changed).await.map_err(error)
    }

    /// Restores what other programs remove of the sandboxes' attachments and host ports. Never returns.
    pub(crate) async fn repair_network(&self) {
        loop {
            tokio::time::sleep(REPAIR_INTERVAL).await;
            let mut problems = self.repair_attachments().await;
            problems.extend(self.host_ports.lock().await.repair(&self.built_in_sandboxes()).await.err());
            match &self.network.gate {
                Some(gate) => gate.report(problems),
                None => problems.iter().for_each(|error| tracing::warn!(%error, "failed to restore the pod network")),
            }
        }
    }

    /// Leaves out the sandboxes that are being started or stopped, and those of plugins.
    async fn repair_attachments(&self) -> Vec<fairlead_cni::Error> {
        let sandboxes = self.sandboxes();
        let settled = sandboxes.iter().filter_map(|sandbox| {
            let guard = sandbox.changing.try_read().ok()?;
            let shim = sandbox.require_ready().ok().filter(|shim| !has_exited(shim))?;
            let described = Some(sandbox.describe_network()).filter(|described| !described.addresses.is_empty())?;
            let pid = Some(sandbox.record.lock()).filter(|record| record.plugins.is_empty())?.shim_pid;
            sandbox.is_complete().then_some((guard, (described, pid, shim)))
        });
        let (_guards, settled): (Vec<_>, Vec<_>) = settled.unzip();
        let has_plugins = matches!(self.network.attachment, Attachment::Plugins { .. });
        let veth = self.state.lock().veth.clone().filter(|_| !settled.is_empty() && !has_plugins);
        let Some(veth) = veth else { return Vec::new() };
        veth.repair(&settled).await.unwrap_or_else(|error| vec![error])
    }

    async fn pass_gate(&self, sandbox: &fairlead_cni::Sandbox) -> Result<()> {
        let Some(gate) = &self.network.gate else { return Ok(()) };
        gate.admit(sandbox).await.map_err(error)
    }

    /// The plugins that the sandbox's record names, with their directories.
    fn plugins_of(sandbox: &Sandbox) -> Result<Option<(PluginList, Vec<PathBuf>)>> {
        let record = sandbox.record.lock();
        let plugins = Some(&record.plugins).filter(|text| !text.is_empty()).map(|text| PluginList::parse(text));
        let plugins = plugins.transpose().map_err(error)?;
        Ok(plugins.map(|plugins| (plugins, record.plugin_dirs.iter().map(PathBuf::from).collect())))
    }

    /// Does nothing for a sandbox in the node's network namespace.
    pub(crate) async fn attach(&self, sandbox: &Sandbox, shim_pid: u32) -> Result<()> {
        let (described, veth) = (sandbox.describe_network(), self.state.lock().veth.clone());
        if let Some((plugins, bin_dirs)) = Node::plugins_of(sandbox)? {
            let namespace = &format!("/proc/{shim_pid}/ns/net");
            let ranges = veth.as_ref().map_or(&[][..], |veth| veth.ranges.cidrs());
            fairlead_cni::bring_up_loopback(sandbox.require_ready()?).await.map_err(error)?;
            let invocation = Invocation { sandbox: &described, namespace, ranges, bin_dirs: &bin_dirs };
            let (addresses, result) = plugins.add(invocation).await.map_err(error)?;
            let addresses = addresses.iter().map(IpAddr::to_string).collect();
            sandbox.update(|record| (record.addresses, record.plugin_result) = (addresses, result))?;
            // The link is up already, but no container starts before the sandbox is complete.
            return self.pass_gate(&sandbox.describe_network()).await;
        }
        let Some(veth) = veth.filter(|_| !described.addresses.is_empty()) else { return Ok(()) };
        self.store_address_history().await;
        self.pass_gate(&described).await?;
        veth.attach(&described, shim_pid, sandbox.require_ready()?).await.map_err(error)?;
        self.update_host_ports(&described.host_ports).await
    }

    /// To be called once the shim is gone, with what [`Sandbox::hold_network_namespace`] has returned before.
    pub(crate) async fn detach(&self, sandbox: &Sandbox, namespace: Option<File>) -> Result<()> {
        let described = sandbox.describe_network();
        if let Some((plugins, bin_dirs)) = Node::plugins_of(sandbox)? {
            let path = |file: &File| format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
            let namespace = &namespace.as_ref().map(path).unwrap_or_default();
            let ranges: Vec<_> =
                sandbox.record.lock().plugin_ranges.iter().filter_map(|range| range.parse().ok()).collect();
            let result = sandbox.record.lock().plugin_result.clone();
            let invocation = Invocation { sandbox: &described, namespace, ranges: &ranges, bin_dirs: &bin_dirs };
            plugins.delete(invocation, &result).await.map_err(error)?;
        } else if described.addresses.is_empty() {
            return Ok(());
        } else {
            fairlead_cni::detach(&sandbox.id).await.map_err(error)?;
            // Without nft a pod with a host port has never started, and must still be removable. The repair tries again.
            if let Err(error) = self.update_host_ports(&described.host_ports).await {
                tracing::warn!(%error, sandbox = sandbox.id, "failed to remove the pod's host ports");
            }
        }
        self.network.gate.iter().for_each(|gate| gate.release(&described));
        // Removing pods is how a full disk is freed, so this must not fail. At worst the address is held until then.
        if let Err(error) = sandbox.update(|record| (record.addresses, record.plugins) = Default::default()) {
            tracing::warn!(%error, sandbox = sandbox.id, "failed to release the pod's addresses");
        }
        Ok(())
    }
}
