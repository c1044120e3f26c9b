//! The events for ignored settings, and the manual's list of them.

use fairlead_harness::Cluster;

use super::*;

fn pod(name: &str, node: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, annotations: {{kubernetes.io/egress-bandwidth: 1M}}}}\n\
         spec: {{nodeName: '{node}', containers: [{{name: c, image: i}}]}}"
    )
}

fn service(name: &str, annotations: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}, annotations: {{{annotations}}}}}\n\
         spec: {{type: LoadBalancer, ports: [{{port: 80}}]}}\nstatus: {{loadBalancer: {{ingress: [{{ip: 192.0.2.1}}]}}}}"
    )
}

#[tokio::test(start_paused = true)]
async fn an_ignored_setting_gets_one_event_unless_another_program_acts_on_it() {
    let cluster = Cluster::new();
    for runtime in ["fairlead", "containerd"] {
        let status = format!("{{nodeInfo: {{containerRuntimeVersion: '{runtime}://1'}}}}");
        cluster.apply(&format!("apiVersion: v1\nkind: Node\nmetadata: {{name: {runtime}}}\nstatus: {status}"));
    }
    let _running = cluster.start(|context| run(context, Arc::default()));
    for object in [
        pod("limited", "fairlead"),
        pod("quiet-1", "containerd"),
        pod("quiet-2", ""),
        service("hinted", "service.kubernetes.io/topology-mode: Auto"),
        service("quiet-3", "service.kubernetes.io/topology-mode: Disabled"),
        service("pooled", "metallb.io/address-pool: a"),
        service("quiet-4", "metallb.io/address-pool: a, metallb.io/ip-allocated-from-pool: a"),
        "apiVersion: storage.k8s.io/v1\nkind: CSIDriver\nmetadata: {name: d}\nspec: {}".to_owned(),
    ] {
        cluster.apply(&object);
    }
    cluster.advance(5).await;
    cluster.edit::<CSIDriver>("d", |driver| driver.spec_mut().set_node_allocatable_update_period_seconds(10));
    cluster.edit::<Pod>("limited", |pod| pod.metadata_mut().set_labels([("a", "b")]));
    cluster.advance(5).await;
    let events = cluster.events();
    for setting in ["egress-bandwidth", "topology-mode", "address-pool", "spec.nodeAllocatableUpdatePeriodSeconds"] {
        assert!(events.iter().any(|event| event.contains(&format!("{setting} has no effect"))), "{events:?}");
    }
    assert_eq!(cluster.requests("events").len(), 4, "{events:?}");
}

#[test]
fn the_manual_lists_exactly_the_table() {
    fn rows<K: Table>() -> impl Iterator<Item = String> {
        K::ROWS.iter().map(|(setting, _)| format!("{} {}", K::KIND, setting.name()))
    }
    let page = std::fs::read_to_string("../../docs/reference/ignored-settings.md").unwrap();
    let lines = page.lines().skip_while(|line| !line.starts_with("|---")).skip(1).take_while(|line| !line.is_empty());
    let listed = lines.flat_map(|line| {
        let cells: Vec<_> = line.split('|').collect();
        let kind = cells[1].trim();
        cells[2].split('`').skip(1).step_by(2).map(move |name| format!("{kind} {name}"))
    });
    let table = rows::<Pod>().chain(rows::<Service>()).chain(rows::<PersistentVolume>()).chain(rows::<CSIDriver>());
    assert_eq!(listed.collect::<Vec<_>>(), table.collect::<Vec<_>>());
}
