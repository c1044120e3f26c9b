//! Another client, which puts while a step runs and shows the delay that the step causes.

use std::time::Duration;

use bytes::Bytes;
use fairlead_proto::etcd::etcdserverpb as pb;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::{Kv, Step, time};
use crate::Error;
use crate::closed_loop::millis;
use crate::latency::Latencies;
use crate::sample::{Figure, Sample};
use crate::values::{Random, value};
use crate::workload::fill::VALUE_BYTES;

const PAUSE: Duration = Duration::from_millis(2);
/// A put that fails is repeated for this long, and timed from its first attempt.
const PUT_WITHIN: Duration = Duration::from_secs(120);

#[derive(Default)]
struct Waits {
    latencies: Latencies,
    longest: Duration,
    errors: u64,
    first_error: Option<String>,
}

/// Runs `step` while another client puts, and for `after` longer, since a store may defer work. Returns the step's sample and that
/// client's longest wait, which is an error if a put failed.
pub(super) async fn with_bystander(kv: Kv, after: Duration, step: Step<'_>) -> [Result<Sample, Error>; 2] {
    let (sample, waits) = run(kv, after, step).await;
    let longest = waits.and_then(|waits| match waits.first_error {
        Some(error) => Err(Error::Unable(error)),
        None => Ok(time(waits.longest)),
    });
    [sample, longest]
}

/// As [`with_bystander`], but adds the other client's p99, longest wait and errors to the step's sample.
pub(super) async fn with_delay(kv: Kv, after: Duration, step: Step<'_>) -> Result<Sample, Error> {
    let (sample, waits) = run(kv, after, step).await;
    let (mut sample, waits) = (sample?, waits?);
    sample.errors += waits.errors;
    sample.first_error = sample.first_error.or(waits.first_error);
    let sample = sample.with_some(Figure::PutP99, millis(&waits.latencies, 0.99));
    Ok(sample.with(Figure::P99, waits.longest.as_secs_f64() * 1e3))
}

async fn run(kv: Kv, after: Duration, step: Step<'_>) -> (Result<Sample, Error>, Result<Waits, Error>) {
    let stop = CancellationToken::new();
    // In its own task, so that decoding the step's large responses does not count as a wait.
    let puts = AbortOnDropHandle::new(fairlead_task::spawn(put_until(kv, stop.clone())));
    let sample = step.await;
    sleep(after).await;
    stop.cancel();
    (sample, puts.await.expect("a client does not panic"))
}

async fn put_until(mut kv: Kv, stop: CancellationToken) -> Result<Waits, Error> {
    let (mut waits, mut random) = (Waits::default(), Random::new(1));
    loop {
        let (key, value) = (Bytes::from_static(b"bench/bystander"), value(&mut random, VALUE_BYTES));
        let (request, sent) = (pb::PutRequest { key, value, ..Default::default() }, Instant::now());
        while let Err(status) = kv.put(request.clone()).await {
            let error = Error::request("another client's put")(status);
            if sent.elapsed() > PUT_WITHIN {
                return Err(error);
            }
            waits.errors += 1;
            waits.first_error.get_or_insert_with(|| error.to_string());
            sleep(PAUSE).await;
        }
        waits.latencies.record(sent.elapsed());
        waits.longest = waits.longest.max(sent.elapsed());
        if stop.is_cancelled() {
            return Ok(waits);
        }
        sleep(PAUSE).await;
    }
}
