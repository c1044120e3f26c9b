//! The CronJob controller against the harness.

use std::collections::BTreeSet;
use std::sync::Arc;

use fairlead_harness::{Cluster, Running, crash_after_every_write, parse};
use fairlead_typed::Kind as _;
use fairlead_typed::batch_v1::{CronJob, Job};

use crate::job::job_test::{TEMPLATE, complete_job};

/// The minute at which the harness's clock starts.
const START: i64 = 31_557_600;

fn create(cluster: &Cluster, spec: &str) {
    cluster.create(parse::<CronJob>(&format!(
        "{{metadata: {{name: c}}, spec: {{jobTemplate: {{spec: {{{TEMPLATE}}}}}, {spec}}}}}"
    )));
}

fn start(cluster: &Cluster) -> Running {
    cluster.start(|context| super::run(context, Arc::default()))
}

fn name(minute: i64) -> String {
    format!("c-{}", START + minute)
}

fn minutes(cluster: &Cluster) -> Vec<i64> {
    cluster.list::<Job>().iter().map(|job| job.name()[2..].parse::<i64>().unwrap() - START).collect()
}

#[tokio::test(start_paused = true)]
async fn each_time_runs_once_under_each_concurrency_policy() {
    for (policy, remaining, created) in [("Allow", vec![1, 2, 3], 3), ("Forbid", vec![1], 1), ("Replace", vec![3], 3)] {
        let outcome = crash_after_every_write(async |cluster| {
            create(cluster, &format!("schedule: '* * * * *', concurrencyPolicy: {policy}"));
            let _running = start(cluster);
            cluster.advance(200).await;
            let uids: BTreeSet<_> = cluster.history::<Job>().iter().map(|(job, _)| job.uid().to_owned()).collect();
            (minutes(cluster), cluster.get::<CronJob>("c").status().active().len(), uids.len())
        });
        assert_eq!(outcome.await, (remaining.clone(), remaining.len(), created), "{policy}");
    }
}

#[tokio::test(start_paused = true)]
async fn history_is_trimmed_and_a_trimmed_run_is_not_repeated() {
    for (limit, expected) in [(0, vec![]), (1, vec![2])] {
        let outcome = crash_after_every_write(async |cluster| {
            create(cluster, &format!("schedule: '* * * * *', successfulJobsHistoryLimit: {limit}"));
            let _running = start(cluster);
            cluster.advance(10).await;
            for minute in [1, 2] {
                cluster.advance(60).await;
                complete_job(cluster, &name(minute));
            }
            cluster.advance(10).await;
            let cron_job = cluster.get::<CronJob>("c");
            assert_eq!(cron_job.status().last_successful_time().unwrap().seconds, START * 60 + 130);
            (minutes(cluster), cron_job.status().active().len())
        });
        assert_eq!(outcome.await, (expected, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn after_an_outage_only_the_latest_run_starts_and_only_within_its_deadline() {
    for (deadline, expected) in
        [("", vec![200]), (", startingDeadlineSeconds: 40", vec![200]), (", startingDeadlineSeconds: 20", vec![])]
    {
        let cluster = &Cluster::new();
        create(cluster, &format!("schedule: '* * * * *'{deadline}"));
        cluster.advance(200 * 60 + 30).await;
        let _running = start(cluster);
        cluster.advance(5).await;
        assert_eq!(minutes(cluster), expected);
        assert_eq!(cluster.events().iter().any(|event| event.starts_with("TooManyMissedTimes")), deadline.is_empty());
        cluster.advance(30).await;
        assert_eq!(minutes(cluster).last(), Some(&201));
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_zone_applies_and_suspension_delays() {
    let cluster = &Cluster::new();
    create(cluster, "schedule: '31 5 * * *', timeZone: Asia/Kolkata, suspend: true");
    let _running = start(cluster);
    cluster.advance(100).await;
    assert!(minutes(cluster).is_empty());
    cluster.edit::<CronJob>("c", |cron_job| cron_job.spec_mut().set_suspend(false));
    cluster.advance(1).await;
    assert_eq!(cluster.get::<Job>(&name(1)).annotation(super::plan::SCHEDULED_AT), Some("2030-01-01T05:31:00+05:30"));
}

#[tokio::test(start_paused = true)]
async fn an_active_job_is_missing_only_if_the_server_lacks_it() {
    let cluster = &Cluster::new();
    create(cluster, "schedule: '@hourly', concurrencyPolicy: Forbid");
    let _running = start(cluster);
    cluster.advance(1).await;
    crate::job::job_test::create_job(cluster, "parallelism: 1");
    let reference = cluster.get::<Job>("j").object_reference();
    cluster.edit_status::<CronJob>("c", |cron_job| cron_job.status_mut().set_active([reference]));
    cluster.advance(1).await;
    assert_eq!(cluster.get::<CronJob>("c").status().active().len(), 1);
    cluster.delete::<Job>("j");
    cluster.advance(3_600).await;
    assert!(cluster.events().contains(&"MissingJob: Active job went missing: j".into()));
    assert_eq!(minutes(cluster), [60]);
}

#[tokio::test(start_paused = true)]
async fn a_schedule_that_matches_no_date_is_reported() {
    let cluster = &Cluster::new();
    create(cluster, "schedule: '0 0 30 2 *'");
    let _running = start(cluster);
    cluster.advance(1).await;
    let cause = "time difference between two schedules is less than 1 second";
    assert_eq!(cluster.events(), [format!("InvalidSchedule: invalid schedule: 0 0 30 2 * : {cause}")]);
}
