//! Policies against writes, with upstream's words.

use std::sync::Arc;

use fairlead_api::schema::Registry;
use fairlead_api::status::Reason;
use tokio_util::sync::CancellationToken;

use super::super::testing::{admit_all, changed, deletion, following, json, objects, review, said};
use super::super::{Plugin, Review};
use super::{Mutating, Policies, Validating};
use crate::authz::{AlwaysAllow, AlwaysDeny, Authorizer};
use crate::objects::memory::Memory;
use crate::objects::testing::create;

const PODS: &str =
    "matchConstraints: {resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: ['*'], resources: [pods]}]}";
const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: web, namespace: a, labels: {app: w}}, spec: {containers: [{name: c, image: 'x:1'}]}}";
const WORLD: &str = "{apiVersion: v1, kind: Namespace, metadata: {name: a, labels: {team: x}}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: limits, namespace: a, labels: {kind: limit}}, data: {max: '2'}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: more, namespace: a, labels: {kind: limit}}, data: {max: '0'}}";

fn policy(kind: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: admissionregistration.k8s.io/v1, kind: {kind}, metadata: {{name: p}}, spec: {{{PODS}, {spec}}}}}"
    )
}

fn binding(kind: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: admissionregistration.k8s.io/v1, kind: {kind}Binding, metadata: {{name: b}}, spec: {{policyName: p, {spec}}}}}"
    )
}

async fn world(kind: &str, spec: &str, bound: &str) -> Arc<Memory> {
    objects(&[WORLD.to_owned(), policy(kind, spec), binding(kind, bound)].join("\n---\n")).await
}

async fn validating(spec: &str, bound: &str, authorizer: Arc<dyn Authorizer>) -> Arc<dyn Plugin> {
    let objects = world("ValidatingAdmissionPolicy", spec, bound).await;
    following(Arc::new(Validating(Policies::new(objects, authorizer, Registry::builtin()))))
}

async fn mutating(spec: &str, bound: &str) -> Arc<dyn Plugin> {
    let objects = world("MutatingAdmissionPolicy", spec, bound).await;
    following(Arc::new(Mutating(Policies::new(objects, Arc::new(AlwaysDeny), Registry::builtin()))))
}

/// All rows that are wrong, and not the first alone.
fn none_differ<T: PartialEq + std::fmt::Debug>(rows: Vec<(String, T, T)>) {
    let differ: Vec<_> = rows.into_iter().filter(|(_, found, expected)| found != expected).collect();
    assert!(differ.is_empty(), "row, found, expected: {differ:#?}");
}

const DENY: &str = "validationActions: [Deny]";
const DENIED: &str = r#"pods "web" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: "#;

#[tokio::test]
async fn validations_refuse_in_the_policys_words() {
    let mut rows = Vec::new();
    for (spec, expected) in [
        (r#"validations: [{expression: "object.metadata.name == 'web'"}]"#, ""),
        (
            r#"validations: [{expression: "object.metadata.name == 'db' "}]"#,
            "failed expression: object.metadata.name == 'db'",
        ),
        ("validations: [{expression: 'false', message: ' no pods '}]", "no pods"),
        (
            r#"validations: [{expression: 'false', message: none, messageExpression: "'no ' + object.metadata.name"}]"#,
            "no web",
        ),
        (r#"validations: [{expression: 'false', message: none, messageExpression: "'a\\nb'"}]"#, "none"),
        (
            "validations: [{expression: 'object.spec.x == 1'}]",
            "expression 'object.spec.x == 1' resulted in error: no such key: x",
        ),
        ("failurePolicy: Ignore, validations: [{expression: 'object.spec.x == 1'}]", ""),
        (
            "variables: [{name: count, expression: 'size(object.spec.containers)'}, {name: bad, expression: 'object.x'}], \
             validations: [{expression: 'variables.count == 1 || variables.bad'}, {expression: 'variables.bad == 1'}]",
            "expression 'variables.bad == 1' resulted in error: composited variable \"bad\" fails to evaluate: no such key: x",
        ),
        (r#"validations: [{expression: "namespaceObject.metadata.labels['team'] == 'x' && has(object.status)"}]"#, ""),
        (
            r#"validations: [{expression: "request.operation == 'CREATE' && request.userInfo.username == 'ann'"}]"#,
            "failed expression: request.operation == 'CREATE' && request.userInfo.username == 'ann'",
        ),
        (
            r#"matchConditions: [{name: m, expression: "request.userInfo.username != 'joe'"}], validations: [{expression: 'false'}]"#,
            "",
        ),
        (
            "matchConditions: [{name: m, expression: 'object.x == 1'}], validations: [{expression: 'false'}]",
            "expression 'object.x == 1' resulted in error: no such key: x",
        ),
        (
            "validations: [{expression: 'lists.range(2000).all(x, lists.range(2000).all(y, x + y >= 0))'}]",
            "expression 'lists.range(2000).all(x, lists.range(2000).all(y, x + y >= 0))' resulted in error: operation cancelled: actual \
             cost limit exceeded",
        ),
        ("validations: [{expression: \"!authorizer.group('').resource('pods').check('bypass').allowed()\"}]", ""),
        (
            "validations: [{expression: \"authorizer.requestResource.check('bypass').allowed()\"}]",
            "failed expression: authorizer.requestResource.check('bypass').allowed()",
        ),
    ] {
        let plugin = validating(spec, DENY, Arc::new(AlwaysDeny)).await;
        let said = said(&*plugin, &mut review(POD, None)).await;
        rows.push((spec.to_owned(), said.strip_prefix(DENIED).unwrap_or(&said).to_owned(), expected.to_owned()));
    }
    none_differ(rows);
    let allowed = "validations: [{expression: \"authorizer.path('/x').check('get').allowed()\"}]";
    assert_eq!(said(&*validating(allowed, DENY, Arc::new(AlwaysAllow)).await, &mut review(POD, None)).await, "");
}

#[tokio::test]
async fn a_refusal_has_the_reason_and_the_cause_that_clients_expect() {
    for (reason, expected) in [("", Reason::Invalid), (", reason: Forbidden", Reason::Forbidden)] {
        let spec = format!("validations: [{{expression: 'false', message: m{reason}}}]");
        let plugin = validating(&spec, DENY, Arc::new(AlwaysDeny)).await;
        let status = plugin.validate(&mut review(POD, None)).await.unwrap_err();
        assert_eq!((status.reason, status.code), (Some(expected), expected.code()));
        let details = status.details.unwrap();
        assert_eq!((details.name.as_str(), details.kind.as_str()), ("web", "pods"));
        assert_eq!(details.causes[0].message, "ValidatingAdmissionPolicy 'p' with binding 'b' denied request: m");
    }
}

#[tokio::test]
async fn bindings_say_what_a_violation_leads_to() {
    let spec = "validations: [{expression: 'false', message: 'a < b'}], auditAnnotations: [{key: k, valueExpression: \"'v ' + object.metadata.name\"}, \
                {key: none, valueExpression: 'null'}]";
    let plugin = validating(spec, "validationActions: [Warn, Audit]", Arc::new(AlwaysDeny)).await;
    let mut write = review(POD, None);
    assert_eq!(said(&*plugin, &mut write).await, "");
    assert_eq!(write.warnings, ["Validation failed for ValidatingAdmissionPolicy 'p' with binding 'b': a < b"]);
    let expected = [
        (
            "validation.policy.admission.k8s.io/validation_failure",
            r#"[{"message":"a \u003c b","policy":"p","binding":"b","expressionIndex":0,"validationActions":["Warn","Audit"]}]"#,
        ),
        ("p/k", "v web"),
    ];
    assert_eq!(write.annotations, expected.map(|(key, value)| (key.to_owned(), value.to_owned())));
}

#[tokio::test]
async fn parameters_are_found_by_name_and_by_label() {
    const SPEC: &str = "paramKind: {apiVersion: v1, kind: ConfigMap}, validations: [{expression: 'params == null || \
        size(object.spec.containers) <= int(params.data.max)', messageExpression: \"'more than ' + params.data.max\"}]";
    let mut rows = Vec::new();
    for (bound, expected) in [
        ("", ""),
        ("paramRef: {name: limits, parameterNotFoundAction: Deny}", ""),
        ("paramRef: {name: more, parameterNotFoundAction: Deny}", "more than 0"),
        ("paramRef: {selector: {matchLabels: {kind: limit}}, parameterNotFoundAction: Deny}", "more than 0"),
        ("paramRef: {name: none, parameterNotFoundAction: Allow}", ""),
        (
            "paramRef: {name: limits, namespace: b, parameterNotFoundAction: Deny}",
            "failed to configure binding: no params found for policy binding with `Deny` parameterNotFoundAction",
        ),
        ("matchResources: {objectSelector: {matchLabels: {app: other}}}, paramRef: {name: more}", ""),
    ] {
        let plugin = validating(SPEC, &format!("{DENY}, {bound}"), Arc::new(AlwaysDeny)).await;
        let said = said(&*plugin, &mut review(POD, None)).await;
        rows.push((bound.to_owned(), said.strip_prefix(DENIED).unwrap_or(&said).to_owned(), expected.to_owned()));
    }
    none_differ(rows);
    let spec = "paramKind: {apiVersion: x.io/v1, kind: Limit}, validations: [{expression: 'true'}]";
    assert_eq!(
        said(&*validating(spec, DENY, Arc::new(AlwaysDeny)).await, &mut review(POD, None)).await,
        r#"pods "web" is forbidden: ValidatingAdmissionPolicy 'p' denied request: failed to configure policy: failed to find resource referenced by paramKind: 'x.io/v1, Kind=Limit'"#
    );
}

#[tokio::test]
async fn deletions_have_only_an_old_object_and_policies_are_spared() {
    let spec = "validations: [{expression: \"request.operation != 'DELETE' || object != null || oldObject.metadata.name != 'web'\", message: m}]";
    let plugin = validating(spec, DENY, Arc::new(AlwaysDeny)).await;
    assert_eq!(said(&*plugin, &mut deletion(POD)).await, format!("{DENIED}m"));
    let all = "validations: [{expression: 'false'}], matchConditions: []".to_owned();
    let mut write = review(&policy("ValidatingAdmissionPolicy", &all), None);
    assert_eq!(said(&*plugin, &mut write).await, "");
}

#[tokio::test]
async fn a_policy_holds_from_when_its_watch_tells_of_it() {
    let objects = objects(WORLD).await;
    let plugin =
        Arc::new(Validating(Policies::new(Arc::clone(&objects) as _, Arc::new(AlwaysDeny), Registry::builtin())));
    let follower = Arc::clone(&plugin);
    fairlead_task::spawn(async move { follower.follow(&CancellationToken::new()).await });
    assert_eq!(said(&*plugin, &mut review(POD, None)).await, "");
    const KIND: &str = "ValidatingAdmissionPolicy";
    create(&objects, &policy(KIND, "validations: [{expression: 'false', message: m}]")).await;
    create(&objects, &binding(KIND, DENY)).await;
    plugin.0.followed.until(|hooks| !hooks.is_empty()).await;
    assert_eq!(said(&*plugin, &mut review(POD, None)).await, format!("{DENIED}m"));
}

const BY: &str = "policy 'p' with binding 'b' denied request: ";

fn applied(expression: &str) -> String {
    format!("mutations: [{{patchType: ApplyConfiguration, applyConfiguration: {{expression: \"{expression}\"}}}}]")
}

fn patched(expression: &str) -> String {
    format!("mutations: [{{patchType: JSONPatch, jsonPatch: {{expression: \"{expression}\"}}}}]")
}

#[tokio::test]
async fn mutations_change_objects_or_say_why_not() {
    let mut rows = Vec::new();
    for (spec, expected) in [
        (
            applied("Object{metadata: Object.metadata{labels: {'b': 'c'}}}"),
            Ok((["metadata", "labels"], r#"{"app":"w","b":"c"}"#)),
        ),
        (
            applied(
                "Object{spec: Object.spec{containers: object.spec.containers.map(c, Object.spec.containers{name: c.name, tty: true})}}",
            ),
            Ok((
                ["spec", "containers"],
                r#"[{"image":"x:1","imagePullPolicy":"IfNotPresent","name":"c","terminationMessagePath":"/dev/termination-log","terminationMessagePolicy":"File","tty":true}]"#,
            )),
        ),
        (
            applied("Object{spec: Object.spec{nodeSelector: {'a': 'b'}}}"),
            Err(
                "error applying patch: invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: .spec.nodeSelector",
            ),
        ),
        (
            applied("Object{spec: Object.spec{color: 'red'}}"),
            Err(
                "error applying patch: failed to convert patch object to typed object: .spec.color: field not declared in schema",
            ),
        ),
        (
            applied("Object{spec: Object.status{}}"),
            Err(
                r#"type mismatch: unexpected type name "Object.status", expected "Object.spec", which matches field name path from root Object type"#,
            ),
        ),
        (
            patched(
                "[JSONPatch{op: 'test', path: '/metadata/name', value: 'web'}, JSONPatch{op: 'add', path: '/metadata/labels/' + \
                     jsonpatch.escapeKey('x.io/y'), value: 'z'}]",
            ),
            Ok((["metadata", "labels"], r#"{"app":"w","x.io/y":"z"}"#)),
        ),
        (
            patched(
                "[JSONPatch{op: 'test', path: '/metadata/name', value: 'db'}, JSONPatch{op: 'remove', path: '/metadata/labels'}]",
            ),
            Ok((["metadata", "labels"], r#"{"app":"w"}"#)),
        ),
        (patched("[JSONPatch{op: 'remove', path: '/spec/x'}]"), Err("JSON Patch: error in remove for path: '/spec/x'")),
        (
            format!("failurePolicy: Ignore, {}", patched("[JSONPatch{op: 'remove', path: '/spec/x'}]")),
            Ok((["metadata", "labels"], r#"{"app":"w"}"#)),
        ),
        (
            format!("matchConditions: [{{name: m, expression: 'object.x == 1'}}], {}", patched("[]")),
            Err("expression 'object.x == 1' resulted in error: no such key: x"),
        ),
    ] {
        let (plugin, mut write) = (mutating(&spec, "").await, review(POD, None));
        let found = match (plugin.admit(&mut write).await, &expected) {
            (Ok(()), Ok((path, _))) => Ok(json(changed(&write), path)),
            (Ok(()), Err(_)) => Ok("nothing failed".to_owned()),
            (Err(status), _) => Err((status.message, status.reason, status.code)),
        };
        let expected = expected.map(|(_, value)| value.to_owned());
        rows.push((spec, found, expected.map_err(|why| (format!("{BY}{why}"), Some(Reason::Invalid), 403))));
    }
    none_differ(rows);
}

/// Changes pods once a policy has seen them.
#[derive(Debug)]
struct Late;

#[async_trait::async_trait]
impl Plugin for Late {
    async fn admit(&self, review: &mut Review) -> Result<(), fairlead_api::status::Status> {
        if let Some(pod) = review.object.as_mut().filter(|pod| pod.labels().any(|(key, _)| key == "seen")) {
            pod.fields.map_entry("spec").insert("hostname", "changed");
        }
        Ok(())
    }
}

#[tokio::test]
async fn a_policy_that_wants_it_sees_what_others_have_changed() {
    let count = "Object{metadata: Object.metadata{labels: {'seen': string(has(object.spec.hostname))}}}";
    for (again, expected) in [("IfNeeded", "true"), ("Never", "false")] {
        let plugin = mutating(&format!("reinvocationPolicy: {again}, {}", applied(count)), "").await;
        let (plugins, mut write): ([Arc<dyn Plugin>; 2], _) = ([Arc::new(Late), plugin], review(POD, None));
        assert_eq!(admit_all(&plugins, &mut write).await, "");
        assert_eq!(json(changed(&write), &["metadata", "labels", "seen"]), format!("{expected:?}"), "{again}");
    }
}
