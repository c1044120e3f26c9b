//! The service controller, with the bare-metal provider's pool and with a cloud.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use fairlead_harness::{Cluster, crash_after_every_write, parse};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{LoadBalancerIngress, Node, Service};
use fairlead_typed::discovery_v1::EndpointSlice;
use fairlead_typed::networking_v1::{IPAddress, Ingress};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::service::FINALIZER;
use crate::support_test::{Cloud, assert_event, start, start_with};

const POOL: &str = "--load-balancer-pool=192.0.2.1-192.0.2.2";

pub(crate) fn create(cluster: &Cluster, name: &str, spec: &str) {
    let yaml = format!("{{metadata: {{name: {name}}}, spec: {{type: LoadBalancer, ports: [{{port: 80}}], {spec}}}}}");
    cluster.create(parse::<Service>(&yaml));
}

fn addresses(service: &Service) -> Vec<String> {
    service.status().load_balancer().ingress().iter().map(|ingress| ingress.ip().to_owned()).collect()
}

/// `NAME=ADDRESSES` of each Service.
pub(crate) fn shown(cluster: &Cluster) -> String {
    let services = cluster.list::<Service>();
    services.iter().map(|each| format!("{}={}", each.name(), addresses(each).join(","))).collect::<Vec<_>>().join(" ")
}

/// Checks that no address was ever in two statuses, and that the claims are now exactly the addresses shown.
#[track_caller]
pub(crate) fn assert_consistent(cluster: &Cluster) {
    let mut current = BTreeMap::new();
    for (service, is_deletion) in cluster.history::<Service>() {
        current.insert(service.name().to_owned(), if is_deletion { Vec::new() } else { addresses(&service) });
        let all: Vec<_> = current.values().flatten().collect();
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len(), "an address was given twice: {current:?}");
    }
    assert_claims_match(cluster);
}

#[track_caller]
fn assert_claims_match(cluster: &Cluster) {
    let services = cluster.list::<Service>();
    let shown = services.iter().flat_map(|each| addresses(each).into_iter().map(|ip| (ip, each.name().to_owned())));
    let claims = cluster.list::<IPAddress>();
    let claims =
        claims.iter().map(|each| (each.name().to_owned(), each.spec().parent_ref().unwrap().name().to_owned()));
    assert_eq!(claims.collect::<BTreeSet<_>>(), shown.collect());
}

fn request(cluster: &Cluster, name: &str, address: &str) {
    cluster.edit::<Service>(name, |service| service.spec_mut().set_load_balancer_ip(address));
}

#[tokio::test(start_paused = true)]
async fn crashes_and_lost_responses_leak_no_address_and_give_none_twice() {
    let outcome = crash_after_every_write(async |cluster| {
        let _running = start(cluster, POOL);
        let mut steps = Vec::new();
        let changes: [&dyn Fn(); 6] = [
            &|| create(cluster, "a", ""),
            &|| request(cluster, "a", "192.0.2.2"),
            &|| create(cluster, "b", ""),
            &|| create(cluster, "c", ""),
            &|| cluster.delete::<Service>("a"),
            &|| cluster.edit::<Service>("b", |service| service.spec_mut().set_type("NodePort")),
        ];
        for change in changes {
            change();
            cluster.advance(10).await;
            assert_consistent(cluster);
            steps.push(shown(cluster));
        }
        assert_eq!(cluster.get::<Service>("b").finalizers().count(), 0);
        steps
    });
    let expected = [
        "a=192.0.2.1",
        "a=192.0.2.2",
        "a=192.0.2.2 b=192.0.2.1",
        "a=192.0.2.2 b=192.0.2.1 c=",
        "b=192.0.2.1 c=192.0.2.2",
        "b= c=192.0.2.2",
    ];
    assert_eq!(outcome.await, expected);
}

#[tokio::test(start_paused = true)]
async fn two_unelected_replicas_with_stuck_caches_give_no_address_twice() {
    for seed in 0..4 {
        let (cluster, mut random) = (Cluster::new(), StdRng::seed_from_u64(seed));
        // Time passes with each claim, so replicas that undo each other's work show in the count below.
        cluster.delay("POST /ipaddresses", Duration::from_millis(200));
        let replica = || start(&cluster, "--load-balancer-pool=192.0.2.1-192.0.2.4 --concurrent-service-syncs=3");
        let mut replicas = [replica(), replica()];
        for _ in 0..60 {
            let name = format!("s{}", random.random_range(0..6));
            match (random.random_range(0..7), cluster.find::<Service>(&name)) {
                (0, _) => cluster.freeze::<Service>(random.random_bool(0.4)),
                (1, _) => cluster.freeze::<IPAddress>(random.random_bool(0.4)),
                (2, _) => replicas[random.random_range(0..2)] = replica(),
                (_, None) => create(&cluster, &name, ""),
                (3 | 4, Some(_)) => cluster.delete::<Service>(&name),
                (5, Some(_)) => request(&cluster, &name, &format!("192.0.2.{}", random.random_range(1..5))),
                (_, Some(_)) => request(&cluster, &name, ""),
            }
            cluster.advance(random.random_range(0..2)).await;
        }
        cluster.freeze::<Service>(false);
        cluster.freeze::<IPAddress>(false);
        cluster.list::<Service>().iter().for_each(|service| request(&cluster, service.name(), ""));
        cluster.advance(120).await;
        println!("seed {seed}: {}", shown(&cluster));
        assert_consistent(&cluster);
        assert!(cluster.writes().len() < 200, "{:#?}", cluster.writes());
        assert_eq!(cluster.list::<IPAddress>().len(), cluster.list::<Service>().len().min(4));
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_cannot_be_met_gets_an_event_and_changes_nothing() {
    let cluster = Cluster::new();
    let _running = start(&cluster, POOL);
    create(&cluster, "b", "loadBalancerIP: 192.0.2.1");
    create(&cluster, "a", "");
    cluster.advance(1).await;
    for (address, event) in [
        ("192.0.2.1", "AddressInUse: the requested address 192.0.2.1 is in use by default/b"),
        ("192.0.2.9", "AddressNotInPool: the requested address 192.0.2.9 is not in the pool 192.0.2.1-192.0.2.2"),
        (
            "2001:db8::1",
            "InvalidAddressRequest: the requested address 2001:db8::1 is IPv6, which is not in spec.ipFamilies",
        ),
        (
            "web",
            "InvalidAddressRequest: spec.loadBalancerIP must be an IP address, or one of each family with a comma between them",
        ),
    ] {
        request(&cluster, "a", address);
        cluster.advance(1).await;
        assert_event(&cluster, event);
        assert_eq!(shown(&cluster), "a=192.0.2.2 b=192.0.2.1");
    }
    create(&cluster, "c", "");
    cluster.advance(1).await;
    assert_event(&cluster, "PoolExhausted: every IPv4 address of the pool 192.0.2.1-192.0.2.2 is in use");
    cluster.delete::<Service>("b");
    cluster.advance(1).await;
    assert_eq!(shown(&cluster), "a=192.0.2.2 c=192.0.2.1");
    assert_consistent(&cluster);
}

#[tokio::test(start_paused = true)]
async fn a_freed_address_is_reused_last_and_by_another_namespace_only_after_a_minute() {
    let cluster = Cluster::new();
    let mut running = start(&cluster, POOL);
    let settled = async |seconds| {
        cluster.advance(seconds).await;
        shown(&cluster).replace("192.0.2.", "")
    };
    for expected in ["a=1", "a=2", "a=1"] {
        create(&cluster, "a", "");
        assert_eq!(settled(1).await, expected);
        cluster.delete::<Service>("a");
        assert_eq!(settled(1).await, "");
    }
    drop(std::mem::replace(&mut running, start(&cluster, POOL)));
    create(&cluster, "b, namespace: other", "");
    create(&cluster, "c, namespace: other", "loadBalancerIP: 192.0.2.2");
    assert_eq!(settled(50).await, "b= c=");
    assert_event(
        &cluster,
        "AddressInUse: the requested address 192.0.2.2 was another namespace's within the last 60 s",
    );
    assert_event(
        &cluster,
        "PoolExhausted: every free IPv4 address of the pool 192.0.2.1-192.0.2.2 was another namespace's within the last 60 s",
    );
    assert_eq!(settled(45).await, "b=1 c=2");
    assert_consistent(&cluster);
}

#[tokio::test(start_paused = true)]
async fn a_status_does_not_bring_another_namespace_a_freed_address() {
    let cluster = Cluster::new();
    let running = start(&cluster, POOL);
    create(&cluster, "a", "");
    cluster.advance(1).await;
    let status = cluster.get::<Service>("a").status().load_balancer().clone();
    cluster.delete::<Service>("a");
    cluster.advance(1).await;
    drop(running);
    create(&cluster, "b, namespace: other", "");
    cluster.edit_status::<Service>("other/b", |service| service.status_mut().set_load_balancer(status));
    assert_eq!(shown(&cluster), "b=192.0.2.1");
    let _running = start(&cluster, POOL);
    cluster.advance(1).await;
    assert_eq!(shown(&cluster), "b=192.0.2.2");
}

#[tokio::test(start_paused = true)]
async fn each_class_is_served_by_its_own_manager_only() {
    let cluster = Cluster::new();
    let _default = start(&cluster, POOL);
    create(&cluster, "a", "loadBalancerClass: example.com/edge");
    create(&cluster, "b", "");
    cluster.advance(1).await;
    assert_eq!((shown(&cluster).as_str(), cluster.get::<Service>("a").finalizers().count()), ("a= b=192.0.2.1", 0));
    assert_event(
        &cluster,
        "OtherLoadBalancerClass: the Service has loadBalancerClass example.com/edge, and is left to another implementation: \
         this one serves Services with no loadBalancerClass",
    );
    let _edge = start(&cluster, &format!("{POOL} --load-balancer-class=example.com/edge"));
    cluster.advance(1).await;
    assert_eq!(shown(&cluster), "a=192.0.2.2 b=192.0.2.1");
    assert_consistent(&cluster);
}

#[tokio::test(start_paused = true)]
async fn addresses_of_nodes_pods_and_cluster_ips_are_skipped_and_reported() {
    let cluster = Cluster::new();
    cluster.apply(
        "{apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: more}, spec: {cidrs: [192.0.2.0/29]}}",
    );
    cluster.create(parse::<Node>(
        "{metadata: {name: n1}, spec: {podCIDR: 192.0.2.8/29, podCIDRs: [192.0.2.8/29]},
          status: {addresses: [{type: InternalIP, address: 192.0.2.16}]}}",
    ));
    let _running = start(&cluster, "--load-balancer-pool=192.0.2.0/24");
    create(&cluster, "a", "externalIPs: [192.0.2.17]");
    create(&cluster, "b", "loadBalancerIP: 192.0.2.16");
    cluster.advance(1).await;
    assert_eq!(shown(&cluster), "a=192.0.2.18 b=");
    assert_event(&cluster, "AddressInUse: the requested address 192.0.2.16 is in 192.0.2.16, an address of node n1");
    assert_event(
        &cluster,
        "PoolOverlap: the pool 192.0.2.1-192.0.2.254 overlaps 192.0.2.0/29, a range of ServiceCIDR more; no address is assigned from there",
    );
}

#[tokio::test(start_paused = true)]
async fn a_dual_stack_service_gets_what_its_policy_allows() {
    let cluster = Cluster::new();
    let _running = start(&cluster, "--load-balancer-pool=192.0.2.0/24 --load-balancer-pool=2001:db8::a");
    for (name, policy) in [("a", "RequireDualStack"), ("b", "PreferDualStack"), ("c", "RequireDualStack")] {
        create(&cluster, name, &format!("ipFamilies: [IPv6, IPv4], ipFamilyPolicy: {policy}"));
        cluster.advance(1).await;
    }
    assert_eq!(shown(&cluster), "a=2001:db8::a,192.0.2.1 b=192.0.2.2 c=");
    cluster.edit::<Service>("a", |service| {
        service.meta_mut().annotations_mut().insert("fairlead.io/load-balancer-ips", "192.0.2.7, 2001:DB8:0::A");
    });
    cluster.advance(1).await;
    assert_eq!(shown(&cluster), "a=2001:db8::a,192.0.2.7 b=192.0.2.2 c=");
    assert_consistent(&cluster);
}

#[tokio::test(start_paused = true)]
async fn manual_changes_are_repaired_and_a_smaller_pool_moves_no_service() {
    let cluster = Cluster::new();
    let show = |name: &str, ip: &str| {
        let ingress = LoadBalancerIngress::default().with_ip(ip);
        cluster.edit_status::<Service>(name, |service| service.status_mut().load_balancer_mut().set_ingress([ingress]));
    };
    // From another implementation.
    create(&cluster, "z", "");
    show("z", "192.0.2.1");
    create(&cluster, "a", "");
    let running = start(&cluster, POOL);
    cluster.advance(1).await;
    cluster.delete::<IPAddress>("192.0.2.1");
    create(&cluster, "b", "loadBalancerIP: 192.0.2.2");
    show("b", "192.0.2.2");
    cluster.advance(1).await;
    assert_eq!(shown(&cluster), "a=192.0.2.2 b= z=192.0.2.1");
    assert_claims_match(&cluster);

    drop(running);
    cluster.edit::<Service>("a", |service| service.set_finalizers([]));
    cluster.delete::<Service>("a");
    let _running = start(&cluster, "--load-balancer-pool=192.0.2.2");
    cluster.advance(1).await;
    assert_eq!(shown(&cluster), "b=192.0.2.2 z=192.0.2.1");
    assert_claims_match(&cluster);
}

#[tokio::test(start_paused = true)]
async fn a_claim_is_not_released_because_its_service_is_missing_from_the_cache() {
    let cluster = Cluster::new();
    let _running = start(&cluster, POOL);
    cluster.advance(1).await;
    cluster.freeze::<Service>(true);
    create(&cluster, "a", "");
    cluster.apply(
        "{apiVersion: networking.k8s.io/v1, kind: IPAddress, spec: {parentRef: {resource: services, namespace: default, name: a}},
          metadata: {name: 192.0.2.2, labels: {ipaddress.kubernetes.io/managed-by: load-balancer.fairlead.io}}}",
    );
    cluster.advance(5).await;
    cluster.freeze::<Service>(false);
    cluster.advance(1).await;
    assert_eq!(shown(&cluster), "a=192.0.2.2");
}

#[tokio::test(start_paused = true)]
async fn a_cloud_follows_the_nodes_and_the_finalizer_outlasts_a_failed_deletion() {
    let (cluster, cloud) = (Cluster::new(), Cloud::default());
    let _running = start_with(&cluster, "", Arc::new(cloud.clone()));
    cluster.create(Node::named("", "n1"));
    create(&cluster, "a", "");
    cluster.advance(1).await;
    assert_event(&cluster, "EnsuredLoadBalancer: the load balancer is at a.example.com");
    cluster.create(Node::named("", "n2"));
    cluster.edit::<Node>("n1", |node| {
        node.meta_mut().labels_mut().insert("node.kubernetes.io/exclude-from-external-load-balancers", "");
    });
    cluster.advance(1).await;
    assert_eq!(cloud.state().balancers["a"], ["n2"]);

    cloud.state().failing = "a".to_owned();
    cluster.delete::<Service>("a");
    cluster.advance(5).await;
    assert_event(&cluster, "DeleteLoadBalancerFailed: cannot delete the load balancer: quota exceeded");
    assert_eq!(cluster.get::<Service>("a").finalizers().collect::<Vec<_>>(), [FINALIZER]);
    cloud.state().failing.clear();
    cluster.advance(20).await;
    assert_eq!((shown(&cluster).as_str(), cloud.state().balancers.len()), ("", 0));
}

#[tokio::test(start_paused = true)]
async fn without_a_pool_each_free_port_of_the_nodes_goes_to_one_service() {
    let cluster = Cluster::new();
    for (n, ready) in [(1, "True"), (2, "True"), (3, "False")] {
        let status = format!(
            "addresses: [{{type: InternalIP, address: 192.0.2.{n}}}], conditions: [{{type: Ready, status: '{ready}'}}]"
        );
        cluster.create(parse::<Node>(&format!("{{metadata: {{name: n{n}}}, status: {{{status}}}}}")));
    }
    let _running = start(&cluster, "--load-balancer-node-addresses");
    let settled = async || {
        cluster.advance(5).await;
        shown(&cluster).replace("192.0.2.", "")
    };
    let set_port =
        |port| cluster.edit::<Service>("b", |it| it.spec_mut().ports_mut().iter_mut().for_each(|it| it.set_port(port)));
    create(&cluster, "a", "");
    create(&cluster, "b", "externalTrafficPolicy: Local, healthCheckNodePort: 31000");
    assert_eq!(settled().await, "a=1,2 b=");
    cluster.delete::<Service>("a");
    assert_eq!(settled().await, "b=1,2");
    let slice = "{metadata: {name: b, labels: {kubernetes.io/service-name: b}}, addressType: IPv4,
        endpoints: [{nodeName: n2, addresses: [10.42.0.2]}]}";
    cluster.create(parse::<EndpointSlice>(slice));
    assert_eq!(settled().await, "b=2");
    cluster.create(parse::<Ingress>(
        "{metadata: {name: web}, spec: {rules: [{host: a}]}, status: {loadBalancer: {ingress: [{ip: 192.0.2.2}]}}}",
    ));
    for (port, expected) in [(6443, "b="), (443, "b="), (8080, "b=2")] {
        set_port(port);
        assert_eq!(settled().await, expected, "{port}");
    }
    assert!(cluster.events().iter().any(|event| event.contains("port 443/TCP is used by Ingress")));
    cluster.edit::<Ingress>("web", |it| it.meta_mut().set_annotations([("kubernetes.io/ingress.class", "other")]));
    set_port(443);
    assert_eq!(settled().await, "b=2");
}

#[tokio::test(start_paused = true)]
async fn a_service_gets_no_port_that_a_program_of_the_node_had_first() {
    let cluster = Cluster::new();
    let uses = |node: &str, ports: &str| {
        cluster.edit::<Node>(node, |it| it.meta_mut().set_annotations([(fairlead_services::USED_PORTS, ports)]));
    };
    for n in [1, 2] {
        let status = format!(
            "addresses: [{{type: InternalIP, address: 192.0.2.{n}}}], conditions: [{{type: Ready, status: 'True'}}]"
        );
        cluster.create(parse::<Node>(&format!("{{metadata: {{name: n{n}}}, status: {{{status}}}}}")));
        uses(&format!("n{n}"), if n == 1 { "22/TCP 80/TCP" } else { "80/TCP@other" });
    }
    let _running = start(&cluster, "--load-balancer-node-addresses");
    let settled = async || {
        cluster.advance(5).await;
        shown(&cluster).replace("192.0.2.", "")
    };
    create(&cluster, "a", "");
    assert_eq!(settled().await, "a=");
    assert!(cluster.events().iter().any(|event| event.contains("port 80/TCP is used by a program of the node n1")));
    uses("n2", "80/UDP 8080/TCP 80/TCP@default");
    assert_eq!(settled().await, "a=2");
    uses("n2", "80/TCP+default 443/TCP");
    assert_eq!(settled().await, "a=2", "a program that comes later evicts no Service");

    cluster.edit::<Node>("n1", |it| it.meta_mut().set_annotations([("fairlead.io/node-key", "k")]));
    assert_eq!(settled().await, "a=2", "a node that has not published its ports yet");
    uses("n1", "80/TCP");
    cluster.edit_status::<Node>("n2", |node| {
        let others = parse::<Node>("status: {addresses: [{type: ExternalIP, address: 192.0.2.1}]}");
        node.status_mut().addresses_mut().push(others.status().addresses().iter().next().unwrap().clone());
    });
    let slice = "{metadata: {name: a, labels: {kubernetes.io/service-name: a}}, addressType: IPv4,
        endpoints: [{nodeName: n1, addresses: [192.0.2.1]}, {nodeName: n1, addresses: [10.42.0.2]}]}";
    cluster.create(parse::<EndpointSlice>(slice));
    assert_eq!(settled().await, "a=2", "neither another node's address nor one endpoint there opens it");
    cluster.edit::<EndpointSlice>("a", |it| it.endpoints_mut().retain(|it| it.addresses().contains("192.0.2.1")));
    assert_eq!(settled().await, "a=1,2", "the program is its own pod");
    cluster.delete::<EndpointSlice>("a");
    assert_eq!(settled().await, "a=2");
}
