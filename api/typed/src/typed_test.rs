//! Tests of the generated accessors and of the pod helpers.

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;

use crate::core_v1::{Node, Pod, PodCondition, Secret};
use crate::{Bytes, Instant, IntOrString, Kind};

fn parse<K: Kind>(yaml: &str) -> K {
    let body = body::decode(yaml.as_bytes(), Form::Yaml, Some(&K::default().kind), Unknown::Report).unwrap();
    assert_eq!(body.problems, Vec::<String>::new());
    K::from_object(body.object)
}

#[test]
fn setters_produce_what_the_decoder_produces() {
    let mut pod = Pod::named("a", "b");
    pod.spec_mut().set_host_network(false);
    pod.spec_mut().set_node_name("");
    pod.spec_mut().set_termination_grace_period_seconds(0);
    pod.metadata_mut().labels_mut().insert("k", "v");
    pod.metadata_mut().labels_mut().remove("k");
    pod.status_mut().set_pod_ip("10.0.0.1");
    let text =
        "{metadata: {namespace: a, name: b}, spec: {terminationGracePeriodSeconds: 0}, status: {podIP: 10.0.0.1}}";
    assert_eq!(pod, parse(text));
    assert!(pod.status().pod_ips().is_empty());

    let mut secret = Secret::default();
    secret.data_mut().insert("k", Bytes(b"hi".to_vec()));
    assert_eq!(secret, parse("{data: {k: aGk=}}"));
    assert_eq!(secret.data().get("k").unwrap(), b"hi");
}

#[test]
fn a_condition_keeps_its_transition_time_until_its_status_changes() {
    let mut pod = Pod::default();
    for (status, now, expected) in [("True", 1, 1), ("True", 2, 1), ("False", 3, 3)] {
        let condition = PodCondition::default().with_type("Ready").with_status(status);
        pod.status_mut().set_condition(condition.with_last_transition_time(Instant { seconds: now, nanos: 0 }));
        let times: Vec<_> = pod.status().conditions().iter().map(|each| each.last_transition_time().unwrap()).collect();
        assert_eq!(times, [Instant { seconds: expected, nanos: 0 }]);
    }
}

#[test]
fn requests_count_sidecars_beside_later_init_containers() {
    let pod: Pod = parse(
        "spec: {overhead: {cpu: 10m},
          initContainers: [{name: s, restartPolicy: Always, resources: {requests: {cpu: 100m, memory: 1Mi}}},
                           {name: i, resources: {requests: {cpu: 1}}}],
          containers: [{name: c, resources: {requests: {cpu: 200m, memory: 2Mi}}}]}",
    );
    let requests = pod.spec().requests();
    assert_eq!((requests["cpu"].milli_value(), requests["memory"].value()), (1110, 3 << 20));
    assert_eq!(pod.spec().qos_class(), "Burstable");
}

#[test]
fn node_affinity_terms_are_alternatives() {
    let pod: Pod = parse(
        "spec: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{},
          {matchExpressions: [{key: cores, operator: Gt, values: ['4']}]},
          {matchFields: [{key: metadata.name, operator: In, values: [special]}]}]}}}}",
    );
    for (node, expected) in
        [("{labels: {cores: '8'}}", true), ("{labels: {cores: '4'}}", false), ("{name: special}", true)]
    {
        assert_eq!(pod.spec().selects_node(&parse::<Node>(&format!("metadata: {node}"))), expected, "{node}");
    }
}

#[test]
fn percentages_round_as_asked() {
    let quarter = IntOrString::String("25%".to_owned());
    assert_eq!(
        (quarter.scaled(10, true), quarter.scaled(10, false), quarter.scaled(8, true)),
        (Some(3), Some(2), Some(2))
    );
    assert_eq!(IntOrString::String("http".to_owned()).scaled(10, true), None);
}
