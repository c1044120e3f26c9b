//! `store-bench pods`: writes, updates and reads generated pods on a running member, for `e2e/suites/large.py`.
//!
//! The size alone determines the pods, so separate invocations agree on them.

use std::fmt;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_store_cli::chaos::play::until_interrupted;
use fairlead_task::SpawnBoxed as _;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::connect::{kv, patient_channel};
use crate::pods::{self, READY, VERSIONS};
use crate::run::explain;
use crate::values::Random;
use crate::{Error, pages};

const WRITERS: usize = 4;
const TXN_PUTS: usize = 100;
/// The writers saturate the machine, so a transaction can time out.
const TXN_ATTEMPTS: u32 = 10;
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// One pod in this many is updated.
const UPDATE_STRIDE: u64 = 10;
const GETS: u64 = 2_000;

// The flags. A doc comment here would replace the help of the command that includes them.
#[expect(missing_docs)]
#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The operation to run.
    #[arg(value_enum)]
    operation: Operation,
    /// Total size of the pods' values, which determines the number of pods.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=10_000_000_000_000))]
    bytes: u64,
    /// Client URL of a member. Every operation but checksum needs it.
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Operation {
    /// Put each pod once.
    Write,
    /// Put a new version of every tenth pod.
    Update,
    /// Get 2,000 random pods, and fail unless each has the value that write and update leave.
    Get,
    /// List all pods in pages of 10,000, and print their number, size and checksum.
    List,
    /// Print what list must print after write and update.
    Checksum,
}

/// Runs the operation, and returns the exit status.
pub fn run(flags: &Flags) -> ExitCode {
    let failure = match until_interrupted(operate(flags)) {
        Ok(Some(Ok(summary))) => match writeln!(io::stdout(), "{summary}") {
            Ok(()) => return ExitCode::SUCCESS,
            Err(error) => format!("write to standard output: {error}"),
        },
        Ok(Some(Err(error))) => explain(&error),
        Ok(None) => "interrupted".to_owned(),
        Err(error) => format!("{error:#}"),
    };
    eprintln!("store-bench pods: {failure}");
    ExitCode::FAILURE
}

async fn operate(flags: &Flags) -> Result<String, Error> {
    let count = pod_count(flags.bytes);
    let url = || flags.endpoint.as_deref().ok_or_else(|| Error::Unable("this operation needs --endpoint".to_owned()));
    match flags.operation {
        Operation::Write => write(url()?, count, 1, READY).await,
        Operation::Update => write(url()?, count, UPDATE_STRIDE, READY + VERSIONS).await,
        Operation::Get => get(url()?, count).await,
        Operation::List => {
            let (mut kv, mut summary) = (kv(patient_channel(url()?).await?), Summary::default());
            let add = |page: &pb::RangeResponse| page.kvs.iter().for_each(|pod| summary.add(&pod.key, &pod.value));
            pages::list(&mut kv, pods::range(), add).await?;
            Ok(summary.to_string())
        }
        Operation::Checksum => {
            let mut summary = Summary::default();
            for number in 0..count {
                summary.add(&pods::key(number), &pods::value(number, last_version(number)));
                // So that a signal can interrupt this loop.
                tokio::task::coop::consume_budget().await;
            }
            Ok(summary.to_string())
        }
    }
}

/// The least number of pods whose values have `bytes` together.
fn pod_count(bytes: u64) -> u64 {
    let (mut count, mut sum) = (0, 0);
    while sum < bytes {
        sum += pods::ready_bytes(count);
        count += 1;
    }
    count
}

fn last_version(number: u64) -> u64 {
    if number.is_multiple_of(UPDATE_STRIDE) { READY + VERSIONS } else { READY }
}

/// Puts `version` of one in `stride` of `count` pods.
async fn write(url: &str, count: u64, stride: u64, version: u64) -> Result<String, Error> {
    let (next, mut writers) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
    for _ in 0..WRITERS {
        let (mut kv, next) = (kv(patient_channel(url).await?), Arc::clone(&next));
        writers.spawn_boxed(async move {
            loop {
                let first = next.fetch_add(TXN_PUTS as u64 * stride, Ordering::Relaxed);
                if first >= count {
                    return Ok(());
                }
                let numbers = (first..count).step_by(stride as usize).take(TXN_PUTS);
                let success = numbers.map(|number| put(number, version)).collect();
                let (txn, mut attempts) = (pb::TxnRequest { success, ..Default::default() }, 1);
                while let Err(status) = kv.txn(txn.clone()).await {
                    let error = Error::request("write pods")(status);
                    if attempts == TXN_ATTEMPTS {
                        return Err(error);
                    }
                    eprintln!("store-bench pods: {error}; retrying");
                    attempts += 1;
                    sleep(RETRY_AFTER).await;
                }
            }
        });
    }
    while let Some(written) = writers.join_next().await {
        written.expect("a writer does not panic")?;
    }
    Ok(format!("wrote {} pods", count.div_ceil(stride)))
}

fn put(number: u64, version: u64) -> pb::RequestOp {
    let put = pb::PutRequest { key: pods::key(number), value: pods::value(number, version), ..Default::default() };
    pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
}

async fn get(url: &str, count: u64) -> Result<String, Error> {
    let (mut kv, mut random) = (kv(patient_channel(url).await?), Random::new(1));
    for _ in 0..GETS {
        let number = random.below(count);
        let response = kv.range(pb::RangeRequest { key: pods::key(number), ..Default::default() }).await;
        let found = response.map_err(Error::request("get a pod"))?.into_inner().kvs.pop();
        if found.map(|pod| pod.value) != Some(pods::value(number, last_version(number))) {
            return Err(Error::Unable(format!("get {:?}: the value is missing or wrong", pods::key(number))));
        }
    }
    Ok(format!("read {GETS} pods"))
}

/// Identifies a set of keys with their values, whatever their order.
#[derive(Debug, Default, PartialEq, Eq)]
struct Summary {
    pods: u64,
    bytes: u64,
    checksum: u64,
}

impl Summary {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        let crc = crc32c::crc32c_append(crc32c::crc32c(key), value);
        self.pods += 1;
        self.bytes += value.len() as u64;
        // Mixed, because a CRC is linear: two keys that have swapped their values could cancel out.
        self.checksum = self.checksum.wrapping_add(Random::new(u64::from(crc)).next());
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} pods, {} bytes, checksum {:016x}", self.pods, self.bytes, self.checksum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_depends_on_each_keys_value_but_not_on_the_order() {
        let summary = |pairs: [(&str, &str); 2]| {
            let mut summary = Summary::default();
            pairs.iter().for_each(|(key, value)| summary.add(key.as_bytes(), value.as_bytes()));
            summary
        };
        assert_eq!(summary([("a", "1"), ("b", "2")]), summary([("b", "2"), ("a", "1")]));
        assert_ne!(summary([("a", "1"), ("b", "2")]), summary([("a", "2"), ("b", "1")]));
    }

    #[test]
    fn pod_count_is_the_least_that_reaches_the_size() {
        let bytes = (0..100).map(|number| pods::value(number, last_version(number)).len() as u64).sum();
        assert_eq!((pod_count(bytes), pod_count(bytes + 1)), (100, 101));
    }
}
