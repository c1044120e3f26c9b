//! Connects the apiserver of `dev` to pods and Services from a node's network namespace, where a server's apiserver would run.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::{Arc, OnceLock};

use anyhow::Context as _;
use fairlead_apiserver_base::cluster_network;
use fairlead_cni::netlink::in_namespace;
use futures::FutureExt as _;
use ipnet::IpNet;
use tokio::net::{TcpSocket, TcpStream};

use super::{Node, Site, fabric};

#[derive(Clone, Default)]
pub(crate) struct Dialer {
    namespace: Arc<OnceLock<Arc<OwnedFd>>>,
}

impl Dialer {
    /// From now on the cluster's addresses are not dialled on the host, where they may be those of other machines.
    pub(crate) fn install(site: &Site) -> anyhow::Result<Dialer> {
        let [pods, services] = site.ranges();
        let ranges = [pods, services, fabric::SUBNET].map(IpNet::from);
        let dialer = Dialer::default();
        let installed = dialer.clone();
        cluster_network::set_dialer(Box::new(move |address| {
            let is_inside = ranges.iter().any(|range| range.contains(&address.ip()));
            is_inside.then(|| installed.clone().connect(address).boxed())
        }))?;
        Ok(dialer)
    }

    /// The node must be ready, so that its init has left the host's namespace.
    pub(crate) fn connect_from(&self, node: &Node) -> anyhow::Result<()> {
        let parent = format!("\nPPid:\t{}\n", node.keeper.id());
        let mut processes = fs::read_dir("/proc").context("cannot list the processes")?.flatten().map(|it| it.path());
        let init = processes.find(|it| fs::read_to_string(it.join("status")).is_ok_and(|text| text.contains(&parent)));
        let path = init.with_context(|| format!("the init of {} has exited", node.name))?.join("ns/net");
        let namespace = File::open(&path).with_context(|| format!("cannot open {}", path.display()))?;
        self.namespace.get_or_init(|| Arc::new(namespace.into()));
        Ok(())
    }

    async fn connect(self, address: SocketAddr) -> io::Result<TcpStream> {
        let namespace = self.namespace.get().cloned().ok_or(io::ErrorKind::NetworkUnreachable)?;
        let socket = in_namespace(namespace, || Ok(TcpSocket::new_v4())).await.map_err(io::Error::other)??;
        socket.connect(address).await
    }
}
