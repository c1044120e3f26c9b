//! Repairs: what leaked is freed, what was lost is taken again.

use std::time::Duration;

use fairlead_api::time::Instant;
use tokio::task::JoinHandle;
use tokio::time;
use tokio_util::sync::CancellationToken;

use super::addresses::{ADDRESSES, object};
use super::allocation_test::{Cluster, SINGLE, service};
use super::ledger::SERVICES;
use super::*;

/// The seconds since a test began.
#[derive(Debug)]
struct Clock(time::Instant);

impl World for Clock {
    fn now(&self) -> Instant {
        Instant { seconds: self.0.elapsed().as_secs() as i64, nanos: 0 }
    }

    fn random(&self) -> u128 {
        0
    }
}

/// A cluster whose time is paused, with a repair under way.
struct Repaired {
    cluster: Cluster,
    allocation: Arc<Allocation>,
    end: CancellationToken,
    task: JoinHandle<()>,
}

impl Repaired {
    fn begin(cluster: Cluster) -> Repaired {
        let (allocation, end) =
            (cluster.allocation_in(Arc::new(Clock(time::Instant::now()))), CancellationToken::new());
        let task = fairlead_task::spawn(Repair::new(Arc::clone(&allocation)).run(end.clone()));
        Repaired { cluster, allocation, end, task }
    }

    /// What is taken after this time.
    async fn after(&self, seconds: u64) -> String {
        time::sleep(Duration::from_secs(seconds)).await;
        self.cluster.taken().await
    }

    async fn end(self) {
        self.end.cancel();
        self.task.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn what_services_have_is_taken_for_them() {
    let cluster = Cluster::of(SINGLE);
    let old = "clusterIP: 10.0.0.5, clusterIPs: [10.0.0.5], type: NodePort, ports: [{port: 80, nodePort: 30005}]";
    cluster.objects.create(&SERVICES, service(old)).await.unwrap();
    let repaired = Repaired::begin(cluster);
    assert_eq!(repaired.after(1).await, "10.0.0.5 30005", "as the first round found it");
    repaired.cluster.objects.delete(&ADDRESSES, "", "10.0.0.5", "").await.unwrap();
    assert_eq!(repaired.after(1).await, "10.0.0.5 30005", "taken again at once");

    let mut other = service("");
    other.set_name("other");
    repaired.cluster.objects.delete(&ADDRESSES, "", "10.0.0.5", "").await.unwrap();
    repaired.cluster.objects.create(&ADDRESSES, object(&other, "10.0.0.5")).await.unwrap();
    repaired.after(200).await;
    let taken = repaired.cluster.objects.get(&ADDRESSES, "", "10.0.0.5").await.unwrap().unwrap();
    assert_eq!(super::addresses::owner(&taken), Some(("d".to_owned(), "a".to_owned())), "nobody else has it");
    repaired.end().await;
}

#[tokio::test(start_paused = true)]
async fn what_was_taken_for_nobody_is_free_after_a_while() {
    let repaired = Repaired::begin(Cluster::of(SINGLE));
    repaired.after(1).await;
    let mut never = service("type: NodePort, ports: [{port: 80}]");
    drop(repaired.allocation.allocate(&mut never, None, false).await.unwrap());
    let taken = repaired.cluster.taken().await;
    assert_eq!(taken, "10.0.0.17 30086");
    assert_eq!(repaired.after(170).await, taken, "its request may be under way");
    assert_eq!(repaired.after(180 * 3).await, "");
    repaired.end().await;
}

#[tokio::test(start_paused = true)]
async fn two_services_with_one_address_keep_it_and_are_told_of() {
    let cluster = Cluster::of(SINGLE);
    for name in ["a", "b"] {
        let mut service = service("clusterIP: 10.0.0.5, clusterIPs: [10.0.0.5]");
        service.set_name(name);
        cluster.objects.create(&SERVICES, service).await.unwrap();
    }
    let repaired = Repaired::begin(cluster);
    let first = repaired.cluster.objects.get(&ADDRESSES, "", "10.0.0.5");
    repaired.after(1).await;
    let first = first.await.unwrap().unwrap();
    repaired.after(400).await;
    let later = repaired.cluster.objects.get(&ADDRESSES, "", "10.0.0.5").await.unwrap().unwrap();
    assert_eq!((first.uid(), super::addresses::owner(&later).unwrap().1), (later.uid(), "a".to_owned()));
    repaired.end().await;
}

#[tokio::test(start_paused = true)]
async fn addresses_of_others_are_left_alone() {
    let cluster = Cluster::of(SINGLE);
    let mut theirs = object(&service(""), "10.0.0.5");
    theirs.metadata_mut().remove("labels");
    cluster.objects.create(&ADDRESSES, theirs).await.unwrap();
    let repaired = Repaired::begin(cluster);
    assert_eq!(repaired.after(1_000).await, "10.0.0.5");
    repaired.end().await;
}
