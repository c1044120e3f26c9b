//! Everything is made once, whoever makes it.

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Object, Value};

use super::*;
use crate::objects::memory::Memory;

async fn names(objects: &Memory, group: &'static str, resource: &'static str) -> Vec<String> {
    let all = objects.list(&GroupResource::of(group, resource), "").await.unwrap();
    all.iter().map(|object| object.name().to_owned()).collect()
}

fn config() -> Config {
    Config {
        advertised: "10.1.1.1".parse().unwrap(),
        port: 6443,
        service_ranges: vec!["10.96.0.0/12".into()],
        node_port: 0,
        lists_itself: true,
        trust: Trust::default(),
        prefix: "/registry".into(),
    }
}

#[tokio::test]
async fn several_apiservers_make_the_same_and_nothing_twice() {
    let objects = Memory::default();
    let all = || async {
        let config = config();
        namespaces(&objects).await.unwrap();
        priority_classes(&objects).await.unwrap();
        flow::ensure_all(&objects).await.unwrap();
        service::ensure_service(&objects, &config).await.unwrap();
        service::ensure_range(&objects, &config).await.unwrap();
        trust::ensure_trust(&objects, &config.trust).await.unwrap();
        tracking::ensure_tracking(&objects, clock::now()).await.unwrap();
    };
    tokio::join!(all(), all(), all());
    assert_eq!(names(&objects, "", "namespaces").await, ["default", "kube-node-lease", "kube-public", "kube-system"]);
    assert_eq!(names(&objects, "flowcontrol.apiserver.k8s.io", "flowschemas").await.len(), 11);
    assert_eq!(names(&objects, "flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations").await.len(), 8);
    let service = objects.get(&GroupResource::of("", "services"), "default", "kubernetes").await.unwrap().unwrap();
    let address = service.fields.get("spec").and_then(|spec| spec.at(&["clusterIP"])).and_then(Value::as_str);
    assert_eq!(address, Some("10.96.0.1"));
    let versions = || async {
        let mut versions = Vec::new();
        for (group, resource) in [("", "services"), ("networking.k8s.io", "servicecidrs"), ("", "configmaps")] {
            let all = objects.list(&GroupResource::of(group, resource), "").await.unwrap();
            versions.extend(all.iter().map(|object| object.resource_version().to_owned()));
        }
        versions
    };
    let before = versions().await;
    all().await;
    assert_eq!(versions().await, before, "what is in order is not written");
}

#[tokio::test]
async fn flow_control_is_kept_as_long_as_people_leave_it_to_us() {
    const SCHEMAS: GroupResource = GroupResource::of("flowcontrol.apiserver.k8s.io", "flowschemas");
    let objects = Memory::default();
    flow::ensure_all(&objects).await.unwrap();
    let change = |name: &'static str, is_ours: bool| {
        let objects = objects.clone();
        async move {
            let mut schema = Object::clone(&*objects.get(&SCHEMAS, "", name).await.unwrap().unwrap());
            schema.fields.map_entry("spec").insert("matchingPrecedence", 7_i64);
            let keep = if is_ours { "true" } else { "false" };
            schema.metadata_mut().map_entry("annotations").insert("apf.kubernetes.io/autoupdate-spec", keep);
            objects.update(&SCHEMAS, "", schema).await.unwrap();
        }
    };
    change("probes", true).await;
    change("system-nodes", false).await;
    change("catch-all", false).await;
    flow::ensure_all(&objects).await.unwrap();
    let mut found = Vec::new();
    for name in ["probes", "system-nodes", "catch-all"] {
        let schema = objects.get(&SCHEMAS, "", name).await.unwrap().unwrap();
        let precedence = schema.fields.get("spec").and_then(|spec| spec.at(&["matchingPrecedence"]));
        found.push(precedence.and_then(Value::as_int).unwrap());
    }
    assert_eq!(found, [2, 7, 10_000]);
}

#[test]
fn a_round_with_a_failure_is_repeated_soon() {
    let mut pace = Pace::default();
    let millis = [false, false, true, false].map(|is_complete| pace.after(is_complete).as_millis());
    assert_eq!(millis, [100, 200, 10_000, 100]);
    assert_eq!((0..100).map(|_| pace.after(false)).max(), Some(INTERVAL));
}
