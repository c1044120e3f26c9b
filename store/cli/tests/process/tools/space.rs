//! Requests and compactions that need more memory or disk than a member has.

use fairlead_etcd_client::kv;
use fairlead_proto::etcd::etcdserverpb as pb;
use pb::request_op::Request;
use rand::{Rng as _, SeedableRng as _};
use tokio::process::Command;

use super::{channel, etcdctl, eventually, shell, stop, strace, url};
use crate::node::Node;
use crate::settings::program;

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// Puts 100 keys of the `batch` with random values of 8 kB.
pub(super) async fn put_batch(node: &Node, batch: u64) -> Result<pb::TxnResponse, fairlead_etcd_client::Error> {
    let mut rng = rand::rngs::StdRng::seed_from_u64(batch);
    let put = |at| {
        let mut value = vec![0; 8000];
        rng.fill_bytes(&mut value);
        op(Request::RequestPut(kv::put(format!("k/{batch:03}/{at}"), value)))
    };
    node.client().txn(pb::TxnRequest { success: (0..100).map(put).collect(), ..Default::default() }).await
}

async fn compact(node: &Node) {
    let revision = node.client().status().await.unwrap().header.unwrap().revision;
    node.client().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
}

/// Starts `node` in a mount namespace in which `small` is a disk of `megabytes`. `false`: that is not possible here.
async fn start_with_small_disk(node: &mut Node, megabytes: u32) -> bool {
    let unshare = ["--mount", "--propagation=private", "--map-root-user"];
    if !Command::new("unshare").args(unshare).arg("true").status().await.is_ok_and(|it| it.success()) {
        fairlead_dev::skip!("no mount namespace can be created here");
        return false;
    }
    let script = format!(r#"mkdir small; mount -t tmpfs -o size={megabytes}m tmpfs small; exec "$0" store "$@""#);
    node.launch_with(Command::new("unshare").args(unshare).args(["sh", "-ec", &script]).arg(program())).await;
    node.ready().await;
    true
}

#[tokio::test]
async fn a_transaction_that_reads_all_keys_many_times_is_refused() {
    let mut node = Node::new("http", "--unsafe-no-fsync");
    node.start().await;
    for batch in 0..3 {
        put_batch(&node, batch).await.unwrap();
    }
    let (client, list) = (node.client(), op(Request::RequestRange(kv::prefix("k/"))));
    let txn = |success| pb::TxnRequest { success, ..Default::default() };
    assert_eq!(client.txn(txn(vec![list.clone(); 3])).await.unwrap().responses.len(), 3);
    let nested = op(Request::RequestTxn(txn(vec![list.clone(); 60])));
    let writing = [vec![list.clone(); 100], vec![op(Request::RequestPut(kv::put("written", "")))]].concat();
    for success in [vec![list; 100], vec![nested], writing] {
        let refusal = client.txn(txn(success)).await.map(drop).unwrap_err();
        assert!(refusal.message().contains("return more than 16 MiB"), "{refusal}");
    }
    assert_eq!(client.range(kv::key("written")).await.unwrap().count, 1);
}

#[tokio::test]
async fn a_large_list_is_recorded_when_its_last_value_has_been_read() {
    let mut node = Node::new("http", "--data-dir=d --unsafe-no-fsync");
    node.start().await;
    for batch in 0..6 {
        put_batch(&node, batch).await.unwrap();
    }
    compact(&node).await;
    stop(&mut node).await;
    node.start().await;
    // An error shows without a clock how far the read had come.
    shell(
        &node,
        r#"for table in $(find d -name '*.sst' -size +3M); do
        echo damage | dd of=$table bs=1M seek=3 conv=notrunc status=none; done"#,
    )
    .await;
    let mut client = pb::kv_client::KvClient::new(channel(&node).await).max_decoding_message_size(usize::MAX);
    client.range(kv::prefix("k/")).await.map(drop).unwrap_err();
    let recorded = async |success| {
        node.metrics().await.sum_where("etcd_server_range_duration_seconds_count", &[("success", success)])
    };
    assert!(eventually(async || recorded("true").await + recorded("false").await > 0.0).await);
    assert_eq!((recorded("true").await, recorded("false").await), (0.0, 1.0));
}

#[tokio::test]
async fn a_large_value_in_a_list_does_not_make_the_member_hold_the_small_ones_twice() {
    const KEYS: usize = 30_000;
    const LARGE: usize = 1_500;
    let (mut node, key) = (Node::new("http", "--unsafe-no-fsync --max-txn-ops=1000"), |at| format!("k/{at:05}"));
    node.start().await;
    let put = |at| op(Request::RequestPut(kv::put(key(at), vec![7; if at == LARGE { 2000 } else { 1000 }])));
    for first in (0..KEYS).step_by(1000) {
        let success = (first..first + 1000).map(put).collect();
        node.client().txn(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    }
    compact(&node).await;
    let mut peak_kilobytes = async |first| {
        stop(&mut node).await;
        node.start().await;
        let peak = format!("awk '/^VmHWM/ {{ print $2 }}' /proc/{}/status", node.pid());
        let mut client = pb::kv_client::KvClient::new(channel(&node).await).max_decoding_message_size(usize::MAX);
        let list = client.range(pb::RangeRequest { key: key(first).into(), ..kv::prefix("k/") }).await.unwrap();
        assert_eq!(list.get_ref().kvs.len(), KEYS - first);
        shell(&node, &peak).await.trim().parse::<usize>().unwrap()
    };
    let (with, without) = (peak_kilobytes(0).await, peak_kilobytes(LARGE + 1).await);
    assert!(with < without + KEYS / 2, "{with} kB with the large value, and {without} kB without it");
}

#[tokio::test]
async fn a_compaction_frees_its_space_while_a_defragment_runs() {
    let mut node = Node::new("http", "--data-dir=d --unsafe-no-fsync");
    node.start().await;
    // A defragment rewrites only values that shrink. These do by half.
    let mut rng = rand::rngs::StdRng::seed_from_u64(0);
    for key in 0..300 {
        let mut value = vec![0; 8000];
        rng.fill_bytes(&mut value);
        value.iter_mut().for_each(|byte| *byte &= 0x0f);
        node.client().put(kv::put(format!("large/{key}"), value)).await.unwrap();
    }
    compact(&node).await;
    // A stop writes them to a table, but may come before their history is freed.
    stop(&mut node).await;
    node.start().await;
    node.client().put(kv::put("small", "")).await.unwrap();
    compact(&node).await;
    let defragment = format!("defrag --endpoints={}", url(node.client_port));
    let rewrites = || node.log().matches("the rewrite of the large values has ended").count();
    let find = async |rest| shell(&node, &format!(r#"find "$PWD/d" -ignore_readdir_race -name '*.sst' {rest}"#)).await;
    let megabytes = async || find(r"-printf '%s\n'").await.lines().flat_map(str::parse::<u64>).sum::<u64>() >> 20;
    etcdctl(&defragment).await;
    assert!(eventually(async || rewrites() == 1 && megabytes().await < 2).await, "{}", node.log());
    let large_values = find("-size +1000k -printf '-P %p '").await;
    while megabytes().await < 15 {
        put_batch(&node, 9).await.unwrap();
    }

    // The rewrite lasts for as long as RocksDB's compactions cannot read the large values.
    let threads = format!("grep -l rocksdb:low /proc/{}/task/*/comm | cut -d/ -f5 | sed 's/^/-p /'", node.pid());
    let threads = shell(&node, &threads).await;
    let hold = format!("{threads} {large_values} -e trace=pread64 -e inject=pread64:delay_enter=600s");
    let Some(_strace) = strace(&node, &hold).await else { return };
    etcdctl(&defragment).await;
    assert!(eventually(async || shell(&node, "cat strace").await.contains("pread64")).await, "{hold}");
    compact(&node).await;
    assert!(eventually(async || megabytes().await < 10).await, "{} MiB", megabytes().await);
    assert_eq!(rewrites(), 1);
}

#[tokio::test]
async fn deleting_and_compacting_is_a_way_out_of_a_full_disk() {
    let mut node = Node::new("http", "--data-dir=small/d --wal-dir=log --unsafe-no-fsync");
    if !start_with_small_disk(&mut node, 300).await {
        return;
    }
    let (client, mut batches) = (node.client(), 0);
    while put_batch(&node, batches).await.is_ok() {
        batches += 1;
        // Limits the rate: a member looks at its disk once a second, and the reserve must last that long.
        tokio::time::sleep(std::time::Duration::from_millis(30)).await;
    }
    assert!(batches > 200, "{batches}");
    // The oldest values stay, so they have to be copied before anything is freed.
    client.delete_range(kv::delete_prefix("k/1")).await.unwrap();
    compact(&node).await;
    assert!(eventually(async || put_batch(&node, batches).await.is_ok()).await, "{}", node.log());
    let kept = client.range(kv::prefix("k/001/")).await.unwrap();
    assert!(kept.count == 100 && kept.kvs.iter().all(|kv| kv.value.len() == 8000));
}

#[tokio::test]
async fn a_small_disk_of_the_log_does_not_keep_backups_from_the_archive() {
    let flags =
        "--data-dir=d --wal-dir=small/log --log-segment-bytes=1MiB --snapshot-count=5 --snapshot-catchup-entries=1";
    let mut node = Node::new("http", &format!("{flags} --unsafe-no-fsync --archive-to=archive --backup-interval=2s"));
    if !start_with_small_disk(&mut node, 60).await {
        return;
    }
    let mut revision = 0;
    for batch in 0..40 {
        revision = put_batch(&node, batch).await.unwrap().header.unwrap().revision;
    }
    // A backup's checksum has the same name, and is written first.
    let has_backup = async || shell(&node, "ls archive/*/backups || true").await.contains(&format!("rev{revision}.db"));
    assert!(eventually(has_backup).await, "{}", node.log());
}
