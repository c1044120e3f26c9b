//! Values in zstd, and the switch to it, which the start of a lone member on an earlier release's directory makes.

use std::process::Stdio;
use std::time::Duration;

use fairlead_etcd_client::kv;
use fairlead_proto::etcd::etcdserverpb::CompactionRequest;
use fairlead_store::storage::engine::rocks::RocksEngine;
use fairlead_store::storage::engine::{Engine as _, Family, schema};
use fairlead_test_support::member::free_ports;
use fairlead_test_support::wait::eventually;

use super::released::{expected, start, state, unpack};

#[tokio::test]
async fn a_crash_at_each_step_of_the_switch_loses_nothing() {
    for step in ["compression::allowed", "compression::on"] {
        let (directory, expected) = (unpack("fcb3491a/killed"), expected("fcb3491a/killed"));
        let url = format!("http://127.0.0.1:{}", free_ports().0);
        let mut command = tokio::process::Command::new(crate::PROGRAM);
        command.arg("store").args(&expected.flags[0]).current_dir(directory.path());
        command.args([format!("--listen-client-urls={url}"), format!("--advertise-client-urls={url}")]);
        command.env("GOFAIL_FAILPOINTS", format!("{step}=panic")).stderr(Stdio::piped()).kill_on_drop(true);
        let crashed = tokio::time::timeout(Duration::from_secs(60), command.output()).await.expect(step).unwrap();
        let log = String::from_utf8_lossy(&crashed.stderr);
        assert!(!crashed.status.success() && log.contains(step), "{log}");

        let engine =
            RocksEngine::open_read_only(&directory.path().join("m1.etcd/member/state/gen-0000000001")).unwrap();
        assert_eq!(engine.get(Family::Meta, schema::META_FORMAT).unwrap().unwrap(), "fairlead state 4", "{step}");
        let (mut member, client) = start(directory.path(), &expected.flags[0]);
        member.logged("ready to serve client requests").await;
        assert_eq!(state(&client).await, expected.state, "{step}");
    }
}

#[tokio::test]
async fn a_list_of_compressed_values_arrives_whole() {
    let directory = tempfile::tempdir().unwrap();
    let peer = format!("--listen-peer-urls=http://127.0.0.1:{}", free_ports().1);
    let (mut member, client) = start(directory.path(), &[peer.as_str(), "--data-dir=data"]);
    member.logged("ready to serve client requests").await;
    let shared: Vec<u8> = rand::random_iter().take(6_000).collect();
    let expected: Vec<_> =
        (0..600_u32).map(|n| (format!("/{n:03}"), [&shared, &n.to_be_bytes()[..]].concat())).collect();
    for (key, value) in expected.clone() {
        client.put(kv::put(key, value)).await.unwrap();
    }
    client.compact(CompactionRequest { revision: 601, physical: true }).await.unwrap();
    let tables = || {
        let files = directory.path().join("data/member/state/gen-0000000001").read_dir().unwrap().flatten();
        let tables = files.filter(|file| file.path().extension().is_some_and(|it| it == "sst"));
        tables.map(|file| file.metadata().map_or(0, |it| it.len())).sum::<u64>()
    };
    assert!(eventually(async || tables() < 500_000).await, "3.6 MB of values take {} bytes", tables());
    let listed = client.range(kv::prefix("/")).await.unwrap();
    let expected = expected.iter().map(|(key, value)| (key.as_bytes(), &value[..]));
    assert!(listed.kvs.iter().map(|kv| (&kv.key[..], &kv.value[..])).eq(expected));
}
