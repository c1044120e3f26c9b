//! The autoscaler against the harness, with canned metrics.

use std::sync::Arc;

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_harness::{Cluster, Running, crash_after_every_write, parse};
use fairlead_typed::InstantExt as _;
use fairlead_typed::apps_v1::Deployment;
use fairlead_typed::autoscaling_v2::HorizontalPodAutoscaler;
use fairlead_typed::core_v1::Pod;

use super::plan::History;
use crate::Settings;

const CPU: &str = "{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}";
const QUEUE: &str =
    "{type: External, external: {metric: {name: queue}, target: {type: AverageValue, averageValue: 10}}}";

fn autoscaler(name: &str, spec: &str) -> HorizontalPodAutoscaler {
    let target = "scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}";
    parse(&format!("{{metadata: {{name: {name}}}, spec: {{{target}, maxReplicas: 20, {spec}}}}}"))
}

/// A Deployment with four ready pods, `p0` to `p3`, that request 100m CPU.
fn create_workload(cluster: &Cluster) {
    let spec = "spec: {containers: [{name: c, image: i, resources: {requests: {cpu: 100m}}}]}";
    let template = format!("template: {{metadata: {{labels: {{a: b}}}}, {spec}}}");
    let deployment = format!(
        "{{metadata: {{name: d}}, spec: {{replicas: 4, selector: {{matchLabels: {{a: b}}}}, {template}}}, status: {{replicas: 4}}}}"
    );
    cluster.create(parse::<Deployment>(&deployment));
    for index in 0..4 {
        let mut pod = parse::<Pod>(&format!(
            "{{metadata: {{name: p{index}, labels: {{a: b}}}}, {spec}, status: {{phase: Pending}}}}"
        ));
        pod.status_mut().set_start_time(cluster.now().plus_seconds(-1000));
        cluster.create(pod);
    }
    cluster.run_pods("n");
}

fn respond(cluster: &Cluster, path: &str, items: &str) {
    let list = format!("{{apiVersion: metrics.example.com/v1, kind: MetricList, items: [{items}]}}");
    cluster.respond(path, Some(body::decode(list.as_bytes(), Form::Yaml, None, Unknown::Ignore).unwrap().object));
}

fn report_cpu(cluster: &Cluster, usage: &[i64]) {
    let item = |(index, milli)| {
        let containers = format!("containers: [{{name: c, usage: {{cpu: {milli}m}}}}]");
        format!("{{metadata: {{name: p{index}}}, timestamp: '2030-01-01T00:00:00Z', window: 15s, {containers}}}")
    };
    let items: Vec<String> = usage.iter().enumerate().map(item).collect();
    respond(cluster, "/apis/metrics.k8s.io/v1beta1/namespaces/default/pods", &items.join(", "));
}

async fn start(cluster: &Cluster, metrics: &str) -> Running {
    cluster.create(autoscaler("h", &format!("metrics: [{metrics}]")));
    let settings = Arc::new(Settings { downscale_stabilization: Default::default(), ..Settings::default() });
    let running = cluster.start(move |context| super::run(context, Arc::clone(&settings)));
    cluster.advance(2).await;
    running
}

fn replicas(cluster: &Cluster) -> i64 {
    cluster.get::<Deployment>("d").spec().replicas().unwrap()
}

fn reasons(cluster: &Cluster) -> String {
    let autoscaler = cluster.get::<HorizontalPodAutoscaler>("h");
    autoscaler.status().conditions().iter().map(|each| each.reason()).collect::<Vec<_>>().join(" ")
}

#[tokio::test(start_paused = true)]
async fn cpu_scales_up_at_once_and_down_after_the_window() {
    let outcome = crash_after_every_write(async |cluster| {
        create_workload(cluster);
        report_cpu(cluster, &[75; 4]);
        cluster.create(autoscaler("h", &format!("metrics: [{CPU}]")));
        let _running = cluster.start(|context| super::run(context, Arc::default()));
        cluster.advance(20).await;
        let status = cluster.get::<HorizontalPodAutoscaler>("h").status().clone();
        assert_eq!(
            status.current_metrics().first().unwrap().resource().unwrap().current().average_utilization(),
            Some(75)
        );
        report_cpu(cluster, &[1; 4]);
        cluster.advance(270).await;
        let held = (replicas(cluster), reasons(cluster));
        cluster.advance(90).await;
        (held, replicas(cluster))
    });
    assert_eq!(outcome.await, ((6, "ScaleDownStabilized ValidMetricFound DesiredWithinRange".into()), 1));
}

#[tokio::test(start_paused = true)]
async fn tolerance_and_pods_without_usable_samples_dampen_scaling() {
    for (usage, is_last_starting, expected) in [
        (&[54, 54, 54, 54][..], false, 4),
        (&[500, 500, 500, 500], false, 8),
        (&[60, 60, 60], false, 4),
        (&[100, 100, 100], false, 6),
        (&[10, 10, 10], false, 3),
        (&[100, 100, 100, 900], true, 6),
        (&[10, 10, 10, 900], true, 1),
    ] {
        let cluster = &Cluster::new();
        create_workload(cluster);
        if is_last_starting {
            let now = cluster.now();
            cluster.edit_status::<Pod>("p3", |pod| pod.status_mut().set_start_time(now));
        }
        report_cpu(cluster, usage);
        let _running = start(cluster, CPU).await;
        assert_eq!(replicas(cluster), expected, "{usage:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_metric_is_read_from_its_api() {
    let object = |kind| {
        format!(
            "{{type: Object, object: {{describedObject: {{{kind}, name: x}}, metric: {{name: m}}, target: {{type: Value, value: 20}}}}}}"
        )
    };
    let pods: Vec<String> =
        (0..4).map(|index| format!("{{describedObject: {{name: p{index}}}, value: '3'}}")).collect();
    for (metric, path, items, why) in [
        (
            "{type: ContainerResource, containerResource: {name: cpu, container: c, target: {type: AverageValue, averageValue: 50m}}}".into(),
            "unused",
            "",
            "cpu container resource",
        ),
        (
            "{type: Pods, pods: {metric: {name: m, selector: {matchLabels: {v: w}}}, target: {type: AverageValue, averageValue: 2}}}".into(),
            "/apis/custom.metrics.k8s.io/v1beta2/namespaces/default/pods/*/m",
            pods.join(", ").as_str(),
            "pods metric m",
        ),
        (
            object("apiVersion: networking.k8s.io/v1, kind: Ingress"),
            "/v1beta1/namespaces/default/ingresses.networking.k8s.io/x/m",
            "{value: '30'}",
            "Ingress metric m",
        ),
        (object("apiVersion: v1, kind: Namespace"), "/v1beta2/namespaces/default/metrics/m", "{value: '30'}", "Namespace metric m"),
        (QUEUE.into(), "/apis/external.metrics.k8s.io/v1beta1/namespaces/default/queue", "{value: '25'}, {value: 30}", "external metric queue(nil)"),
    ] {
        let cluster = &Cluster::new();
        create_workload(cluster);
        report_cpu(cluster, &[75; 4]);
        respond(cluster, path, items);
        let _running = start(cluster, &metric).await;
        assert_eq!(cluster.events(), [format!("SuccessfulRescale: New size: 6; reason: {why} above target")]);
        assert_eq!(replicas(cluster), 6);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unavailable_metric_blocks_scaling_down_but_not_up() {
    let cluster = &Cluster::new();
    create_workload(cluster);
    report_cpu(cluster, &[1; 4]);
    let _running = start(cluster, &format!("{CPU}, {QUEUE}")).await;
    cluster.advance(60).await;
    assert_eq!((replicas(cluster), reasons(cluster).as_str()), (4, "SucceededGetScale FailedGetExternalMetric"));
    assert_eq!(cluster.writes().len(), 1);
    report_cpu(cluster, &[75; 4]);
    cluster.advance(15).await;
    assert_eq!(replicas(cluster), 6);
}

#[tokio::test(start_paused = true)]
async fn missing_stopped_and_shared_targets_are_not_scaled() {
    let cluster = &Cluster::new();
    let _running = start(cluster, CPU).await;
    assert_eq!(reasons(cluster), "FailedGetScale");
    create_workload(cluster);
    cluster.advance(15).await;
    assert!(cluster.events().iter().any(|event| event.ends_with("(get pods.metrics.k8s.io)")));
    for (set, expected, reason) in [(0, 0, "ScalingDisabled"), (30, 20, "SucceededRescale")] {
        cluster.edit::<Deployment>("d", |deployment| deployment.spec_mut().set_replicas(set));
        cluster.advance(15).await;
        assert_eq!((replicas(cluster), reasons(cluster).contains(reason)), (expected, true));
    }
    cluster.create(autoscaler("other", ""));
    cluster.advance(30).await;
    assert!(reasons(cluster).contains("AmbiguousSelector"));
}

#[tokio::test(start_paused = true)]
async fn behavior_limits_the_rate_and_stabilizes_both_directions() {
    let policies =
        "policies: [{type: Pods, value: 1, periodSeconds: 60}, {type: Percent, value: 25, periodSeconds: 60}]";
    for (behavior, recommended, expected) in [
        (format!("scaleUp: {{{policies}}}"), 99, [13, 13, 17, 17, 20]),
        (format!("scaleUp: {{selectPolicy: Min, {policies}}}"), 99, [11, 11, 12, 12, 13]),
        ("scaleUp: {stabilizationWindowSeconds: 70}".into(), 15, [10, 10, 10, 15, 15]),
        (format!("scaleDown: {{stabilizationWindowSeconds: 0, {policies}}}"), 0, [7, 7, 5, 5, 3]),
        ("scaleDown: {stabilizationWindowSeconds: 0, selectPolicy: Disabled}".into(), 0, [10; 5]),
    ] {
        let cluster = Cluster::new();
        let autoscaler = cluster.create(autoscaler("h", &format!("behavior: {{{behavior}}}")));
        let (mut history, mut current) = (History::new(10, cluster.now()), 10);
        let counts = [0, 30, 60, 90, 120].map(|seconds| {
            let now = cluster.now().plus_seconds(seconds);
            let decided = history.decide(autoscaler.spec(), &Settings::default(), current, recommended, now).replicas;
            history.record_change(decided - current, now);
            current = decided;
            current
        });
        assert_eq!(counts, expected, "{behavior}");
    }
}
