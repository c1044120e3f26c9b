//! Bytes that the members write to disk for a put of 1 KiB, for creates and for updates apart.
//!
//! Keys are put in scattered order, which costs a sorted store more than the ascending order of `footprint`. Each phase ends with
//! a physical compaction that removes next to nothing: it makes a store write out what it holds in memory.

use fairlead_proto::etcd::etcdserverpb as pb;

use super::fill::scattered_key;
use super::footprint::{put_all, settle};
use crate::Error;
use crate::closed_loop::Seen;
use crate::connect::{channel, kv};
use crate::sample::{Figure, Sample};
use crate::target::Running;

/// Which puts are measured. There are [`Settings::keys`](super::Settings::keys) of them.
#[derive(Clone, Copy, Debug)]
pub(super) enum Puts {
    /// Each makes a key.
    Creates,
    /// Each of the keys that were made before is updated this often.
    Updates(u64),
}

pub(super) async fn measure(running: &Running, count: u64, puts: Puts) -> Result<Sample, Error> {
    let keys = match puts {
        Puts::Creates => count,
        Puts::Updates(each) => {
            let keys = count.div_ceil(each);
            phase(running, keys, keys, 1).await?;
            keys
        }
    };
    let before = running.written_bytes()?;
    let seen = phase(running, keys, count, 2).await?;
    let written = (running.written_bytes()? - before) as f64 / seen.operations().max(1) as f64;
    Ok(seen.sample().with(Figure::Written, written))
}

/// Sends `puts` to `keys` keys in turn, compacts at `revision`, and waits until the members' files are still.
async fn phase(running: &Running, keys: u64, puts: u64, revision: i64) -> Result<Seen, Error> {
    let seen = put_all(running, puts, move |number| scattered_key("written", number % keys)).await?;
    let compact = pb::CompactionRequest { revision, physical: true };
    kv(channel(&running.endpoints[0]).await?).compact(compact).await.map_err(Error::request("compact"))?;
    settle(running).await?;
    Ok(seen)
}
