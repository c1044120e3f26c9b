//! The TTL controller against the harness.

use std::sync::Arc;

use fairlead_harness::{Cluster, crash_after_every_write};
use fairlead_typed::batch_v1::Job;

use crate::job::job_test::{complete_job, create_job};

#[tokio::test(start_paused = true)]
async fn only_finished_jobs_expire_and_not_early() {
    let outcome = crash_after_every_write(async |cluster| {
        create_job(cluster, "ttlSecondsAfterFinished: 30");
        let _running = cluster.start(|context| super::run(context, Arc::default()));
        cluster.advance(100).await;
        complete_job(cluster, "j");
        cluster.advance(28).await;
        let before = cluster.list::<Job>().len();
        cluster.advance(4).await;
        (before, cluster.list::<Job>().len())
    });
    assert_eq!(outcome.await, (1, 0));
}

#[tokio::test(start_paused = true)]
async fn an_extended_ttl_that_the_cache_lacks_is_honoured() {
    let cluster = Cluster::new();
    create_job(&cluster, "ttlSecondsAfterFinished: 30");
    complete_job(&cluster, "j");
    let _running = cluster.start(|context| super::run(context, Arc::default()));
    cluster.advance(1).await;
    cluster.freeze::<Job>(true);
    cluster.edit::<Job>("j", |job| job.spec_mut().set_ttl_seconds_after_finished(100));
    cluster.advance(90).await;
    assert!(cluster.requests("DELETE").is_empty());
    cluster.advance(20).await;
    assert!(cluster.list::<Job>().is_empty());
}
