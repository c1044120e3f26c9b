//! An operator's mistakes with a member's directories: a shared log, another's log, and a command that is pasted twice.

use fairlead_etcd_client::kv;

use super::{line_with, run, shell, url};
use crate::node::Node;

const FOREIGN: &str = "this log is not this database's";

#[tokio::test]
async fn a_log_is_used_by_one_process_and_with_its_own_database() {
    let mut node = Node::new("http", "--data-dir=d --wal-dir=w --log-segment-bytes=1MiB");
    node.start().await;
    run(&node, &format!("snapshot save saved.db --endpoints={}", url(node.client_port)), 0, "saved").await;
    node.client().put(kv::put("mistake", "")).await.unwrap();
    shell(&node, "cp -r d copy; cp -r d linked; ln -s ../../w linked/member/log").await;
    for flags in ["--data-dir=copy", "--data-dir=linked --wal-dir="] {
        let error = node.fails_with(flags).await;
        assert!(error.contains("raft log") && error.contains("is locked by another process"), "{error}");
    }
    node.kill().await;

    // The same flags give the same cluster and member ids.
    let peer = url(node.peer_port);
    let restore =
        format!("snapshot restore saved.db --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}");
    run(&node, &format!("{restore} --data-dir=separate --wal-dir=other"), 0, "restored").await;
    run(&node, &format!("{restore} --data-dir=forgotten"), 0, "restored").await;
    // A log of 0.3.0 has no OWNER.
    for (data_dir, change) in [("separate", ":"), ("forgotten", ":"), ("forgotten", "rm w/OWNER")] {
        shell(&node, change).await;
        let flags = format!("--data-dir={data_dir} --wal-dir=w");
        assert!(node.fails_with(&flags).await.contains(FOREIGN));
        for command in ["doctor", "member repair --force", "member repair --salvage", "member recover"] {
            run(&node, &format!("{command} {flags}"), 1, FOREIGN).await;
        }
    }
    node.start().await;
    shell(&node, "cmp w/OWNER d/member/IDENTITY").await;
}

#[tokio::test]
async fn a_log_without_an_owner_is_not_repaired_as_the_members_own() {
    let mut node = Node::new("http", "--data-dir=other --wal-dir=its --log-segment-bytes=1MiB");
    for flags in ["", "--data-dir=d --wal-dir=w"] {
        node.add(flags);
        node.start().await;
        node.kill().await;
    }
    shell(&node, "rm its/OWNER w/OWNER").await;
    let salvage = "member repair --salvage --data-dir=d --output=saved.db";
    run(&node, &format!("{salvage} --wal-dir=its"), 1, "has no file OWNER").await;
    shell(&node, "cp d/member/IDENTITY w/OWNER").await;
    run(&node, &format!("{salvage} --wal-dir=w"), 0, "saved.db").await;
}

#[tokio::test]
async fn the_printed_restore_stays_on_the_members_disks_and_acts_once() {
    for (layout, wal_dir, identity) in [
        ("mkdir disk fast; ln -s disk \"it's d\"; ln -s fast 'w al'", "w al", "disk/member/IDENTITY"),
        ("mkdir disk \"it's d\"; ln -s ../disk \"it's d/member\"", "it's d/member/raft", "disk/IDENTITY"),
    ] {
        let mut node = Node::new("http", "--log-segment-bytes=1MiB");
        node.args.extend(["--data-dir=it's d".to_owned(), format!("--wal-dir={wal_dir}")]);
        shell(&node, layout).await;
        node.start().await;
        node.client().put(kv::put("/before", "")).await.unwrap();
        node.kill().await;
        let salvage =
            format!("etcd member repair --salvage --data-dir \"it's d\" --wal-dir \"{wal_dir}\" --output 'a b'");
        let printed = shell(&node, &salvage).await;
        let pasted = format!("(cd /; {}) 2>&1", line_with(&printed, "snapshot restore"));

        let listing = "find . | sort";
        let before = shell(&node, listing).await;
        shell(&node, &format!("mv 'a b' c; if {pasted}; then exit 1; fi; mv c 'a b'")).await;
        assert_eq!(shell(&node, listing).await, before, "a failed restore moves nothing");

        shell(&node, &format!("{pasted}; grep salvaged- {identity}; ls disk/member.old-*/IDENTITY")).await;
        node.start().await;
        node.client().put(kv::put("/after", "")).await.unwrap();
        assert!(shell(&node, &format!("! {pasted}")).await.contains("a running member"));
        node.kill().await;
        assert!(shell(&node, &format!("! {pasted}")).await.contains("may have run before"));
        node.start().await;
        assert_eq!(node.client().range(kv::prefix("/")).await.unwrap().count, 2);
    }
}

#[tokio::test]
async fn a_restore_replaces_neither_newer_writes_nor_another_member() {
    let mut node = Node::new("http", "--data-dir=d --wal-dir=w --log-segment-bytes=1MiB");
    node.start().await;
    node.kill().await;
    let printed = shell(&node, "etcd member repair --salvage --data-dir=d --wal-dir=w --output=saved.db").await;
    node.start().await;
    node.client().put(kv::put("newer", "")).await.unwrap();
    node.kill().await;
    let outdated = format!("! {} 2>&1", line_with(&printed, "snapshot restore"));
    assert!(shell(&node, &outdated).await.contains("salvage it again"));

    let restore = "snapshot restore saved.db --replace --name=other --initial-cluster-token=new \
        --initial-cluster=other=http://localhost:2380,default=http://localhost:2381";
    run(&node, &format!("{restore} --data-dir=d"), 1, "d belongs to member \"default\"").await;
    run(&node, &format!("{restore} --data-dir=e --wal-dir=w"), 1, "w belongs to member \"default\"").await;
    run(&node, &format!("{restore} --data-dir=mistyped"), 0, "had no member to replace").await;

    shell(&node, "echo damage >w/OWNER").await;
    assert!(node.fails_with("--wal-dir=w").await.contains("the log may be another member's"));
    shell(&node, "rm w/OWNER").await;
    node.start().await;
    assert_eq!(node.client().range(kv::key("newer")).await.unwrap().count, 1);
}

#[tokio::test]
async fn the_restore_that_is_printed_for_a_server_names_its_index_and_renames_its_backup() {
    let mut node = Node::new("http", "--data-dir=server/store --log-segment-bytes=1MiB");
    node.start().await;
    node.client().member_add(vec![super::unused_url()], true).await.unwrap();
    let index = node.client().status().await.unwrap().raft_index;
    node.kill().await;
    shell(&node, "cd server; mkdir pki; touch cluster.json; rm store/member/IDENTITY").await;
    let printed = shell(&node, "etcd member repair --salvage --data-dir=server --output='a b'").await;
    let (restore, after_success) = line_with(&printed, "--restore").split_once(" &&").unwrap();
    assert!(restore.split_once("--max-index ").unwrap().1.parse::<u64>().unwrap() >= index, "{restore}");
    shell(&node, &format!("{after_success}; test ! -e 'a b'; etcd snapshot status 'a b.restored'")).await;
}
