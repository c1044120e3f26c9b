//! Clients with request IDs lose the members that have their writes.

use fairlead_etcd_client::{ConnectOptions, Error, FirstCluster, Options, kv};

use super::*;

/// For how long before and after a fault a write begins in every step.
const BURST: u64 = 30;

/// A Txn that puts a key of its own, without a condition. The key's version counts how often it was applied.
#[derive(Debug)]
struct Write {
    key: String,
    revision: Result<i64, Error>,
    took: Duration,
    /// The key's version and revision afterwards.
    stored: Option<(i64, i64)>,
}

impl Write {
    async fn send(client: Client, key: String) -> Write {
        let request = Some(pb::request_op::Request::RequestPut(put(key.clone(), "")));
        let txn = pb::TxnRequest { success: vec![pb::RequestOp { request }], ..Default::default() };
        let begun = tokio::time::Instant::now();
        let revision = client.txn(txn).await.map(|response| response.header.unwrap().revision);
        Write { key, revision, took: begun.elapsed(), stored: None }
    }

    /// Whether it was applied at most once, and as its client was told.
    fn is_sound(&self) -> bool {
        match (&self.revision, self.stored) {
            (Ok(revision), stored) => stored == Some((1, *revision)),
            (Err(error), Some((version, _))) => version == 1 && error.is_outcome_unknown(),
            (Err(_), None) => true,
        }
    }
}

/// Writes through all members while a fault hits the leader, and waits until the cluster has recovered.
fn write_through(cluster: &mut Cluster, blow: Blow, duration: u64) -> Vec<Write> {
    let id = cluster.status(0).leader;
    let leader = (0..MEMBERS).find(|host| cluster.id(*host) == id).expect("a leader is elected");
    let (seats, prefix) = (cluster.stage.seats(), format!("{}/", cluster.now()));
    let channels = seats.iter().map(|seat| (seat.url.clone(), seat.channel(ConnectOptions::default()).unwrap()));
    let client = Client::over(channels, Options::default()).unwrap();
    let client = client.with_cluster_check(FirstCluster::Any).with_request_ids();
    let read = |cluster: &mut Cluster| {
        let (client, range) = (client.clone(), kv::prefix(prefix.clone()));
        cluster.call(0, |_| async move { client.range(range).await }).kvs
    };
    // Brings the ticket.
    read(cluster);

    let mut writes = JoinSet::new();
    let mut burst = |cluster: &mut Cluster| {
        for _ in 0..BURST {
            let write = Write::send(client.clone(), format!("{prefix}{}", cluster.now()));
            cluster.stage.as_clients(|| writes.spawn_boxed(write));
            cluster.stage.step().unwrap();
        }
    };
    burst(cluster);
    let fault = cluster.inject(blow.clone(), leader);
    burst(cluster);
    cluster.stage.steps(duration).unwrap();
    fault.undo(&mut cluster.stage).unwrap();
    let mut writes = cluster.stage.until_done(PATIENCE, writes.join_all()).unwrap();
    cluster.stage.steps(ELECTION_TIMEOUT).unwrap();

    let stored = read(cluster);
    for write in &mut writes {
        write.stored = stored.iter().find(|kv| kv.key == write.key).map(|kv| (kv.version, kv.mod_revision));
    }
    writes
}

#[test]
fn writes_with_request_ids_survive_three_kills_of_the_leader() {
    simulate(|cluster| {
        for write in (0..3).flat_map(|_| write_through(cluster, Blow::Kill, ELECTION_TIMEOUT / 2)) {
            let is_prompt = write.took <= Duration::from_millis(250);
            assert!(write.revision.is_ok() && write.is_sound() && is_prompt, "{write:?}");
        }
    });
}

/// A member that was paused or cut off still has the first attempts when it comes back.
#[test]
fn writes_with_request_ids_apply_once_when_their_first_attempt_is_late() {
    simulate(|cluster| {
        for (blow, duration) in [(Blow::Pause, FAULT), (Blow::Reset, 0), (Blow::Partition, FAULT)] {
            for write in write_through(cluster, blow.clone(), duration) {
                assert!(write.is_sound(), "{blow:?}: {write:?}");
            }
        }
    });
}

#[cfg(feature = "planted")]
#[test]
fn a_store_that_forgets_request_ids_applies_a_write_twice() {
    use fairlead_store::base::planted::{Bug, on_this_thread};
    simulate(|cluster| {
        on_this_thread(Some(Bug::RequestIdForgotten));
        // Not every kill falls between a write's replication and its response.
        let mut writes = (0..12).flat_map(|_| write_through(cluster, Blow::Kill, ELECTION_TIMEOUT / 2));
        assert!(writes.any(|write| write.stored.is_some_and(|(version, _)| version > 1)));
    });
}
