//! The Job controller against the harness.

use std::sync::Arc;

use fairlead_api::status::Status;
use fairlead_harness::{Cluster, Running, crash_after_every_write, parse};
use fairlead_typed::Kind as _;
use fairlead_typed::batch_v1::Job;
use fairlead_typed::core_v1::{ContainerStatus, Pod, PodCondition};

use super::{pods, verdict};

pub(crate) const TEMPLATE: &str = "template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}";

pub(crate) fn create_job(cluster: &Cluster, spec: &str) {
    cluster.create(parse::<Job>(&format!("{{metadata: {{name: j}}, spec: {{{TEMPLATE}, {spec}}}}}")));
}

/// Writes the status that the controller would.
pub(crate) fn complete_job(cluster: &Cluster, name: &str) {
    let now = cluster.now();
    cluster.edit_status::<Job>(name, |job| {
        job.status_mut().set_start_time(now);
        job.status_mut().set_completion_time(now);
        job.status_mut()
            .set_conditions([verdict::SUCCESS, "Complete"].map(|each| verdict::condition(each, "", "", now)));
    });
}

async fn start(cluster: &Cluster, spec: &str) -> Running {
    create_job(cluster, spec);
    let running = cluster.start(|context| super::run(context, Arc::default()));
    cluster.advance(4).await;
    running
}

/// The active pods, by index.
fn active(cluster: &Cluster) -> Vec<Pod> {
    let mut active: Vec<_> = cluster.list::<Pod>().into_iter().filter(Pod::is_active).collect();
    active.sort_by_key(|pod| pod.annotation(pods::INDEX).map(str::to_owned));
    active
}

fn exit(cluster: &Cluster, pod: &Pod, code: i64) {
    let mut container = ContainerStatus::default().with_name("c");
    container.state_mut().terminated_mut().set_exit_code(code);
    container.state_mut().terminated_mut().set_finished_at(cluster.now());
    cluster.edit_status::<Pod>(pod.name(), |pod| {
        pod.status_mut().set_phase(if code == 0 { "Succeeded" } else { "Failed" });
        pod.status_mut().set_container_statuses([container]);
    });
}

/// The counters and the true conditions.
fn summary(cluster: &Cluster) -> String {
    let job = cluster.get::<Job>("j");
    let status = job.status();
    let conditions = status.conditions().iter().filter(|each| each.status() == "True");
    let conditions: String = conditions.map(|each| format!(" {}:{}", each.type_(), each.reason())).collect();
    format!("{}a {}s {}f{conditions}", status.active(), status.succeeded(), status.failed())
}

fn tracked(cluster: &Cluster) -> usize {
    cluster.list::<Pod>().iter().filter(|pod| pods::is_tracked(pod)).count()
}

#[tokio::test(start_paused = true)]
async fn each_pod_is_counted_once_though_it_is_deleted_at_once_and_the_controller_crashes() {
    let outcome = crash_after_every_write(async |cluster| {
        let _running = start(cluster, "completions: 2, parallelism: 2").await;
        for code in [1, 0, 0] {
            let pod = &active(cluster)[0];
            exit(cluster, pod, code);
            cluster.force_delete::<Pod>(pod.name());
            cluster.advance(16).await;
        }
        let created = cluster.history::<Pod>().iter().filter(|(_, is_deletion)| *is_deletion).count();
        (summary(cluster), created, cluster.list::<Pod>().len())
    });
    let expected = "0a 2s 1f SuccessCriteriaMet:CompletionsReached Complete:CompletionsReached";
    assert_eq!(outcome.await, (expected.to_owned(), 3, 0));
}

#[tokio::test(start_paused = true)]
async fn an_adopted_pod_that_has_finished_is_counted_though_the_controller_crashes() {
    let outcome = crash_after_every_write(async |cluster| {
        let selector = "manualSelector: true, selector: {matchLabels: {a: b}}";
        let spec = "spec: {restartPolicy: Never, containers: [{name: c, image: i}]}";
        let orphan = cluster.create(parse::<Pod>(&format!("{{metadata: {{name: p, labels: {{a: b}}}}, {spec}}}")));
        exit(cluster, &orphan, 0);
        let template = format!("template: {{metadata: {{labels: {{a: b}}}}, {spec}}}");
        cluster.create(parse::<Job>(&format!("{{metadata: {{name: j}}, spec: {{{selector}, {template}}}}}")));
        let _running = cluster.start(|context| super::run(context, Arc::default()));
        cluster.advance(16).await;
        (cluster.get::<Job>("j").status().succeeded(), cluster.list::<Pod>().len())
    });
    assert_eq!(outcome.await, (1, 1));
}

#[tokio::test(start_paused = true)]
async fn failures_back_off_exponentially_up_to_the_limit() {
    let cluster = &Cluster::new();
    let _running = start(cluster, "backoffLimit: 2").await;
    for delay in [10, 20] {
        exit(cluster, &active(cluster)[0], 1);
        cluster.advance(delay - 1).await;
        assert!(active(cluster).is_empty());
        cluster.advance(2).await;
    }
    exit(cluster, &active(cluster)[0], 1);
    cluster.advance(3).await;
    assert_eq!(summary(cluster), "0a 0s 3f FailureTarget:BackoffLimitExceeded Failed:BackoffLimitExceeded");
    assert!(cluster.events().contains(&"BackoffLimitExceeded: Job has reached the specified backoff limit".into()));
}

#[tokio::test(start_paused = true)]
async fn a_deadline_fails_the_job_only_after_its_pods_have_stopped() {
    let outcome = crash_after_every_write(async |cluster| {
        let _running = start(cluster, "activeDeadlineSeconds: 20, backoffLimit: 0, parallelism: 2").await;
        cluster.run_pods("n");
        cluster.advance(4).await;
        assert_eq!(cluster.get::<Job>("j").status().ready(), Some(2));
        cluster.advance(20).await;
        let interim = (summary(cluster), cluster.get::<Job>("j").status().terminating());
        cluster.run_pods("n");
        cluster.advance(4).await;
        (interim, summary(cluster))
    });
    let interim = "0a 0s 2f FailureTarget:DeadlineExceeded";
    assert_eq!(outcome.await, ((interim.into(), Some(2)), format!("{interim} Failed:DeadlineExceeded")));
}

#[tokio::test(start_paused = true)]
async fn indexes_fail_one_by_one_and_hand_on_their_failure_count() {
    let outcome = crash_after_every_write(async |cluster| {
        let spec = "completionMode: Indexed, completions: 2, parallelism: 2, backoffLimitPerIndex: 1";
        let _running = start(cluster, spec).await;
        let first = active(cluster);
        assert_eq!((first[1].spec().hostname(), first[1].label(pods::INDEX)), ("j-1", Some("1")));
        assert_eq!(first[1].spec().containers().first().unwrap().env().first().unwrap().name(), "JOB_COMPLETION_INDEX");
        exit(cluster, &first[0], 0);
        exit(cluster, &first[1], 1);
        cluster.force_delete::<Pod>(first[1].name());
        cluster.advance(8).await;
        assert!(active(cluster).is_empty());
        cluster.advance(8).await;
        let second = &active(cluster)[0];
        assert!(second.name().starts_with("j-1-") && second.annotation(pods::FAILURES) == Some("1"));
        exit(cluster, second, 1);
        cluster.advance(6).await;
        let job = cluster.get::<Job>("j");
        format!("{} {} {:?}", summary(cluster), job.status().completed_indexes(), job.status().failed_indexes())
    });
    assert_eq!(outcome.await, "0a 1s 2f FailureTarget:FailedIndexes Failed:FailedIndexes 0 Some(\"1\")");
}

#[tokio::test(start_paused = true)]
async fn a_failure_policy_ignores_disruptions_and_fails_on_an_exit_code() {
    let cluster = &Cluster::new();
    let spec = "backoffLimit: 0, podFailurePolicy: {rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget}]}, \
                {action: FailJob, onExitCodes: {operator: In, values: [42]}}]}";
    let _running = start(cluster, spec).await;
    let pod = &active(cluster)[0];
    let disrupted = PodCondition::default().with_type("DisruptionTarget").with_status("True");
    cluster.edit_status::<Pod>(pod.name(), |pod| pod.status_mut().set_condition(disrupted));
    exit(cluster, pod, 137);
    cluster.advance(12).await;
    assert_eq!(summary(cluster), "1a 0s 0f");
    let pod = &active(cluster)[0];
    exit(cluster, pod, 42);
    cluster.advance(3).await;
    let message =
        format!("Container c for pod default/{} failed with exit code 42 matching FailJob rule at index 1", pod.name());
    assert_eq!(cluster.get::<Job>("j").status().condition("Failed").unwrap().message(), message);
}

#[tokio::test(start_paused = true)]
async fn fail_index_counts_toward_max_failed_indexes() {
    let cluster = &Cluster::new();
    let spec = "completionMode: Indexed, completions: 3, backoffLimitPerIndex: 5, maxFailedIndexes: 0, \
                podFailurePolicy: {rules: [{action: FailIndex, onExitCodes: {operator: NotIn, values: [1]}}]}";
    let _running = start(cluster, spec).await;
    exit(cluster, &active(cluster)[0], 2);
    cluster.advance(4).await;
    assert_eq!(summary(cluster), "0a 0s 1f FailureTarget:MaxFailedIndexesExceeded Failed:MaxFailedIndexesExceeded");
}

#[tokio::test(start_paused = true)]
async fn a_success_policy_stops_the_other_pods_without_counting_them() {
    let outcome = crash_after_every_write(async |cluster| {
        let spec = "completionMode: Indexed, completions: 3, parallelism: 3, \
                    successPolicy: {rules: [{succeededIndexes: '1-2', succeededCount: 1}]}";
        let _running = start(cluster, spec).await;
        exit(cluster, &active(cluster)[0], 0);
        cluster.advance(4).await;
        assert_eq!(summary(cluster), "2a 1s 0f");
        exit(cluster, &active(cluster)[0], 0);
        cluster.advance(8).await;
        (summary(cluster), tracked(cluster))
    });
    assert_eq!(outcome.await, ("0a 2s 0f SuccessCriteriaMet:SuccessPolicy Complete:SuccessPolicy".into(), 0));
}

#[tokio::test(start_paused = true)]
async fn suspending_deletes_pods_uncounted_and_stops_the_deadline() {
    let outcome = crash_after_every_write(async |cluster| {
        let _running = start(cluster, "activeDeadlineSeconds: 30").await;
        cluster.edit::<Job>("j", |job| job.spec_mut().set_suspend(true));
        cluster.advance(60).await;
        let suspended = summary(cluster);
        cluster.edit::<Job>("j", |job| job.spec_mut().set_suspend(false));
        cluster.advance(5).await;
        [suspended, summary(cluster)]
    });
    assert_eq!(outcome.await, ["0a 0s 0f Suspended:JobSuspended", "1a 0s 0f"]);
}

#[tokio::test(start_paused = true)]
async fn the_replacement_policy_decides_whether_a_terminating_pod_is_replaced() {
    for (policy, expected) in [("Failed", "0a 0s 0f"), ("TerminatingOrFailed", "1a 0s 1f")] {
        let cluster = &Cluster::new();
        let _running = start(cluster, &format!("podReplacementPolicy: {policy}")).await;
        cluster.run_pods("n");
        cluster.delete::<Pod>(active(cluster)[0].name());
        cluster.advance(15).await;
        assert_eq!((summary(cluster), cluster.get::<Job>("j").status().terminating()), (expected.into(), Some(1)));
    }
}

#[tokio::test(start_paused = true)]
async fn scaling_an_indexed_job_down_removes_the_high_indexes() {
    let cluster = &Cluster::new();
    let _running = start(cluster, "completionMode: Indexed, completions: 3, parallelism: 3").await;
    cluster.edit::<Job>("j", |job| {
        job.spec_mut().set_completions(1);
        job.spec_mut().set_parallelism(1);
    });
    cluster.advance(3).await;
    assert_eq!((summary(cluster), active(cluster)[0].label(pods::INDEX)), ("1a 0s 0f".into(), Some("0")));
}

#[tokio::test(start_paused = true)]
async fn a_work_queue_starts_no_pod_after_a_success() {
    let cluster = &Cluster::new();
    let _running = start(cluster, "parallelism: 2").await;
    exit(cluster, &active(cluster)[0], 0);
    cluster.advance(4).await;
    assert_eq!(summary(cluster), "1a 1s 0f");
}

#[tokio::test(start_paused = true)]
async fn rejected_pods_are_tried_one_at_a_time_and_reported() {
    let cluster = &Cluster::new();
    cluster.respond("POST /pods", Some(Status::bad_request("no quota").to_object()));
    let _running = start(cluster, "parallelism: 100").await;
    assert!(cluster.requests("POST /pods").len() < 20);
    assert_eq!(summary(cluster), "0a 0s 0f");
    assert!(cluster.events().iter().any(|event| event == "FailedCreate: Error creating: no quota"));
}

#[tokio::test(start_paused = true)]
async fn a_job_of_another_manager_is_left_alone() {
    let cluster = &Cluster::new();
    let _running = start(cluster, "managedBy: example.com/queue").await;
    assert!(cluster.writes().is_empty());
}

#[tokio::test(start_paused = true)]
async fn finalizers_are_removed_only_when_the_job_is_really_gone() {
    let cluster = &Cluster::new();
    let _running = cluster.start(|context| super::run(context, Arc::default()));
    cluster.advance(1).await;
    cluster.freeze::<Job>(true);
    create_job(cluster, "parallelism: 1");
    cluster.create(pods::new_pod(&cluster.get::<Job>("j")));
    cluster.advance(5).await;
    assert_eq!(tracked(cluster), 1);
    cluster.delete::<Job>("j");
    cluster.advance(30).await;
    assert_eq!(tracked(cluster), 0);

    let mut ownerless = cluster.list::<Pod>().remove(0);
    ownerless.metadata_mut().clear_owner_references();
    ownerless.set_name("ownerless");
    ownerless.set_resource_version("");
    cluster.create(pods::with_finalizer(ownerless));
    cluster.advance(1).await;
    assert_eq!(tracked(cluster), 0);
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_created_within_a_minute_after_a_long_rejection() {
    let cluster = Cluster::new();
    cluster.respond("POST /pods", Some(Status::bad_request("over quota").to_object()));
    let _running = start(&cluster, "completions: 1").await;
    cluster.advance(1_500).await;
    assert!(active(&cluster).is_empty());
    cluster.respond("POST /pods", None);
    cluster.advance(61).await;
    assert_eq!(active(&cluster).len(), 1);
}

#[test]
fn a_pod_names_the_cron_job_that_owns_its_job() {
    for (kind, expected) in [("CronJob", Some("backup")), ("Workflow", None)] {
        let owner = format!("{{kind: {kind}, name: backup, controller: true}}");
        let job = parse::<Job>(&format!("{{metadata: {{name: j, ownerReferences: [{owner}]}}, spec: {{{TEMPLATE}}}}}"));
        assert_eq!(pods::new_pod(&job).annotation("fairlead.io/cronjob"), expected);
    }
}
