//! Sandboxes: their records, shims, files, cgroups and addresses.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fairlead_cni::netlink::in_namespace;
use fairlead_cri::v1::{self, NamespaceMode};
use fairlead_sync::Mutex;
use prost::Message;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::RwLock;

use crate::channel::Channel;
use crate::node::{Node, RECORD};
use crate::protocol::{self, Request, Response, SOCKET, Setup};
use crate::spec::{self, security};
use crate::support::{
    Context, Result, blocking, create_private_directory, failed, new_id, now, remove_directory, replace_file,
};
use crate::user_namespace::{self, UserNamespace};
use crate::{cgroup, mount, network};

const DEFAULT_CGROUP_PARENT: &str = "/fairlead";
pub(crate) const RETRY_DELAY: std::time::Duration = std::time::Duration::from_millis(100);
const SHUTDOWN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

#[derive(Clone, Message)]
pub(crate) struct Record {
    #[prost(message, required, tag = 1)]
    pub(crate) config: v1::PodSandboxConfig,
    #[prost(int64, tag = 2)]
    created_at: i64,
    /// Empty once the sandbox has been stopped.
    #[prost(string, repeated, tag = 3)]
    pub(crate) addresses: Vec<String>,
    #[prost(uint32, tag = 4)]
    pub(crate) shim_pid: u32,
    #[prost(uint32, tag = 5)]
    pub(crate) pause_pid: u32,
    #[prost(bool, tag = 6)]
    complete: bool,
    /// The configuration of the CNI plugins that have yet to detach it. Empty with the built-in network.
    #[prost(string, tag = 7)]
    pub(crate) plugins: String,
    #[prost(string, repeated, tag = 8)]
    pub(crate) plugin_dirs: Vec<String>,
    #[prost(string, tag = 9)]
    pub(crate) plugin_result: String,
    /// The pod CIDRs that the plugins were given. They need them to detach, also before a new agent knows them.
    #[prost(string, repeated, tag = 10)]
    pub(crate) plugin_ranges: Vec<String>,
    #[prost(string, tag = 11)]
    handler: String,
}

#[derive(Debug)]
pub(crate) struct Sandbox {
    pub(crate) id: String,
    pub(crate) run_dir: PathBuf,
    directory: PathBuf,
    pub(crate) cgroup_parent: String,
    pub(crate) record: Mutex<Record>,
    /// The pidfd of the shim while it runs.
    pub(crate) shim: Mutex<Option<Arc<OwnedFd>>>,
    /// Held while what the shim has left is cleaned up.
    cleaning: tokio::sync::Mutex<()>,
    /// Shared by changes to containers; exclusive while the sandbox itself changes.
    pub(crate) changing: RwLock<()>,
}

fn security_context(config: &v1::PodSandboxConfig) -> v1::LinuxSandboxSecurityContext {
    config.linux.as_ref().and_then(|linux| linux.security_context.clone()).unwrap_or_default()
}

fn namespaces(config: &v1::PodSandboxConfig) -> v1::NamespaceOption {
    security_context(config).namespace_options.unwrap_or_default()
}

fn hostname(config: &v1::PodSandboxConfig) -> String {
    if config.hostname.is_empty() {
        rustix::system::uname().nodename().to_string_lossy().into_owned()
    } else {
        config.hostname.clone()
    }
}

fn resolv_conf(dns: &v1::DnsConfig) -> String {
    let line = |keyword: &str, values: &[String]| {
        if values.is_empty() { String::new() } else { format!("{keyword} {}\n", values.join(" ").replace('\n', " ")) }
    };
    let servers: String = dns.servers.chunks(1).map(|server| line("nameserver", server)).collect();
    line("search", &dns.searches) + &servers + &line("options", &dns.options)
}

/// The pod's limits with its overhead. No limit stays no limit.
fn pod_resources(linux: &v1::LinuxPodSandboxConfig) -> v1::LinuxContainerResources {
    let (own, overhead) = (linux.resources.clone().unwrap_or_default(), linux.overhead.clone().unwrap_or_default());
    let add = |own: i64, overhead: i64| if own > 0 { own.saturating_add(overhead.max(0)) } else { own };
    v1::LinuxContainerResources {
        cpu_shares: add(own.cpu_shares, overhead.cpu_shares),
        cpu_quota: add(own.cpu_quota, overhead.cpu_quota),
        memory_limit_in_bytes: add(own.memory_limit_in_bytes, overhead.memory_limit_in_bytes),
        ..own
    }
}

fn open_process(pid: u32) -> Option<Arc<OwnedFd>> {
    pidfd_open(Pid::from_raw(pid.try_into().ok()?)?, PidfdFlags::empty()).ok().map(Arc::new)
}

pub(crate) fn has_exited(process: &OwnedFd) -> bool {
    let mut events = [PollFd::new(process, PollFlags::IN)];
    poll(&mut events, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })) == Ok(1)
}

async fn exit_of(process: &OwnedFd) {
    if let Ok(process) = process.try_clone().context("failed to watch the shim").and_then(Channel::new) {
        process.readable().await;
    }
}

impl Sandbox {
    pub(crate) fn new(node: &Node, id: String, record: Record) -> Self {
        let parent =
            record.config.linux.as_ref().map(|linux| linux.cgroup_parent.as_str()).filter(|parent| !parent.is_empty());
        Self {
            run_dir: node.run_dir.join(&id),
            directory: node.state_dir.join("sandboxes").join(&id),
            cgroup_parent: parent.unwrap_or(DEFAULT_CGROUP_PARENT).trim_end_matches('/').to_owned(),
            id,
            record: Mutex::new(record),
            shim: Mutex::default(),
            cleaning: tokio::sync::Mutex::default(),
            changing: RwLock::default(),
        }
    }

    pub(crate) fn metadata(&self) -> v1::PodSandboxMetadata {
        self.record.lock().config.metadata.clone().unwrap_or_default()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.record.lock().complete
    }

    pub(crate) fn require_ready(&self) -> Result<Arc<OwnedFd>> {
        self.shim.lock().clone().map_or_else(|| failed(format!("sandbox {:?} is not running", self.id)), Ok)
    }

    pub(crate) fn status(&self) -> v1::PodSandboxStatus {
        let state = if self.shim.lock().is_some() {
            v1::PodSandboxState::SandboxReady
        } else {
            v1::PodSandboxState::SandboxNotready
        };
        let record = self.record.lock();
        let mut addresses = record.addresses.iter().cloned();
        let ip = addresses.next().unwrap_or_default();
        v1::PodSandboxStatus {
            id: self.id.clone(),
            metadata: record.config.metadata.clone(),
            state: state.into(),
            created_at: record.created_at,
            network: Some(v1::PodSandboxNetworkStatus {
                ip,
                additional_ips: addresses.map(|ip| v1::PodIp { ip }).collect(),
            }),
            linux: Some(v1::LinuxPodSandboxStatus {
                namespaces: Some(v1::Namespace { options: Some(namespaces(&record.config)) }),
            }),
            labels: record.config.labels.clone(),
            annotations: record.config.annotations.clone(),
            runtime_handler: record.handler.clone(),
        }
    }

    pub(crate) fn pod(&self) -> Result<spec::Pod> {
        let record = self.record.lock();
        let own_ipc = namespaces(&record.config).ipc() != NamespaceMode::Node;
        Ok(spec::Pod {
            users: UserNamespace::requested(&namespaces(&record.config), &self.run_dir)?,
            shim_pid: record.shim_pid,
            hostname: hostname(&record.config),
            privileged: security_context(&record.config).privileged,
            files: self.directory.clone(),
            shared_memory: if own_ipc { self.run_dir.join("shm") } else { "/dev/shm".into() },
        })
    }

    pub(crate) async fn call(&self, request: Request) -> Result<Response> {
        Channel::request(&self.run_dir, &request, &[]).await.map(|(_, (response, _))| response)
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Record)) -> Result<()> {
        let mut record = self.record.lock().clone();
        change(&mut record);
        replace_file(&self.directory.join(RECORD), &record.encode_to_vec())?;
        *self.record.lock() = record;
        Ok(())
    }

    fn pause_cgroup(&self) -> String {
        format!("{}/{}", self.cgroup_parent, self.id)
    }

    fn write_files(&self, config: &v1::PodSandboxConfig) -> Result<()> {
        let of_node = |path: &str| fs::read(path).unwrap_or_default();
        let resolver =
            config.dns_config.as_ref().map_or_else(|| of_node("/etc/resolv.conf"), |dns| resolv_conf(dns).into_bytes());
        for (name, content) in [
            ("hostname", format!("{}\n", hostname(config)).into_bytes()),
            ("hosts", of_node("/etc/hosts")),
            ("resolv.conf", resolver),
        ] {
            let path = self.directory.join(name);
            let written =
                fs::write(&path, content).and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o644)));
            written.context(format!("failed to write {}", path.display()))?;
        }
        Ok(())
    }

    pub(crate) async fn port_forward(&self, port: u16) -> Result<TcpStream> {
        let sockets = in_namespace(self.require_ready()?, || Ok((TcpSocket::new_v4(), TcpSocket::new_v6())));
        let sockets = sockets.await.map_err(network::error)?;
        let connect = |socket: std::io::Result<TcpSocket>, address: IpAddr| async move {
            socket?.connect(SocketAddr::new(address, port)).await
        };
        let stream = match connect(sockets.0, Ipv4Addr::LOCALHOST.into()).await {
            Err(error) => connect(sockets.1, Ipv6Addr::LOCALHOST.into()).await.or(Err(error)),
            connected => connected,
        };
        stream
            .and_then(|stream| stream.set_nodelay(true).map(|()| stream))
            .context(format!("failed to connect to localhost:{port} inside the pod"))
    }
}

impl Node {
    pub(crate) async fn run_sandbox(self: &Arc<Self>, config: v1::PodSandboxConfig, handler: String) -> Result<String> {
        let Some(metadata) = &config.metadata else { return failed("the sandbox configuration has no metadata") };
        let (context, linux, modes) =
            (security_context(&config), config.linux.clone().unwrap_or_default(), namespaces(&config));
        security::reject_selinux(context.selinux_options.as_ref())?;
        if context.apparmor.is_some_and(|it| it.profile_type() != v1::security_profile::ProfileType::Unconfined) {
            return crate::support::unsupported("an AppArmor profile for a sandbox");
        }
        let (own_network, own_ipc) = (modes.network() != NamespaceMode::Node, modes.ipc() != NamespaceMode::Node);
        if !linux.cgroup_parent.is_empty() {
            cgroup::validate_path(&linux.cgroup_parent)?;
        }
        let sysctls = security::sysctls(&linux.sysctls, own_network, own_ipc)?;
        if own_network {
            self.check_host_ports(&config).await?;
        }
        let sandbox = Arc::new(Sandbox::new(
            self,
            new_id(),
            Record { config: config.clone(), created_at: now(), handler, ..Record::default() },
        ));
        let pause = (modes.pid() == NamespaceMode::Pod).then(|| self.cgroups.child(&sandbox.pause_cgroup()));
        let users = UserNamespace::requested(&modes, &sandbox.run_dir)?;
        let setup = Setup { own_network, own_ipc, hostname: config.hostname.clone(), sysctls, pause, users };

        let guard = sandbox.changing.write().await;
        self.admit(&sandbox, metadata, own_network)?;
        let result = self.create_sandbox(&sandbox, config, setup).await;
        drop(guard);
        if result.is_err()
            && let Err(error) = self.remove_sandbox(&sandbox).await
        {
            tracing::warn!(%error, sandbox = sandbox.id, "failed to clean up a sandbox that did not start");
        }
        result.map(|()| sandbox.id.clone())
    }

    /// Reserves the sandbox's name and addresses.
    fn admit(&self, sandbox: &Arc<Sandbox>, metadata: &v1::PodSandboxMetadata, own_network: bool) -> Result<()> {
        let mut state = self.state.lock();
        if let Some(other) = state.sandboxes.values().find(|other| other.metadata() == *metadata) {
            return failed(format!(
                "attempt {} of the pod {:?} is reserved for the sandbox {:?}",
                metadata.attempt, metadata.name, other.id
            ));
        }
        if own_network {
            self.reserve_network(&mut state, sandbox)?;
        }
        state.sandboxes.insert(sandbox.id.clone(), sandbox.clone());
        Ok(())
    }

    async fn create_sandbox(
        self: &Arc<Self>,
        sandbox: &Arc<Sandbox>,
        config: v1::PodSandboxConfig,
        setup: Setup,
    ) -> Result<()> {
        let (node, own, has_pause, own_ipc) = (self.clone(), sandbox.clone(), setup.pause.is_some(), setup.own_ipc);
        let root = setup.users.as_ref().map_or(0, |users| users.root);
        let pid = blocking(move || {
            create_private_directory(&own.directory)?;
            own.update(|_| {})?;
            create_private_directory(&own.run_dir)?;
            // The socket exists before the shim does, so there is no start-up to wait for.
            let listener = protocol::listen(&own.run_dir, SOCKET, rustix::net::SocketType::SEQPACKET)
                .context("failed to create the shim's socket")?;
            let pid = node.spawn_helper("serve", &own.id, listener)?;
            *own.shim.lock() = open_process(pid);
            own.update(|record| record.shim_pid = pid)?;
            own.write_files(&config)?;
            if own_ipc {
                mount::shared_memory(&own.run_dir.join("shm"), root)?;
            }
            let parent = node.cgroups.create(&own.cgroup_parent)?;
            // The root and the default parent are not this pod's alone.
            if let Some(linux) = config.linux.as_ref().filter(|linux| !linux.cgroup_parent.trim_matches('/').is_empty())
            {
                parent.limit(&pod_resources(linux))?;
            }
            if has_pause {
                parent.create(&own.id)?;
            }
            Ok(pid)
        })
        .await?;
        let Response::Ready { pause } = sandbox.call(Request::Setup(setup)).await? else {
            return failed("unexpected response from the shim to the pod's setup request");
        };
        let network = fairlead_cause::timed("network", "");
        self.attach(sandbox, pid).await.context("failed to set up the pod's network")?;
        drop(network);
        self.watch(sandbox, Channel::request(&sandbox.run_dir, &Request::Watch, &[]).await?.0);
        sandbox.update(|record| (record.pause_pid, record.complete) = (pause, true))
    }

    /// Blocks while the kernel reclaims memory.
    pub(crate) fn resize_sandbox(&self, sandbox: &Sandbox, resources: v1::LinuxContainerResources) -> Result<()> {
        let linux = sandbox.record.lock().config.linux.clone().unwrap_or_default();
        if linux.cgroup_parent.trim_matches('/').is_empty() {
            return Ok(());
        }
        // With version 1, the limit of an exited container would keep the pod's from falling below it.
        for container in self.containers() {
            if container.sandbox.cgroup_parent == sandbox.cgroup_parent && container.status().has_exited() {
                container.cgroup.lift_cpu_limit()?;
            }
        }
        let linux = v1::LinuxPodSandboxConfig { resources: Some(resources), ..linux };
        self.cgroups.child(&sandbox.cgroup_parent).resize(&pod_resources(&linux))
    }

    pub(crate) fn watch(self: &Arc<Self>, sandbox: &Arc<Sandbox>, channel: Channel) {
        let (node, sandbox) = (self.clone(), sandbox.clone());
        fairlead_task::spawn(self.closed.clone().run_until_cancelled_owned(async move {
            while let Ok(Some(_)) = channel.receive().await {
                node.refresh(&sandbox).await;
            }
            // This must not wait for changes in progress, which may be waiting for a container's exit.
            node.clean_up_shim(&sandbox).await;
        }));
    }

    pub(crate) async fn refresh(&self, sandbox: &Sandbox) {
        for container in self.containers_of(sandbox).into_iter().filter(|container| !container.status().has_exited()) {
            // The shim announces a change only once, so a request that has failed is repeated while the container runs.
            loop {
                let request = Request::Status { id: container.record.status.id.clone() };
                if let Ok(Response::Status(status)) = sandbox.call(request).await {
                    self.advance(&container, status);
                    break;
                }
                self.advance(&container, container.saved_status());
                let Ok(shim) = sandbox.require_ready() else { return };
                if container.status().has_exited() || has_exited(&shim) {
                    break;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Makes sure that the shim and all of the pod's processes are gone, and records the exits that the shim has not.
    pub(crate) async fn clean_up_shim(&self, sandbox: &Sandbox) {
        let _guard = sandbox.cleaning.lock().await;
        let process = sandbox.shim.lock().take();
        let was_ready = process.is_some();
        if let Some(process) = process
            && pidfd_send_signal(&*process, Signal::KILL).is_ok()
        {
            exit_of(&process).await;
        }
        for container in self.containers_of(sandbox).into_iter().filter(|container| !container.status().has_exited()) {
            self.settle_without_shim(&container).await;
        }
        let pause = self.cgroups.child(&sandbox.pause_cgroup());
        if let Err(error) = blocking(move || pause.destroy()).await {
            tracing::warn!(%error, sandbox = sandbox.id, "failed to kill the pause process");
        }
        if was_ready {
            self.notify(sandbox);
        }
    }

    pub(crate) async fn stop_sandbox(&self, sandbox: &Sandbox) -> Result<()> {
        let _guard = sandbox.changing.write().await;
        self.halt(sandbox).await
    }

    async fn halt(&self, sandbox: &Sandbox) -> Result<()> {
        let namespace = sandbox.hold_network_namespace();
        if let Ok(process) = sandbox.require_ready() {
            let containers = self.containers_of(sandbox);
            // A shim that does not take part is killed.
            let orderly = async {
                futures::future::join_all(containers.iter().map(|container| container.kill())).await;
                drop(sandbox.call(Request::Shutdown).await);
                exit_of(&process).await;
            };
            if tokio::time::timeout(SHUTDOWN_TIMEOUT, orderly).await.is_err() {
                tracing::warn!(sandbox = sandbox.id, "the pod's shim did not exit in time");
            }
        }
        self.clean_up_shim(sandbox).await;
        mount::unmount(&sandbox.run_dir.join("shm"))?;
        mount::unmount(&sandbox.run_dir.join(user_namespace::FILE))?;
        self.detach(sandbox, namespace).await
    }

    pub(crate) async fn remove_sandbox(self: &Arc<Self>, sandbox: &Arc<Sandbox>) -> Result<()> {
        let _guard = sandbox.changing.write().await;
        self.halt(sandbox).await?;
        for container in self.containers_of(sandbox) {
            self.discard_container(&container).await?;
        }
        let (node, sandbox) = (self.clone(), sandbox.clone());
        blocking(move || {
            node.cgroups.child(&sandbox.pause_cgroup()).destroy()?;
            remove_directory(&sandbox.run_dir)?;
            // Under the lock, so that no new sandbox of the pod loses its cgroup.
            let mut state = node.state.lock();
            if !state
                .sandboxes
                .values()
                .any(|other| other.id != sandbox.id && other.cgroup_parent == sandbox.cgroup_parent)
            {
                node.cgroups.child(&sandbox.cgroup_parent).remove_if_empty();
            }
            let ancestors =
                Path::new(&sandbox.cgroup_parent).ancestors().skip(1).filter(|path| path.parent().is_some());
            state.cgroup_ancestors.extend(ancestors.map(|path| path.display().to_string()));
            state.sandboxes.remove(&sandbox.id);
            drop(state);
            remove_directory(&sandbox.directory)
        })
        .await
    }
}
