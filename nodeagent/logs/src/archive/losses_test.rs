//! Tests of what disk pressure deletes, and of how missing lines are reported.

use std::fs;

use super::archive_test::{add_ledger, dropped};
use super::*;
use crate::testing::{Node, numbered};

fn run(node: &Node, pod: &str) {
    node.start(pod);
    node.print(pod, &[pod]);
    node.delete(pod);
}

#[tokio::test]
async fn disk_pressure_takes_unsent_lines_last_and_only_if_that_ends_it() {
    for shortage in [|files| Shortage::Bytes(files * segments::PAGE_BYTES), Shortage::Inodes] {
        let mut node = Node::new(|_| {});
        let filter = r#"{"sources": ["Pods"], "podSelector": "app=unsent"}"#;
        node.archive.ledger("uid").begin("d", serde_json::from_str(filter).unwrap());
        run(&node, "unsent");
        run(&node, "spare");
        assert!(!node.archive.reclaim(shortage(3), 0) && !node.archive.reclaim(shortage(2), 1 << 20));
        assert_eq!(node.query("*", "").await, ["unsent", "spare"]);
        assert!(node.archive.reclaim(shortage(1), 0));
        assert_eq!(node.query("unsent", "").await, ["unsent"]);
        assert!(node.archive.reclaim(shortage(1), 0));
        assert_eq!(dropped(&node), [(Reason::DiskPressure, 1)]);

        node.archive.upkeep();
        node.crash();
        assert_eq!(node.query("spare", "").await, ["lines of spare/main before T were deleted to make room"]);
        let later = crate::now() + crate::SECOND;
        for parameters in [format!("since={later}"), format!("namespaceCreated={}", later / crate::SECOND)] {
            assert_eq!(node.query("spare", &parameters).await, [""; 0]);
        }
    }
}

#[tokio::test]
async fn a_loss_is_reported_after_its_pod_is_forgotten() {
    let node = Node::new(|_| {});
    for pod in 0..300 {
        node.start(&pod.to_string());
    }
    let streams = node.archive.streams();
    streams.iter().for_each(|stream| node.archive.counters.losses.add(stream, Cause::Deleted, crate::now()));
    assert_eq!(node.query(&streams[0].metadata.pod, "").await, ["lines of any pod before T may be missing"]);
}

#[tokio::test]
async fn queries_and_destinations_report_a_log_that_cannot_be_stored() {
    let node = Node::new(|_| {});
    add_ledger(&node);
    node.start("a");
    let obstacle = node.stored("a").join("metadata.new");
    fs::create_dir_all(&obstacle).unwrap();
    node.print("a", &["one"]);
    assert!(node.query("a", "").await[0].starts_with("lines of a/main cannot be collected"));
    assert!(node.archive.progress()["d"].error.starts_with("cannot collect the log of shop/a/main"));
    fs::remove_dir(obstacle).unwrap();
    assert_eq!(node.query("a", "").await, ["one"]);
    assert_eq!(node.archive.progress()["d"].error, "");
}

#[tokio::test]
async fn a_file_that_is_deleted_before_it_is_reached_is_counted() {
    let node = Node::new(|_| {});
    node.start("a");
    node.print("a", &["one"]);
    node.rotate("a", 1);
    node.print("a", &["two"]);
    let second = node.rotate("a", 2);
    node.print("a", &["three"]);
    node.archive.streams()[0].collect(&node.archive.counters);
    fs::remove_file(second).unwrap();
    assert_eq!(node.query("a", "").await, ["one", "three", crate::testing::MISSED]);
    assert_eq!(node.query("a", "tailLines=1").await, ["three"]);
    assert_eq!(node.archive.counters.missed_files.load(SeqCst), 1);
}

#[tokio::test]
async fn a_clock_that_is_set_back_repeats_no_rotated_file() {
    let mut node = Node::new(|_| {});
    node.start("a");
    for hour in [5, 3, 4] {
        node.append("a", format!("2020-01-01T0{hour}:00:00Z stdout F {hour}\n").as_bytes());
        node.collect();
        node.rotate("a", hour);
        node.crash();
    }
    assert_eq!(node.query("a", "").await, ["5", "3", "4"]);
}

#[tokio::test]
async fn without_a_checkpoint_a_step_of_the_clock_repeats_and_loses_no_line() {
    let mut node = Node::new(|_| {});
    node.start("a");
    let print =
        |node: &Node, hour: u64| node.append("a", format!("2020-01-01T0{hour}:00:00Z stdout F {hour}\n").as_bytes());
    for (stamp, hour) in [(1, 5), (2, 3)] {
        print(&node, hour);
        node.collect();
        drop(FlushOnDrop(&node.archive));
        node.rotate("a", stamp);
    }
    print(&node, 2);
    fs::write(node.stored("a").join("checkpoint"), "").unwrap();
    node.crash();
    assert_eq!(node.query("a", "").await, ["5", "3", "2"]);
}

#[test]
fn lines_that_are_deleted_during_their_request_count_once() {
    let node = Node::new(|_| {});
    add_ledger(&node);
    node.start("a");
    node.print("a", &numbered("a", 0..10));
    node.collect();
    let (ledger, stream) = (node.archive.ledger("uid"), node.archive.streams().remove(0));
    ledger.settle(1, &stream, &[(2..3, Fate::Sent), (5..7, Fate::Sent)]);
    assert_eq!(ledger.unsent(&stream, 10), [0..2, 3..5, 7..10]);
    ledger.skip(&stream, 6, Reason::BufferFull);
    ledger.settle(1, &stream, &[(0..1, Fate::Sent)]);
    let progress = node.archive.progress().remove("d").unwrap();
    assert_eq!((progress.sent_lines, progress.pending_lines, dropped(&node)), (4, 3, vec![(Reason::BufferFull, 3)]));
}

#[tokio::test]
async fn a_loss_is_reported_after_a_restart_even_if_it_was_not_saved() {
    let mut node = Node::new(|_| {});
    run(&node, "a");
    let directory = node.archive.settings.directory.clone();
    fs::create_dir(directory.join("losses.new")).unwrap();
    node.archive.give_up_half();
    node.crash();
    assert_eq!(node.query("a", "").await, ["lines of any pod before T may be missing"]);
    fs::remove_file(directory.join("losses")).unwrap();
    node.crash();
    assert_eq!(node.query("a", "").await, ["lines of a/main before T were deleted to make room"]);
}

/// Reopens the archive as if the machine had gone down under it.
fn fail_power(node: &mut Node) {
    let link = node.archive.settings.directory.join(boot::RUNNING);
    fs::remove_file(&link).unwrap();
    std::os::unix::fs::symlink("an earlier boot", link).unwrap();
    node.crash();
}

#[tokio::test]
async fn a_power_failure_is_reported_for_the_containers_that_were_running() {
    let mut node = Node::new(|_| {});
    run(&node, "deleted");
    for pod in ["exited", "running"] {
        node.start(pod);
        node.print(pod, &[pod]);
    }
    node.archive.stream_of(&node.log("exited"), &Metadata::default).has_exited.store(true, SeqCst);
    node.collect();
    drop(FlushOnDrop(&node.archive));
    // The containers go on without the agent, so the power can still fail under them.
    assert!(fs::read_link(node.archive.settings.directory.join(boot::RUNNING)).is_ok());
    boot::mark_shut_down(&node.archive.settings.directory);
    assert!(fs::read_link(node.archive.settings.directory.join(boot::RUNNING)).is_err());
    (0..2).for_each(|_| node.crash());
    assert_eq!(node.query("*", "").await, ["deleted", "exited", "running"]);
    fail_power(&mut node);
    let warning = "lines of running/main before T may be missing: the node went down before they were on its disk";
    assert_eq!(node.query("*", "").await, ["deleted", "exited", "running", warning]);
}

#[tokio::test]
async fn a_full_disk_is_reported_for_the_running_containers_of_a_runtime_that_drops_lines_silently() {
    let full = Node::new(|settings| settings.runtime_room_bytes_min = u64::MAX);
    let roomy = Node::new(|settings| settings.runtime_room_bytes_min = 1);
    for node in [&full, &roomy] {
        for pod in ["exited", "running"] {
            node.start(pod);
            node.print(pod, &[pod]);
        }
        node.archive.stream_of(&node.log("exited"), &Metadata::default).has_exited.store(true, SeqCst);
        node.collect();
    }
    let warning = "lines of running/main before T may be missing: the runtime's disk was full";
    assert_eq!(full.query("*", "").await, ["exited", "running", warning]);
    assert_eq!(roomy.query("*", "").await, ["exited", "running"]);
}

#[test]
fn a_components_lines_after_a_power_failure_are_collected_whatever_the_clock_says() {
    for hour in [1, 9] {
        let mut node = Node::new(|_| {});
        let log = node.directory.path().join("components/store.log");
        let write = |hours: &[u8]| {
            let records = hours.iter().map(|hour| format!("2020-01-01T0{hour}:00:00Z stderr F {hour}\n"));
            fs::write(&log, records.collect::<String>()).unwrap();
        };
        let collect = |node: &Node| {
            node.archive.track_components();
            let stream = node.archive.streams().remove(0);
            while stream.collect(&node.archive.counters) {}
            stream.flush(&node.archive.counters);
            stream.end()
        };
        files::create_parent(&log).unwrap();
        write(&[3, 4, 5]);
        assert_eq!(collect(&node), 3);
        write(&[3, hour, hour]);
        fail_power(&mut node);
        assert_eq!(collect(&node), 5, "{hour}");
    }
}

#[tokio::test]
async fn a_gap_that_the_log_reports_is_a_warning_also_if_its_line_is_filtered_out() {
    let node = Node::new(|_| {});
    node.start("a");
    node.print("a", &["one"]);
    node.append(
        "a",
        b"2030-01-01T00:00:00Z stderr F 2 lines could not be written [fairlead: log lines are missing here]\n",
    );
    assert_eq!(
        node.query("a", "grep=one").await,
        ["one", "lines of a/main before T are missing: the log says where and why"]
    );
}

#[tokio::test]
async fn a_follower_resumes_before_the_lines_that_are_not_yet_collected() {
    use fairlead_log_query::Frame;
    use futures::StreamExt as _;
    let node = Node::new(|_| {});
    let resumes_at = async || {
        let chunks = crate::search(Some(node.archive.clone()), "shop", "*", "follow=true").unwrap();
        let frames = |chunk: Vec<u8>| serde_json::Deserializer::from_slice(&chunk).into_iter().last().unwrap().unwrap();
        let times = chunks.map(frames).filter_map(async |frame| match frame {
            Frame::CaughtUp(time) => Some(time),
            _ => None,
        });
        Box::pin(times).next().await.unwrap()
    };
    node.start("a");
    let obstacle = node.stored("a").join("metadata.new");
    fs::create_dir_all(&obstacle).unwrap();
    node.append("a", b"1970-01-01T00:00:05Z stdout F late\n");
    assert!(resumes_at().await <= 5 * crate::SECOND);
    fs::remove_dir(obstacle).unwrap();
    let before = crate::now();
    assert!(resumes_at().await >= before);

    let ahead = format!("follow=true&since={}", before + 3600 * crate::SECOND);
    let chunk = crate::search(Some(node.archive.clone()), "shop", "*", &ahead).unwrap().next().await.unwrap();
    assert!(crate::testing::texts(&chunk)[0].contains("until the node's clock reaches"));
}
