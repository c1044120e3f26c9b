//! Workloads that share an expensive set-up: one run on new members gives a row for each step.
//!
//! Only one target runs at a time, so no target's background work slows another. A step that fails has its error instead of a figure,
//! and the later steps still run. A row that is a single time, such as a p99.9 or a longest wait, keeps it as [`Figure::P50`].

mod aged;
mod archive;
mod big;
mod bystander;
mod calls;
mod cold;
mod cost;
mod delayed;
mod expiry;
mod file;
mod mass;
mod pods;
mod queue;
mod reclaim;
mod relay;
mod stored;
mod stored_pods;
mod updated;
mod upkeep;
mod usage;
mod wide;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use fairlead_chaos_tests::cluster::process::{Cluster, Config};
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_proto::etcd::etcdserverpb::kv_client::KvClient;
use pb::request_op::Request;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;

use super::Settings;
use super::fill::{TXN_PUTS, scattered_key, whole};
use crate::Error;
use crate::closed_loop::{Client, Done, ONE, Seen, drive, millis};
use crate::connect::{channel, kv};
use crate::report::Outcome;
use crate::run::explain;
use crate::sample::{Figure, Sample};
use crate::target::{Running, Target};
use bystander::with_bystander;
pub(super) use mass::Removal;

/// The value of [`Settings::keys`] at which a scenario has its full size.
const FULL_KEYS: u64 = 100_000;
/// The limit for a run, apart from its timed steps.
const RUN_WITHIN: Duration = Duration::from_secs(1_800);

type Kv = KvClient<Channel>;
type Step<'a> = std::pin::Pin<Box<dyn Future<Output = Result<Sample, Error>> + Send + 'a>>;

/// A sequence of steps that share a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scenario {
    Aged,
    Delayed,
    Queue,
    Expiry,
    Cold,
    Pods,
    ArchivePuts,
    ArchiveRestore,
    Upkeep,
    Updated,
    Big,
    Cost,
    Wide,
    File,
    StoredPods,
    Mass(Removal),
}

impl Scenario {
    /// Runs it once, as far as the last of `rows`, and returns their outcomes in order.
    pub(crate) async fn run(self, target: &Target, settings: &Settings, rows: &[&'static str]) -> Vec<Outcome> {
        let mut steps = Steps { settings: *settings, rows: rows.iter().map(|name| (*name, None)).collect() };
        let within = RUN_WITHIN + settings.length * pods::LENGTHS;
        let why = match timeout(within, self.on(target, &mut steps)).await {
            Ok(Ok(())) => "the scenario has no such step".to_owned(),
            Ok(Err(error)) => explain(&error),
            Err(_) => format!("the scenario did not finish within {within:?}"),
        };
        let outcome = |name| steps.rows.remove(name).flatten().unwrap_or_else(|| Outcome::NotMeasured(why.clone()));
        rows.iter().map(outcome).collect()
    }

    async fn on(self, target: &Target, steps: &mut Steps) -> Result<(), Error> {
        let Target::Program(candidate) = target else {
            return Err(Error::Unable("the workload starts its own members, so it needs a program".to_owned()));
        };
        let mut config = Config {
            members: 1,
            direct_peers: true,
            args: vec![format!("--quota-backend-bytes={}", 8_u64 << 30)],
            ready_within: Duration::from_secs(120),
            ..Config::new(candidate.program.clone())
        };
        match self {
            Scenario::Upkeep => config.args.push(upkeep::SNAPSHOT_COUNT.to_owned()),
            Scenario::Big | Scenario::StoredPods => config.args = vec![big::QUOTA.to_owned()],
            _ => {}
        }
        let (cluster, relays) = match self {
            Scenario::ArchivePuts | Scenario::ArchiveRestore if !candidate.can_archive() => {
                return Err(Error::Unable("the target has no --archive-to".to_owned()));
            }
            Scenario::ArchivePuts => return archive::puts::run(config, steps).await,
            Scenario::ArchiveRestore => return archive::restore::run(config, steps).await,
            Scenario::Delayed => delayed::start(config).await?,
            Scenario::Pods => (Cluster::start(Config { members: steps.settings.members, ..config }).await?, Vec::new()),
            Scenario::Upkeep | Scenario::Mass(_) => {
                (Cluster::start(Config { members: 3, ..config }).await?, Vec::new())
            }
            _ => (Cluster::start(config).await?, Vec::new()),
        };
        let mut running = Running::of(cluster);
        running.arrange().await?;
        let done = match self {
            Scenario::Aged => aged::run(&running, steps).await,
            Scenario::Delayed => delayed::run(&running, steps).await,
            Scenario::Queue => queue::run(&running, steps).await,
            Scenario::Expiry => expiry::run(&running, steps).await,
            Scenario::Pods => pods::run(&running, steps).await,
            Scenario::Cold => cold::run(&running, steps).await,
            Scenario::Upkeep => upkeep::run(&mut running, steps).await,
            Scenario::Updated => updated::run(&running, steps).await,
            Scenario::Big => big::run(&running, steps).await,
            Scenario::Cost => cost::run(&running, steps).await,
            Scenario::Wide => wide::run(&running, steps).await,
            Scenario::File => file::run(&running, steps, candidate).await,
            Scenario::StoredPods => stored_pods::run(&running, steps).await,
            Scenario::Mass(removal) => mass::run(&mut running, steps, removal, candidate.is_ours()).await,
            Scenario::ArchivePuts | Scenario::ArchiveRestore => unreachable!("they start their own members"),
        };
        running.end().await?;
        for relay in relays {
            relay.stop().await;
        }
        done
    }
}

/// The chosen rows of a run, each with its outcome once it has one.
struct Steps {
    settings: Settings,
    rows: BTreeMap<&'static str, Option<Outcome>>,
}

impl Steps {
    /// `full` in proportion to [`Settings::keys`], and at least 2.
    fn scaled(&self, full: u64) -> u64 {
        (full * self.settings.keys / FULL_KEYS).max(2)
    }

    fn is_done(&self) -> bool {
        self.rows.values().all(Option::is_some)
    }

    fn record(&mut self, name: &str, result: Result<Sample, Error>) {
        if let Some(row) = self.rows.get_mut(name) {
            *row = Some(match result {
                Ok(mut sample) => {
                    if sample.invalid.is_some() {
                        sample.figures.clear();
                    }
                    Outcome::Measured(sample)
                }
                Err(error) => Outcome::NotMeasured(explain(&error)),
            });
        }
    }

    /// Runs a step that no later one depends on, if its row was chosen.
    async fn optional(&mut self, name: &str, step: Step<'_>) {
        if self.rows.contains_key(name) {
            self.record(name, step.await);
        }
    }

    /// One client repeats a range that must return `keys` keys.
    async fn repeat(&mut self, name: &str, running: &Running, request: pb::RangeRequest, keys: u64) {
        let window = self.settings.window();
        let step = async {
            let reader = Reader { kv: client(running).await?, request, keys };
            Ok(drive(running, vec![reader], window).await?.sample())
        };
        self.optional(name, Box::pin(step)).await;
    }
}

struct Reader {
    kv: Kv,
    request: pb::RangeRequest,
    keys: u64,
}

impl Client for Reader {
    async fn step(&mut self) -> Result<Done, Status> {
        let response = self.kv.range(self.request.clone()).await?.into_inner();
        expect_keys(response.kvs.len() as i64, self.keys).map(|()| ONE)
    }
}

fn expect_keys(found: i64, expected: u64) -> Result<(), Status> {
    match u64::try_from(found) == Ok(expected) {
        true => Ok(()),
        false => Err(Status::data_loss(format!("{found} keys instead of {expected}"))),
    }
}

/// A client of the leader, on its own connection.
async fn client(running: &Running) -> Result<Kv, Error> {
    Ok(kv(channel(&running.endpoints[0]).await?))
}

/// The sample of a row that is a single time.
fn time(took: Duration) -> Sample {
    Sample { operations: 1, ..Sample::default() }.with(Figure::P50, took.as_secs_f64() * 1e3)
}

/// The sample of a row that is the median of `times`, which is not empty.
fn median_time(mut times: Vec<Duration>) -> Sample {
    times.sort();
    Sample { operations: times.len() as u64, ..time(times[times.len() / 2]) }
}

/// The p99.9 of a closed loop. A failed request has no latency, so there is none after any error.
fn p999(seen: &Seen) -> Result<Sample, Error> {
    let Sample { operations, errors, first_error, .. } = seen.sample();
    match first_error {
        Some(error) => Err(Error::Unable(format!("{errors} of {} requests failed: {error}", operations + errors))),
        None => Ok(Sample { operations, ..Sample::default() }.with_some(Figure::P50, millis(seen.latencies(0), 0.999))),
    }
}

fn put(key: impl Into<Bytes>, value: Bytes) -> Request {
    leased_put(key, value, 0)
}

fn leased_put(key: impl Into<Bytes>, value: Bytes, lease: i64) -> Request {
    Request::RequestPut(pb::PutRequest { key: key.into(), value, lease, ..Default::default() })
}

fn delete(key: impl Into<Bytes>) -> Request {
    Request::RequestDeleteRange(pb::DeleteRangeRequest { key: key.into(), ..Default::default() })
}

/// Sends `count` operations in transactions of 100, one after the other. Returns the revision of each operation.
async fn bulk(kv: &mut Kv, count: u64, operation: &mut (dyn FnMut(u64) -> Request + Send)) -> Result<Vec<i64>, Error> {
    let mut revisions = Vec::new();
    for first in (0..count).step_by(TXN_PUTS as usize) {
        let end = count.min(first + TXN_PUTS);
        let success = (first..end).map(|at| pb::RequestOp { request: Some(operation(at)) }).collect();
        let response = kv.txn(pb::TxnRequest { success, ..Default::default() }).await;
        let header = response.map_err(Error::request("bulk write"))?.into_inner().header;
        revisions.resize(end as usize, header.map_or(0, |header| header.revision));
    }
    Ok(revisions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_step_has_no_figure() {
        let settings = Settings { length: Duration::ZERO, members: 1, keys: FULL_KEYS / 10 };
        let mut steps = Steps { settings, rows: [("late", None), ("wrong", None)].into() };
        assert_eq!(steps.scaled(150_000), 15_000);
        steps.record("late", Err(Error::request("delete")(Status::unavailable("request timed out"))));
        steps.record("not chosen", Ok(time(Duration::ZERO)));
        assert!(!steps.is_done());
        steps.record("wrong", Ok(Sample { errors: 1, ..time(Duration::ZERO) }.judged()));
        assert!(steps.is_done());
        assert!(matches!(&steps.rows["late"], Some(Outcome::NotMeasured(why)) if why.contains("timed out")));
        assert!(matches!(&steps.rows["wrong"], Some(Outcome::Measured(sample)) if sample.figures.is_empty()));
    }
}
