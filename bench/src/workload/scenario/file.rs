//! `snapshot status` and `snapshot restore`, each store's own command on its own snapshot. etcd's is the `etcdutl` beside it.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use fairlead_chaos_tests::run::target::Candidate;
use fairlead_proto::etcd::etcdserverpb as pb;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::Instant;

use super::calls::maintenance;
use super::usage::settle;
use super::{Steps, bulk, client, median_time, put, scattered_key};
use crate::Error;
use crate::sample::Sample;
use crate::target::Running;
use crate::values::{Random, fresh_value};

const SMALL_KEYS: u64 = 100;
const LARGE_KEYS: u64 = 50_000;
const VALUE_BYTES: usize = 1 << 10;
const RUNS: usize = 3;

pub(super) async fn run(running: &Running, steps: &mut Steps, candidate: &Candidate) -> Result<(), Error> {
    let program = candidate.program.program();
    let tool = if candidate.is_ours() { program.to_owned() } else { etcdutl_beside(program) };
    let data_dir = running.cluster()?.members()[0].data_dir().to_owned();
    let (file, restored) = (data_dir.with_file_name("snapshot.db"), data_dir.with_file_name("restored"));
    let (mut kv, mut random) = (client(running).await?, Random::new(1));
    let large = steps.scaled(LARGE_KEYS);
    for (keys, status, restore) in
        [(SMALL_KEYS, "file-status-small", "file-restore-small"), (large, "file-status-large", "file-restore-large")]
    {
        bulk(&mut kv, keys, &mut |at| put(scattered_key("file", at), fresh_value(&mut random, VALUE_BYTES))).await?;
        save(&running.endpoints[0], &file).await?;
        settle(running, steps.settings.length).await?;
        let arguments = ["status".as_ref(), file.as_os_str()];
        steps.optional(status, Box::pin(timed(&tool, &arguments, None))).await;
        let arguments = ["restore".as_ref(), file.as_os_str(), "--data-dir".as_ref(), restored.as_os_str()];
        steps.optional(restore, Box::pin(timed(&tool, &arguments, Some(&restored)))).await;
    }
    Ok(())
}

/// Before 3.5, etcdctl has these commands.
fn etcdutl_beside(etcd: &Path) -> PathBuf {
    Some(etcd.with_file_name("etcdutl")).filter(|it| it.exists()).unwrap_or_else(|| etcd.with_file_name("etcdctl"))
}

async fn save(url: &str, path: &Path) -> Result<(), Error> {
    let failed = |error| Error::Unable(format!("cannot write {}: {error}", path.display()));
    let response = maintenance(url).await?.snapshot(pb::SnapshotRequest {}).await;
    let mut chunks = response.map_err(Error::request("snapshot"))?.into_inner();
    let mut file = tokio::fs::File::create(path).await.map_err(failed)?;
    while let Some(chunk) = chunks.message().await.map_err(Error::request("snapshot"))? {
        file.write_all(&chunk.blob).await.map_err(failed)?;
    }
    file.sync_all().await.map_err(failed)
}

/// The median time of a command. `output` is a directory that each run must make.
async fn timed(tool: &Path, arguments: &[&OsStr], output: Option<&Path>) -> Result<Sample, Error> {
    let failed = |why: &dyn std::fmt::Display| Error::Unable(format!("{} snapshot failed: {why}", tool.display()));
    let mut times = Vec::new();
    for _ in 0..RUNS {
        let begun = Instant::now();
        let ended =
            Command::new(tool).arg("snapshot").args(arguments).output().await.map_err(|error| failed(&error))?;
        times.push(begun.elapsed());
        if !ended.status.success() {
            return Err(failed(&String::from_utf8_lossy(&ended.stderr).trim()));
        }
        if let Some(directory) = output {
            tokio::fs::remove_dir_all(directory).await.map_err(|error| failed(&error))?;
        }
    }
    Ok(median_time(times))
}
