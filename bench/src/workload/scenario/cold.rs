//! Data that is not in memory: one member starts and serves while its files are evicted from the page cache.
//!
//! The kernel does not evict pages that a process has mapped. etcd maps its database and reads all of it at the start, so it pays in
//! `cold-start` and then serves from memory. Only `cold-list` begins with neither side's data in memory.
//! This does not limit a member's memory, and a disk's own cache stays warm.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb as pb;
use rustix::fs::{Advice, fadvise};
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::aged::{LARGE, LARGE_KEYS, PAGE, create_large, large_key};
use super::{Kv, Steps, client, expect_keys, time, whole};
use crate::closed_loop::{Client, Done, drive};
use crate::connect::kvs;
use crate::target::Running;
use crate::values::Random;
use crate::{Error, pages};

const EVICT_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn run(running: &Running, steps: &mut Steps) -> Result<(), Error> {
    let (keys, window) = (steps.scaled(LARGE_KEYS), steps.settings.window());
    create_large(&mut client(running).await?, keys).await?;
    let member = &running.cluster()?.members()[0];
    let begun = restart(running).await?;
    let mut first = Reader { kv: client(running).await?, random: Random::new(0), keys, is_page: false };
    first.step().await.map_err(Error::request("read after a restart"))?;
    steps.record("cold-start", Ok(time(begun.elapsed())));
    for (name, clients, is_page) in [("cold-get", 16, false), ("cold-page", 1, true)] {
        let step = async {
            let reader = |(seed, kv)| Reader { kv, random: Random::new(seed), keys, is_page };
            let readers = (1..).zip(kvs(&running.endpoints, clients).await?).map(reader).collect();
            tokio::select! {
                seen = drive(running, readers, window) => Ok(seen?.sample()),
                error = keep_evicting(member.data_dir()) => Err(error),
            }
        };
        steps.optional(name, Box::pin(step)).await;
    }
    let start_and_list = async {
        let begun = restart(running).await?;
        let listed = pages::list(&mut client(running).await?, whole(LARGE), |_| {}).await?;
        expect_keys(listed, keys).map_err(Error::request("list after a restart"))?;
        Ok(time(begun.elapsed()))
    };
    steps.optional("cold-list", Box::pin(start_and_list)).await;
    Ok(())
}

/// Returns when the start began.
async fn restart(running: &Running) -> Result<Instant, Error> {
    let member = &running.cluster()?.members()[0];
    member.kill().await?;
    evict(member.data_dir().to_owned(), true).await?;
    let begun = Instant::now();
    member.start().await?;
    Ok(begun)
}

async fn keep_evicting(directory: &Path) -> Error {
    loop {
        if let Err(error) = evict(directory.to_owned(), false).await {
            return error;
        }
        sleep(EVICT_INTERVAL).await;
    }
}

/// Dirty pages stay in the cache unless `sync` writes them first.
async fn evict(directory: PathBuf, sync: bool) -> Result<(), Error> {
    fn walk(path: &Path, sync: bool) -> io::Result<()> {
        if path.is_dir() {
            return fs::read_dir(path)?.try_for_each(|entry| walk(&entry?.path(), sync));
        }
        let file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            file => file?,
        };
        if sync {
            file.sync_data()?;
        }
        Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
    }
    let evicted = fairlead_task::spawn_blocking(move || walk(&directory, sync)).await;
    evicted.expect("eviction does not panic").map_err(Error::files("a member's files"))
}

/// Reads a random key, or the page that begins with it.
struct Reader {
    kv: Kv,
    random: Random,
    keys: u64,
    is_page: bool,
}

impl Client for Reader {
    async fn step(&mut self) -> Result<Done, Status> {
        let key = large_key(self.random.below(self.keys)).into();
        let request = match self.is_page {
            true => pb::RangeRequest { key, limit: PAGE as i64, ..whole(LARGE) },
            false => pb::RangeRequest { key, ..Default::default() },
        };
        let response = self.kv.range(request).await?.into_inner();
        let units = (response.count as u64).clamp(1, PAGE);
        expect_keys(response.kvs.len() as i64, units).map(|()| Done { class: 0, units })
    }
}
