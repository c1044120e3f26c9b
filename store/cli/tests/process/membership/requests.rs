//! Good and bad membership requests get the responses that etcd gives.

use fairlead_chaos_tests::cluster::process::Target;
use fairlead_etcd_client::{self as etcd, kv};
use tokio::process::Command;

use super::harness::{found, id_of, named};
use crate::node::{Node, ports};

const EXPECTED: &str = "\
add without a URL: InvalidArgument given member URLs are invalid
add without a port: InvalidArgument given member URLs are invalid
add with a path: InvalidArgument given member URLs are invalid
add a used URL: FailedPrecondition Peer URLs already exists
add a learner: 2 members
add a second learner: FailedPrecondition too many learner members in cluster
promote before the start: FailedPrecondition can only promote a learner member which is in sync with leader
promote a voter: FailedPrecondition can only promote a learner member
promote an unknown id: NotFound member not found
remove an unknown id: NotFound member not found
update an unknown id: NotFound member not found
update to a used URL: FailedPrecondition Peer URLs already exists
update to its own URL: 2 members
update: 2 members
remove the last voter: Unknown re-configuration failed due to not enough started members
remove the learner: 1 members
remove it again: NotFound member not found
add a second voter: 2 members
add a third before the second has started: Unknown re-configuration failed due to not enough started members
";

async fn responses(server: &Node) -> String {
    let (client, voter, used) = (server.client(), id_of(server).await, &server.peer_url);
    let [a, b] = ports().map(|port| format!("http://127.0.0.1:{port}"));
    let urls = |url: &str| url.split_terminator(',').map(str::to_owned).collect::<Vec<_>>();
    // etcd drops a change that directly follows another (etcd#14040). A write in between orders them.
    let settled = async || client.put(kv::put("a", "")).await.map(|_| &client).unwrap();
    let add =
        async |url: &str, learner| settled().await.member_add(urls(url), learner).await.map(|it| it.members.len());
    let update = async |id, url: &str| settled().await.member_update(id, urls(url)).await.map(|it| it.members.len());
    let promote = async |id| settled().await.member_promote(id).await.map(|it| it.members.len());
    let remove = async |id| settled().await.member_remove(id).await.map(|it| it.members.len());
    let mut table = String::new();
    let mut row = |what: &str, response: Result<usize, etcd::Error>| {
        let error = |it: etcd::Error| format!("{:?} {}", it.code().unwrap(), it.message().replace("etcdserver: ", ""));
        table += &format!("{what}: {}\n", response.map_or_else(error, |count| format!("{count} members")));
    };
    row("add without a URL", add("", false).await);
    row("add without a port", add("http://127.0.0.1", false).await);
    row("add with a path", add(&format!("{a}/path"), true).await);
    row("add a used URL", add(used, false).await);
    row("add a learner", add(&a, true).await);
    let learner = client.member_list(false).await.unwrap().members.iter().find(|it| it.is_learner).unwrap().id;
    row("add a second learner", add(&b, true).await);
    row("promote before the start", promote(learner).await);
    row("promote a voter", promote(voter).await);
    row("promote an unknown id", promote(7).await);
    row("remove an unknown id", remove(7).await);
    row("update an unknown id", update(7, &b).await);
    row("update to a used URL", update(learner, used).await);
    // From here on etcd 3.4 and 3.5 take the learner for a voter: an update loses the role there.
    row("update to its own URL", update(learner, &a).await);
    row("update", update(learner, &b).await);
    row("remove the last voter", remove(voter).await);
    row("remove the learner", remove(learner).await);
    row("remove it again", remove(learner).await);
    row("add a second voter", add(&b, false).await);
    // There is no quorum for a write any more.
    row(
        "add a third before the second has started",
        client.member_add(urls(&a), false).await.map(|it| it.members.len()),
    );
    table
}

#[tokio::test]
async fn the_table_holds_here() {
    let [server] = found("").await;
    assert_eq!(responses(&server).await, EXPECTED);
}

#[tokio::test]
async fn the_table_holds_on_etcd() {
    let Ok(etcd) = Target::etcd() else {
        return fairlead_dev::skip!("no etcd here (on PATH, or FAIRLEAD_ETCD_BIN=program)");
    };
    let mut server = named("http", "m0", "--logger=zap");
    server.add(&format!("--initial-cluster=m0={}", server.peer_url));
    server.launch_with(&mut Command::new(etcd.program())).await;
    assert!(server.logs(&["serving client traffic"]).await, "{}", server.log());
    assert_eq!(responses(&server).await, EXPECTED);
}
