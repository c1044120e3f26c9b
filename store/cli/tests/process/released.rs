//! Data directories and backups that a released binary wrote open whole. `fixtures/generate.py` creates the fixtures.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use fairlead_etcd_client::{self as etcd, Update};
use fairlead_proto::etcd::{etcdserverpb as pb, mvccpb};
use fairlead_store::storage::engine::rocks::{self, RocksEngine};
use fairlead_store::storage::engine::{Engine as _, Family, schema};
use fairlead_test_support::member::{Member, free_ports};
use serde::Deserialize;
use tempfile::TempDir;

/// Relative to the crate, where cargo runs its tests.
const FIXTURES: &str = "tests/fixtures";

pub(crate) const RELEASES: [&str; 6] = ["469ad0c", "993ad326", "c4f97095", "b2f8f472", "fcb3491a", "2220ecaf"];

/// A longer value that repeats one byte is written as `BYTE*LENGTH`.
const SPELLED_BYTES_MAX: usize = 192;

/// What the released binary served.
#[derive(Deserialize)]
pub(crate) struct Expected {
    /// The flags of each member, without client URLs.
    #[serde(default)]
    pub(crate) flags: Vec<Vec<String>>,
    #[serde(default)]
    pub(crate) members: Vec<String>,
    pub(crate) state: State,
    /// For an archive: all keys at some revisions that were compacted later.
    #[serde(default)]
    pub(crate) compacted_keys: BTreeMap<i64, Vec<String>>,
    /// For an archive: the lines of `snapshot changes`.
    #[serde(default)]
    pub(crate) changes: Vec<String>,
}

#[derive(Debug, PartialEq, Deserialize)]
pub(crate) struct State {
    pub(crate) revision: i64,
    compact_revision: i64,
    hash: u32,
    /// All keys at each revision that is not compacted.
    pub(crate) keys: BTreeMap<i64, Vec<String>>,
    events: Vec<String>,
    pub(crate) leases: Vec<String>,
}

/// A new directory with the files of a fixture, such as `469ad0c/stopped`.
pub(crate) fn unpack(name: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(format!("{FIXTURES}/{name}.tar.gz")).arg("-C").arg(directory.path());
    assert!(tar.status().unwrap().success());
    directory
}

pub(crate) fn expected(name: &str) -> Expected {
    serde_json::from_slice(&std::fs::read(format!("{FIXTURES}/{name}.json")).unwrap()).unwrap()
}

/// Starts a member on a free client port; does not wait until it is ready.
pub(crate) fn start(directory: &Path, flags: &[impl ToString]) -> (Member, etcd::Client) {
    let url = format!("http://127.0.0.1:{}", free_ports().0);
    let urls = [format!("--listen-client-urls={url}"), format!("--advertise-client-urls={url}")];
    let flags: Vec<String> = flags.iter().map(ToString::to_string).chain(urls).collect();
    (Member::start(directory, &flags, &[]), etcd::Client::connect([url], etcd::Options::default()).unwrap())
}

fn shown(kv: &mvccpb::KeyValue) -> String {
    let key = kv.key.escape_ascii();
    let value = match &kv.value[..] {
        [first, rest @ ..] if kv.value.len() > SPELLED_BYTES_MAX && rest.iter().all(|byte| byte == first) => {
            format!("{}*{}", first.escape_ascii(), kv.value.len())
        }
        value => value.escape_ascii().to_string(),
    };
    let (created, modified) = (kv.create_revision, kv.mod_revision);
    format!("{key}={value} created {created} modified {modified} version {} lease {:x}", kv.version, kv.lease)
}

pub(crate) async fn keys(client: &etcd::Client, revision: i64) -> Result<Vec<String>, etcd::Error> {
    Ok(client.range(pb::RangeRequest { revision, ..etcd::kv::prefix("/") }).await?.kvs.iter().map(shown).collect())
}

pub(crate) async fn events(client: &etcd::Client, first: i64, last: i64) -> Result<Vec<String>, etcd::Error> {
    let mut watch = client.watch(etcd::kv::watch_prefix("/").from(first));
    let mut found = Vec::new();
    while watch.next_revision() <= last {
        let update = tokio::time::timeout(Duration::from_secs(60), watch.next()).await.expect("events arrive")?;
        let Update::Events { events, .. } = update else { continue };
        for event in events {
            let kind = event.r#type().as_str_name().to_lowercase();
            found.push(format!("{kind} {}", shown(&event.kv.unwrap())));
        }
    }
    Ok(found)
}

pub(crate) async fn leases(client: &etcd::Client) -> Vec<String> {
    let mut found = Vec::new();
    for lease in client.leases().await.unwrap().leases {
        let mut lease = client.lease_time_to_live(lease.id, true).await.unwrap();
        lease.keys.sort();
        let keys = lease.keys.iter().map(|key| key.escape_ascii().to_string());
        let words: Vec<String> = [format!("{:x} {}", lease.id, lease.granted_ttl)].into_iter().chain(keys).collect();
        found.push(words.join(" "));
    }
    found.sort();
    found
}

/// The store's revision, or the one before its jump if nothing has changed since.
pub(crate) async fn revision_before_jump(client: &etcd::Client, compact_revision: i64) -> i64 {
    let newest = client.range(etcd::kv::key("/")).await.unwrap().header.unwrap().revision;
    let (mut low, mut high) = (compact_revision.max(1), newest - 1);
    if low > high || keys(client, high).await.is_ok() {
        return newest;
    }
    while low + 1 < high {
        let middle = low.midpoint(high);
        if keys(client, middle).await.is_ok() { low = middle } else { high = middle }
    }
    assert_eq!(keys(client, low).await.unwrap(), keys(client, newest).await.unwrap());
    low
}

pub(crate) async fn state(client: &etcd::Client) -> State {
    client.range(etcd::kv::key("/")).await.unwrap();
    let pb::HashKvResponse { hash, compact_revision, .. } = client.hash_kv(0).await.unwrap();
    let revision = revision_before_jump(client, compact_revision).await;
    let mut by_revision = BTreeMap::new();
    for at in compact_revision..=revision {
        by_revision.insert(at, keys(client, at).await.unwrap());
    }
    let events = events(client, compact_revision, revision).await.unwrap();
    State { revision, compact_revision, hash, keys: by_revision, events, leases: leases(client).await }
}

/// Starts all members of a fixture, compares what each serves, then writes and compacts.
async fn assert_fixture_opens_whole(name: &str) {
    let (directory, expected) = (unpack(name), expected(name));
    let mut members: Vec<_> = expected.flags.iter().map(|flags| start(directory.path(), flags)).collect();
    for (member, _) in &mut members {
        member.logged("ready to serve client requests").await;
    }
    for (_, client) in &members {
        assert_eq!(state(client).await, expected.state);
        let listed = client.member_list(true).await.unwrap().members.into_iter();
        let mut listed: Vec<_> =
            listed.map(|it| format!("{:x} {} {}", it.id, it.name, it.peer_ur_ls.join(" "))).collect();
        listed.sort();
        assert_eq!(listed, expected.members);
    }
    let client = &members[0].1;
    let revision = client.put(etcd::kv::put("/e", "new")).await.unwrap().header.unwrap().revision;
    assert_eq!(revision, expected.state.revision + 1);
    client.compact(pb::CompactionRequest { revision: revision - 1, physical: true }).await.unwrap();
    assert_eq!(keys(client, revision - 1).await.unwrap(), expected.state.keys[&(revision - 1)]);
}

async fn assert_opens_whole(name: &str) {
    for release in RELEASES {
        assert_fixture_opens_whole(&format!("{release}/{name}")).await;
    }
}

#[test]
fn fixtures_since_0_4_0_have_their_formats() {
    for (release, format, cluster_version) in [("b2f8f472", 3, 6_u32), ("fcb3491a", 3, 8), ("2220ecaf", 4, 9)] {
        for name in ["stopped", "killed", "cluster", "scheduled", "archive"] {
            let directory = unpack(&format!("{release}/{name}"));
            let state = directory.path().join("m1.etcd/member/state/gen-0000000001");
            let engine = RocksEngine::open(&state, &rocks::Config::default()).unwrap();
            let meta = |key: &[u8]| engine.get(Family::Meta, key).unwrap();
            assert_eq!(meta(schema::META_FORMAT).unwrap(), format!("fairlead state {format}"), "{release}/{name}");
            assert_eq!(meta(b"cluster-version").unwrap()[..], cluster_version.to_be_bytes(), "{release}/{name}");
            assert!(meta(b"lineage").is_some(), "{release}/{name}");
            assert_eq!(meta(b"archive").is_some(), name == "archive" && cluster_version >= 8, "{release}/{name}");
        }
    }
}

#[tokio::test]
async fn directory_of_a_stopped_member_opens_whole() {
    assert_opens_whole("stopped").await;
}

#[tokio::test]
async fn directory_of_a_killed_member_opens_whole_by_replaying_its_log() {
    assert_opens_whole("killed").await;
}

#[tokio::test]
async fn directories_of_three_killed_members_open_whole() {
    assert_opens_whole("cluster").await;
}

#[tokio::test]
async fn directory_with_auth_opens_whole_and_its_scheduled_backups_are_kept() {
    // Retention never deletes the backups of 0.2.0. Those of later releases count towards it.
    assert_auth_and_backups_open("993ad326/scheduled", true).await;
    assert_auth_and_backups_open("c4f97095/scheduled", false).await;
    assert_auth_and_backups_open("b2f8f472/scheduled", false).await;
    assert_auth_and_backups_open("fcb3491a/scheduled", false).await;
    assert_auth_and_backups_open("2220ecaf/scheduled", false).await;
}

async fn assert_auth_and_backups_open(name: &str, is_exempt: bool) {
    let (directory, mut expected) = (unpack(name), expected(name));
    let files = std::fs::read_dir(directory.path().join("m1.backups")).unwrap().map(|entry| entry.unwrap().path());
    let backups: Vec<_> = files.filter(|path| path.extension().is_some_and(|it| it == "db")).collect();
    assert!(backups.len() >= 2);
    let assert_backups_open = || {
        for backup in &backups {
            let status = super::restore::snapshot(directory.path(), &format!("status {}", backup.display())).unwrap();
            assert_eq!(status.split(", ").nth(1), Some(&*expected.state.revision.to_string()));
        }
    };
    assert_backups_open();
    expected.flags[0]
        .extend(["--backup-dir=m1.backups", "--backup-interval=1s", "--backup-retention=1"].map(String::from));
    let (mut member, client) = start(directory.path(), &expected.flags[0]);
    member.logged("deleted an old backup").await;
    assert!(keys(&client, 0).await.unwrap_err().to_string().contains("user name is empty"));
    assert_eq!(state(&client.with_credentials(etcd::Credentials::new("root", "secret"))).await, expected.state);
    if is_exempt {
        assert_backups_open();
    }
}
