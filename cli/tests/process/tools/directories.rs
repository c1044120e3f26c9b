//! An operator's mistakes with a member's directories: a shared log, another's log, and a command that is pasted twice.

use fairlead_client::etcd::kv;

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
            format!("fairlead member repair --salvage --data-dir \"it's d\" --wal-dir \"{wal_dir}\" --output 'a b'");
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
