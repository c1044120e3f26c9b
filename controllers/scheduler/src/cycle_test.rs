//! Single cycles on a snapshot: each plugin's verdicts, and the equality of incremental and fresh results.

use std::collections::BTreeMap;
use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::chance::Chance;
use fairlead_harness::parse;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Pod, Service};

use crate::cache::{Interner, Snapshot};
use crate::cycle::Cycles;
use crate::profile::{self, Profile};
use crate::scheduler_test::{configured, node, pod};

const ZONE: &str = "topology.kubernetes.io/zone";

struct Bench {
    snapshot: Snapshot,
    interner: Interner,
    cycles: Cycles,
    profile: Arc<Profile>,
}

impl Bench {
    fn new<'a>(
        yaml: &str,
        nodes: impl IntoIterator<Item = &'a Node>,
        pods: impl IntoIterator<Item = &'a Pod>,
    ) -> Bench {
        let profile = profile::build(&configured(yaml).unwrap()).unwrap().remove(0);
        let mut bench = Bench {
            snapshot: Snapshot::default(),
            interner: Interner::default(),
            cycles: Cycles::new(Chance::seeded(1)),
            profile,
        };
        for node in nodes {
            bench.snapshot.put_node(node);
        }
        pods.into_iter().for_each(|pod| bench.put(pod));
        bench
    }

    fn put(&mut self, pod: &Pod) {
        self.snapshot.put_pod(&self.interner.info(pod), pod.spec().node_name());
    }

    /// The total score of each feasible node, or the message.
    fn rank(&mut self, pod: &Pod) -> Result<BTreeMap<String, i64>, String> {
        let pod = self.interner.pending(pod.clone());
        let (nodes, totals) =
            self.cycles.rank(&self.profile, &pod, &self.snapshot).map_err(|diagnosis| diagnosis.message)?;
        Ok(nodes.iter().map(|node| node.name().to_owned()).zip(totals).collect())
    }

    /// The feasible nodes, or the reasons.
    fn feasible(&mut self, pod: &Pod) -> String {
        match self.rank(pod) {
            Ok(scores) => Vec::from_iter(scores.into_keys()).join(" "),
            Err(message) => message.split_once(": ").unwrap().1.split(". ").next().unwrap().to_owned(),
        }
    }

    fn scores(&mut self, pod: &Pod) -> Vec<i64> {
        self.rank(pod).unwrap().into_values().collect()
    }
}

fn zones() -> [Node; 4] {
    let zoned = |name, zone| node(name, &format!("{ZONE}: {zone}"), "");
    [zoned("a1", "a"), zoned("a2", "a"), zoned("b1", "b"), node("x", "", "")]
}

fn spread(action: &str, more: &str) -> String {
    format!(
        "topologySpreadConstraints: [{{maxSkew: 1, topologyKey: {ZONE}, whenUnsatisfiable: {action}, labelSelector: {{matchLabels: {{app: web}}}}, {more}}}]"
    )
}

fn required(kind: &str, app: &str, key: &str) -> String {
    format!(
        "affinity: {{{kind}: {{requiredDuringSchedulingIgnoredDuringExecution: [{{labelSelector: {{matchLabels: {{app: {app}}}}}, topologyKey: {key}}}]}}}}"
    )
}

fn preferred(kind: &str, app: &str) -> String {
    let term = format!("{{labelSelector: {{matchLabels: {{app: {app}}}}}, topologyKey: {ZONE}}}");
    format!(
        "affinity: {{{kind}: {{preferredDuringSchedulingIgnoredDuringExecution: [{{weight: 5, podAffinityTerm: {term}}}]}}}}"
    )
}

fn with_port(mut pod: Pod, port: &str) -> Pod {
    let mut spec: Pod =
        parse(&format!("{{spec: {{containers: [{{name: p, ports: [{{containerPort: 1, {port}}}]}}]}}}}"));
    pod.spec_mut().containers_mut().push(spec.spec_mut().containers().first().unwrap().clone());
    pod
}

#[test]
fn filters_reject_the_nodes_that_upstream_rejects() {
    let pods = [
        with_port(pod("web", "app: web, hash: old", "1", "nodeName: a1"), "hostPort: 80"),
        pod("shy", "", "0", &format!("nodeName: b1, {}", required("podAntiAffinity", "loud", ZONE))),
    ];
    let mut bench = Bench::new("", &zones(), &pods);
    let named = "affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [a1]}]}]}}}";
    let in_zone_a = format!("nodeSelector: {{{ZONE}: a}}");
    for (labels, cpu, spec, expected) in [
        ("", "1500m", String::new(), "a2 b1 x"),
        ("", "3", String::new(), "4 Insufficient cpu"),
        ("", "2", named.to_owned(), "1 Insufficient cpu, 3 node(s) didn't satisfy plugin(s) [NodeAffinity]"),
        ("app: web", "0", spread("DoNotSchedule", ""), "b1"),
        ("app: other", "0", spread("DoNotSchedule", ""), "a1 a2 b1"),
        ("app: web, hash: new", "0", spread("DoNotSchedule", "matchLabelKeys: [hash]"), "a1 a2 b1"),
        ("app: web", "0", format!("{in_zone_a}, {}", spread("DoNotSchedule", "")), "a1 a2"),
        (
            "app: web",
            "0",
            format!("{in_zone_a}, {}", spread("DoNotSchedule", "minDomains: 2")),
            "2 node(s) didn't match Pod's node affinity/selector, 2 node(s) didn't match pod topology spread constraints",
        ),
        (
            "app: web",
            "0",
            format!("{in_zone_a}, {}", spread("DoNotSchedule", "nodeAffinityPolicy: Ignore")),
            "2 node(s) didn't match Pod's node affinity/selector, 2 node(s) didn't match pod topology spread constraints",
        ),
        ("", "0", required("podAffinity", "web", ZONE), "a1 a2"),
        ("", "0", required("podAffinity", "db", ZONE), "4 node(s) didn't match pod affinity rules"),
        ("app: db", "0", required("podAffinity", "db", ZONE), "a1 a2 b1"),
        ("", "0", required("podAntiAffinity", "web", ZONE), "b1 x"),
        ("app: loud", "0", String::new(), "a1 a2 x"),
        (
            "",
            "0",
            "resourceClaims: [{name: gpu, resourceClaimName: gpu}]".to_owned(),
            "pod has resource claims, and this scheduler does not support dynamic resource allocation",
        ),
    ] {
        assert_eq!(bench.feasible(&pod("new", labels, cpu, &spec)), expected, "{labels} {spec}");
    }
    assert_eq!(bench.feasible(&with_port(pod("new", "", "0", ""), "hostPort: 80, hostIP: 192.0.2.1")), "a2 b1 x");
    assert_eq!(bench.feasible(&with_port(pod("new", "", "0", ""), "hostPort: 80, protocol: UDP")), "a1 a2 b1 x");
}

#[test]
fn a_volume_with_a_zone_label_keeps_its_pod_in_that_zone() {
    use fairlead_client::cache::Change;
    use fairlead_typed::core_v1::{PersistentVolume, PersistentVolumeClaim};

    let mut bench = Bench::new("", &zones(), []);
    let claim: PersistentVolumeClaim = parse(
        "{metadata: {name: c, namespace: default, annotations: {pv.kubernetes.io/bind-completed: 'yes'}}, spec: {volumeName: v}}",
    );
    let volume: PersistentVolume = parse(&format!("{{metadata: {{name: v, labels: {{{ZONE}: b__c}}}}}}"));
    bench.snapshot.objects.claims.apply(Change::Replaced(vec![claim.into_object()]), |each| each);
    bench.snapshot.objects.volumes.apply(Change::Replaced(vec![volume.into_object()]), |each| each);
    assert_eq!(
        bench.feasible(&pod("new", "", "0", "volumes: [{name: v, persistentVolumeClaim: {claimName: c}}]")),
        "b1 x"
    );
}

#[test]
fn each_score_plugin_gives_the_expected_numbers() {
    let mut nodes = zones();
    nodes[1]
        .spec_mut()
        .taints_mut()
        .push(fairlead_typed::core_v1::Taint::default().with_key("k").with_effect("PreferNoSchedule"));
    let image =
        fairlead_typed::core_v1::ContainerImage::default().with_names(["app:latest"]).with_size_bytes(2046 << 20);
    nodes[2].status_mut().images_mut().push(image);
    let pods = [pod("web", "app: web", "1", &format!("nodeName: a1, {}", preferred("podAntiAffinity", "loud")))];
    let cpu = "resources: [{name: cpu}]";
    let curve = "requestedToCapacityRatio: {shape: [{utilization: 0, score: 10}, {utilization: 50, score: 2}]}";
    let prefers_b = format!(
        "affinity: {{nodeAffinity: {{preferredDuringSchedulingIgnoredDuringExecution: [{{weight: 7, preference: {{matchExpressions: [{{key: {ZONE}, operator: In, values: [b]}}]}}}}]}}}}"
    );
    for (plugin, args, labels, spec, expected) in [
        ("NodeResourcesFit", String::new(), "", String::new(), [57, 85, 85, 85]),
        (
            "NodeResourcesFit",
            format!("scoringStrategy: {{type: MostAllocated, {cpu}}}"),
            "",
            String::new(),
            [75, 25, 25, 25],
        ),
        (
            "NodeResourcesFit",
            format!("scoringStrategy: {{type: RequestedToCapacityRatio, {cpu}, {curve}}}"),
            "",
            String::new(),
            [20, 60, 60, 60],
        ),
        ("NodeResourcesBalancedAllocation", String::new(), "", String::new(), [68; 4]),
        ("TaintToleration", String::new(), "", String::new(), [100, 0, 100, 100]),
        ("ImageLocality", String::new(), "", String::new(), [0, 0, 50, 0]),
        ("NodeAffinity", String::new(), "", prefers_b, [0, 0, 100, 0]),
        ("PodTopologySpread", String::new(), "app: other", spread("ScheduleAnyway", ""), [0, 0, 100, 0]),
        ("PodTopologySpread", String::new(), "app: web", String::new(), [22, 33, 55, 100]),
        ("InterPodAffinity", String::new(), "", preferred("podAffinity", "web"), [100, 100, 0, 0]),
        ("InterPodAffinity", String::new(), "app: loud", String::new(), [0, 0, 100, 100]),
        ("InterPodAffinity", "ignorePreferredTermsOfExistingPods: true".to_owned(), "app: loud", String::new(), [0; 4]),
    ] {
        let yaml = format!(
            "profiles: [{{plugins: {{score: {{disabled: [{{name: '*'}}], enabled: [{{name: {plugin}}}]}}}}, pluginConfig: [{{name: {plugin}, args: {{{args}}}}}]}}]"
        );
        let mut bench = Bench::new(&yaml, &nodes, &pods);
        let service: Service = parse("{metadata: {name: web, namespace: default}, spec: {selector: {app: web}}}");
        bench
            .snapshot
            .objects
            .services
            .apply(fairlead_client::cache::Change::Replaced(vec![service.into_object()]), |each| each);
        assert_eq!(bench.scores(&pod("new", labels, "500m", &spec)), expected, "{plugin} {args} {spec}");
    }
}

#[test]
fn a_large_cluster_is_sampled_in_turns() {
    let nodes: Vec<Node> = (0..200).map(|number| node(&format!("n{number}"), "", "")).collect();
    let (mut bench, pod) = (Bench::new("", &nodes, []), pod("new", "", "1", ""));
    let (mut first, second) = (bench.rank(&pod).unwrap(), bench.rank(&pod).unwrap());
    assert_eq!(first.len(), 100);
    first.extend(second);
    assert_eq!(first.len(), 200);
    assert_eq!(Bench::new("percentageOfNodesToScore: 100", &nodes, []).scores(&pod).len(), 200);
}

#[test]
fn incremental_and_shared_results_equal_a_computation_from_scratch() {
    let specs = [
        String::new(),
        "priority: 3, tolerations: [{key: t, operator: Exists}]".to_owned(),
        format!("nodeSelector: {{{ZONE}: a}}"),
        spread("DoNotSchedule", ""),
        spread("DoNotSchedule", "nodeTaintsPolicy: Honor, minDomains: 2"),
        spread("ScheduleAnyway", ""),
        required("podAffinity", "db", ZONE),
        required("podAntiAffinity", "web", "kubernetes.io/hostname"),
        required("podAntiAffinity", "db", ZONE),
        preferred("podAntiAffinity", "web"),
    ];
    let templates: Vec<Pod> = specs
        .iter()
        .flat_map(|spec| [pod("new", "app: web", "700m", spec), pod("new", "app: db", "300m", spec)])
        .collect();
    let (mut placed, mut rejected) = (0, 0);
    for seed in 0..4 {
        let chance = Chance::seeded(seed);
        let pick = |bound: usize| (chance.fraction() * bound as f64) as usize;
        let (mut nodes, mut pods) = (BTreeMap::<String, Node>::new(), BTreeMap::<String, Pod>::new());
        let mut incremental = Bench::new("", [], []);
        for step in 0..250 {
            let (node_name, pod_name) = (format!("n{}", pick(6)), format!("p{}", pick(14)));
            match pick(10) {
                0..3 => {
                    let labels = ["a", "b", "c"].get(pick(4)).map_or(String::new(), |zone| format!("{ZONE}: {zone}"));
                    let spec = if pick(4) == 0 { "taints: [{key: t, effect: NoSchedule}]" } else { "" };
                    nodes.insert(node_name.clone(), node(&node_name, &labels, spec));
                    incremental.snapshot.put_node(&nodes[&node_name]);
                }
                3 => {
                    nodes.remove(&node_name);
                    incremental.snapshot.remove_node(&node_name);
                }
                4..6 => {
                    pods.remove(&pod_name);
                    incremental.snapshot.remove_pod(&Key::new("default", &pod_name));
                }
                _ => {
                    let mut pod = templates[pick(templates.len())].clone();
                    pod.set_name(&pod_name);
                    pod.spec_mut().set_node_name(node_name);
                    pod.set_deletion_timestamp(
                        (pick(6) == 0).then_some(fairlead_typed::Instant { seconds: 1, nanos: 0 }),
                    );
                    incremental.put(&pod);
                    pods.insert(pod_name, pod);
                }
            }
            for probe in [&templates[pick(templates.len())], &templates[step % 8]] {
                let expected = Bench::new("", nodes.values(), pods.values()).rank(probe);
                *if expected.is_ok() { &mut placed } else { &mut rejected } += 1;
                assert_eq!(incremental.rank(probe), expected, "seed {seed}, step {step}");
            }
        }
    }
    assert!(placed > 100 && rejected > 100, "{placed} placed, {rejected} rejected");
}

#[test]
fn preemption_sees_what_removing_a_pod_does_to_topology_counts() {
    use crate::plugin::Remedy;

    let in_zone_a = format!("priority: 1, nodeSelector: {{{ZONE}: a}}");
    let skewed = spread("DoNotSchedule", "nodeAffinityPolicy: Ignore");
    for (theirs, ours) in [
        (String::new(), skewed),
        (String::new(), required("podAntiAffinity", "web", ZONE)),
        (required("podAntiAffinity", "web", ZONE), String::new()),
    ] {
        let pods = [
            pod("blocker", "app: web", "0", &format!("nodeName: a1, {theirs}")),
            pod("bystander", "", "0", "nodeName: a1"),
        ];
        let mut bench = Bench::new("", &zones(), &pods);
        let pod = bench.interner.pending(pod("new", "app: web", "0", &format!("{in_zone_a}, {ours}")));
        let remedy = bench.cycles.rank(&bench.profile, &pod, &bench.snapshot).err().unwrap().remedy;
        let Remedy::Preempt { node, victims } = remedy else { panic!("{remedy:?} for {theirs} {ours}") };
        assert_eq!((node.as_str(), Vec::from_iter(victims.iter().map(|pod| pod.name()))), ("a1", vec!["blocker"]));
    }
}
