//! A queue on one member: a client puts at the tail, reads the first key and deletes it. All deleted keys sort before the head.

use fairlead_proto::etcd::etcdserverpb as pb;
use tonic::Status;

use super::{Kv, Steps, bulk, client, delete, put, whole};
use crate::Error;
use crate::closed_loop::{Client, Done, ONE, drive};
use crate::target::Running;
use crate::values::{Random, value};
use crate::workload::fill::{VALUE_BYTES, key};

const BACKLOG: u64 = 100;
const CONSUMED: u64 = 100_000;

pub(super) async fn run(running: &Running, steps: &mut Steps) -> Result<(), Error> {
    let window = steps.settings.window();
    for (set, consumed) in [("queue-new", 0), ("queue-used", steps.scaled(CONSUMED))] {
        let step = async {
            let (mut kv, mut random, tail) = (client(running).await?, Random::new(1), consumed + BACKLOG);
            bulk(&mut kv, tail, &mut |at| put(key(set, at), value(&mut random, VALUE_BYTES))).await?;
            bulk(&mut kv, consumed, &mut |at| delete(key(set, at))).await?;
            Ok(drive(running, vec![Worker { kv, random, set, tail }], window).await?.sample())
        };
        steps.optional(set, Box::pin(step)).await;
    }
    Ok(())
}

struct Worker {
    kv: Kv,
    random: Random,
    set: &'static str,
    tail: u64,
}

impl Client for Worker {
    async fn step(&mut self) -> Result<Done, Status> {
        let (head, value) = (key(self.set, self.tail - BACKLOG), value(&mut self.random, VALUE_BYTES));
        self.kv.put(pb::PutRequest { key: key(self.set, self.tail).into(), value, ..Default::default() }).await?;
        let first = self.kv.range(pb::RangeRequest { limit: 1, ..whole(self.set) }).await?.into_inner();
        if first.kvs.first().is_none_or(|first| first.key != head) {
            return Err(Status::data_loss(format!("the first key is not {head}")));
        }
        self.kv.delete_range(pb::DeleteRangeRequest { key: head.into(), ..Default::default() }).await?;
        self.tail += 1;
        Ok(ONE)
    }
}
