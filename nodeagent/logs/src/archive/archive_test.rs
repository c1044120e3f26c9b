//! Tests of collection, limits and queries, on real files.

use std::fs;
use std::time::SystemTime;

use fairlead_typed::Kind as _;
use fairlead_typed::meta_v1::OwnerReference;
use futures::StreamExt as _;

use super::*;
use crate::search;
use crate::testing::{FIRST_SEGMENT, MISSED, Node, damage, numbered, texts};

/// Adds a destination that takes nothing.
pub(super) fn add_ledger(node: &Node) {
    node.archive.ledger("uid").begin("d", serde_json::from_str(r#"{"sources": ["Pods"]}"#).unwrap());
}

pub(super) fn dropped(node: &Node) -> Vec<(Reason, u64)> {
    node.archive.progress()["d"].dropped_lines.clone().into_iter().collect()
}

#[tokio::test]
async fn every_line_is_retained_once_with_a_crash_after_any_step() {
    let steps: [fn(&Node); 10] = [
        |node| node.print("a", &numbered("a", 0..1500)),
        |node| node.print("a", &numbered("a", 1500..3000)),
        |node| node.append("a", b"2026-01-01T00:00:00Z stderr P joined \n2026-01-01T00:00:00Z stde"),
        |node| node.append("a", b"rr P across \n"),
        |node| drop(node.rotate("a", 1)),
        |node| node.print("a", &numbered("a", 3000..3010)),
        |node| drop(node.rotate("a", 2)),
        |node| node.delete("a/main/0.log.00000001"),
        |node| node.append("a", b"2026-01-01T00:00:01Z stderr P files\n"),
        |node| node.delete("a"),
    ];
    let expected = [numbered("a", 0..3010), vec!["joined across files".to_owned()]].concat();
    for (crash, collects) in (0..steps.len()).map(|crash| (crash, true)).chain([(7, false)]) {
        let mut node = Node::new(|_| {});
        node.start("a");
        for (index, step) in steps.iter().enumerate() {
            step(&node);
            if collects {
                node.collect();
            }
            if index == crash {
                node.crash();
            }
        }
        assert!(node.query("a", "").await == expected, "crash after step {crash}");
        assert_eq!(node.archive.counters.missed_files.load(SeqCst), 0);
    }
}

#[tokio::test]
async fn a_truncated_file_is_read_from_its_start_and_reported() {
    let node = Node::new(|_| {});
    node.start("a");
    node.print("a", &["one"]);
    node.collect();
    fs::write(node.log("a"), "").unwrap();
    node.print("a", &["two", "three"]);
    assert_eq!(node.query("a", "").await, ["one", "two", "three", MISSED]);
    assert_eq!(node.archive.counters.missed_files.load(SeqCst), 1);
}

#[tokio::test]
async fn collected_lines_survive_a_crash_while_their_file_is_deleted_or_empty() {
    let losses: [fn(PathBuf) -> io::Result<()>; 2] = [fs::remove_file, |path| fs::write(path, "")];
    for lose in losses {
        let mut node = Node::new(|_| {});
        node.start("a");
        node.print("a", &["before"]);
        node.collect();
        lose(node.log("a")).unwrap();
        node.collect();
        node.crash();
        node.print("a", &["after"]);
        assert_eq!(node.query("a", "").await, ["before", "after", MISSED]);
        assert_eq!(node.archive.counters.missed_files.load(SeqCst), 1);
    }
}

#[tokio::test]
async fn a_file_that_was_replaced_during_a_crash_is_not_taken_for_the_first() {
    let mut node = Node::new(|_| {});
    node.start("a");
    node.print("a", &numbered("a", 0..1500));
    node.collect();
    node.crash();
    fs::remove_file(node.log("a")).unwrap();
    node.print("a", &numbered("a", 1500..1510));
    assert!(node.query("a", "").await == [numbered("a", 0..1510), vec![MISSED.to_owned()]].concat());
    assert_eq!(node.archive.counters.missed_files.load(SeqCst), 1);
}

#[tokio::test]
async fn after_a_rotation_a_file_that_is_deleted_during_a_crash_costs_and_repeats_no_line() {
    for deletes_current in [true, false] {
        let mut node = Node::new(|_| {});
        node.start("a");
        node.print("a", &numbered("a", 0..1500));
        node.collect();
        let rotated = node.rotate("a", 1);
        node.print("a", &numbered("a", 1500..3000));
        node.collect();
        node.crash();
        fs::remove_file(if deletes_current { node.log("a") } else { rotated }).unwrap();
        node.print("a", &numbered("a", 3000..3010));
        let expected =
            [numbered("a", 0..3010), deletes_current.then(|| MISSED.to_owned()).into_iter().collect()].concat();
        assert!(node.query("a", "").await == expected, "deletes the current file: {deletes_current}");
        assert_eq!(node.archive.counters.missed_files.load(SeqCst), u64::from(deletes_current));
    }
}

#[tokio::test]
async fn a_checkpoint_that_failed_at_a_rotation_is_written_once_it_can_be() {
    let mut node = Node::new(|_| {});
    node.start("a");
    node.print("a", &numbered("a", 0..1500));
    node.collect();
    let obstacle = node.stored("a").join("checkpoint.new");
    fs::create_dir(&obstacle).unwrap();
    let rotated = node.rotate("a", 1);
    node.print("a", &numbered("a", 1500..3000));
    node.collect();
    assert_ne!(node.archive.counters.errors.load(SeqCst), 0);
    fs::remove_dir(obstacle).unwrap();
    node.collect();
    node.crash();
    fs::remove_file(rotated).unwrap();
    assert!(node.query("a", "").await == numbered("a", 0..3000));
    assert_eq!(node.archive.counters.missed_files.load(SeqCst), 0);
}

#[tokio::test]
async fn a_new_file_with_the_same_inode_and_size_is_read() {
    let (now, hour) = (SystemTime::now(), Duration::from_secs(3600));
    // A time in the future stands for a clock that has not ticked between the two writes.
    for (first, second) in [(now - hour, now), (now + hour, now + hour)] {
        let node = Node::new(|_| {});
        node.start("a");
        for (record, modified) in [("00Z stdout F one", first), ("01Z stdout F two", second)] {
            fs::write(node.log("a"), format!("2026-01-01T00:00:{record}\n")).unwrap();
            fs::File::open(node.log("a")).unwrap().set_modified(modified).unwrap();
            node.collect();
        }
        assert_eq!(node.query("a", "").await, ["one", "two", MISSED]);
    }
}

#[tokio::test]
async fn damage_to_each_file_costs_at_most_one_block() {
    for file in [FIRST_SEGMENT, "checkpoint", "metadata"] {
        let mut node = Node::new(|_| {});
        node.start("a");
        for numbers in [0..1500, 1500..3000, 3000..3005] {
            node.print("a", &numbered("a", numbers));
            node.collect();
        }
        damage(node.stored("a").join(file));
        let mut expected = numbered("a", 0..3005);
        if file == FIRST_SEGMENT {
            expected.splice(..1500, ["1500 lines of a/main are in a damaged block".to_owned()]);
        }
        for _ in 0..3 {
            node.crash();
            node.archive.upkeep();
            node.start("a");
            assert!(node.query("a", "").await == expected, "{file}");
        }
    }
}

#[tokio::test]
async fn lines_wait_in_the_runtimes_file_while_blocks_cannot_be_written() {
    let node = Node::new(|_| {});
    node.start("a");
    fs::create_dir_all(node.stored("a").join(FIRST_SEGMENT)).unwrap();
    node.print("a", &numbered("a", 0..9000));
    (0..3).for_each(|_| node.collect());
    assert!(node.archive.streams()[0].end() < 4000 && node.archive.counters.errors.load(SeqCst) == 3);
    fs::remove_dir(node.stored("a").join(FIRST_SEGMENT)).unwrap();
    assert!(node.query("a", "").await == numbered("a", 0..9000));
}

#[tokio::test]
async fn a_flood_displaces_only_its_own_lines_and_each_is_counted() {
    let node = Node::new(|settings| settings.bytes_max = 500_000);
    add_ledger(&node);
    for (pod, lines) in [("quiet", 10), ("flood", 40_000)] {
        node.start(pod);
        node.print(pod, &numbered(pod, 0..lines));
        node.delete(pod);
    }
    node.collect();
    assert!(node.archive.counters.bytes.load(SeqCst) <= 500_000);
    assert_eq!(node.query("quiet", "").await, numbered("quiet", 0..10));
    let [(Reason::BufferFull, lost @ 1..40_000)] = dropped(&node)[..] else { panic!("{:?}", dropped(&node)) };
    let warning = "lines of flood/main before T were deleted to make room".to_owned();
    assert!(node.query("flood", "").await == [numbered("flood", lost..40_000), vec![warning]].concat());

    while node.archive.give_up_half() {}
    assert_eq!(dropped(&node), [(Reason::BufferFull, lost), (Reason::DiskPressure, 40_010 - lost)]);
}

#[tokio::test]
async fn ended_streams_with_nothing_unsent_give_way_down_to_half_of_the_limit() {
    // Four streams of one line, at four pages each.
    let node = Node::new(|settings| settings.bytes_max = 16 * segments::PAGE_BYTES);
    let filter = r#"{"sources": ["Pods"], "podSelector": "app notin (a,b,c)"}"#;
    node.archive.ledger("uid").begin("d", serde_json::from_str(filter).unwrap());
    let run = |pod: &str| {
        node.start(pod);
        node.print(pod, &[pod]);
        node.delete(pod);
        node.collect();
    };
    for pod in ["x", "a", "b", "c", "y"] {
        run(pod);
    }
    assert_eq!(node.query("*", "").await, ["x", "b", "c", "y", "lines of a/main before T were deleted to make room"]);
    assert!(dropped(&node).is_empty());
    // `b` and `c` have only half. Of equal pods, the last by UID loses.
    run("z");
    assert_eq!(dropped(&node), [(Reason::BufferFull, 1)]);
}

#[test]
fn expired_and_uncollected_lines_are_counted_also_before_a_shipper_starts() {
    let mut node = Node::new(|settings| settings.age_max = Duration::ZERO);
    add_ledger(&node);
    node.start("a");
    node.print("a", &["one"]);
    node.collect();
    node.print("a", &["two", "three"]);
    node.archive.drain_until(&node.log("a"), Instant::now());
    node.archive.save_ledgers();
    let stored = node.stored("a");
    node.crash();
    node.archive.upkeep();
    assert_eq!(dropped(&node), [(Reason::Expired, 1), (Reason::NotCollected, 2)]);
    assert!(!stored.exists() && node.archive.streams().is_empty());
}

#[tokio::test]
async fn queries_select_and_merge_within_one_namespace() {
    let node = Node::new(|_| {});
    let pods = [
        ("shop", "a", "ReplicaSet", "web-x1"),
        ("shop", "b", "Job", "daily-29000000"),
        ("bank", "c", "ReplicaSet", "web-x1"),
    ];
    for (offset, (namespace, name, kind, owner)) in pods.into_iter().enumerate() {
        let mut pod = Pod::named(namespace, name);
        pod.meta_mut().set_labels([("app", name), ("pod-template-hash", "x1")]);
        pod.meta_mut()
            .owner_references_mut()
            .push(OwnerReference::default().with_kind(kind).with_name(owner).with_controller(true));
        node.track(&pod);
        for second in [1, 3, 5].map(|second| second + offset) {
            node.append(name, format!("1970-01-01T00:00:0{second}Z stdout F {name}{second}\n").as_bytes());
            node.collect();
            drop(FlushOnDrop(&node.archive));
        }
    }
    for (pod, parameters, expected) in [
        ("%2A", "", "a1 b2 a3 b4 a5 b6"),
        ("b", "", "b2 b4 b6"),
        ("c", "", ""),
        ("*", "owner=Deployment/web", "a1 a3 a5"),
        ("*", "owner=CronJob/daily&container=main", "b2 b4 b6"),
        ("*", "container=other", ""),
        ("*", "labelSelector=app!=b", "a1 a3 a5"),
        ("*", "since=2000000000&until=4000000000", "b2 a3 b4"),
        ("*", "grep=[16]$", "a1 b6"),
        ("*", "tailLines=3", "b4 a5 b6"),
        ("*", "tailLines=2&grep=[1-3]", "b2 a3"),
        ("*", "tailLines=1&until=3000000000", "a3"),
        ("*", "tailLines=0", ""),
    ] {
        assert_eq!(node.query(pod, parameters).await.join(" "), expected, "{pod} {parameters}");
    }
}

#[tokio::test]
async fn a_namespace_cannot_read_the_logs_of_an_earlier_one_of_its_name() {
    let node = Node::new(|_| {});
    for (name, created, written) in [("earlier", 1, 2), ("slow-node", 5, 3), ("slow-server", 4, 6)] {
        let (mut pod, mut time) = (Pod::named("shop", name), fairlead_typed::Instant::ZERO);
        time.seconds = created;
        pod.meta_mut().set_creation_timestamp(time);
        node.track(&pod);
        node.append(name, format!("1970-01-01T00:00:0{written}Z stdout F {name}\n").as_bytes());
    }
    assert_eq!(node.query("*", "namespaceCreated=0").await, ["earlier", "slow-node", "slow-server"]);
    for rest in ["since=0", "tailLines=9", "namespaceCreated=0"] {
        assert_eq!(node.query("*", &format!("namespaceCreated=5&{rest}")).await, ["slow-node", "slow-server"]);
    }
    for (name, revision) in [("fast-node", "19"), ("later", "21")] {
        let mut pod = Pod::named("shop", name);
        pod.set_resource_version(revision);
        node.track(&pod);
        node.append(name, format!("1970-01-01T00:00:09Z stdout F {name}\n").as_bytes());
    }
    assert_eq!(node.query("*", "namespaceCreated=8&namespaceRevision=20&namespaceRevision=0").await, ["later"]);
}

#[tokio::test]
async fn following_includes_new_pods() {
    let node = Node::new(|_| {});
    node.start("a");
    node.print("a", &["old"]);
    let mut response = search(Some(node.archive.clone()), "shop", "*", "follow=true&tailLines=0").unwrap();
    assert_eq!(texts(&response.next().await.unwrap()), [""; 0]);
    node.print("a", &["new"]);
    node.start("b");
    node.print("b", &["newer"]);
    let lines = response.flat_map(|chunk| futures::stream::iter(texts(&chunk)));
    assert_eq!(lines.take(2).collect::<Vec<_>>().await, ["new", "newer"]);
}

#[tokio::test(start_paused = true)]
async fn following_expires_with_age_and_before_a_late_pod_is_read() {
    for (seconds, pod) in [(10, "b"), (300, "a")] {
        let node = Node::new(|_| {});
        node.start("a");
        let mut response = search(Some(node.archive.clone()), "shop", "*", "follow=true").unwrap();
        while !response.next().await.unwrap().starts_with(b"{\"caughtUp") {}
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        node.start(pod);
        node.print(pod, &["late"]);
        assert_eq!(String::from_utf8(response.next().await.unwrap()).unwrap(), "\"expired\"\n");
        assert!(response.next().await.is_none());
    }
}

#[test]
fn one_namespace_cannot_take_all_queries() {
    let node = Node::new(|_| {});
    let start = |namespace| search(Some(node.archive.clone()), namespace, "*", "");
    let running: Vec<_> = (0..200).map_while(|_| start("shop").ok()).collect();
    assert!(running.len() == 32 && start("bank").is_ok());
    drop(running);
    assert!(start("shop").is_ok());
}

#[tokio::test]
async fn damaged_metadata_is_repaired_from_its_copy_or_else_reported() {
    let mut node = Node::new(|_| {});
    add_ledger(&node);
    node.start("a");
    node.print("a", &["one", "two"]);
    node.delete("a");
    node.archive.save_ledgers();
    let stored = node.stored("a");
    damage(stored.join("metadata"));
    for errors in [1, 0] {
        node.crash();
        assert_eq!(node.query("a", "").await, ["one", "two"]);
        assert_eq!(node.archive.counters.errors.load(SeqCst), errors);
    }

    damage(stored.join("metadata"));
    damage(stored.join("checkpoint"));
    node.crash();
    let warning = ["1 logs of unknown pods are damaged or unreadable"];
    assert_eq!(node.query("a", "").await, warning);
    assert_eq!(node.query("a", &format!("since={}", crate::now() + 2 * crate::SECOND)).await, [""; 0]);
    assert!(node.archive.progress()["d"].warning.starts_with("2 lines are not shipped"));
    node.archive.give_up_half();
    assert_eq!(dropped(&node), [(Reason::Damaged, 2)]);

    fs::create_dir(stored.join(FIRST_SEGMENT)).unwrap();
    node.crash();
    assert_eq!(node.query("a", "").await, [warning[0], "lines of any pod before T may be missing"]);
}

#[tokio::test]
async fn collection_goes_on_after_a_running_pods_log_directory_is_removed() {
    let mut node = Node::new(|_| {});
    node.start("a");
    node.print("a", &["before"]);
    node.collect();
    let directory = node.directory.path().join("a");
    fs::remove_dir_all(&directory).unwrap();
    node.archive.upkeep();
    files::create_parent(&node.log("a")).unwrap();
    node.print("a", &["after"]);
    node.collect();
    node.crash();
    assert_eq!(node.query("a", "").await, ["before", "after", MISSED]);

    fs::remove_dir_all(&directory).unwrap();
    (0..=ABSENCES_MAX).for_each(|_| node.archive.upkeep());
    assert!(node.archive.open_streams().is_empty());
}

#[tokio::test]
async fn collection_goes_on_after_the_archives_directory_is_removed() {
    let node = Node::new(|_| {});
    node.start("a");
    node.print("a", &numbered("a", 0..1500));
    node.collect();
    fs::remove_dir_all(&node.archive.settings.directory).unwrap();
    node.print("a", &numbered("a", 1500..3000));
    let lines = node.query("a", "").await;
    assert!(lines[0].starts_with("1500 lines") && lines[1..] == numbered("a", 1500..3000));
}

#[tokio::test]
async fn the_blocks_of_a_stream_that_could_not_be_opened_hide_no_new_lines() {
    let mut node = Node::new(|_| {});
    node.start("a");
    node.print("a", &numbered("a", 0..1500));
    node.delete(node.rotate("a", 1));
    fs::create_dir(node.stored("a").join("00000000000000009000.blocks")).unwrap();
    node.print("a", &numbered("a", 1500..3000));
    for _ in 0..2 {
        node.crash();
        node.start("a");
        let lines = node.query("a", "").await;
        assert!(lines[0].starts_with("1 logs of unknown pods") && lines[1..] == numbered("a", 1500..3000));
    }
}

#[tokio::test]
async fn a_cron_jobs_logs_include_manual_runs_and_no_job_that_is_named_for_a_date() {
    let node = Node::new(|_| {});
    for job in ["bk-29000000", "manual", "bk-20261229"] {
        let (mut pod, mut time) = (Pod::named("shop", job), fairlead_typed::Instant::ZERO);
        time.seconds = 29_000_001 * 60;
        pod.meta_mut().set_creation_timestamp(time);
        pod.meta_mut().set_annotations((job == "manual").then_some(("fairlead.io/cronjob", "bk")));
        pod.meta_mut()
            .owner_references_mut()
            .push(OwnerReference::default().with_kind("Job").with_name(job).with_controller(true));
        node.track(&pod);
        node.print(job, &[job]);
    }
    assert_eq!(node.query("*", "owner=CronJob/bk").await, ["bk-29000000", "manual"]);
}
