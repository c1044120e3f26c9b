//! An archive that reports health can be restored, to the right point, and stays encrypted.

use std::time::Duration;

use fairlead_etcd_client::kv;

use super::{alone, archived, archived_within, cluster, eventually, leader, run, shell, start_all, stop, url};
use crate::node::Node;

const ARCHIVE: &str = "--data-dir=d --unsafe-no-fsync --archive-to=archive --archive-interval=100ms";
const SECRET: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";

async fn put(node: &Node, value: &'static str) -> i64 {
    node.client().put(kv::put("key", value)).await.unwrap().header.unwrap().revision
}

async fn files(node: &Node, pattern: &str) -> Vec<String> {
    shell(node, &format!("ls -d {pattern} 2>/dev/null || true")).await.lines().map(str::to_owned).collect()
}

fn damage(node: &Node, file: &str) {
    let mut bytes = std::fs::read(node.path(file)).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(node.path(file), bytes).unwrap();
}

/// Damages a segment that revision 3 needs, expects `doctor` to fail for that, and waits for the backup that follows.
async fn fail_doctor_until_a_backup(node: &Node, segment: &str) {
    // The backup ends the failure, and can be faster than the report. It needs this directory.
    shell(node, "rm -r d/member/snap; touch d/member/snap").await;
    damage(node, segment);
    let report = run(node, &format!("doctor --endpoints={}", url(node.client_port)), 1, "cannot be restored").await;
    assert!(report.contains("its checksum is wrong"), "{report}");
    shell(node, "rm d/member/snap").await;
    let has_backup = async || !files(node, "archive/*/backups/*-rev3.db").await.is_empty();
    assert!(eventually(has_backup).await, "{}", node.log());
}

/// Whether the newest backup in `archive` is encrypted, once the member has written one since its start.
async fn encrypts(node: &Node, archive: &str) -> bool {
    assert!(node.logs(&["archived a backup"]).await, "{}", node.log());
    let newest = files(node, &format!("{archive}/*/backups/*.db")).await.pop().unwrap();
    std::fs::read(node.path(&newest)).unwrap().starts_with(b"age-encryption")
}

#[tokio::test]
async fn only_an_empty_key_file_ends_the_encryption() {
    let mut node = Node::new("http", &format!("{ARCHIVE} --archive-key-file=key --backup-interval=1s"));
    shell(&node, &format!("echo {SECRET} >key; touch empty")).await;
    node.start().await;
    archived(&node, put(&node, "secret").await).await;
    stop(&mut node).await;
    node.add("--archive-key-file=");
    node.start().await;
    assert!(encrypts(&node, "archive").await);

    for format in ["etcd", "zstd"] {
        run(
            &node,
            &format!("snapshot save {format} --format={format} --endpoints={}", url(node.client_port)),
            0,
            "saved",
        )
        .await;
    }
    for source in ["archive", "etcd", "zstd"] {
        stop(&mut node).await;
        run(
            &node,
            &format!("snapshot restore {source} --key-file=key --data-dir={source}.d {}", alone(&node)),
            0,
            "restored",
        )
        .await;
        node.add(&format!("--data-dir={source}.d --archive-to={source}.other"));
        node.start().await;
        assert!(encrypts(&node, &format!("{source}.other")).await, "{source}");
    }
    stop(&mut node).await;
    node.add("--archive-key-file=empty");
    node.start().await;
    assert!(!encrypts(&node, "zstd.other").await);
}

#[tokio::test]
async fn a_good_backup_does_not_expire_in_favour_of_damaged_ones() {
    let mut node = Node::new("http", &format!("{ARCHIVE} --backup-interval=1s --archive-retention=3"));
    node.start().await;
    archived(&node, put(&node, "kept").await).await;
    let mut known = files(&node, "archive/*/backups/*.db").await;
    let (good, mut damaged) = (known.last().unwrap().clone(), 0);
    let goes_on = eventually(async || {
        for file in files(&node, "archive/*/backups/*.db").await {
            if !known.contains(&file) {
                damage(&node, &file);
                known.push(file);
                damaged += 1;
            }
        }
        damaged >= 7
    });
    assert!(goes_on.await, "{}", node.log());
    node.kill().await;
    assert!(node.path(&good).exists(), "{good} has expired");
    assert!(node.log().contains("its checksum is wrong"), "{}", node.log());
    run(&node, "snapshot extract archive newest.db", 0, "has revision 2 ").await;
}

#[tokio::test]
async fn the_doctor_finds_a_damaged_segment_and_a_backup_follows() {
    let mut node = Node::new("http", &format!("{ARCHIVE} --archive-interval=2s"));
    node.start().await;
    assert!(node.logs(&["archived a backup"]).await, "{}", node.log());
    archived(&node, put(&node, "first").await).await;
    let segment = files(&node, "archive/*/changes/*-rev2.seg").await.remove(0);
    archived(&node, put(&node, "second").await).await;
    fail_doctor_until_a_backup(&node, &segment).await;
    run(&node, "snapshot extract archive newest.db", 0, "has revision 3 ").await;
}

#[tokio::test]
async fn damage_in_an_older_file_is_reported_after_a_restart_and_until_it_is_repaired() {
    let mut node = Node::new("http", &format!("{ARCHIVE} --archive-interval=1s"));
    node.start().await;
    assert!(node.logs(&["archived a backup"]).await, "{}", node.log());
    archived(&node, put(&node, "first").await).await;
    let segment = files(&node, "archive/*/changes/*-rev2.seg").await.remove(0);
    archived(&node, put(&node, "second").await).await;
    fail_doctor_until_a_backup(&node, &segment).await;
    let doctor = format!("doctor --endpoints={}", url(node.client_port));
    let is_warned = async |node: &Node, value| {
        archived(node, put(node, value).await).await;
        run(node, &doctor, 0, "archive").await.contains("its checksum is wrong")
    };
    stop(&mut node).await;
    node.start().await;
    assert!(is_warned(&node, "damaged").await);
    stop(&mut node).await;
    damage(&node, &segment);
    node.start().await;
    assert!(!is_warned(&node, "repaired").await);
}

#[tokio::test]
async fn a_leader_that_has_lost_the_destination_hands_over_and_an_outage_for_all_changes_nothing() {
    let (shared, mut nodes) = (tempfile::tempdir().unwrap(), cluster::<3>());
    // `archive` is replaced in one step, because an upload would create a directory if it were missing.
    let mount = format!("ln -s {} link; mv -T link archive", shared.path().display());
    for node in &mut nodes {
        node.add(&format!("{ARCHIVE} --heartbeat-interval=100 --election-timeout=1000"));
        shell(node, &mount).await;
    }
    start_all(&mut nodes).await;
    archived(&nodes[0], put(&nodes[0], "before").await).await;
    let mut leads = Vec::new();
    for node in &nodes {
        shell(node, "touch file; mv -T file archive").await;
        let status = node.client().status().await.unwrap();
        leads.push(status.leader == status.header.unwrap().member_id);
    }
    nodes.rotate_left(leads.iter().position(|leads| *leads).unwrap());
    // Longer than a leader waits for its destination and for a successor.
    tokio::time::sleep(Duration::from_secs(45)).await;
    assert!(nodes.iter().all(|node| !node.log().contains("transferring leadership")));
    shell(&nodes[1], &mount).await;
    archived(&nodes[1], put(&nodes[1], "during").await).await;

    // An unmounted volume leaves an empty directory, which takes writes.
    shell(&nodes[2], &mount).await;
    let problems = async || nodes[2].metrics().await.sum("fairlead_archive_problems");
    assert!(eventually(async || problems().await == 0.0).await);
    // The leader asks the voters what they reach every two seconds.
    tokio::time::sleep(Duration::from_secs(3)).await;
    shell(&nodes[1], "mkdir bare; ln -sfn bare archive").await;
    assert!(nodes[1].logs(&["another member has it"]).await, "{}", nodes[1].log());
    // Nor does a member fill it that is elected without the volume.
    shell(&nodes[0], "rm archive; mkdir archive").await;
    archived(&nodes[2], put(&nodes[2], "unmounted").await).await;
    let unmounted = nodes[0].client().status().await.unwrap().header.unwrap().member_id;
    nodes[2].client().move_leader(unmounted).await.unwrap();
    assert!(nodes[0].logs(&["another member has it"]).await, "{}", nodes[0].log());
    archived(&nodes[2], put(&nodes[2], "elected").await).await;
    for node in &nodes[..2] {
        assert_eq!(shell(node, "find archive/ -name record.json -o -name '*.db'").await, "");
    }
}

#[tokio::test]
async fn a_leader_that_has_lost_the_volume_waits_for_a_paused_voter() {
    let (shared, mut nodes) = (tempfile::tempdir().unwrap(), cluster::<3>());
    for node in &mut nodes {
        node.add(ARCHIVE);
        shell(node, &format!("ln -s {} archive", shared.path().display())).await;
    }
    start_all(&mut nodes).await;
    archived(&nodes[0], put(&nodes[0], "before").await).await;
    let status = nodes[2].client().status().await.unwrap();
    nodes.rotate_left(usize::from(status.leader == status.header.unwrap().member_id));
    let [first, second, holder] = &nodes;
    holder.signal(rustix::process::Signal::STOP);
    // Until the others have given up its connections.
    for node in [first, second] {
        assert!(eventually(async || node.metrics().await.sum("etcd_network_active_peers") == 1.0).await);
    }
    for node in [first, second] {
        shell(node, "mkdir bare; ln -sfn bare link; mv -T link archive").await;
    }
    for node in [first, second] {
        assert!(node.logs(&["lacks the record"]).await, "{}", node.log());
    }
    let refusals = || [first, second].map(|node| node.log().matches("another member has it").count());
    let before = refusals();
    assert!(eventually(async || refusals() != before).await);
    let revision = put(first, "unmounted").await;
    holder.signal(rustix::process::Signal::CONT);
    archived(holder, revision).await;
    for node in [first, second] {
        assert_eq!(shell(node, "find archive/ -name record.json -o -name '*.db'").await, "");
    }
}

/// Three members that have archived a write in `shared`. The first leads.
async fn sharing(shared: &std::path::Path) -> [Node; 3] {
    let mut nodes = cluster::<3>();
    for node in &mut nodes {
        node.add(&format!("{ARCHIVE} --heartbeat-interval=100 --election-timeout=2000"));
        shell(node, &format!("ln -s {} archive", shared.display())).await;
    }
    start_all(&mut nodes).await;
    archived(&nodes[0], put(&nodes[0], "before").await).await;
    let leader = leader(&nodes).await;
    nodes.swap(0, leader);
    nodes
}

#[tokio::test]
async fn files_from_an_earlier_time_without_the_volume_are_not_continued() {
    let shared = tempfile::tempdir().unwrap();
    let mut nodes = sharing(shared.path()).await;
    stop(&mut nodes[0]).await;
    // One directory has an old record, and the other only the uploads before its leader noticed.
    shell(&nodes[0], "cp -r archive/ old || test -d old; cp -r old stray; rm -r stray/*/record.json stray/*/backups")
        .await;
    nodes[0].start().await;
    for directory in ["stray", "old"] {
        stop(&mut nodes[0]).await;
        archived(&nodes[1], put(&nodes[1], "mounted").await).await;
        let list = format!("ln -sfn {directory} archive; find archive/ -name 'timeline*' -prune -exec ls -R {{}} +");
        let before = shell(&nodes[0], &list).await;
        // The doctor makes the others look at the record.
        run(&nodes[1], &format!("doctor --endpoints={}", url(nodes[1].client_port)), 1, "archive").await;
        nodes[0].start().await;
        let unmounted = nodes[0].client().status().await.unwrap().header.unwrap().member_id;
        let leader = leader(&nodes).await;
        nodes[leader].client().move_leader(unmounted).await.unwrap();
        assert!(nodes[0].logs(&["another member has it"]).await, "{directory}: {}", nodes[0].log());
        archived(&nodes[1], put(&nodes[1], "unmounted").await).await;
        let archived = |listing: &str| listing.lines().filter(|it| it.contains("-rev")).count();
        assert_eq!(archived(&shell(&nodes[0], &list).await), archived(&before), "{directory}");
    }
}

#[tokio::test]
async fn a_leader_that_reaches_the_destination_and_cannot_upload_hands_over() {
    // A leader in office fails at an upload, and a new one at its first listing.
    let hands_over = async |is_new: bool| {
        let (shared, changes) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let nodes = sharing(shared.path()).await;
        let failing = &nodes[usize::from(is_new)];
        for node in &nodes {
            shell(node, &format!("ln -s {} changes", changes.path().display())).await;
        }
        // The link leads each process to its own `changes`.
        nodes[0].signal(rustix::process::Signal::STOP);
        let relink = "t=$(echo archive/timeline*); mv $t/changes/* changes; rmdir $t/changes";
        shell(&nodes[0], &format!("{relink}; ln -s /proc/self/cwd/changes $t")).await;
        shell(failing, "rm changes; touch changes").await;
        nodes[0].signal(rustix::process::Signal::CONT);
        let id = failing.client().status().await.unwrap().header.unwrap().member_id;
        nodes[leader(&nodes).await].client().move_leader(id).await.unwrap();
        let revision = put(failing, "after").await;
        // A leader tries for 35 s.
        archived_within(Duration::from_secs(90), &nodes[2], revision).await;
    };
    tokio::join!(hands_over(false), hands_over(true));
}

#[tokio::test]
async fn a_time_is_refused_if_the_clock_was_set_forward_during_a_stop() {
    let library = shell(&Node::new("http", ""), "ls /usr/lib/*/faketime/libfaketimeMT.so.1").await;
    let mut node = Node::new("http", ARCHIVE);
    let variables = [("LD_PRELOAD", library.trim()), ("FAKETIME", "-1h"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
    node.environment.extend(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
    node.start().await;
    archived(&node, put(&node, "wanted").await).await;
    let time = shell(&node, "date -u +%FT%T.%3NZ").await;
    archived(&node, put(&node, "mistake").await).await;
    stop(&mut node).await;
    node.environment.clear();
    tokio::time::sleep(Duration::from_secs(1)).await;
    node.start().await;
    archived(&node, put(&node, "later").await).await;
    run(&node, &format!("snapshot extract archive point.db --to-time={time}"), 1, "--to-").await;
}

#[tokio::test]
async fn a_leader_without_an_archive_hands_over_to_a_member_with_one() {
    let mut nodes = cluster::<3>();
    nodes.iter_mut().for_each(|node| node.add("--heartbeat-interval=100 --election-timeout=1000"));
    nodes[0].add(ARCHIVE);
    nodes[1].add("--leader-priority=5");
    start_all(&mut nodes[1..]).await;
    nodes[0].start().await;
    archived(&nodes[0], put(&nodes[1], "value").await).await;
}

#[tokio::test]
async fn an_encrypted_backup_of_0_6_0_stays_encrypted_at_another_destination() {
    let (mut node, fixture) = (Node::new("http", ARCHIVE), crate::released::unpack("2220ecaf/encrypted"));
    let (from, member) = (fixture.path().display(), alone(&node));
    let restore = format!("etcd snapshot restore --key-file={from}/m1.key --data-dir=d {member}");
    shell(&node, &format!("cp $(ls {from}/m1.archive/*/backups/* | head -n 1) lone.db; {restore} lone.db")).await;
    node.start().await;
    assert!(encrypts(&node, "archive").await);
}
