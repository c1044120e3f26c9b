//! Policies as clients meet them: written, in force, and in the way.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::admission::{Parts, chain};
use crate::authz::AlwaysDeny;
use crate::endpoints::testing::Server;
use crate::registry::world::Real;
use crate::{config, metrics};

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
const CONFIG_MAPS: &str = "/api/v1/namespaces/a/configmaps";

struct Cluster {
    server: Server,
}

/// A server with both plugins and a namespace.
async fn cluster() -> Cluster {
    let settings = config::Admission {
        enabled: Vec::new(),
        disabled: Vec::new(),
        only: Some(vec!["MutatingAdmissionPolicy".into(), "ValidatingAdmissionPolicy".into()]),
        config: None,
        toleration_seconds: (300, 300),
    };
    let mut plugins = Vec::new();
    let server = Server::reviewed(|stores| {
        let parts = Parts {
            objects: Arc::clone(stores) as _,
            authorizer: Arc::new(AlwaysDeny),
            resources: stores.resources().clone(),
            world: Arc::new(Real),
            metrics: metrics::Admission::default(),
        };
        plugins = chain(&settings, &parts).unwrap().into_iter().map(|(_, plugin)| plugin).collect();
        plugins.clone()
    });
    for plugin in plugins {
        fairlead_task::spawn(async move { plugin.follow(&CancellationToken::new()).await });
    }
    let namespace =
        server.yaml("POST /api/v1/namespaces", "{apiVersion: v1, kind: Namespace, metadata: {name: a}}").await;
    assert_eq!(namespace.code, 201, "{}", namespace.text);
    Cluster { server }
}

impl Cluster {
    async fn create(&self, url: &str, yaml: &str) {
        let created = self.server.yaml(&format!("POST {url}"), yaml).await;
        assert_eq!(created.code, 201, "{}", created.text);
    }

    /// Has a policy hold for everything that its rule names.
    async fn bind(&self, kind: &str, rule: &str, spec: &str) {
        let (plural, extra) = match kind {
            "ValidatingAdmissionPolicy" => ("validatingadmissionpolicies", ", validationActions: [Deny]"),
            _ => ("mutatingadmissionpolicies", ""),
        };
        let head = "apiVersion: admissionregistration.k8s.io/v1";
        let policy = format!(
            "{{{head}, kind: {kind}, metadata: {{name: p, finalizers: [any]}}, spec: {{matchConstraints: {{resourceRules: [{rule}]}}, {spec}}}}}"
        );
        self.create(&format!("{GROUP}/{plural}"), &policy).await;
        let binding = format!("{{{head}, kind: {kind}Binding, metadata: {{name: b}}, spec: {{policyName: p{extra}}}}}");
        let bindings = plural.replace("policies", "policybindings");
        self.create(&format!("{GROUP}/{bindings}"), &binding).await;
        // The clock is paused, so this returns once all tasks are idle: the plugins have seen the binding.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_policy_is_checked_when_written_and_holds_from_then_on() {
    const RULE: &str =
        "{apiGroups: [''], apiVersions: [v1], operations: [CREATE, UPDATE, DELETE], resources: [configmaps]}";
    let cluster = cluster().await;
    let bad = format!(
        "{{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {{name: p, finalizers: [any]}}, spec: {{matchConstraints: \
         {{resourceRules: [{RULE}]}}, validations: [{{expression: '1'}}]}}}}"
    );
    let refused = cluster.server.yaml(&format!("POST {GROUP}/validatingadmissionpolicies"), &bad).await;
    assert_eq!(
        refused.json()["message"],
        "ValidatingAdmissionPolicy.admissionregistration.k8s.io \"p\" is invalid: spec.validations[0].expression: Invalid value: \"1\": \
         must evaluate to bool but got int"
    );
    let spec = "validations: [{expression: \"request.operation == 'DELETE' ? 'done' in oldObject.data : object.data.size() < 2\", message: too much}]";
    cluster.bind("ValidatingAdmissionPolicy", RULE, spec).await;
    cluster.create(CONFIG_MAPS, "{apiVersion: v1, kind: ConfigMap, metadata: {name: m}, data: {a: b}}").await;
    let patch = format!("PATCH {CONFIG_MAPS}/m");
    let header = "content-type: application/merge-patch+json";
    let refused = cluster.server.send(&patch, &[header], r#"{"data":{"c":"d"}}"#).await;
    const SAID: &str = "ValidatingAdmissionPolicy 'p' with binding 'b' denied request: too much";
    let expected = serde_json::json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": format!("configmaps \"m\" is forbidden: {SAID}"), "reason": "Invalid",
        "details": {"name": "m", "kind": "configmaps", "causes": [{"message": SAID}]}, "code": 422
    });
    assert_eq!(refused.json(), expected);
    assert_eq!(cluster.server.send(&format!("DELETE {CONFIG_MAPS}/m"), &[], "").await.code, 422);
}

#[tokio::test(start_paused = true)]
async fn custom_resources_are_merged_by_their_schema() {
    let cluster = cluster().await;
    let _following = cluster.server.follow_definitions();
    cluster
        .server
        .define(
            "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: shops.x.io}, spec: {group: x.io, \
             scope: Namespaced, names: {plural: shops, kind: Shop}, versions: [{name: v1, served: true, storage: true, schema: \
             {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {items: {type: array, \
             x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [name], items: {type: object, required: [name], properties: \
             {name: {type: string}, price: {type: integer}, unit: {type: string, default: each}}}}}}}}}}]}}",
        )
        .await;
    let mutation = "reinvocationPolicy: Never, mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: \
                    \"Object{spec: Object.spec{items: [Object.spec.items{name: 'tea', price: 3}, Object.spec.items{name: 'milk'}]}}\"}}]";
    let rule = "{apiGroups: [x.io], apiVersions: ['*'], operations: [CREATE], resources: [shops]}";
    cluster.bind("MutatingAdmissionPolicy", rule, mutation).await;
    let shop =
        "{apiVersion: x.io/v1, kind: Shop, metadata: {name: s}, spec: {items: [{name: tea, price: 1, unit: cup}]}}";
    let created = cluster.server.yaml("POST /apis/x.io/v1/namespaces/a/shops", shop).await;
    assert_eq!(
        created.json()["spec"]["items"],
        serde_json::json!([{"name": "tea", "price": 3, "unit": "cup"}, {"name": "milk", "unit": "each"}]),
        "{}",
        created.text
    );
}

#[tokio::test(start_paused = true)]
async fn scales_are_meant_by_the_version_of_their_resource() {
    let cluster = cluster().await;
    let _following = cluster.server.follow_definitions();
    cluster
        .server
        .define(
            "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: shops.x.io}, spec: {group: x.io, \
             scope: Namespaced, names: {plural: shops, kind: Shop}, versions: [{name: v1beta1, served: true, storage: true, \
             subresources: {scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}}, schema: \
             {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {replicas: {type: integer}}}, \
             status: {type: object, properties: {replicas: {type: integer}}}}}}}]}}",
        )
        .await;
    let rule = "{apiGroups: [x.io], apiVersions: [v1beta1], operations: [UPDATE], resources: [shops/scale]}";
    let spec = "validations: [{expression: 'object.spec.replicas < 3', message: too many}]";
    cluster.bind("ValidatingAdmissionPolicy", rule, spec).await;
    const SHOPS: &str = "/apis/x.io/v1beta1/namespaces/a/shops";
    cluster.create(SHOPS, "{apiVersion: x.io/v1beta1, kind: Shop, metadata: {name: s}, spec: {replicas: 1}}").await;
    let header = "content-type: application/merge-patch+json";
    let refused = cluster.server.send(&format!("PATCH {SHOPS}/s/scale"), &[header], r#"{"spec":{"replicas":5}}"#).await;
    assert_eq!(refused.code, 422, "{}", refused.text);
}

#[tokio::test(start_paused = true)]
async fn connections_are_judged_by_what_they_ask_for() {
    let cluster = cluster().await;
    let rule = "{apiGroups: [''], apiVersions: [v1], operations: [CONNECT], resources: ['pods/exec']}";
    let spec = "validations: [{expression: \"object.kind == 'PodExecOptions' && object.command != ['sh']\", message: no shells}]";
    cluster.bind("ValidatingAdmissionPolicy", rule, spec).await;
    let ask = |query: &str| format!("GET /api/v1/namespaces/a/pods/web/exec?{query}");
    let refused = cluster.server.send(&ask("command=sh&stdin=true"), &[], "").await;
    assert_eq!(
        refused.json()["message"],
        "pods \"web\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: no shells"
    );
    assert_eq!(cluster.server.send(&ask("command=ls&command=-l"), &[], "").await.code, 404);
}
