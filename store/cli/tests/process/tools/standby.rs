//! `fairlead member promote-standby`. The chaos scenario `standby` has the return of the old site.

use fairlead_etcd_client::{Credentials, kv, pb};

use super::{archived, cluster, etcdctl, eventually, run, shell, url};
use crate::node::Node;

const PROMOTE: &str = "member promote-standby --data-dir=d --wal-dir=w";

/// A voter and its standby. Both archive to the standby's directory `archive`.
async fn sites() -> [Node; 2] {
    let [mut voter, mut standby] = cluster::<2>();
    let archive = format!("--archive-to={} --archive-interval=100ms", standby.path("archive").display());
    for node in [&mut voter, &mut standby] {
        node.add(&format!("--data-dir=d --wal-dir=w --log-segment-bytes=1MiB --bcrypt-cost=4 {archive}"));
    }
    voter.add(&format!("--initial-cluster=m0={}", url(voter.peer_port)));
    voter.start().await;
    voter.client().member_add(vec![url(standby.peer_port)], true).await.unwrap();
    standby.add("--initial-cluster-state=existing");
    standby.start().await;
    archived(&standby, 1).await;
    [voter, standby]
}

#[tokio::test]
async fn the_doctor_compares_a_standby_and_does_not_warn_of_it() {
    let [voter, _standby] = sites().await;
    let endpoint = format!("--endpoints={}", url(voter.client_port));
    for command in ["put key value", "user add root:secret", "auth enable"] {
        etcdctl(&format!("{endpoint} {command}")).await;
    }
    let report = run(&voter, &format!("doctor {endpoint} --user=root:secret"), 0, "verdict: ").await;
    assert_eq!(report.matches("at revision 2, on 2 of 2 comparable members").count(), 2, "{report}");
    assert!(!report.contains("warn  member") && !report.contains("warn  hash"), "{report}");
}

#[tokio::test]
async fn a_standby_is_promoted_once_and_only_when_its_voters_are_confirmed_to_be_stopped() {
    let [mut voter, mut standby] = sites().await;
    let endpoint = format!("--endpoints={}", url(voter.client_port));
    let lease = etcdctl(&format!("{endpoint} lease grant 600")).await.split(' ').nth(1).unwrap().to_owned();
    for command in [&format!("put kept value --lease={lease}"), "user add root:secret", "auth enable"] {
        etcdctl(&format!("{endpoint} {command}")).await;
    }
    let applied = "etcd_server_proposals_applied_total";
    assert!(eventually(async || standby.metrics().await.sum(applied) == voter.metrics().await.sum(applied)).await);

    let (confirmed, root) = (format!("{PROMOTE} --old-site-is-stopped"), Credentials::new("root", "secret"));
    run(&standby, &confirmed, 1, "a running member uses").await;
    standby.kill().await;
    let lost = voter.client().with_credentials(root.clone()).put(kv::put("lost", "value")).await.unwrap();
    run(&standby, &confirmed, 1, "the voter \"m0\" runs").await;
    let mistyped = format!("{confirmed} --endpoints=https://127.0.0.1:{} --cacert=absent", voter.client_port);
    run(&standby, &mistyped, 1, "something runs at").await;
    run(&standby, &format!("{confirmed} --endpoints={}", url(standby.client_port)), 1, "the peer URL of a voter").await;
    let local = format!("! ETCDCTL_ENDPOINTS={} etcd {confirmed} 2>&1", url(standby.client_port));
    assert!(shell(&standby, &local).await.contains("the voter \"m0\" runs"));
    archived(&standby, 3).await;
    voter.kill().await;
    run(&voter, &confirmed, 1, "only voter").await;
    run(&standby, "member promote-standby --data-dir=d --old-site-is-stopped", 1, "--wal-dir").await;
    run(&standby, "member promote-standby --data-dir=typo --old-site-is-stopped", 1, "has no member").await;
    let printed = run(&standby, PROMOTE, 1, "add --old-site-is-stopped").await;
    assert!(printed.contains("acknowledged after revision 2,"), "{printed}");
    assert!(printed.contains("snapshot ls ARCHIVE`; if its timeline ends above revision 2,"), "{printed}");
    let printed = run(&standby, &format!("{PROMOTE} --archive=archive"), 1, "THE ARCHIVE IS NEWER").await;
    assert!(printed.contains("ends at revision 3, and this member at 2"), "{printed}");
    run(&standby, &format!("{confirmed} --archive=archive"), 1, "to give up the archive's newer writes").await;
    assert_eq!(shell(&standby, "ls -d d/member*").await, "d/member\n");
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let bucket = format!(
        "AWS_ENDPOINT_URL=http://{} AWS_ALLOW_HTTP=true AWS_REGION=test AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret",
        silent.local_addr().unwrap()
    );
    let printed = shell(&standby, &format!("env -i {bucket} $0 {confirmed} --archive=s3://bucket 2>&1")).await;
    assert!(printed.contains("it has taken over 5 s") && printed.contains("raises revision 2 above"), "{printed}");
    run(&standby, &confirmed, 1, "as after a promotion").await;

    standby.start().await;
    let client = standby.client().with_credentials(root);
    let kept = client.range(kv::key("kept")).await.unwrap();
    assert!(kept.header.unwrap().revision < 10_i64.pow(14), "Lua's JSON keeps 14 digits");
    assert_eq!(format!("{:016x}", kept.kvs[0].lease), lease);
    assert_eq!(client.range(kv::key("lost")).await.unwrap().count, 0);
    let seen = pb::RangeRequest { revision: lost.header.unwrap().revision, ..kv::key("kept") };
    assert!(client.range(seen).await.unwrap_err().to_string().contains("compacted"));
    assert!(standby.client().put(kv::put("anonymous", "value")).await.is_err());
}
