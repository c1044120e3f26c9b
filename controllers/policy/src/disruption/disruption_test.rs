//! The disruption controller against the harness.

use fairlead_harness::{Cluster, Running, crash_after_every_write, parse};
use fairlead_typed::apps_v1::{DaemonSet, Deployment, ReplicaSet};
use fairlead_typed::autoscaling_v1::Scale;
use fairlead_typed::core_v1::{Pod, PodCondition};
use fairlead_typed::meta_v1::OwnerReference;
use fairlead_typed::policy_v1::PodDisruptionBudget;
use fairlead_typed::{Kind, ResourceKind};

fn create_workload<K: ResourceKind>(
    cluster: &Cluster,
    name: &str,
    replicas: &str,
    owner: Option<OwnerReference>,
) -> OwnerReference {
    let template = "{metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}";
    let spec = format!("selector: {{matchLabels: {{a: b}}}}, template: {template}, {replicas}");
    let mut workload = parse::<K>(&format!("{{metadata: {{name: {name}}}, spec: {{{spec}}}}}"));
    workload.meta_mut().set_owner_references(owner);
    cluster.create(workload).controller_reference()
}

fn create_pods(cluster: &Cluster, names: &[&str], owner: Option<&OwnerReference>) {
    for name in names {
        let mut pod = parse::<Pod>(&format!(
            "{{metadata: {{name: {name}, labels: {{a: b}}}}, spec: {{containers: [{{name: c, image: i}}]}}}}"
        ));
        pod.metadata_mut().set_owner_references(owner.cloned());
        cluster.create(pod);
    }
    cluster.run_pods("n");
}

async fn start(cluster: &Cluster, spec: &str) -> Running {
    cluster.create(parse::<PodDisruptionBudget>(&format!(
        "{{metadata: {{name: b}}, spec: {{selector: {{matchLabels: {{a: b}}}}, {spec}}}}}"
    )));
    let running = cluster.start(super::run);
    cluster.advance(3).await;
    running
}

fn summary(cluster: &Cluster) -> String {
    let budget = cluster.get::<PodDisruptionBudget>("b");
    let status = budget.status();
    let reason = status.condition("DisruptionAllowed").unwrap().reason();
    let (healthy, expected) = (status.current_healthy(), status.expected_pods());
    format!("{healthy}/{expected} need {} allow {} {reason}", status.desired_healthy(), status.disruptions_allowed())
}

#[tokio::test(start_paused = true)]
async fn the_replica_sets_of_a_deployment_count_as_one_scale() {
    for (spec, before, after) in [
        ("maxUnavailable: 1", "4/3 need 2 allow 2 SufficientPods", "4/9 need 8 allow 0 InsufficientPods"),
        ("minAvailable: 50%", "4/3 need 2 allow 2 SufficientPods", "4/9 need 5 allow 0 InsufficientPods"),
        ("minAvailable: 3", "4/4 need 3 allow 1 SufficientPods", "4/4 need 3 allow 1 SufficientPods"),
    ] {
        let outcome = crash_after_every_write(async |cluster| {
            let deployment = create_workload::<Deployment>(cluster, "d", "replicas: 3", None);
            for (set, pods) in [("old", ["a", "b"]), ("new", ["c", "d"])] {
                let set = create_workload::<ReplicaSet>(cluster, set, "replicas: 2", Some(deployment.clone()));
                create_pods(cluster, &pods, Some(&set));
            }
            let _running = start(cluster, spec).await;
            let before = summary(cluster);
            cluster.edit::<Deployment>("d", |deployment| deployment.spec_mut().set_replicas(9));
            cluster.advance(3).await;
            [before, summary(cluster)]
        });
        assert_eq!(outcome.await, [before, after]);
    }
}

#[tokio::test(start_paused = true)]
async fn any_other_owner_needs_a_scale_subresource() {
    let cluster = &Cluster::new();
    let owner = create_workload::<DaemonSet>(cluster, "d", "", None);
    create_pods(cluster, &["a", "b"], Some(&owner));
    let _running = start(cluster, "maxUnavailable: 1").await;
    assert_eq!(summary(cluster), "0/0 need 0 allow 0 SyncFailed");
    assert!(cluster.events()[0].ends_with(": daemonsets.apps does not implement the scale subresource"));
    let scale = parse::<Scale>(&format!("{{metadata: {{name: d, uid: {}}}, spec: {{replicas: 2}}}}", owner.uid()));
    cluster.respond("GET /daemonsets/d/scale", Some(scale.into_object()));
    cluster.advance(30).await;
    assert_eq!(summary(cluster), "2/2 need 1 allow 1 SufficientPods");

    cluster.respond("GET /daemonsets/d/scale", None);
    cluster.delete::<DaemonSet>("d");
    cluster.delete::<Pod>("b");
    cluster.advance(1).await;
    assert_eq!(summary(cluster), "2/2 need 1 allow 0 SyncFailed");
    assert!(cluster.events().iter().any(|event| event.ends_with("found no controllers for pod \"a\"")));
}

#[tokio::test(start_paused = true)]
async fn an_admitted_eviction_counts_for_two_minutes_and_a_stale_target_is_reset() {
    let cluster = &Cluster::new();
    create_pods(cluster, &["a", "b"], None);
    let _running = start(cluster, "minAvailable: 1").await;
    let now = cluster.now();
    cluster.edit_status::<PodDisruptionBudget>("b", |budget| {
        budget.status_mut().set_disrupted_pods([("a", now), ("gone", now)])
    });
    let target =
        PodCondition::default().with_type("DisruptionTarget").with_status("True").with_last_transition_time(now);
    cluster.edit_status::<Pod>("a", |pod| pod.status_mut().set_condition(target.clone()));
    cluster.edit_status::<Pod>("b", |pod| pod.status_mut().set_condition(target.with_reason("TerminationByKubelet")));
    let targets = || {
        ["a", "b"]
            .map(|name| cluster.get::<Pod>(name).status().condition("DisruptionTarget").unwrap().status() == "True")
    };
    cluster.advance(118).await;
    assert_eq!((summary(cluster).as_str(), targets()), ("1/2 need 1 allow 0 InsufficientPods", [true, true]));
    assert_eq!(cluster.get::<PodDisruptionBudget>("b").status().disrupted_pods().len(), 1);
    cluster.advance(4).await;
    assert_eq!((summary(cluster).as_str(), targets()), ("2/2 need 1 allow 1 SufficientPods", [false, true]));
    assert!(
        cluster.events().contains(&"NotDeleted: Pod was expected by PDB default/b to be deleted but it wasn't".into())
    );
    assert_eq!(cluster.requests("PUT /poddisruptionbudgets").len(), 3);
}
