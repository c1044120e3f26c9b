//! One member with gigabytes of live values: its first compaction, and one request that deletes half of its keys.

use fairlead_proto::etcd::etcdserverpb as pb;

use super::bystander::with_delay;
use super::calls::{compact, delete_range, patient_client};
use super::usage::settle;
use super::{Steps, bulk, client, put, scattered_key, whole};
use crate::Error;
use crate::target::Running;
use crate::values::{Random, fresh_value};

/// Enough for the largest `--scale`.
pub(super) const QUOTA: &str = "--quota-backend-bytes=68719476736";

const SET: &str = "big";
const KEYS: u64 = 500_000;
const VALUE_BYTES: usize = 4_000;

pub(super) async fn run(running: &Running, steps: &mut Steps) -> Result<(), Error> {
    let (mut kv, keys, length) = (patient_client(running).await?, steps.scaled(KEYS), steps.settings.length);
    let mut random = Random::new(1);
    bulk(&mut kv, keys, &mut |at| put(scattered_key(SET, at), fresh_value(&mut random, VALUE_BYTES))).await?;
    settle(running, length).await?;
    // The delete always meets compacted values, whichever rows are chosen.
    let compacted = with_delay(client(running).await?, length / 5, Box::pin(compact(&mut kv))).await;
    steps.record("big-compact", compacted);
    let step = async {
        let middle = format!("bench/{SET}/8");
        let deleted = (0..keys).filter(|at| scattered_key(SET, *at) < middle).count() as u64;
        let half = pb::RangeRequest { range_end: middle.into(), ..whole(SET) };
        settle(running, length).await?;
        with_delay(client(running).await?, length, Box::pin(delete_range(&mut kv, half, deleted))).await
    };
    steps.optional("big-delete-half", Box::pin(step)).await;
    Ok(())
}
