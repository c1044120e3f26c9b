//! Apply on a full disk and after a snapshot install.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_proto::etcd::etcdserverpb::kv_client::KvClient;
use fairlead_proto::etcd::etcdserverpb::lease_client::LeaseClient;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::harness::Cluster;
use crate::base::metrics::Metrics;
use crate::state::apply::{Applier, Tables};
use crate::state::lease::Lessor;
use crate::state::mvcc::{self, Mvcc};
use crate::state::watch::{self, Hub};
use crate::storage::engine::mem::MemEngine;
use crate::storage::engine::{Batch, Engine, Error, Family, Snapshot};
use crate::storage::meta;

/// An engine that has no space for the next `failures` writes.
struct FullDisk {
    engine: MemEngine,
    failures: AtomicU32,
}

impl Engine for FullDisk {
    fn write(&self, batch: Batch) -> Result<(), Error> {
        match self.failures.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)) {
            Ok(_) => Err(Error::NoSpace { operation: "write" }),
            Err(_) => self.engine.write(batch),
        }
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        self.engine.snapshot()
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.engine.get(family, key)
    }

    fn get_many(&self, family: Family, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Error> {
        self.engine.get_many(family, keys)
    }

    fn flush(&self) -> Result<(), Error> {
        self.engine.flush()
    }

    fn get_durable(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.engine.get_durable(family, key)
    }

    fn drop_files(&self, family: Family, from: &[u8], to: &[u8]) -> Result<(), Error> {
        self.engine.drop_files(family, from, to)
    }

    fn compact_soon(&self, family: Family, from: &[u8], to: &[u8]) {
        self.engine.compact_soon(family, from, to);
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }

    fn checkpoint(&self, folder: &Path) -> Result<(), Error> {
        self.engine.checkpoint(folder)
    }

    fn background_error(&self) -> Option<Error> {
        None
    }
}

/// The runtime has one thread. If apply waited on it, the test could not see the wait.
#[tokio::test]
async fn apply_waits_for_disk_space_without_blocking_the_runtime() {
    const FAILURES: u32 = 100;
    let disk = Arc::new(FullDisk { engine: MemEngine::new(), failures: AtomicU32::new(0) });
    let mut cluster = Cluster::new(1);
    cluster.members[0].engine = disk.clone();
    cluster.start(0..1).await;
    let before = cluster.put(0, "k", "before").await.unwrap();
    disk.failures.store(FAILURES, Ordering::SeqCst);
    let free_space = async {
        cluster
            .until("a second try", async || (disk.failures.load(Ordering::SeqCst) < FAILURES - 1).then_some(()))
            .await;
        cluster.status(0).await.unwrap();
        assert!(disk.failures.swap(0, Ordering::SeqCst) > 0, "the runtime stood still while apply waited");
    };
    assert_eq!(tokio::join!(cluster.put(0, "k", "after"), free_space).0.unwrap(), before + 1);
    assert_eq!(cluster.get(0, "k").await.unwrap(), "after");
    cluster.stop(0).await;
}

#[tokio::test]
async fn during_a_large_revoke_only_the_renewal_of_that_lease_waits() {
    const REVOKED: i64 = 1;
    const OTHER: i64 = 2;
    let disk = Arc::new(FullDisk { engine: MemEngine::new(), failures: AtomicU32::new(0) });
    let mut cluster = Cluster::new(1);
    cluster.members[0].engine = disk.clone();
    cluster.start(0..1).await;
    let leases = || LeaseClient::new(cluster.client(0));
    let renew = async |id| {
        let responses = leases().lease_keep_alive(futures::stream::iter([pb::LeaseKeepAliveRequest { id }])).await;
        responses.unwrap().into_inner().message().await.unwrap().unwrap().ttl
    };
    for id in [REVOKED, OTHER] {
        leases().lease_grant(pb::LeaseGrantRequest { id, ttl: 600 }).await.unwrap();
    }
    for batch in 0..50 {
        let put = |key| pb::PutRequest { key: format!("{batch}/{key}").into(), lease: REVOKED, ..Default::default() };
        let puts = (0..100).map(|key| pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put(key))) });
        let txn = pb::TxnRequest { success: puts.collect(), ..Default::default() };
        KvClient::new(cluster.client(0)).txn(txn).await.unwrap();
    }
    // A lease's first renewal may need an entry.
    assert_eq!([renew(REVOKED).await, renew(OTHER).await], [600; 2]);

    disk.failures.store(u32::MAX, Ordering::SeqCst);
    let revoke = async { leases().lease_revoke(pb::LeaseRevokeRequest { id: REVOKED }).await };
    let renewals = async {
        cluster
            .until("the revoke's write", async || (disk.failures.load(Ordering::SeqCst) < u32::MAX).then_some(()))
            .await;
        let others = async {
            assert_eq!([renew(OTHER).await, renew(OTHER).await], [600; 2]);
            disk.failures.store(0, Ordering::SeqCst);
        };
        tokio::join!(renew(REVOKED), others).0
    };
    let (revoked, ttl) = tokio::join!(revoke, renewals);
    revoked.unwrap();
    assert_eq!(ttl, 0, "a lease was renewed after its revoke was committed");
    cluster.stop(0).await;
}

#[tokio::test]
async fn an_installed_snapshot_brings_its_incarnations_and_its_cluster_version() {
    let (mvcc, writer) = Mvcc::open(Arc::new(MemEngine::new()), mvcc::Config::default()).unwrap();
    let tables = Tables::load(&MemEngine::new(), Lessor::default()).unwrap();
    let hub = Hub::new(Arc::new(mvcc.clone()), watch::Config::default(), StdRng::seed_from_u64(1));
    let metrics = Metrics::new(prometheus::Registry::new()).unwrap();
    let known = Arc::new(Mutex::new(Vec::new()));
    let published = Box::new({
        let known = Arc::clone(&known);
        move |member, incarnation| known.lock().unwrap().push((member, incarnation))
    });
    let mut applier = Applier::new(mvcc, writer, tables.clone(), hub, &metrics, Duration::from_secs(1), published);
    let snapshot = |version: u32| {
        let (engine, mut batch) = (MemEngine::new(), Batch::default());
        batch.put(Family::Meta, meta::incarnation_key(7), 8u64.to_be_bytes().to_vec());
        batch.put(Family::Meta, meta::CLUSTER_VERSION, version.to_be_bytes().to_vec());
        engine.write(batch).unwrap();
        Arc::new(engine)
    };
    applier.replace_engine(snapshot(2)).unwrap();
    assert_eq!((known.lock().unwrap().clone(), tables.members.cluster_version()), (vec![(7, 8)], 2));
    let current = crate::state::member::version::CURRENT;
    let newer = applier.replace_engine(snapshot(current + 1)).unwrap_err().to_string();
    assert!(newer.contains(&format!("it is {} and this binary has version {current}", current + 1)), "{newer}");
}
