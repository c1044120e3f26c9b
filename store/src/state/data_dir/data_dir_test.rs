//! Opening new, used and foreign data directories.

use super::*;

fn config(folder: &Path) -> Config {
    Config { data_dir: folder.join("data"), ..Config::default() }
}

fn made(config: &Config) -> Identity {
    let dir = DataDir::open(config, 7).expect("an empty folder is taken");
    fs::write(dir.log.join("segment"), "x").expect("writable");
    fs::create_dir_all(dir.state.join("gen")).expect("writable");
    dir.identity.clone()
}

#[test]
fn a_directory_keeps_its_identity() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let config = config(folder.path());
    let identity = made(&config);
    let again = DataDir::open(&config, 8).expect("its own directory");
    assert!(!again.fresh);
    assert_eq!((&again.identity, again.identity.incarnation), (&identity, 7));
}

#[test]
fn the_original_of_an_import_is_no_member() {
    let directory = tempfile::tempdir().expect("a directory");
    fs::create_dir(directory.path().join("member.etcd")).expect("writable");
    assert!(!has_member(directory.path()));
    fs::create_dir(directory.path().join("member.importing")).expect("writable");
    assert!(has_member(directory.path()));
}

fn member_of_three(folder: &Path, name: &str, port: u16, token: &str) -> Config {
    let cluster = "a=http://localhost:1,b=http://localhost:2,c=http://localhost:3";
    Config {
        name: name.into(),
        initial_cluster: crate::base::config::InitialCluster::parse(cluster).expect("valid"),
        initial_advertise_peer_urls: vec![crate::base::config::Url::localhost(port)],
        initial_cluster_token: token.into(),
        ..config(folder)
    }
}

#[test]
fn name_token_and_initial_cluster_count_only_at_founding() {
    let (lone, three) = (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    let restored = made(&config(lone.path()));
    let founding = member_of_three(three.path(), "a", 1, "new");
    let founded = made(&founding);
    for (later, identity) in [
        (Config { name: "m3".into(), ..config(lone.path()) }, &restored),
        (member_of_three(lone.path(), "c", 3, "etcd-cluster"), &restored),
        (member_of_three(three.path(), "a", 1, "old"), &founded),
        (member_of_three(three.path(), "renamed", 1, "new"), &founded),
    ] {
        assert_eq!(DataDir::open(&later, 8).expect("accepted").identity, *identity);
    }
    let later = member_of_three(three.path(), "a", 1, "old");
    assert_eq!(DataDir::open(&later, 8).expect("accepted").initial_ids(&later), initial_ids(&founding));
}

#[test]
fn directory_of_another_member_of_the_same_cluster_is_rejected() {
    let folder = tempfile::tempdir().expect("a directory");
    made(&member_of_three(folder.path(), "a", 1, "t"));
    let error = DataDir::open(&member_of_three(folder.path(), "b", 2, "t"), 8).err().expect("rejected");
    assert!(error.to_string().contains("belongs to member \"a\", not to \"b\""), "{error}");
}

#[test]
fn open_removes_snapshots_that_a_crash_interrupted() {
    let folder = tempfile::tempdir().expect("a directory");
    let config = config(folder.path());
    let first = DataDir::open(&config, 7).expect("opens");
    let (partial, other) = (first.snap.join("incoming-x7Gk2a"), first.snap.join("backup"));
    [&partial, &other].into_iter().for_each(|path| fs::write(path, "x").expect("writable"));
    assert!(DataDir::open(&config, 7).is_err() && partial.exists(), "a running member's file stays");
    drop(first);
    DataDir::open(&config, 7).expect("opens");
    assert!(!partial.exists() && other.exists());
}

#[test]
fn a_database_that_etcdutl_left_does_not_make_a_member_etcds() {
    let folder = tempfile::tempdir().expect("a directory");
    let config = config(folder.path());
    let DataDir { identity, snap, .. } = DataDir::open(&config, 7).expect("opens");
    fs::write(snap.join("db"), "").expect("writable");
    assert_eq!(DataDir::open(&config, 8).expect("opens").identity, identity);
    fs::remove_file(config.data_dir.join("member/IDENTITY")).expect("removable");
    let error = DataDir::open(&config, 8).err().expect("rejected");
    assert!(error.to_string().contains("contains an etcd member"), "{error}");
}

#[test]
fn what_is_not_this_members_is_refused_with_the_reason() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let own = config(folder.path());
    made(&own);
    let refused = |config: &Config| match DataDir::open(config, 9) {
        Ok(_) => panic!("accepted"),
        Err(error) => error.to_string(),
    };
    let held = DataDir::open(&own, 9).expect("its own directory");
    assert!(refused(&own).contains("it is locked by another process"));
    fs::remove_file(held.log.join("segment")).expect("removable");
    drop(held);
    assert!(refused(&own).contains("raft log is missing"));
    let etcd = config(&folder.path().join("etcd"));
    fs::create_dir_all(etcd.data_dir.join("member/wal")).expect("writable");
    assert!(refused(&etcd).contains("contains an etcd member"));
}
