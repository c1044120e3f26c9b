//! Fail-over: the longest time in which no put succeeds while the leader is killed, paused or cut off for five seconds.
//!
//! `make test-all` does each fault once, on ours, and asserts what must hold whatever the machine's speed: writes go on while
//! the fault lasts (a majority is whole), and every acknowledged put is there afterwards. `make proof` does five
//! runs of each beside a real etcd and prints the gaps.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use fairlead_chaos_tests::cluster::process::{Cluster, Config, Target};
use fairlead_chaos_tests::traffic::writers::{Acknowledged, Writers};
use fairlead_proto::etcd::etcdserverpb::RangeRequest;
use fairlead_proto::etcd::etcdserverpb::kv_client::KvClient;
use tonic::Code;
use tonic::transport::Endpoint;

use crate::settings::is_proof;

/// How long a fault lasts.
const FAULT: Duration = Duration::from_secs(5);

/// Quiet time before a fault and after it.
const QUIET: Duration = Duration::from_secs(2);

/// In `make proof`, puts must succeed again within this time: an election begins after 1 s, and two may be needed.
const LED_AGAIN_WITHIN: Duration = Duration::from_secs(4);

/// How long to wait for a leader, for a put during a fault, and for a read after it.
const PATIENCE: Duration = Duration::from_secs(30);

const WRITERS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill,
    Pause,
    Partition,
    Deafen,
    Mute,
}

const FAULTS: [Fault; 5] = [Fault::Kill, Fault::Pause, Fault::Partition, Fault::Deafen, Fault::Mute];

struct Gaps {
    during: Duration,
    after: Duration,
}

/// Waits until more puts are acknowledged than can be in flight now.
async fn writes_go_on(writers: &Writers, fault: Fault) -> anyhow::Result<()> {
    let (in_flight, deadline) = (writers.acknowledged() + WRITERS, Instant::now() + PATIENCE);
    while writers.acknowledged() <= in_flight {
        anyhow::ensure!(Instant::now() < deadline, "{fault:?}: puts do not succeed while the fault lasts");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

async fn inflict(cluster: &Cluster, leader: &str, fault: Fault) -> anyhow::Result<()> {
    let member = cluster.member(leader)?;
    match fault {
        Fault::Kill => member.kill_now()?,
        Fault::Pause => member.pause()?,
        Fault::Partition => cluster.partition(&[&[leader]])?,
        Fault::Deafen => cluster.deafen(leader)?,
        Fault::Mute => cluster.mute(leader)?,
    }
    Ok(())
}

async fn undo(cluster: &Cluster, leader: &str, fault: Fault) -> anyhow::Result<()> {
    match fault {
        Fault::Kill => cluster.member(leader)?.spawn()?,
        Fault::Pause => cluster.member(leader)?.resume()?,
        Fault::Partition | Fault::Deafen | Fault::Mute => cluster.heal(),
    }
    Ok(())
}

/// All keys under `prefix`, with the revision of each.
async fn stored(url: &str, prefix: &str) -> anyhow::Result<BTreeMap<String, i64>> {
    let channel = Endpoint::from_shared(url.to_owned())?.connect().await?;
    let mut kv = KvClient::new(channel).max_decoding_message_size(1 << 30);
    let end = format!("{prefix}0");
    let request = RangeRequest { key: format!("{prefix}/").into(), range_end: end.into(), ..Default::default() };
    let deadline = Instant::now() + PATIENCE;
    let answer = loop {
        match kv.range(request.clone()).await {
            Ok(answer) => break answer.into_inner(),
            // etcd refuses reads that were under way when another began to lead.
            Err(status) if status.code() == Code::Unavailable && Instant::now() < deadline => {}
            Err(status) => return Err(status.into()),
        }
    };
    Ok(answer.kvs.into_iter().map(|kv| (String::from_utf8_lossy(&kv.key).into_owned(), kv.mod_revision)).collect())
}

fn assert_nothing_lost(acknowledged: &[Acknowledged], stored: &BTreeMap<String, i64>, what: &str) {
    for put in acknowledged {
        assert_eq!(stored.get(&put.key), Some(&put.revision), "{what}: acknowledged {} is not as it was", put.key);
    }
}

async fn one_run(cluster: &Cluster, fault: Fault, run: usize) -> anyhow::Result<Gaps> {
    let prefix = format!("{fault:?}{run}");
    let writers = Writers::start(&prefix, WRITERS, &cluster.client_urls())?;
    tokio::time::sleep(QUIET).await;
    let leader = cluster.wait_leader(PATIENCE).await?;
    let begun = Instant::now();
    inflict(cluster, &leader, fault).await?;
    tokio::time::sleep(FAULT).await;
    if !is_proof() {
        writes_go_on(&writers, fault).await?;
    }
    let healed = Instant::now();
    undo(cluster, &leader, fault).await?;
    tokio::time::sleep(QUIET).await;
    let end = Instant::now();
    let seen = writers.stop().await;
    let during = seen.longest_gap(begun, healed);
    if fault == Fault::Kill {
        cluster.member(&leader)?.ready().await?;
    }
    let url = cluster.member(&leader)?.client_url();
    assert_nothing_lost(&seen.acknowledged, &stored(&url, &prefix).await?, &format!("{fault:?} run {run}"));
    Ok(Gaps { during, after: seen.longest_gap(healed, end) })
}

fn median(mut gaps: Vec<Duration>) -> Duration {
    gaps.sort_unstable();
    gaps[gaps.len() / 2]
}

async fn gaps_of(name: &str, target: Target, runs: usize) -> anyhow::Result<()> {
    let cluster = Cluster::start(Config::new(target)).await?;
    for fault in FAULTS {
        let (mut during, mut after) = (Vec::new(), Vec::new());
        for run in 0..runs {
            let gaps = one_run(&cluster, fault, run).await?;
            // etcd is measured, not judged.
            if is_proof() && name != "etcd" {
                assert!(gaps.during < LED_AGAIN_WITHIN, "{fault:?}: no put succeeded for {:?}", gaps.during);
            }
            during.push(gaps.during);
            after.push(gaps.after);
        }
        let (most, after_most) = (during.iter().max().copied(), after.iter().max().copied());
        println!(
            "failover {name:9} {fault:10?} gap median {:>7.1?} max {:>7.1?}   after heal median {:>7.1?} max {:>7.1?}",
            median(during),
            most.unwrap_or_default(),
            median(after),
            after_most.unwrap_or_default()
        );
    }
    Ok(cluster.shutdown().await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_go_on_when_the_leader_is_killed_paused_or_cut_off() -> anyhow::Result<()> {
    if is_proof() {
        gaps_of("etcd", Target::etcd()?, 5).await?;
        gaps_of("fairlead", crate::settings::ours(), 5).await
    } else {
        gaps_of("fairlead", crate::settings::ours(), 1).await
    }
}
