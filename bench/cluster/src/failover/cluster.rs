//! Three members on loopback that reach each other directly.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;

use fairlead_assembly::StoreFlags;
use fairlead_bench_common::control_plane::{ControlPlane, until};
use fairlead_bench_common::error::{During as _, Result};
use fairlead_bench_common::program::Program;
use fairlead_bench_common::sandbox::{Sandbox, Stop};
use fairlead_client::rest::Client;
use fairlead_etcd_client::{self as etcd, kv};
use rustix::process::Signal;

const NAMES: [&str; 3] = ["n1", "n2", "n3"];

pub(super) struct Members<'a> {
    sandbox: &'a Sandbox,
    program: &'a Program,
    client_urls: Vec<String>,
    peer_urls: Vec<String>,
}

pub(super) fn connect(urls: &[String]) -> Result<etcd::Client> {
    etcd::Client::connect(urls.to_vec(), etcd::Options::default()).during("create a client")
}

impl<'a> Members<'a> {
    pub(super) fn start(sandbox: &'a Sandbox, program: &'a Program) -> Result<Members<'a>> {
        let (mut listeners, mut client_urls) = (Vec::new(), Vec::new());
        for _ in 0..2 * NAMES.len() {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).during("find a free port")?;
            client_urls.push(format!("http://{}", listener.local_addr().during("read a port")?));
            listeners.push(listener);
        }
        drop(listeners);
        let members = Members { sandbox, program, peer_urls: client_urls.split_off(NAMES.len()), client_urls };
        (0..NAMES.len()).try_for_each(|member| members.start_member(member))?;
        Ok(members)
    }

    pub(super) fn start_member(&self, member: usize) -> Result<()> {
        let cluster: Vec<_> = NAMES.iter().zip(&self.peer_urls).map(|(name, url)| format!("{name}={url}")).collect();
        let flags = StoreFlags::default()
            .set("name", NAMES[member])
            .data_dir(Path::new(NAMES[member]))
            .client_url(&self.client_urls[member])
            .peer_url(&self.peer_urls[member])
            .initial_cluster(&cluster.join(","))
            .strings();
        self.sandbox.start(NAMES[member], self.program, &flags, Stop::Kill).map(drop)
    }

    pub(super) async fn start_apiserver(&self, program: &Program) -> Result<Client> {
        let plane = ControlPlane::prepare(self.sandbox, Ipv4Addr::LOCALHOST)?;
        plane.start_apiserver_on(&self.client_urls, program, &[]).await
    }

    pub(super) async fn signal(&self, member: usize, signal: Signal) -> Result<()> {
        self.sandbox.signal(NAMES[member], signal).await
    }

    /// All client URLs, beginning with that of `first`.
    pub(super) fn urls_from(&self, first: usize) -> impl Iterator<Item = String> {
        self.client_urls.iter().cycle().skip(first).take(NAMES.len()).cloned()
    }

    /// Waits until every member serves a linearizable read and names the same leader, and returns that.
    pub(super) async fn leader(&self) -> Result<usize> {
        self.sandbox.step("waiting for all members");
        let clients = self.client_urls.chunks(1).map(connect).collect::<Result<Vec<_>>>()?;
        let mut leader = None;
        until(async || {
            let mut statuses = Vec::new();
            for client in &clients {
                let (Ok(_), Ok(status)) = (client.range(kv::key("ready")).await, client.status().await) else {
                    return Ok(false);
                };
                statuses.push((status.header.map_or(0, |header| header.member_id), status.leader));
            }
            leader = statuses.iter().position(|(id, _)| statuses.iter().all(|(_, leader)| leader == id));
            Ok(leader.is_some())
        })
        .await?;
        Ok(leader.expect("the wait has ended"))
    }
}
