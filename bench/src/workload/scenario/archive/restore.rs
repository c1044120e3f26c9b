//! The time and peak memory of `snapshot restore`, for an archive and for one ten times as large.
//!
//! Every put creates a key and lies in a segment, so both the replayed log and the restored store grow tenfold.

use std::process::Stdio;
use std::time::Duration;

use fairlead_chaos_tests::cluster::process::{Config, Member};
use fairlead_chaos_tests::traffic::cpu::status_bytes;
use tokio::time::{Instant, timeout};

use super::{Archiving, ratio};
use crate::Error;
use crate::sample::{Figure, Sample};
use crate::values::{Random, value};
use crate::workload::fill;
use crate::workload::scenario::{Steps, bulk, client, expect_keys, put, time};

const SET: &str = "archive";
/// 164 MB, which is more than RocksDB's block cache and memtables hold.
const KEYS: u64 = 40_000;
const VALUE_BYTES: usize = 4 << 10;
/// The archive catches up after so many puts, well before its backlog could cause a gap.
const UNARCHIVED_PUTS_MAX: u64 = 20_000;
/// The kernel keeps the peak, so only growth in the last interval before the exit is missed.
const SAMPLE_EVERY: Duration = Duration::from_millis(5);

pub(in crate::workload::scenario) async fn run(config: Config, steps: &mut Steps) -> Result<(), Error> {
    let small = measure(config.clone(), steps.scaled(KEYS)).await?;
    steps.record("archive-restore-small", Ok(small.clone()));
    if !steps.is_done() {
        let large = measure(config, 10 * steps.scaled(KEYS)).await?;
        steps.record("archive-restore-ratio", Ok(ratio(Figure::Loaded, &large, &small)));
        steps.record("archive-restore-large", Ok(large));
    }
    Ok(())
}

async fn measure(config: Config, keys: u64) -> Result<Sample, Error> {
    let archiving = Archiving::start(config, &["--archive-interval=200ms"]).await?;
    write(&archiving, keys).await?;
    let member = &archiving.running.cluster()?.members()[0];
    member.kill().await?;
    let removed = tokio::fs::remove_dir_all(member.data_dir()).await;
    removed.map_err(|error| Error::Unable(format!("cannot remove the member's data: {error}")))?;
    let mut sample = restore(&archiving, member).await?;
    member.start().await?;
    let found = fill::count(&mut client(&archiving.running).await?, SET).await?;
    if let Err(status) = expect_keys(found as i64, keys) {
        sample.refuse(|| format!("the restored member has {}", status.message()));
    }
    archiving.running.end().await?;
    Ok(sample)
}

async fn write(archiving: &Archiving, keys: u64) -> Result<(), Error> {
    let (mut kv, mut random) = (client(&archiving.running).await?, Random::new(1));
    for first in (0..keys).step_by(UNARCHIVED_PUTS_MAX as usize) {
        let mut create = |_| put(fill::key(SET, random.next()), value(&mut random, VALUE_BYTES));
        bulk(&mut kv, UNARCHIVED_PUTS_MAX.min(keys - first), &mut create).await?;
        archiving.catch_up().await?;
    }
    archiving.verify().await
}

async fn restore(archiving: &Archiving, member: &Member) -> Result<Sample, Error> {
    let (mut command, name, url) = (archiving.snapshot("restore"), member.name(), member.peer_url());
    command.arg("--data-dir").arg(member.data_dir()).stdout(Stdio::null()).stderr(Stdio::piped());
    command.args(["--name", name, "--initial-advertise-peer-urls", &url, &format!("--initial-cluster={name}={url}")]);
    let failed = |why: &dyn std::fmt::Display| Error::Unable(format!("snapshot restore failed: {why}"));
    let (begun, child) = (Instant::now(), command.spawn().map_err(|error| failed(&error))?);
    let (pid, mut peak) = (child.id().expect("it has not been waited for"), None);
    let mut exit = std::pin::pin!(child.wait_with_output());
    let output = loop {
        // A process that has just exited has no peak to read.
        peak = peak.max(status_bytes(pid, "VmHWM").ok());
        if let Ok(output) = timeout(SAMPLE_EVERY, &mut exit).await {
            break output.map_err(|error| failed(&error))?;
        }
    };
    if !output.status.success() {
        return Err(failed(&String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(time(begun.elapsed()).with_some(Figure::Loaded, peak.map(|bytes| bytes as f64 / 1e6)))
}
