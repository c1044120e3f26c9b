//! The demo's Kubernetes on the members: two apiservers, two managers of controllers, two schedulers, and nodes.
//!
//! CA and keys are made once, in a folder that all share; each apiserver has a kubeconfig of its name there. Components reach
//! their servers through [`Relays`].

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use fairlead_assembly::{ApiserverFlags, Component, ManagerFlags, NodeFlags};
use fairlead_chaos_tests::cluster::process::{Cluster, Error, Port, Supervised};
use fairlead_client::rest::{self, Client, Options};
use fairlead_plane_run::busybox;
use fairlead_store_cli::demo::Child;
use fairlead_testing::{NodeWaiter, Pki};
use futures::future::try_join_all;

use super::relay::{Relays, Server};
use crate::role::dev::guard::Guard;
use crate::role::dev::node::{self, Fabric, Node, Nodes, Runtime};

/// The apiservers, at kube-apiserver's port and the next one.
const SERVERS: [(&str, u16); 2] = [("a1", 6443), ("a2", 6444)];
const READY_WITHIN: Duration = Duration::from_secs(30);
/// What each logs once it does its work, or stands by for it.
const APISERVER_READY: &str = "serving securely";
pub(crate) const CANDIDATE_READY: &str = "attempting to acquire the leader lease";

/// Where an apiserver is to serve.
pub(crate) struct Place {
    pub(crate) name: &'static str,
    /// Its usual port.
    pub(crate) wanted: u16,
    /// The same, or a free one where that is in use.
    pub(crate) port: Port,
}

/// Ports for the apiservers, kept from now on.
///
/// # Errors
/// When none is free.
pub(crate) fn places() -> Result<Vec<Place>, Error> {
    let place = |(name, wanted)| {
        let port = Port::reserve_this(wanted).map_or_else(Port::reserve, Ok)?;
        Ok(Place { name, wanted, port })
    };
    SERVERS.into_iter().map(place).collect()
}

/// A process of the control plane.
pub(crate) struct Part {
    process: Supervised,
    component: Component,
    words: Vec<OsString>,
    /// Where it serves, and what keeps that port.
    port: Option<Port>,
}

impl Part {
    /// Upstream's name for it, which is also the name of its Lease.
    pub(crate) fn program(&self) -> &'static str {
        self.component.upstream()
    }

    pub(crate) fn url(&self) -> Option<String> {
        self.port.as_ref().map(|port| format!("https://{}", port.address()))
    }
}

impl Child for Part {
    fn supervised(&self) -> &Supervised {
        &self.process
    }

    fn launch(&self) -> Result<(), Error> {
        let program = std::env::current_exe()
            .map_err(|source| Error::Spawn { program: "this program's own file".to_owned(), source })?;
        let mut command = Command::new(program);
        command.arg(self.component.command()).args(&self.words);
        self.process.spawn(command, None)
    }
}

/// The whole control plane and the nodes; dropping it kills them.
pub(crate) struct Plane {
    parts: Vec<Part>,
    nodes: Nodes,
    /// Connects nodes with containers.
    fabric: Option<Fabric>,
    /// Of the nodes' directory, if that is temporary. It must be dropped after them.
    guard: Option<Guard>,
    relays: Relays,
    apiservers: Vec<Server>,
    pki: Pki,
    kubeconfig: PathBuf,
    config: rest::Config,
    client: Client,
}

impl Plane {
    /// Starts apiservers and controllers, and returns when all of them serve.
    ///
    /// # Errors
    /// What could not be started, with the end of its log.
    pub(crate) async fn start(
        cluster: &Cluster,
        places: Vec<Place>,
        has_nodes: bool,
        selected: &str,
    ) -> anyhow::Result<Plane> {
        let folder = cluster.dir().join("kubernetes");
        let pki = Pki::open(&folder)?;
        let apiservers: Vec<Server> =
            places.iter().map(|place| (place.name.to_owned(), place.port.address().into())).collect();
        let (mut relays, mut parts) = (Relays::default(), Vec::new());
        for place in places {
            let servers = store_urls(cluster, place.name, &mut relays).await?;
            let mut part = apiserver(cluster, place.name, place.port, &folder, &servers);
            if has_nodes {
                part.words.extend(pki.apiserver_flags());
            }
            parts.push(part);
        }
        // The first makes what all share.
        parts[0].launch()?;
        parts[0].process.ready().await?;
        let kubeconfig = keep_kubeconfig(&folder, "a1")?;
        for (index, name) in ["c1", "c2"].into_iter().enumerate() {
            let url = format!("https://{}", relays.add(name, in_turn(&apiservers, index)).await?);
            let mut part = controllers(cluster, name, &folder, &url);
            if has_nodes {
                part.words.extend(pki.controllers_flags());
            }
            if selected != "*" {
                part.words.retain(|word| !word.to_string_lossy().starts_with("--controllers="));
                part.words.push(format!("--controllers={selected}").into());
            }
            parts.push(part);
        }
        for part in &parts[1..] {
            part.launch()?;
        }
        try_join_all(parts[1..].iter().map(|part| part.process.ready())).await?;
        // An apiserver listens before it has created the first namespaces and roles.
        try_join_all(apiservers.iter().map(|(_, address)| pki.wait_for_apiserver(address.port()))).await?;
        keep_kubeconfig(&folder, "a2")?;
        let url = format!("https://{}", relays.add("demo", apiservers.clone()).await?);
        let config = rest::Config::of_component(Some(&kubeconfig), Some(&url))?;
        let client = Client::new(config.clone(), Options::default())?;
        Ok(Plane {
            parts,
            nodes: Nodes::default(),
            fabric: None,
            guard: None,
            relays,
            apiservers,
            pki,
            kubeconfig,
            config,
            client,
        })
    }

    /// Starts `s1` and `s2`, and returns when they stand for election.
    pub(crate) async fn start_schedulers(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        for (index, name) in ["s1", "s2"].into_iter().enumerate() {
            let relay = self.relays.add(name, in_turn(&self.apiservers, index)).await?;
            let words = self.pki.scheduler_flags(name, relay.port())?;
            let process = cluster.beside(name, CANDIDATE_READY, READY_WITHIN);
            let part = Part { process, component: Component::Scheduler, words, port: None };
            part.launch()?;
            self.parts.push(part);
        }
        try_join_all(self.parts.iter().map(|part| part.process.ready())).await?;
        Ok(())
    }

    /// Starts `w1` and so on, and returns when they can run pods: with whether they have the demo's image.
    pub(crate) async fn start_nodes(
        &mut self,
        cluster: &Cluster,
        args: &super::Args,
        runtime: Runtime,
    ) -> anyhow::Result<bool> {
        // A temporary one is apart from the cluster's, whose removal does not wait for the nodes.
        let mut directory = std::path::absolute(cluster.dir())?;
        if args.store.keep.is_none() {
            let (temporary, guard) = Guard::temporary("fairlead-nodes-")?;
            (directory, self.guard) = (temporary, Some(guard));
        }
        let archive = if runtime == Runtime::Containers { busybox::build(&directory)? } else { None };
        if runtime == Runtime::Containers {
            self.fabric = Some(
                Fabric::start(&args.network, &Default::default(), &self.client, &self.kubeconfig, cluster.dir())
                    .await?,
            );
        }
        let waiter = NodeWaiter::new(&self.client).await?;
        for index in 0..usize::from(args.nodes) {
            let name = format!("w{}", index + 1);
            let apiserver = self.relays.add(&name, in_turn(&self.apiservers, index)).await?.port();
            let mut flags = NodeFlags::default();
            flags.extend(&self.pki.node_flags(&name, &directory.join(&name), apiserver)?);
            flags.local_volumes(&directory.join(&name).join("volumes"));
            if let Some(archive) = &archive {
                flags.image_archive(archive);
            }
            let log = cluster.dir().join(format!("{name}.log"));
            let uplink = self.fabric.as_mut().map(Fabric::connect);
            self.nodes.push(Node::start(
                node::Settings { name, runtime, apiserver, flags: flags.args(), uplink, log },
                self.guard.as_ref(),
            )?);
        }
        self.nodes.ready(&waiter).await?;
        Ok(archive.is_some())
    }

    /// Its processes: apiservers `a1` and `a2`, managers of controllers `c1` and `c2`, schedulers `s1` and `s2`.
    pub(crate) fn parts(&self) -> &[Part] {
        &self.parts
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter()
    }

    pub(crate) fn fabric(&self) -> Option<&Fabric> {
        self.fabric.as_ref()
    }

    pub(crate) fn relays(&self) -> &Relays {
        &self.relays
    }

    /// A client with all rights, which fails over between the apiservers.
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// The configuration of [`Plane::client`].
    pub(crate) fn config(&self) -> &rest::Config {
        &self.config
    }

    /// The kubeconfig of somebody who may do everything, by way of the first apiserver.
    pub(crate) fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }
}

/// The servers in the order of preference of the client with this index, so that clients spread over them.
fn in_turn(servers: &[Server], index: usize) -> Vec<Server> {
    servers.iter().cycle().skip(index).take(servers.len()).cloned().collect()
}

/// An apiserver's `--etcd-servers`: a relay for each member.
async fn store_urls(cluster: &Cluster, apiserver: &str, relays: &mut Relays) -> anyhow::Result<Vec<String>> {
    let mut urls = Vec::new();
    for member in cluster.members() {
        let relay = relays.add(apiserver, vec![(member.name().to_owned(), member.client_address().into())]).await?;
        urls.push(format!("{}://{relay}", if cluster.certificates().is_some() { "https" } else { "http" }));
    }
    Ok(urls)
}

/// Each apiserver writes its address into the same file, so what this one has written is kept under its name.
fn keep_kubeconfig(folder: &Path, server: &str) -> anyhow::Result<PathBuf> {
    let (written, own) = (folder.join("admin.kubeconfig"), folder.join(format!("{server}.kubeconfig")));
    std::fs::copy(&written, &own).with_context(|| format!("copy {}", written.display()))?;
    Ok(own)
}

fn apiserver(cluster: &Cluster, name: &str, port: Port, folder: &Path, servers: &[String]) -> Part {
    let mut flags = ApiserverFlags::default();
    if let Some([ca, certificate, key]) = cluster.certificates().map(|certificates| certificates.client_files()) {
        flags.file("etcd-cafile", &ca).file("etcd-certfile", &certificate).file("etcd-keyfile", &key);
    }
    let words = flags.cert_dir(folder).store(servers).listen(port.address().into()).args();
    Part {
        process: cluster.beside(name, APISERVER_READY, READY_WITHIN),
        component: Component::Apiserver,
        words,
        port: Some(port),
    }
}

/// With the apiservers' key, by which they fill secrets with tokens.
fn controllers(cluster: &Cluster, name: &str, folder: &Path, master: &str) -> Part {
    let words = ManagerFlags::default()
        .kubeconfig(&folder.join("a1.kubeconfig"))
        .set("master", master)
        .without_port()
        .service_accounts(folder)
        .args();
    Part {
        process: cluster.beside(name, CANDIDATE_READY, READY_WITHIN),
        component: Component::Controllers,
        words,
        port: None,
    }
}
