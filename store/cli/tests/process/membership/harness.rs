//! Clusters whose members are founded, added and removed one by one.

use fairlead_etcd_client as etcd;

use crate::node::{Node, eventually};

/// A member that is not started yet, with its data in `data`.
pub(super) fn named(scheme: &str, name: &str, args: &str) -> Node {
    Node::new(scheme, &format!("--name={name} --data-dir=data {args}"))
}

impl Node {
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
        self.add(&format!("--initial-cluster={initial} --initial-cluster-state=existing"));
        self.launch().await;
        self.ready().await;
        let promoted = eventually(async || {
            cluster.member_promote(id).await.ok();
            let listed = cluster.member_list(true).await;
            listed.is_ok_and(|list| list.members.iter().any(|member| member.id == id && !member.is_learner))
        });
        assert!(promoted.await, "{name} is not promoted: {}", self.log());
        id
    }
}

/// A running cluster of `N` founders.
pub(super) async fn found<const N: usize>(args: &str) -> [Node; N] {
    let mut servers: [Node; N] = std::array::from_fn(|n| named("http", &format!("m{n}"), args));
    let initial: Vec<String> = servers.iter().enumerate().map(|(n, it)| format!("m{n}={}", it.peer_url)).collect();
    for server in &mut servers {
        server.add(&format!("--initial-cluster={}", initial.join(",")));
        server.launch().await;
    }
    for server in &servers {
        server.ready().await;
    }
    servers
}

pub(super) async fn id_of(server: &Node) -> u64 {
    server.client().status().await.unwrap().header.unwrap().member_id
}

/// Has the cluster remove a member, as soon as the strict check allows it.
pub(super) async fn remove(cluster: &etcd::Client, id: u64) {
    let removed = eventually(async || match cluster.member_remove(id).await {
        Ok(_) => true,
        Err(error) => error.message().ends_with("member not found"),
    });
    assert!(removed.await, "{id:x} is not removed");
}
