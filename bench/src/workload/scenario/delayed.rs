//! Three members with a delay between them. Clients reach the members directly.

use std::io;
use std::slice;
use std::thread;
use std::time::{Duration, Instant};

use fairlead_chaos_tests::cluster::process::{Cluster, Config};
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_task::SpawnBoxed as _;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::Status;

use super::relay::Relay;
use super::{Kv, Steps, bulk, client, expect_keys, put};
use crate::Error;
use crate::closed_loop::{Window, drive};
use crate::connect::kvs;
use crate::latency::Latencies;
use crate::sample::Sample;
use crate::target::Running;
use crate::values::{Random, value};
use crate::workload::fill::{VALUE_BYTES, key};
use crate::workload::put::Putter;

/// Each way.
const DELAY: Duration = Duration::from_millis(5);
const ARRIVALS_PER_SECOND: f64 = 400.0;
const CLIENTS: usize = 32;
const SET: &str = "delay";
const KEYS: u64 = 1_000;

/// Starts three members, each of which advertises a relay as its peer URL.
pub(super) async fn start(config: Config) -> Result<(Cluster, Vec<Relay>), Error> {
    let cluster = Cluster::prepare(Config { members: 3, ..config }).await?;
    let (mut relays, mut peers) = (Vec::new(), Vec::new());
    for member in cluster.members() {
        let failed = |error: io::Error| Error::Unable(format!("start a relay for {}: {error}", member.name()));
        let upstream = member.peer_url().trim_start_matches("http://").parse().expect("the harness uses addresses");
        let relay = Relay::start(upstream, DELAY).await.map_err(failed)?;
        peers.push(format!("{}=http://{}", member.name(), relay.address));
        relays.push(relay);
    }
    let initial = format!("--initial-cluster={}", peers.join(","));
    for (member, relay) in cluster.members().iter().zip(&relays) {
        member.spawn_with(&[&initial, &format!("--initial-advertise-peer-urls=http://{}", relay.address)])?;
    }
    for member in cluster.members() {
        member.ready().await?;
    }
    Ok((cluster, relays))
}

pub(super) async fn run(running: &Running, steps: &mut Steps) -> Result<(), Error> {
    let (window, mut random) = (steps.settings.window(), Random::new(1));
    bulk(&mut client(running).await?, KEYS, &mut |at| put(key(SET, at), value(&mut random, VALUE_BYTES))).await?;
    for (role, url) in [("leader", &running.endpoints[0]), ("follower", running.follower()?)] {
        let urls = slice::from_ref(url);
        steps.optional(&format!("delay-put-{role}"), Box::pin(open_loop(urls, true, window))).await;
        steps.optional(&format!("delay-get-{role}"), Box::pin(open_loop(urls, false, window))).await;
        let closed = async {
            let seen = drive(running, Putter::many(urls, CLIENTS).await?, window).await?;
            Ok(past_the_relays(seen.sample(), seen.latencies(0)))
        };
        steps.optional(&format!("delay-put-32-{role}"), Box::pin(closed)).await;
    }
    Ok(())
}

/// Marks puts that were faster than a round trip between members as invalid.
fn past_the_relays(mut sample: Sample, latencies: &Latencies) -> Sample {
    if let Some(least) = latencies.shortest().filter(|least| *least < DELAY * 2) {
        sample.refuse(|| format!("a put took {least:?}, less than a round trip between members"));
    }
    sample
}

/// Requests arrive as a Poisson process, the same for all targets, and are timed from when they were due.
async fn open_loop(urls: &[String], is_put: bool, window: Window) -> Result<Sample, Error> {
    let (kv, mut random) = (kvs(urls, 1).await?.remove(0), Random::new(2));
    let from = Instant::now() + window.warm;
    let (sender, mut arrivals) = mpsc::channel(1_024);
    // A thread, since tokio's timers are late by about a millisecond.
    let clock = fairlead_task::spawn_blocking(move || {
        let (mut due, mut random) = (Instant::now(), Random::new(3));
        while due < from + window.length {
            let uniform = (random.below(1 << 32) + 1) as f64 / (1_u64 << 32) as f64;
            due += Duration::from_secs_f64(-uniform.ln() / ARRIVALS_PER_SECOND);
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if sender.blocking_send(due).is_err() {
                break;
            }
        }
    });
    let mut requests = JoinSet::new();
    while let Some(due) = arrivals.recv().await {
        let (kv, random) = (kv.clone(), Random::new(random.next()));
        requests.spawn_boxed(async move { (due, request(kv, is_put, random).await.map(|()| due.elapsed())) });
    }
    clock.await.expect("the clock does not panic");
    let mut latencies = Latencies::default();
    for (due, took) in requests.join_all().await {
        let took = took.map_err(Error::request(if is_put { "put" } else { "get" }))?;
        if due >= from {
            latencies.record(took);
        }
    }
    let sample = Sample { operations: latencies.count(), ..Sample::default() }.with_latencies(&latencies);
    Ok(if is_put { past_the_relays(sample, &latencies) } else { sample })
}

async fn request(mut kv: Kv, is_put: bool, mut random: Random) -> Result<(), Status> {
    let key = key(SET, random.below(KEYS)).into();
    if is_put {
        let value = value(&mut random, VALUE_BYTES);
        return kv.put(pb::PutRequest { key, value, ..Default::default() }).await.map(drop);
    }
    expect_keys(kv.range(pb::RangeRequest { key, ..Default::default() }).await?.into_inner().count, 1)
}
