//! Three members: a stopped one catches up, and then every maintenance call runs while another client puts.

use std::time::Duration;

use fairlead_chaos_tests::cluster::process::Member;
use fairlead_proto::etcd::etcdserverpb as pb;
use pb::downgrade_request::DowngradeAction;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::bystander::with_delay;
use super::calls::{Maintenance, compact, hash_kv, maintenance, patient_client, revision, status};
use super::usage::{Cpu, settle};
use super::{Kv, Step, Steps, bulk, client, expect_keys, median_time, put, scattered_key, time, whole};
use crate::closed_loop::{Client, Done, ONE, drive_all};
use crate::connect::{channel, kv, kvs};
use crate::sample::{Figure, Sample};
use crate::target::Running;
use crate::values::{Random, fresh_value};
use crate::workload::fill::{TXN_PUTS, key};
use crate::{Error, pages};

/// Our default. With etcd 3.5's, ten times as much, only the full size would make it send a snapshot.
pub(super) const SNAPSHOT_COUNT: &str = "--snapshot-count=10000";

const HISTORY_PUTS: u64 = 50_000;
const HISTORY_KEYS: u64 = 10_000;
const HISTORY_BYTES: usize = 4_000;
const SET: &str = "missed";
const PUTS: u64 = 100_000;
const PUT_BYTES: usize = 3_000;
const WRITERS: u64 = 64;
/// The idle members are measured for this many times `--seconds`.
const IDLE_LENGTHS: u32 = 4;
const STOP_WITHIN: Duration = Duration::from_secs(30);
const CATCH_UP_WITHIN: Duration = Duration::from_secs(600);
const CATCH_UP_POLL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy)]
enum Call {
    List,
    Snapshot,
    Status,
    Alarm,
    Downgrade,
    Hash,
    HashKv,
    Compact,
    Defragment,
    MoveLeader,
}

const CALLS: [(&str, Call); 10] = [
    ("upkeep-list", Call::List),
    ("upkeep-snapshot", Call::Snapshot),
    ("upkeep-status", Call::Status),
    ("upkeep-alarm", Call::Alarm),
    ("upkeep-downgrade", Call::Downgrade),
    ("upkeep-hash", Call::Hash),
    ("upkeep-hash-kv", Call::HashKv),
    ("upkeep-compact", Call::Compact),
    ("upkeep-defragment", Call::Defragment),
    ("upkeep-move-leader", Call::MoveLeader),
];

pub(super) async fn run(running: &mut Running, steps: &mut Steps) -> Result<(), Error> {
    let (keys, length) = (steps.scaled(PUTS), steps.settings.length);
    steps.optional("upkeep-idle", Box::pin(idle(running, length * IDLE_LENGTHS))).await;
    if steps.is_done() {
        return Ok(());
    }
    let (history_keys, mut random) = (steps.scaled(HISTORY_KEYS).max(TXN_PUTS), Random::new(1));
    let mut write = |at| put(key("history", at % history_keys), fresh_value(&mut random, HISTORY_BYTES));
    bulk(&mut client(running).await?, steps.scaled(HISTORY_PUTS), &mut write).await?;
    running.arrange().await?;
    let caught_up = miss_and_catch_up(running, keys, length).await?;
    steps.record("upkeep-catch-up", Ok(caught_up));
    for (name, call) in CALLS {
        let step = async {
            settle(running, length).await?;
            running.arrange().await?;
            let after = if matches!(call, Call::Compact | Call::MoveLeader) { length / 5 } else { Duration::ZERO };
            with_delay(client(running).await?, after, call.timed(running, keys, length / 5)).await
        };
        steps.optional(name, Box::pin(step)).await;
    }
    Ok(())
}

async fn idle(running: &Running, length: Duration) -> Result<Sample, Error> {
    settle(running, length).await?;
    let cpu = Cpu::now(running)?;
    sleep(length).await;
    Ok(Sample { operations: 1, ..Sample::default() }.with(Figure::Cpu, cpu.elapsed(running)?.as_secs_f64() * 1e3))
}

/// Stops a follower during `puts` single puts, and times its return.
async fn miss_and_catch_up(running: &Running, puts: u64, length: Duration) -> Result<Sample, Error> {
    let (url, members) = (running.follower()?, running.cluster()?.members());
    let member = members.iter().find(|member| member.client_url() == *url).expect("a follower is a member");
    let running = &running.without(member);
    member.terminate(STOP_WITHIN).await?;
    let writer = |(first, kv)| Writer { kv, random: Random::new(100 + first), next: first, end: puts };
    let writers = (0..).zip(kvs(&running.endpoints[..1], WRITERS as usize).await?).map(writer).collect();
    if let Some(error) = drive_all(running, writers).await?.sample().first_error {
        return Err(Error::Unable(format!("a put failed while a member was stopped: {error}")));
    }
    let revision = revision(&mut client(running).await?).await?;
    settle(running, length).await?;
    with_delay(client(running).await?, Duration::ZERO, Box::pin(catch_up(member, revision))).await
}

/// Times the member's start until it serves `revision` from its own state.
async fn catch_up(member: &Member, revision: i64) -> Result<Sample, Error> {
    let begun = Instant::now();
    member.start().await?;
    let mut kv = kv(channel(&member.client_url()).await?);
    let request = pb::RangeRequest { key: "bench".into(), revision, serializable: true, ..Default::default() };
    while let Err(status) = kv.range(request.clone()).await {
        if begun.elapsed() > CATCH_UP_WITHIN {
            return Err(Error::request("read the last put from the restarted member")(status));
        }
        sleep(CATCH_UP_POLL).await;
    }
    Ok(time(begun.elapsed()))
}

struct Writer {
    kv: Kv,
    random: Random,
    next: u64,
    end: u64,
}

impl Client for Writer {
    async fn step(&mut self) -> Result<Done, Status> {
        let (key, value) = (scattered_key(SET, self.next).into(), fresh_value(&mut self.random, PUT_BYTES));
        self.next += WRITERS;
        self.kv.put(pb::PutRequest { key, value, ..Default::default() }).await.map(|_| ONE)
    }

    fn is_done(&self) -> bool {
        self.next >= self.end
    }
}

impl Call {
    /// Times it at the leader. A call whose cost does not depend on the data is repeated for `length`, and gives its median.
    fn timed(self, running: &Running, keys: u64, length: Duration) -> Step<'_> {
        Box::pin(async move {
            let mut client = maintenance(&running.endpoints[0]).await?;
            let version = status(&running.endpoints[0]).await?.version;
            let (deadline, mut times) = (Instant::now() + length, Vec::new());
            while times.is_empty() || Instant::now() < deadline {
                let begun = Instant::now();
                match self {
                    Call::List => return list(patient_client(running).await?, keys).await,
                    Call::Snapshot => return snapshot(client, keys * PUT_BYTES as u64).await,
                    Call::HashKv => return hash_kv(&mut client).await,
                    Call::Compact => return compact(&mut patient_client(running).await?).await,
                    Call::MoveLeader => return move_leader(client, running.follower()?).await,
                    Call::Hash => {
                        client.hash(pb::HashRequest {}).await.map_err(Error::request("hash"))?;
                        return Ok(time(begun.elapsed()));
                    }
                    Call::Defragment => {
                        client.defragment(pb::DefragmentRequest {}).await.map_err(Error::request("defragment"))?;
                        return Ok(time(begun.elapsed()));
                    }
                    Call::Status => {
                        client.status(pb::StatusRequest {}).await.map_err(Error::request("status"))?;
                    }
                    Call::Alarm => {
                        client.alarm(pb::AlarmRequest::default()).await.map_err(Error::request("list alarms"))?;
                    }
                    Call::Downgrade => {
                        let (action, version) = (DowngradeAction::Validate.into(), previous_minor(&version)?);
                        let response = client.downgrade(pb::DowngradeRequest { action, version }).await;
                        response.map_err(Error::request("validate a downgrade"))?;
                    }
                }
                times.push(begun.elapsed());
            }
            Ok(median_time(times))
        })
    }
}

/// `3.4.0` for `3.5.30`.
fn previous_minor(version: &str) -> Result<String, Error> {
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
    match (numbers.next().flatten(), numbers.next().flatten()) {
        (Some(major), Some(minor @ 1..)) => Ok(format!("{major}.{}.0", minor - 1)),
        _ => Err(Error::Unable(format!("version {version:?} has no previous minor version"))),
    }
}

/// Reads all keys in pages at one revision, as a starting apiserver does.
async fn list(mut kv: Kv, keys: u64) -> Result<Sample, Error> {
    let begun = Instant::now();
    let listed = pages::list(&mut kv, whole(SET), |_| {}).await?;
    expect_keys(listed, keys).map(|()| time(begun.elapsed())).map_err(Error::request("list"))
}

async fn snapshot(mut client: Maintenance, payload: u64) -> Result<Sample, Error> {
    let (mut bytes, begun) = (0, Instant::now());
    let mut chunks = client.snapshot(pb::SnapshotRequest {}).await.map_err(Error::request("snapshot"))?.into_inner();
    while let Some(chunk) = chunks.message().await.map_err(Error::request("snapshot"))? {
        bytes += chunk.blob.len() as u64;
    }
    if bytes < payload {
        return Err(Error::Unable(format!("the snapshot has {bytes} bytes, but the random values have {payload}")));
    }
    Ok(time(begun.elapsed()))
}

async fn move_leader(mut leader: Maintenance, follower: &str) -> Result<Sample, Error> {
    let target_id = status(follower).await?.header.map_or(0, |header| header.member_id);
    let begun = Instant::now();
    leader.move_leader(pb::MoveLeaderRequest { target_id }).await.map_err(Error::request("move the leader"))?;
    let took = begun.elapsed();
    if status(follower).await?.leader != target_id {
        return Err(Error::Unable("the chosen member does not lead after MoveLeader".to_owned()));
    }
    Ok(time(took))
}
