//! What charts hold besides plain workloads: hooks, claims, budgets, autoscalers, roles and large ConfigMaps.

use fairlead_api::json;
use fairlead_federation_api::ObjectId;
use fairlead_typed::Kind as _;
use fairlead_typed::batch_v1::Job;
use fairlead_typed::core_v1::{ConfigMap, PersistentVolumeClaim};

use super::budget::Covered;
use super::world_test::{WEB, World, neighbor, parse};
use super::{manifest, roles, sum};
use crate::kinds::{Work, WorkSpec};

const JOB: &str = "{apiVersion: batch/v1, kind: Job, metadata: {name: hook, uid: u1}, spec: {template: {}}}";

#[test]
fn a_replaced_hook_completes_without_the_member_that_was_given_up() {
    let mut world = World::of(JOB, "failover: {}");
    world.pass(60, "ab");
    world.source = Some(parse(&JOB.replace("u1", "u2")));
    world.step();
    assert_eq!(world.respond("ab"), "a=apply b=apply c=delete");
    for member in ["a", "b"] {
        assert!(!sum::has_finished(Job::from_ref(world.source.as_ref().unwrap())));
        world.report(member, |it| it.status = r#"{"conditions":[{"type":"Complete","status":"True"}]}"#.into());
    }
    assert!(sum::has_finished(Job::from_ref(world.source.as_ref().unwrap())));
}

#[test]
fn a_failed_job_is_called_so() {
    let mut world = World::of(JOB, "");
    world.report("a", |it| it.status = r#"{"conditions":[{"type":"Failed","status":"True"}]}"#.into());
    assert_eq!((&*world.placed.clusters[0].state, world.reasons()), ("Failed", vec!["JobFailed"]));
}

#[test]
fn a_claim_is_pending_only_where_a_pod_waits_for_it() {
    let mut world = World::of("{apiVersion: v1, kind: PersistentVolumeClaim}", "clusters: {names: [a, b]}");
    world.report("b", |it| it.status = r#"{"phase":"Bound"}"#.into());
    for (is_idle, expected) in [(true, "Bound"), (false, "Pending")] {
        world.report("a", |it| (it.ready, it.status) = (is_idle, r#"{"phase":"Pending"}"#.into()));
        assert_eq!(PersistentVolumeClaim::from_ref(world.source.as_ref().unwrap()).status().phase(), expected);
    }
}

#[test]
fn a_budgets_spare_pod_goes_to_the_member_that_drains_once_the_others_hold_theirs() {
    for spec in ["minAvailable: 2", "maxUnavailable: 1", "minAvailable: 60%"] {
        let mut world =
            World::of(&format!("{{apiVersion: policy/v1, kind: PodDisruptionBudget, spec: {{{spec}}}}}"), "");
        world.covered = ["a", "b", "c"].map(|name| (name.into(), Covered { share: 1, running: 1 })).into();
        let mut report = |member, healthy: i64, draining| {
            world.report(member, |it| {
                (it.status, it.draining) = (format!(r#"{{"currentHealthy":{healthy}}}"#), draining)
            });
            Vec::from_iter(world.works.values().map(|work| work.spec.min_available.unwrap()))
        };
        assert_eq!(report("a", 1, false), [1, 1, 1]);
        report("b", 1, false);
        report("c", 1, false);
        assert_eq!(report("a", 1, false), [1, 1, 0]);
        assert_eq!(report("a", 1, true), [1, 1, 1]);
        assert_eq!(report("c", 1, false), [0, 1, 1]);
        report("a", 0, false);
        assert_eq!(report("b", 1, true), [0, 1, 1], "the evicted pod is not back");
    }
}

#[test]
fn autoscaled_replicas_move_at_their_present_count() {
    for more in ["}", "}, atMostOne: true", ", mode: Weighted}"] {
        let spec = |member| format!("clusters: {{names: [{member}]}}, replicas: {{autoscaled: true{more}");
        let mut world = World::of(&WEB.replace(": 9", ": 1"), &spec("a"));
        world.report("a", |status| status.replicas = 5);
        world.set(&spec("b"));
        world.respond("a");
        assert_eq!(world.works["b"].spec.replicas_min, Some(5), "{more}");
        world.respond("b");
        assert_eq!(world.works["b"].spec.replicas_min, None);
    }
}

#[test]
fn workloads_that_stay_together_start_meet_and_fail_over_in_the_same_member() {
    let members = |spec: &str, hosts: &[&str], alive: &str| {
        let mut chosen = Vec::from_iter((0..6).map(|number| {
            let start = hosts.get(number % 2).unwrap_or(&"");
            let source = WEB.replace("web", &format!("web{number}"));
            let mut world = World::of(&source, &format!("clusters: {{names: [{start}]}}"));
            world.neighbors = hosts.iter().map(|host| neighbor(host, "p", false)).collect();
            world.set(spec);
            world.pass(45, alive);
            world.works.into_iter().find(|(_, work)| work.spec.share > 0).unwrap().0
        }));
        chosen.dedup();
        chosen.concat()
    };
    let together = "maxClusters: 1, together: true";
    assert!(members("maxClusters: 1", &[], "abc").len() > 1);
    assert_eq!(members(together, &[], "abc").len(), 1);
    assert!(["a", "b"].contains(&&*members(together, &["a", "b"], "abc")));
    assert_eq!(members(together, &["c"], "ab"), "c");
    assert!(["a", "b"].contains(&&*members(&format!("{together}, failover: {{}}"), &["c"], "ab")));
}

#[test]
fn a_manifest_full_of_quotes_is_not_escaped_twice() {
    let mut world = World::of_kind("ConfigMap");
    let json = r#"{"key":"value"},"#.repeat(855_000 / 16);
    world.source = Some(ConfigMap::named("shop", "big").with_data([("json", json)]).into_object());
    world.set("clusters: {names: [a]}");
    let (spec, mut work) = (&world.works["a"].spec, Work::default());
    work.fields.insert("spec", spec.encoded());
    assert!(json::to_string(&spec.encoded()).len() < manifest::BYTES_MAX);
    assert!(WorkSpec::of(&work) == *spec);
}

#[test]
fn a_members_role_may_grant_no_more_than_the_hubs() {
    const DEFAULT: &str = "metadata: {labels: {kubernetes.io/bootstrapping: rbac-defaults}}";
    let role = |fields: &str| parse(&format!("{{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, {fields}}}"));
    let rule = |more: &str| format!("rules: [{{apiGroups: [''], resources: [pods], verbs: {more}}}]");
    for (hub, member, expected) in [
        (rule("[get, list]"), rule("[get], resourceNames: [a]"), true),
        (rule("['*']"), rule("[patch]"), true),
        (rule("[get]"), rule("[patch]"), false),
        (rule("[get], resourceNames: [a]"), rule("[get]"), false),
        (DEFAULT.into(), format!("{DEFAULT}, {}", rule("[get]")), true),
        (DEFAULT.into(), rule("[get]"), false),
    ] {
        let is_within = |hub| roles::is_within(&role(&member), &roles::checked(&ObjectId::default(), hub));
        let on_hub = role(&hub);
        assert_eq!((is_within(Some(&on_hub)), is_within(None)), (expected, false), "{hub} {member}");
    }
}
