//! Members that are started, killed and waited for one by one.

use std::process::{Command, Stdio};

use fairlead_etcd_client as etcd;
use tokio::process::Child;

use crate::node::{Node, PATIENCE, READY, eventually};

/// A member and its process, which is killed when it is dropped.
pub(super) struct Server {
    pub(super) node: Node,
    pub(super) peer_url: String,
    child: Option<Child>,
}

impl Server {
    pub(super) fn new(scheme: &str, name: &str, args: &str) -> Server {
        let node = Node::new(scheme, &format!("--name={name} --data-dir=data {args}"));
        Server { peer_url: format!("{scheme}://127.0.0.1:{}", node.peer_port), node, child: None }
    }

    /// Starts this binary with an empty log, in place of a process that runs.
    pub(super) async fn spawn(&mut self) {
        let mut command = Command::new(crate::PROGRAM);
        command.arg("store");
        self.spawn_command(command).await;
    }

    pub(super) async fn spawn_command(&mut self, mut command: Command) {
        self.kill().await;
        std::fs::write(self.node.path("member.log"), "").unwrap();
        command.args(&self.node.args).current_dir(self.node.path("")).stderr(Stdio::null());
        self.child = Some(tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap());
    }

    pub(super) async fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().await.unwrap();
        }
    }

    pub(super) async fn ready(&self) {
        assert!(self.node.logs(&[READY]).await, "{}", self.node.log());
    }

    /// Waits until the process exits by itself, and returns its status.
    pub(super) async fn exit(&mut self) -> Option<i32> {
        let status = tokio::time::timeout(PATIENCE, self.child.take().unwrap().wait()).await;
        status.unwrap_or_else(|_| panic!("it does not exit: {}", self.node.log())).unwrap().code()
    }

    /// Has the cluster add this member as a learner, starts it as `etcdctl member add` says, and has it promoted. Returns its id.
    pub(super) async fn join(&mut self, name: &str, cluster: &etcd::Client) -> u64 {
        let urls = vec![self.peer_url.clone()];
        let mut members = Vec::new();
        let added = eventually(async || {
            // Rejected until the voters have been connected for a while. After a timeout, the list shows the outcome.
            cluster.member_add(urls.clone(), true).await.ok();
            members = cluster.member_list(true).await.map(|list| list.members).unwrap_or_default();
            members.iter().any(|member| member.peer_ur_ls == urls)
        });
        assert!(added.await, "{name} is not added");
        let id = members.iter().find(|member| member.peer_ur_ls == urls).unwrap().id;
        let named =
            members.iter().map(|it| format!("{}={}", if it.id == id { name } else { &it.name }, it.peer_ur_ls[0]));
        let initial = named.collect::<Vec<_>>().join(",");
        self.node.add(&format!("--initial-cluster={initial} --initial-cluster-state=existing"));
        self.spawn().await;
        self.ready().await;
        let promoted = eventually(async || {
            cluster.member_promote(id).await.ok();
            let listed = cluster.member_list(true).await;
            listed.is_ok_and(|list| list.members.iter().any(|member| member.id == id && !member.is_learner))
        });
        assert!(promoted.await, "{name} is not promoted: {}", self.node.log());
        id
    }
}

/// A running cluster of `N` founders.
pub(super) async fn found<const N: usize>(args: &str) -> [Server; N] {
    let mut servers: [Server; N] = std::array::from_fn(|n| Server::new("http", &format!("m{n}"), args));
    let initial: Vec<String> = servers.iter().enumerate().map(|(n, it)| format!("m{n}={}", it.peer_url)).collect();
    for server in &mut servers {
        server.node.add(&format!("--initial-cluster={}", initial.join(",")));
        server.spawn().await;
    }
    for server in &servers {
        server.ready().await;
    }
    servers
}

pub(super) async fn id_of(server: &Server) -> u64 {
    server.node.client().status().await.unwrap().header.unwrap().member_id
}

/// Has the cluster remove a member, as soon as the strict check allows it.
pub(super) async fn remove(cluster: &etcd::Client, id: u64) {
    let removed = eventually(async || match cluster.member_remove(id).await {
        Ok(_) => true,
        Err(error) => error.message().ends_with("member not found"),
    });
    assert!(removed.await, "{id:x} is not removed");
}
