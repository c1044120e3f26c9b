//! The quota controller against the harness.

use std::sync::Arc;

use fairlead_api::status::Status;
use fairlead_harness::{Cluster, Running, crash_after_every_write, parse};
use fairlead_typed::apps_v1::ControllerRevision;
use fairlead_typed::core_v1::{ConfigMap, Pod, ResourceQuota};
use fairlead_typed::quota::count;

async fn start(cluster: &Cluster, spec: &str) -> Running {
    cluster.create(parse::<ResourceQuota>(&format!("{{metadata: {{name: q}}, spec: {{{spec}}}}}")));
    let running = cluster.start(|context| super::run(context, Arc::default()));
    cluster.advance(4).await;
    running
}

fn create_pod(cluster: &Cluster, name: &str, resources: &str, spec: &str) {
    let spec = format!("containers: [{{name: c, image: i, resources: {{{resources}}}}}], {spec}");
    cluster.create(parse::<Pod>(&format!("{{metadata: {{name: {name}}}, spec: {{{spec}}}}}")));
}

fn used(cluster: &Cluster) -> String {
    let quota = cluster.get::<ResourceQuota>("q");
    quota.status().used().iter().map(|(name, amount)| format!("{name}={amount}")).collect::<Vec<_>>().join(" ")
}

#[tokio::test(start_paused = true)]
async fn pods_are_charged_until_they_finish_and_counted_until_they_are_gone() {
    let outcome = crash_after_every_write(async |cluster| {
        create_pod(cluster, "a", "requests: {cpu: 100m}, limits: {memory: 1Gi, example.com/gpu: 1}", "");
        create_pod(cluster, "b", "requests: {cpu: 250m}", "");
        let _running =
            start(cluster, "hard: {cpu: 1, pods: 9, count/pods: 9, limits.memory: 9Gi, requests.example.com/gpu: 4}")
                .await;
        let first = used(cluster);
        cluster.edit_status::<Pod>("a", |pod| pod.status_mut().set_phase("Succeeded"));
        cluster.advance(4).await;
        [first, used(cluster)]
    });
    let expected = [
        "count/pods=2 cpu=350m limits.memory=1Gi pods=2 requests.example.com/gpu=1",
        "count/pods=2 cpu=250m limits.memory=0 pods=1 requests.example.com/gpu=0",
    ];
    assert_eq!(outcome.await, expected);
}

#[tokio::test(start_paused = true)]
async fn scopes_select_pods() {
    let class =
        |operator| format!("scopeSelector: {{matchExpressions: [{{scopeName: PriorityClass, operator: {operator}}}]}}");
    for (scope, expected) in [
        ("scopes: [BestEffort]".to_owned(), 2),
        ("scopes: [NotBestEffort, Terminating]".to_owned(), 1),
        ("scopes: [NotTerminating]".to_owned(), 2),
        ("scopes: [CrossNamespacePodAffinity]".to_owned(), 1),
        (class("In, values: [high]"), 1),
        (class("NotIn, values: [high]"), 2),
        (class("DoesNotExist"), 2),
    ] {
        let cluster = &Cluster::new();
        create_pod(cluster, "a", "requests: {cpu: 1}", "activeDeadlineSeconds: 5");
        create_pod(cluster, "b", "", "priorityClassName: high");
        let term = "{topologyKey: k, namespaceSelector: {}}";
        create_pod(
            cluster,
            "c",
            "",
            &format!("affinity: {{podAntiAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: [{term}]}}}}"),
        );
        let _running = start(cluster, &format!("hard: {{pods: 9}}, {scope}")).await;
        assert_eq!(used(cluster), format!("pods={expected}"), "{scope}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_counts_in_the_class_that_the_apiserver_gives_it() {
    let full = "limits: {cpu: 1, memory: 1Gi}";
    for (of_container, spec, class) in [
        ("", "resources: {}", "BestEffort"),
        (full, "resources: {}", "BestEffort"),
        (full, "resources: {requests: {}, limits: {}}", "BestEffort"),
        (full, "", "Guaranteed"),
        ("", "resources: {requests: {cpu: 1}}", "Burstable"),
        ("", "resources: {limits: {cpu: 1, memory: 1Gi}}", "Guaranteed"),
    ] {
        let cluster = &Cluster::new();
        create_pod(cluster, "a", of_container, spec);
        let pod = cluster.get::<Pod>("a");
        assert_eq!([pod.status().qos_class(), pod.spec().qos_class()], [class; 2], "{of_container}; {spec}");
        let _running = start(cluster, "hard: {pods: 9}, scopes: [BestEffort]").await;
        assert_eq!(used(cluster), format!("pods={}", u8::from(class == "BestEffort")), "{of_container}; {spec}");
    }
}

#[tokio::test(start_paused = true)]
async fn services_volumes_and_devices_are_charged() {
    let cluster = &Cluster::new();
    cluster.apply(
        "{apiVersion: v1, kind: Service, metadata: {name: s}, spec: {type: LoadBalancer, ports: [{name: a, port: 1}, {name: b, port: 2}]}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: v}, spec: {storageClassName: gold, accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}}
---
{apiVersion: resource.k8s.io/v1, kind: ResourceClaim, metadata: {name: r}, spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu, count: 3}}]}}}",
    );
    let expected = "gold.storageclass.storage.k8s.io/requests.storage=2Gi gpu.deviceclass.resource.k8s.io/devices=3 \
                    persistentvolumeclaims=1 resourcequotas=1 services.loadbalancers=1 services.nodeports=2";
    let _running = start(cluster, &format!("hard: {{{}}}", expected.replace(' ', ", ").replace('=', ": "))).await;
    assert_eq!(used(cluster), expected);
}

#[tokio::test(start_paused = true)]
async fn any_discovered_resource_is_counted_and_an_unreadable_one_holds_up_no_other() {
    let cluster = &Cluster::new();
    cluster.respond("GET /secrets", Some(Status::service_unavailable("down").to_object()));
    let _running =
        start(cluster, "hard: {count/controllerrevisions.apps: 5, count/widgets.example.com: 5, secrets: 5}").await;
    assert_eq!(used(cluster), "count/controllerrevisions.apps=0");
    cluster.create(parse::<ControllerRevision>("{metadata: {name: r}, revision: 1, data: {a: b}}"));
    cluster.respond("GET /secrets", None);
    cluster.advance(90).await;
    assert_eq!(used(cluster), "count/controllerrevisions.apps=1 secrets=0");
    assert!(cluster.requests("/configmaps").is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_charge_by_admission_survives_deletions_until_its_request_has_ended() {
    let cluster = &Cluster::new();
    create_pod(cluster, "outside", "", "");
    create_pod(cluster, "inside", "", "activeDeadlineSeconds: 5");
    let _running = start(cluster, "hard: {pods: 5}, scopes: [Terminating]").await;
    cluster.edit_status::<ResourceQuota>("q", |quota| quota.status_mut().set_used([("pods", count(2))]));
    for (pod, expected) in [("outside", "pods=2"), ("inside", "pods=1")] {
        cluster.delete::<Pod>(pod);
        cluster.advance(4).await;
        assert_eq!(used(cluster), expected, "{pod}");
    }
    cluster.advance(60).await;
    assert_eq!(used(cluster), "pods=0");
}

#[tokio::test(start_paused = true)]
async fn a_charge_by_admission_survives_other_creations_until_its_request_has_ended() {
    let cluster = &Cluster::new();
    let _running = start(cluster, "hard: {configmaps: 5}").await;
    cluster.advance(60).await;
    cluster.edit_status::<ResourceQuota>("q", |quota| quota.status_mut().set_used([("configmaps", count(2))]));
    cluster.create(ConfigMap::named("default", "a"));
    cluster.advance(14).await;
    assert_eq!(used(cluster), "configmaps=2");
    cluster.advance(17).await;
    assert_eq!(used(cluster), "configmaps=1");
    cluster.delete::<ConfigMap>("a");
    cluster.advance(1).await;
    assert_eq!(used(cluster), "configmaps=0");
}

#[tokio::test(start_paused = true)]
async fn the_periodic_recount_keeps_a_charge_that_is_in_flight_and_a_short_life_is_released_at_once() {
    let cluster = &Cluster::new();
    let _running = start(cluster, "hard: {configmaps: 5}").await;
    cluster.advance(350).await;
    cluster.edit_status::<ResourceQuota>("q", |quota| quota.status_mut().set_used([("configmaps", count(2))]));
    cluster.advance(14).await;
    assert_eq!(used(cluster), "configmaps=2");
    cluster.create(ConfigMap::named("default", "a"));
    cluster.delete::<ConfigMap>("a");
    cluster.advance(1).await;
    assert_eq!(used(cluster), "configmaps=1");
}

#[tokio::test(start_paused = true)]
async fn the_charge_of_a_failed_write_ends_in_an_idle_namespace_and_in_one_with_short_lives() {
    for has_short_lives in [false, true] {
        let cluster = &Cluster::new();
        let _running = start(cluster, "hard: {configmaps: 5}").await;
        cluster.advance(100).await;
        let charge = |total| {
            cluster.edit_status::<ResourceQuota>("q", |it| it.status_mut().set_used([("configmaps", count(total))]));
        };
        charge(2);
        if has_short_lives {
            cluster.advance(10).await;
            charge(3);
            cluster.create(ConfigMap::named("default", "a"));
            cluster.delete::<ConfigMap>("a");
        }
        cluster.advance(if has_short_lives { 17 } else { 31 }).await;
        assert_eq!(used(cluster), "configmaps=0", "{has_short_lives}");
    }
}
