//! The CEL cost estimate equals kube-apiserver's: for a table of recorded rules, and for generated rules on a live server.
//!
//! A rejection states the factor by which a rule exceeds its budget, to six decimals if it is below 1.5. Each rule is placed in a
//! map whose `maxProperties` multiplies our estimate to just above the budget, so equal messages mean equal estimates (to within
//! 10 for costs above a million, and two digits above 15 million).
//! The live test needs `FAIRLEAD_KUBERNETES_BIN`, etcd and etcdctl. `FAIRLEAD_SEED` selects other rules.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

mod generate;
mod upstream;

use std::fmt::Write as _;

use fairlead_api::gvk::{GroupResource, GroupVersion, GroupVersionKind};
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::Object;
use fairlead_api::schema::Schema;
use fairlead_api::time::Instant;
use fairlead_api::user::User;
use fairlead_cel::{Env, Shape};
use fairlead_crd::judge::Definitions;
use fairlead_kinds::{Context, Judged, Part, Strategy as _, strategy};
use serde_json::{Value, json};

use generate::{Generator, schema};
use upstream::Upstream;

const NOT_COMPILED: &str = "compilation failed";
const BUDGET: u64 = 10_000_000;
/// Rules for each production of the grammar, and rules in one CRD.
const ROUNDS: usize = 4;
const BATCH: usize = 100;

/// Type of `self`, the estimate of kube-apiserver 1.34.3, rule.
const RECORDED: &str = include_str!("recorded.txt");

/// Our estimate; `None` if the rule does not compile.
fn estimate(ty: &str, rule: &str) -> Option<u64> {
    let schema = json::decode_value(schema(ty).to_string().as_bytes()).unwrap();
    let shape = Shape::new(schema.as_map().unwrap(), "self", false);
    let own = shape.ty().unwrap();
    let program = Env::new().with("self", own.clone()).with("oldSelf", own.clone()).compile(rule);
    Some(program.ok()?.cost_max(&shape))
}

fn recorded() -> impl Iterator<Item = (&'static str, u64, &'static str)> {
    RECORDED.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let (ty, rest) = line.split_once(' ').unwrap();
        let (cost, rule) = rest.split_once(' ').unwrap();
        (ty, cost.parse().unwrap(), rule)
    })
}

/// A schema in which rule `n` is in the property `pn`, just above its budget by our estimate.
fn over_budget(rules: &[(&str, String)]) -> Value {
    let property = |(at, (ty, rule)): (usize, &(&str, String))| {
        let mut values = schema(ty);
        values["x-kubernetes-validations"] = json!([{"rule": rule}]);
        let count = BUDGET / estimate(ty, rule).unwrap_or(1).max(1) + 1;
        (format!("p{at}"), json!({"type": "object", "maxProperties": count, "additionalProperties": values}))
    };
    let properties: serde_json::Map<_, _> = rules.iter().enumerate().map(property).collect();
    json!({"type": "object", "properties": properties})
}

fn crd(schema: Value) -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "costs.example.com"},
        "spec": {"group": "example.com", "scope": "Cluster", "names": {"plural": "costs", "kind": "Cost"}, "versions": [{
            "name": "v1", "served": false, "storage": true,
            "schema": {"openAPIV3Schema": schema},
        }]},
    })
}

/// Our validation errors of a CRD, one on each line.
fn validate(crd: &Value) -> String {
    let kind = GroupVersionKind::of("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
    let ty = Schema::builtin().kind(&kind).unwrap();
    let fields = json::decode(ty, crd.to_string().as_bytes(), Unknown::Ignore).unwrap().fields;
    // CRDs are validated in their storage version.
    let mut crd =
        fairlead_kinds::convert(Object { kind, fields }, &GroupVersion::of("apiextensions.k8s.io", "v1beta1"));
    let strategy =
        Judged(strategy(&GroupResource::of("apiextensions.k8s.io", "customresourcedefinitions")), Definitions);
    let context = Context { part: Part::Main, now: Instant { seconds: 1, nanos: 0 }, user: &User::default() };
    strategy.default(&mut crd);
    strategy.prepare_create(&context, &mut crd);
    strategy.validate(&context, &crd).iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

/// The error about rule `at` itself, without the advice at its end.
fn error_of(errors: &str, at: usize) -> Option<&str> {
    let path = format!("properties[p{at}].additionalProperties.x-kubernetes-validations[0].rule: ");
    let mut about = errors.lines().filter_map(|line| Some(line.split_once(&path)?.1));
    let error = about.find(|error| !error.contains("contributed to"))?;
    // A few rules mix objects of different types. Upstream's names for those types are random.
    if error.contains(NOT_COMPILED) { Some(NOT_COMPILED) } else { error.split(" (try").next() }
}

#[test]
fn estimate_equals_recorded_upstream_estimate() {
    assert!(recorded().count() > 30);
    for (ty, cost, rule) in recorded() {
        assert_eq!(estimate(ty, rule), Some(cost), "{ty}: {rule}");
    }
}

#[test]
fn estimate_equals_live_upstream_estimate() {
    let Some(programs) = std::env::var_os("FAIRLEAD_KUBERNETES_BIN") else {
        fairlead_dev::skip!("set FAIRLEAD_KUBERNETES_BIN to a directory with kube-apiserver and kubectl");
        return;
    };
    let seed = std::env::var("FAIRLEAD_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut rules = Generator::new(seed).rules(ROUNDS);
    rules.extend(recorded().map(|(ty, _, rule)| (ty, rule.to_owned())));
    let upstream = Upstream::start(&std::path::absolute(programs).unwrap());
    let texts: Vec<Value> = rules.iter().map(|(_, rule)| json!({"rule": rule})).collect();
    upstream.store(&crd(json!({"type": "object", "x-kubernetes-validations": texts})));
    let (mut differences, mut exact) = (String::new(), 0);
    for batch in rules.chunks(BATCH) {
        let crd = crd(over_budget(batch));
        let (ours, theirs) = (validate(&crd), upstream.validate(&crd));
        for (at, (ty, rule)) in batch.iter().enumerate() {
            let (ours, theirs) = (error_of(&ours, at), error_of(&theirs, at));
            exact += usize::from(theirs.is_some_and(|error| error.contains("factor of 1.0")));
            // Upstream rejects a conversion of a constant that fails, such as `bool('')`; we report it when the rule runs.
            if ours != theirs && !theirs.is_some_and(|error| error.contains("program instantiation failed")) {
                let cost = estimate(ty, rule);
                writeln!(differences, "{ty} {cost:?} {rule}\n  ours: {ours:?}\n  upstream: {theirs:?}").unwrap();
            }
        }
    }
    println!("seed {seed}: {} rules, {exact} with an exact cost", rules.len());
    assert!(differences.is_empty(), "seed {seed}:\n{differences}");
    assert!(exact > rules.len() / 2, "most rules must have a bounded cost");
}
