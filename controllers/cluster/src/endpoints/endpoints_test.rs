//! The EndpointSlice, Endpoints and mirroring controllers against the API server in memory.

use fairlead_harness::{Cluster, crash_after_every_write, parse};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Endpoints, Node, Pod, Service};
use fairlead_typed::discovery_v1::{Endpoint, EndpointSlice};

use crate::support::start;

fn service(cluster: &Cluster, spec: &str) {
    cluster.create(parse::<Node>("metadata: {name: n1, labels: {topology.kubernetes.io/zone: east}}"));
    cluster.create(parse::<Service>(&format!(
        "{{metadata: {{name: web, labels: {{team: a}}}}, spec: {{selector: {{app: web, tier: front}}, {spec}}}}}"
    )));
}

const PLAIN: &str = "clusterIP: 10.96.0.1, clusterIPs: [10.96.0.1], ports: [{port: 80, targetPort: http}]";

fn pod(number: usize, port: i64, ready: &str) -> Pod {
    let ip = format!("10.0.{}.{}", number / 200, number % 200);
    parse(&format!(
        "metadata: {{name: p{number}, labels: {{app: web, tier: front}}}}
spec:
  {{nodeName: n1, hostname: h{number}, subdomain: web,
   containers: [{{name: c, image: i, ports: [{{name: http, containerPort: {port}}}]}}]}}
status:
  {{phase: Running, podIP: {ip}, podIPs: [{{ip: {ip}}}, {{ip: 'fd00::{number}'}}],
   conditions: [{{type: Ready, status: '{ready}'}}]}}"
    ))
}

/// Each slice as its type, ports and addresses.
fn slices(cluster: &Cluster) -> Vec<String> {
    let describe = |slice: &EndpointSlice| {
        let ports: Vec<_> = slice.ports().iter().filter_map(|port| port.port()).collect();
        let mut addresses: Vec<_> = slice.endpoints().iter().flat_map(|each| each.addresses()).collect();
        addresses.sort_unstable();
        format!("{} {ports:?} {}", slice.address_type(), addresses.join(","))
    };
    let mut slices: Vec<_> = cluster.list::<EndpointSlice>().iter().map(describe).collect();
    slices.sort();
    slices
}

fn endpoint(cluster: &Cluster, pod: &str) -> Endpoint {
    let slices = cluster.list::<EndpointSlice>();
    let mut endpoints = slices.iter().flat_map(|slice| slice.endpoints());
    endpoints.find(|each| each.target_ref().unwrap().name() == pod).unwrap().clone()
}

fn conditions(cluster: &Cluster, pod: &str) -> [bool; 3] {
    let endpoint = endpoint(cluster, pod);
    [endpoint.conditions().ready(), endpoint.conditions().serving(), endpoint.conditions().terminating()]
        .map(Option::unwrap)
}

#[tokio::test(start_paused = true)]
async fn slices_are_split_by_family_and_resolved_port_through_crashes() {
    let outcome = crash_after_every_write(async |cluster| {
        service(cluster, "clusterIP: None, clusterIPs: [None], ipFamilyPolicy: RequireDualStack, ipFamilies: [IPv4, IPv6], ports: [{port: 80, targetPort: http}]");
        let _running = start(cluster, &["endpointslice"], &[]);
        cluster.advance(5).await;
        let empty = slices(cluster);
        for (number, port) in [(1, 8080), (2, 8080), (3, 9090)] {
            cluster.create(pod(number, port, "True"));
        }
        cluster.advance(5).await;
        let full = slices(cluster);
        cluster.force_delete::<Pod>("p3");
        cluster.advance(5).await;
        assert!(cluster.list::<EndpointSlice>().iter().all(|slice| slice.label(super::HEADLESS_LABEL) == Some("")));
        (empty, full, slices(cluster).len())
    })
    .await;
    assert_eq!(outcome.0, ["IPv4 [] ", "IPv6 [] "]);
    let full =
        ["IPv4 [8080] 10.0.0.1,10.0.0.2", "IPv4 [9090] 10.0.0.3", "IPv6 [8080] fd00::1,fd00::2", "IPv6 [9090] fd00::3"];
    assert_eq!(outcome.1, full);
    assert_eq!(outcome.2, 2);
}

#[tokio::test(start_paused = true)]
async fn endpoints_carry_conditions_topology_and_hints() {
    let cluster = Cluster::new();
    service(&cluster, &format!("{PLAIN}, trafficDistribution: PreferSameNode"));
    for (number, ready) in [(1, "True"), (2, "False"), (3, "True"), (4, "False"), (5, "True")] {
        cluster.create(pod(number, 80, ready));
    }
    cluster.delete::<Pod>("p3");
    cluster.edit_status::<Pod>("p4", |pod| pod.status_mut().set_phase("Failed"));
    cluster.edit::<Pod>("p5", |pod| pod.metadata_mut().labels_mut().remove("tier"));
    let _running = start(&cluster, &["endpointslice"], &[]);
    cluster.advance(60).await;
    assert_eq!(slices(&cluster), ["IPv4 [80] 10.0.0.1,10.0.0.2,10.0.0.3"]);
    assert_eq!(cluster.writes().len(), 1);
    let states = ["p1", "p2", "p3"].map(|name| conditions(&cluster, name));
    assert_eq!(states, [[true, true, false], [false, false, false], [false, true, true]]);
    let first = endpoint(&cluster, "p1");
    assert_eq!((first.hostname(), first.node_name(), first.zone()), (Some("h1"), Some("n1"), Some("east")));
    let hints = first.hints().unwrap();
    assert_eq!((hints.for_nodes().first().unwrap().name(), hints.for_zones().first().unwrap().name()), ("n1", "east"));
    let slice = &cluster.list::<EndpointSlice>()[0];
    assert_eq!((slice.label("team"), slice.label(super::HEADLESS_LABEL)), (Some("a"), None));

    cluster.edit::<Service>("web", |service| {
        service.spec_mut().set_publish_not_ready_addresses(true);
        service.spec_mut().clear_traffic_distribution();
    });
    cluster.advance(1).await;
    assert_eq!(conditions(&cluster, "p2"), [true, false, false]);
    assert_eq!(endpoint(&cluster, "p1").hints(), None);
    cluster.edit::<Node>("n1", |node| node.metadata_mut().labels_mut().insert("topology.kubernetes.io/zone", "west"));
    cluster.advance(1).await;
    assert_eq!(endpoint(&cluster, "p1").zone(), Some("west"));
}

#[tokio::test(start_paused = true)]
async fn a_change_of_one_pod_writes_one_slice() {
    let cluster = Cluster::new();
    service(&cluster, PLAIN);
    (1..=10).for_each(|number| drop(cluster.create(pod(number, 80, "True"))));
    let _running = start(&cluster, &["endpointslice"], &[("max-endpoints-per-slice", "4")]);
    cluster.advance(1).await;
    assert_eq!(cluster.writes().len(), 3);
    cluster.force_delete::<Pod>("p2");
    cluster.advance(1).await;
    assert_eq!(cluster.writes().len(), 4);
    cluster.create(pod(11, 80, "True"));
    cluster.advance(1).await;
    assert_eq!(cluster.writes().len(), 5);
    let mut sizes: Vec<_> = cluster.list::<EndpointSlice>().iter().map(|slice| slice.endpoints().len()).collect();
    sizes.sort_unstable();
    assert_eq!(sizes, [2, 4, 4]);

    let before = slices(&cluster);
    cluster.delete::<EndpointSlice>(
        cluster.list::<EndpointSlice>().iter().find(|each| each.endpoints().len() == 4).unwrap().name(),
    );
    cluster.advance(1).await;
    assert_eq!(slices(&cluster), before);
}

#[tokio::test(start_paused = true)]
async fn the_slices_of_an_earlier_service_of_that_name_are_replaced() {
    let cluster = Cluster::new();
    service(&cluster, PLAIN);
    let _running = start(&cluster, &["endpointslice"], &[]);
    cluster.advance(1).await;
    let spec = cluster.get::<Service>("web").spec().clone();
    cluster.delete::<Service>("web");
    let new = cluster.create(Service::named("default", "web").with_spec(spec));
    cluster.advance(1).await;
    let slices = cluster.list::<EndpointSlice>();
    assert_eq!(slices.iter().map(|slice| slice.controller().unwrap().uid()).collect::<Vec<_>>(), [new.uid()]);
}

#[tokio::test(start_paused = true)]
async fn endpoints_follow_pods_and_their_service_through_crashes() {
    let outcome = crash_after_every_write(async |cluster| {
        service(cluster, PLAIN);
        cluster.create(parse::<Endpoints>("metadata: {name: manual}"));
        for (number, ready) in [(1, "True"), (2, "False"), (3, "True")] {
            cluster.create(pod(number, 8080, ready));
        }
        let _running = start(cluster, &["endpoints"], &[]);
        cluster.advance(5).await;
        cluster.delete::<Pod>("p3");
        cluster.advance(5).await;
        let endpoints = cluster.get::<Endpoints>("web");
        let subset = endpoints.subsets().first().unwrap();
        let ips = [subset.addresses(), subset.not_ready_addresses()]
            .map(|list| list.iter().map(|each| each.ip()).collect::<String>());
        cluster.delete::<Service>("web");
        cluster.advance(5).await;
        let left: Vec<_> = cluster.list::<Endpoints>().iter().map(|each| each.name().to_owned()).collect();
        format!("{ips:?} {} {left:?}", subset.ports().first().unwrap().port())
    })
    .await;
    assert_eq!(outcome, r#"["10.0.0.1", "10.0.0.2"] 8080 ["manual"]"#);
}

#[tokio::test(start_paused = true)]
async fn endpoints_over_capacity_keep_the_ready_addresses() {
    let cluster = Cluster::new();
    service(&cluster, PLAIN);
    (1..=1002).for_each(|number| drop(cluster.create(pod(number, 80, if number <= 5 { "False" } else { "True" }))));
    let _running = start(&cluster, &["endpoints"], &[]);
    cluster.advance(5).await;
    let endpoints = cluster.get::<Endpoints>("web");
    let subset = endpoints.subsets().first().unwrap();
    assert_eq!((subset.addresses().len(), subset.not_ready_addresses().len()), (997, 3));
    assert_eq!(endpoints.annotation("endpoints.kubernetes.io/over-capacity"), Some("truncated"));
    assert_eq!(cluster.writes().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn manual_endpoints_are_mirrored_through_crashes() {
    let outcome = crash_after_every_write(async |cluster| {
        cluster.create(parse::<Service>("{metadata: {name: db}, spec: {ports: [{port: 5432}]}}"));
        cluster.create(parse::<Endpoints>(
            "metadata: {name: db, annotations: {note: a}}
subsets:
- addresses: [{ip: 10.1.0.1}, {ip: 'fd00::1'}]
  notReadyAddresses: [{ip: 10.1.0.2}]
  ports: [{port: 5432}]",
        ));
        let _running = start(cluster, &["endpointslice-mirroring"], &[("mirroring-max-endpoints-per-subset", "2")]);
        cluster.advance(5).await;
        cluster.edit::<Endpoints>("db", |each| each.metadata_mut().annotations_mut().insert("note", "b"));
        cluster.advance(5).await;
        assert!(cluster.list::<EndpointSlice>().iter().all(|slice| slice.annotation("note") == Some("b")));
        assert!(cluster.events().iter().any(|event| event.starts_with("TooManyAddressesToMirror")));
        let mirrored = slices(cluster);
        cluster.edit::<Service>("db", |service| service.spec_mut().set_selector([("app", "db")]));
        cluster.advance(5).await;
        assert_eq!(slices(cluster), [""; 0]);
        mirrored
    })
    .await;
    assert_eq!(outcome, ["IPv4 [5432] 10.1.0.1", "IPv6 [5432] fd00::1"]);
}
