//! The decisions, on a federation of three members whose responses the tests control.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_api::object::Object;
use fairlead_federation_api::{ObjectId, Placed};
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::Deployment;

use super::divide::{Part, by_capacity, by_weight};
use super::fleet::{Fleet, Signs};
use super::orders::{Existing, Followed, Input, Neighbor, decide};
use super::{manifest, report, sum};
use crate::kinds::{Order, Served, WorkStatus};
use crate::policy::Policy;

const WEB: &str = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: shop, uid: u1, generation: 1}, \
    spec: {replicas: 9, template: {spec: {containers: [{name: c, image: one, envFrom: [{configMapRef: {name: m}}]}]}}}}";
const FAILOVER: &str = "replicas: {mode: Weighted}, failover: {afterSeconds: 10}";

fn parse(yaml: &str) -> Object {
    body::decode(format!("---\n{yaml}").as_bytes(), Form::Yaml, None, Unknown::Ignore).unwrap().object
}

fn policy(kind: &str, name: &str, spec: &str) -> Policy {
    Policy::of(&parse(&format!(
        "{{apiVersion: a.b/v1, kind: {kind}Policy, metadata: {{name: {name}}}, spec: {{{spec}}}}}"
    )))
}

#[derive(Default)]
struct World {
    source: Option<Object>,
    policies: Vec<Policy>,
    signs: BTreeMap<String, Signs>,
    fleet: Fleet,
    works: BTreeMap<String, Existing>,
    fenced: BTreeSet<String>,
    followed: BTreeMap<String, Followed>,
    neighbors: Vec<Neighbor>,
    orphaned: Option<&'static str>,
    now: Duration,
    placed: Placed,
}

impl World {
    /// Members a and b are in one zone, and c in another.
    fn new(spec: &str) -> World {
        let mut world = World { source: Some(parse(WEB)), ..World::default() };
        for (name, zone, pods) in [("a", "x", 10), ("b", "x", 20), ("c", "y", 60)] {
            let (labels, lease) = ([("zone".into(), zone.into())].into(), Some(Duration::from_secs(40)));
            world.signs.insert(name.into(), Signs { labels, lease, free: [0, 0, pods], ..Signs::default() });
        }
        world.policies.push(policy("Placement", "p", spec));
        world.pass(100, "abc");
        world.respond("abc");
        world
    }

    /// With an object of the core group that is not placed yet.
    fn of_kind(kind: &str) -> World {
        let source = Some(parse(&format!("{{apiVersion: v1, kind: {kind}, metadata: {{name: web}}}}")));
        World { source, ..World::new("clusters: {names: []}") }
    }

    fn set(&mut self, spec: &str) -> String {
        self.policies[0] = policy("Placement", "p", spec);
        self.step()
    }

    /// Lets time pass with heartbeats from some members.
    fn pass(&mut self, seconds: u64, alive: &str) -> String {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            self.signs
                .iter_mut()
                .filter(|(name, _)| alive.contains(*name))
                .for_each(|(_, it)| it.heard = Some(self.now));
            self.fleet = self.fleet.next(self.signs.clone(), self.now);
            self.step();
        }
        self.step()
    }

    /// Has members carry out their orders.
    fn respond(&mut self, members: &str) -> String {
        for (_, work) in self.works.iter_mut().filter(|(name, _)| members.contains(*name)) {
            let (count, deleted) = (work.spec.replicas.unwrap_or(0), work.spec.order == Order::Delete);
            let status = format!(r#"{{"replicas":{count},"readyReplicas":{count},"observedGeneration":7}}"#);
            work.status = WorkStatus { observed: true, ready: true, deleted, status, ..WorkStatus::default() };
            work.is_current = true;
        }
        self.step()
    }

    /// Reconciles once, and returns the orders.
    fn step(&mut self) -> String {
        let served = Served { replicas_path: ".spec.replicas".into(), ..Served::default() };
        let input = Input {
            id: &ObjectId::of(&self.source.clone().unwrap_or_else(|| parse(WEB))),
            source: self.source.as_ref().map(|source| (source, &served)),
            policies: self.policies.iter().collect(),
            followed: &self.followed,
            neighbors: &self.neighbors,
            pod_security: &BTreeMap::new(),
            orphaned: self.orphaned,
            works: &self.works,
            fenced: &self.fenced,
            fleet: &self.fleet,
            now: self.now,
        };
        let decision = decide(&input);
        self.placed = report::placed(&input, &decision);
        let summed = sum::summed(&input, &decision);
        let works = decision.works.into_iter().map(|(name, spec)| {
            let old = self.works.get(&name).cloned().unwrap_or_default();
            (name, Existing { is_current: old.is_current && old.spec == spec, spec, ..old })
        });
        self.works = works.collect();
        self.source = summed.or(self.source.take());
        let order = |work: &Existing| {
            let word = if work.spec.order == Order::Delete { "delete" } else { "apply" };
            work.spec.replicas.map_or(word.into(), |count| count.to_string())
        };
        Vec::from_iter(self.works.iter().map(|(name, work)| format!("{name}={}", order(work)))).join(" ")
    }

    fn reasons(&self) -> Vec<&str> {
        self.placed.problems.iter().map(|problem| &*problem.reason).collect()
    }

    fn scale(&mut self, replicas: i64) -> String {
        let source = self.source.as_mut().unwrap();
        manifest::set_replicas(source, ".spec.replicas", Some(replicas));
        source.set_generation(source.generation() + 1);
        self.step()
    }

    /// The hub's observed generation and ready replicas.
    fn status(&self) -> (i64, i64) {
        let status = Deployment::from_ref(self.source.as_ref().unwrap()).status();
        (status.observed_generation(), status.ready_replicas())
    }
}

#[test]
fn replicas_are_duplicated_or_divided() {
    for (spec, expected) in [
        ("", "a=9 b=9 c=9"),
        ("clusters: {labelSelector: {matchLabels: {zone: x}}}", "a=9 b=9"),
        ("replicas: {mode: Weighted, weights: {a: 2, c: 0}}", "a=6 b=3"),
        ("replicas: {mode: Capacity}", "a=1 b=2 c=6"),
        ("maxClusters: 2, spreadBy: zone, replicas: {weights: {a: 3, b: 2}}", "a=9 c=9"),
    ] {
        let mut world = World::new(spec);
        assert_eq!((&*world.step(), world.status(), world.placed.ready), (expected, (1, 9), true), "{spec}");
    }
    assert_eq!(World::new("spreadBy: zone, replicas: {mode: Weighted}").scale(12), "a=3 b=3 c=6");
}

#[test]
fn a_division_is_exact_and_stable_and_growth_by_capacity_moves_nothing() {
    for (total, seed) in (0..40).flat_map(|total| (0..625).map(move |seed| (total, seed))) {
        let weights = [seed % 5, seed / 5 % 5, seed / 25 % 5, if seed > 600 { i64::MAX } else { seed / 125 }];
        let parts = |shares: &[i64]| {
            Vec::from_iter(weights.iter().zip(shares).map(|(&weight, &current)| Part { weight, current }))
        };
        let shares = by_weight(total, &parts(&[3, 0, 9, 1]));
        assert_eq!(shares.iter().sum::<i64>(), total);
        assert_eq!(by_weight(total, &parts(&shares)), shares);
        let (more, fewer) = (by_capacity(total + 3, &parts(&shares)), by_capacity(total / 2, &parts(&shares)));
        assert!((0..4).all(|at| fewer[at] <= shares[at] && shares[at] <= more[at]));
    }
}

#[test]
fn a_lost_cluster_is_replaced_before_it_is_scaled_down_and_gets_its_share_back() {
    let mut world = World::new("replicas: {mode: Weighted, weights: {a: 4, b: 2, c: 3}}, failover: {afterSeconds: 10}");
    assert_eq!((&*world.pass(49, "ab"), world.status()), ("a=4 b=2 c=3", (1, 6)));
    assert_eq!(world.pass(1, "ab"), "a=6 b=3 c=3");
    assert_eq!(world.respond("a"), "a=6 b=3 c=3");
    assert_eq!((&*world.respond("b"), world.status()), ("a=6 b=3 c=0", (1, 9)));
    assert_eq!(world.pass(1, "abc"), "a=6 b=3 c=3");
    assert_eq!(world.respond("ab"), "a=6 b=3 c=3");
    assert_eq!(world.respond("c"), "a=4 b=2 c=3");
}

#[test]
fn nothing_moves_without_opt_in_or_while_most_members_look_lost() {
    assert_eq!(World::new("replicas: {mode: Weighted}").pass(200, "ab"), "a=3 b=3 c=3");
    let mut world = World::new("replicas: {mode: Weighted}, failover: {}");
    world.pass(5, "ab");
    assert_eq!(world.pass(200, "a"), "a=3 b=3 c=3");
    assert_eq!(world.pass(39, "ab"), "a=3 b=3 c=3");
    assert_ne!(world.pass(1, "ab"), "a=3 b=3 c=3");
}

#[test]
fn a_scale_down_does_not_wait_and_the_generation_waits_for_every_member() {
    let mut world = World::new(FAILOVER);
    assert_eq!(world.scale(30), "a=10 b=10 c=10");
    assert_eq!(world.scale(3), "a=1 b=1 c=1");
    world.respond("ab");
    assert_eq!(world.status(), (1, 5));
    world.respond("c");
    assert_eq!(world.status(), (3, 3));
    assert_eq!(world.scale(0), "a=0 b=0 c=0");
}

#[test]
fn at_most_one_starts_only_after_a_confirmed_deletion_or_the_fence() {
    let mut world = World::new("atMostOne: true, clusters: {names: [a]}");
    assert_eq!(world.set("atMostOne: true, clusters: {names: [b]}"), "a=delete");
    assert_eq!(world.pass(200, "abc"), "a=delete");
    assert_eq!(world.respond("a"), "b=9");
    world.set("atMostOne: true, clusters: {names: [b, c]}, failover: {}");
    assert_eq!((&*world.pass(200, "ac"), world.reasons()), ("b=delete", vec!["WaitingForFence"]));
    world.fenced.insert("b".into());
    assert_eq!(world.step(), "b=delete c=9");
    assert_eq!(world.works["c"].spec.at_most_one.map(|fence| (fence.seconds, fence.enforced)), Some((70, true)));
}

#[test]
fn a_workload_that_becomes_at_most_one_has_a_fence_only_after_its_rollout() {
    let mut world = World::new("clusters: {names: [a]}");
    world.set("atMostOne: true");
    assert!(!world.works["a"].spec.at_most_one.unwrap().enforced);
    world.respond("a");
    assert!(world.works["a"].spec.at_most_one.unwrap().enforced);
}

#[test]
fn bad_policies_are_reported_and_change_nothing() {
    let mut world = World::new(FAILOVER);
    assert_eq!((&*world.set("clusters: {names: [z]}"), world.reasons()), ("a=3 b=3 c=3", vec!["NoCluster"]));
    world.set(FAILOVER);
    world.policies.insert(0, policy("Placement", "another", "clusters: {names: [a]}"));
    assert_eq!((&*world.step(), world.reasons()), ("a=3 b=3 c=3", vec!["PolicyConflict"]));
    world.policies[0] =
        policy("Override", "o", "rules: [{clusters: {names: [b]}, jsonPatch: [{op: remove, path: /x/y}]}]");
    assert_eq!((&*world.scale(12), world.reasons()), ("a=4 b=3 c=4", vec!["PatchFailed"]));
    world.policies[0] = policy("Override", "o", "rules: [{merge: {metadata: {namespace: kube-system}}}]");
    assert_eq!((&*world.scale(15), world.reasons()[0]), ("a=4 b=3 c=4", "PatchFailed"));
    world.policies.clear();
    assert_eq!((&*world.step(), world.reasons()), ("a=4 b=3 c=4", vec!["NoPolicy"]));
}

#[test]
fn a_deletion_is_ordered_unless_the_objects_are_kept_or_the_member_leaves() {
    let mut world = World::new("");
    world.signs.get_mut("c").unwrap().is_leaving = true;
    assert_eq!(world.pass(1, "ab"), "a=9 b=9");
    world.source.as_mut().unwrap().set_uid("u2");
    assert_eq!(world.step(), "a=delete b=delete");
    assert_eq!(world.respond("a"), "a=9 b=delete");
    world.set("keepOnDelete: true");
    world.source = None;
    assert_eq!(world.step(), "b=delete");
}

#[test]
fn the_previous_config_map_follows_until_the_rollout_is_done() {
    let mut world = World::new("");
    world.source = Some(parse(&WEB.replace("name: m}", "name: m2}")));
    world.step();
    world.respond("a");
    let needs = |name: &str| Vec::from_iter(world.works[name].spec.needs.iter().cloned()).join(" ");
    assert_eq!([needs("a"), needs("b")], ["ConfigMap/m2", "ConfigMap/m ConfigMap/m2"]);
}

#[test]
fn the_previous_config_map_follows_while_a_ready_workload_has_older_pods() {
    for (kind, during, after) in [
        (
            "apps/v1, kind: StatefulSet",
            r#"{"replicas":2,"updatedReplicas":1}"#,
            r#"{"replicas":2,"updatedReplicas":2}"#,
        ),
        ("batch/v1, kind: CronJob", r#"{"active":[{"name":"j"}]}"#, "{}"),
    ] {
        let mut world = World::new("");
        world.source = Some(parse(&format!("{{apiVersion: {kind}, metadata: {{name: web, uid: u1}}}}")));
        world.step();
        for (status, follows) in [(during, true), (after, false)] {
            let work = world.works.get_mut("a").unwrap();
            work.status.status = status.to_owned();
            work.is_current = true;
            world.step();
            assert_eq!(world.works["a"].spec.needs.contains("ConfigMap/m"), follows, "{status}");
        }
    }
}

#[test]
fn a_finished_job_is_not_run_again() {
    let job = |status| {
        parse(&format!(
            "{{apiVersion: batch/v1, kind: Job, metadata: {{uid: u1}}, spec: {{ttlSecondsAfterFinished: 0}}, status: {status}}}"
        ))
    };
    let mut world = World::new("clusters: {names: [a]}");
    world.source = Some(job("{}"));
    world.step();
    assert!(!world.works["a"].spec.manifest.contains("ttl"));
    world.source = Some(job("{conditions: [{type: Complete, status: 'True'}]}"));
    world.set("clusters: {names: [b]}");
    assert_eq!(Vec::from_iter(world.works.keys()), ["a"]);
}

#[test]
fn at_most_one_duplicates_a_service_and_rejects_a_bare_pod() {
    for (kind, clusters, reasons) in [("Service", 3, &[][..]), ("Pod", 0, &["NotFenceable"])] {
        let mut world = World::of_kind(kind);
        world.set("atMostOne: true");
        assert_eq!((world.works.len(), &*world.reasons()), (clusters, reasons));
    }
}

#[test]
fn a_copy_with_a_ready_condition_stays_until_its_replacement_has_one() {
    const READY: &str = r#"{"conditions":[{"type":"Ready","status":"True"}]}"#;
    let mut world = World::new("clusters: {names: [a]}");
    world.works.get_mut("a").unwrap().status.status = READY.into();
    world.set("clusters: {names: [b]}");
    assert_eq!(world.respond("b"), "a=9 b=9");
    world.works.get_mut("b").unwrap().status.status = READY.into();
    assert_eq!(world.step(), "a=delete b=9");
}

#[test]
fn keep_on_delete_takes_effect_despite_a_problem() {
    let mut world = World::new("");
    assert_eq!(world.set("keepOnDelete: true, clusters: {names: [z]}"), "a=9 b=9 c=9");
    world.source = None;
    assert_eq!(world.step(), "");
}

#[test]
fn the_hubs_keys_and_cas_are_never_placed() {
    for (kind, name, expected) in [
        ("Secret", "fairlead-keys", true),
        ("ConfigMap", "extension-apiserver-authentication", true),
        ("Secret", "registry", false),
    ] {
        let object =
            parse(&format!("{{apiVersion: v1, kind: {kind}, metadata: {{name: {name}, namespace: kube-system}}}}"));
        assert_eq!(manifest::is_local(&object), expected, "{name}");
    }
}

#[test]
fn only_a_users_scale_down_or_deletion_may_delete_claims() {
    let keeps = |world: &World| world.works["c"].spec.keep_claims;
    assert!(keeps(&World::new("replicas: {mode: Weighted}, adopt: true")));
    let mut world = World::new(FAILOVER);
    assert!(!keeps(&world));
    world.pass(60, "ab");
    world.respond("ab");
    assert_eq!((&*world.scale(6), keeps(&world)), ("a=3 b=3 c=0", true), "c has missed the fail-over");
    world.pass(1, "abc");
    world.respond("abc");
    assert_eq!((&*world.scale(3), keeps(&world)), ("a=1 b=1 c=1", false));
    world.set("clusters: {names: [a]}");
    assert_eq!((&*world.respond("a"), keeps(&world)), ("a=3 b=delete c=delete", true));
    world.source = None;
    assert_eq!((&*world.step(), keeps(&world)), ("a=delete b=delete c=delete", false));
}

#[test]
fn a_member_keeps_its_claims_when_it_joins_again_or_the_hub_is_restored() {
    for (is_leaving, is_held) in [(true, false), (false, true)] {
        let mut world = World::new(FAILOVER);
        let usual = world.signs["c"].clone();
        for signs in [Signs { is_leaving, is_held, ..usual.clone() }, usual] {
            world.signs.insert("c".into(), signs);
            world.pass(1, "abc");
        }
        assert!(world.works["c"].spec.keep_claims);
    }
}

#[test]
fn an_orphaned_object_is_kept_and_an_at_most_one_workload_leaves_its_claims() {
    for (spec, expected) in [("", ""), ("atMostOne: true, ", "a=delete")] {
        let mut world = World::new(&format!("{spec}clusters: {{names: [a]}}"));
        (world.source, world.orphaned) = (None, Some("u1"));
        assert_eq!(world.step(), "a=9");
        world.orphaned = None;
        assert_eq!(world.step(), expected);
        assert!(world.works.values().all(|work| work.spec.keep_claims));
    }
}

#[test]
fn a_follower_whose_own_policy_is_deleted_stays_and_is_still_kept() {
    let mut world = World::of_kind("Secret");
    world.followed.insert("a".into(), Followed::default());
    world.set("keepOnDelete: true, clusters: {names: [a]}");
    world.policies.clear();
    world.step();
    world.followed.clear();
    assert_eq!((&*world.step(), world.reasons()), ("a=apply", vec!["NoPolicy"]));
    world.source = None;
    assert_eq!(world.step(), "");
}

#[test]
fn a_config_map_outlasts_its_live_workload_while_an_orphan_may_need_it() {
    for (orphans, is_managed_again, expected) in
        [(0, false, "a=delete"), (1, false, ""), (1, true, "a=delete"), (101, true, "")]
    {
        let mut world = World::of_kind("ConfigMap");
        world.policies.clear();
        for (count, keep) in [(orphans, true), (0, false), (if is_managed_again { orphans } else { 0 }, false)] {
            let works = (0..count).map(|at| (format!("orphan-{at}"), keep)).chain([("live".to_owned(), false)]);
            world.followed.insert("a".into(), Followed { keep, works: works.collect(), ..Followed::default() });
            assert_eq!(world.step(), "a=apply");
        }
        world.followed.clear();
        assert_eq!(world.step(), expected, "{orphans} {is_managed_again}");
    }
}

fn neighbor(cluster: &str, policy: &str, is_leaving: bool) -> Neighbor {
    Neighbor { cluster: cluster.into(), policy: policy.into(), is_leaving }
}

#[test]
fn an_object_without_pods_leaves_after_the_workloads() {
    for (kind, policy, is_leaving, expected) in [
        ("Secret", "p", true, "a=apply b=apply"),
        ("Secret", "other", true, "a=delete b=apply"),
        ("Service", "other", true, "a=apply b=apply"),
        ("Service", "other", false, "a=delete b=apply"),
    ] {
        let mut world = World::of_kind(kind);
        world.set("clusters: {names: [a]}");
        world.neighbors.push(neighbor("a", policy, is_leaving));
        world.set("clusters: {names: [b]}");
        assert_eq!(world.respond("b"), expected, "{kind} {policy}");
        world.neighbors.clear();
        assert_eq!(world.step(), "a=delete b=apply");
    }
}

#[test]
fn with_max_clusters_a_service_goes_where_the_workloads_are() {
    for cluster in ["a", "b", "c"] {
        let mut world = World::of_kind("Service");
        world.neighbors.push(neighbor(cluster, "p", false));
        assert_eq!(world.set("maxClusters: 1"), format!("{cluster}=apply"));
    }
}
