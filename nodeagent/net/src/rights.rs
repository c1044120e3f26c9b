//! The objects that nodes' networks need in the cluster: their rights, the default IngressClass, and Gateways' Services.
//!
//! Nodes may read what describes the network, but of the Secrets only those that our Ingresses and Gateways name.
//! This runs beside the control plane, with an administrator's rights.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fairlead_api::object::{Object, Value};
use fairlead_client::cache::{self, InformerOptions};
use fairlead_client::controller::Context;
use fairlead_client::rest::{self, Client, DeleteOptions, Resource, Selection};
use fairlead_client::typed::{Api, Informer, resource};
use fairlead_errors::chain;
use fairlead_ingress::{CLASS, CONTROLLER, is_ours, password_secret};
use fairlead_typed::core_v1::Secret;
use fairlead_typed::networking_v1::{Ingress, IngressClass};
use fairlead_typed::rbac_v1::{ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject};
use fairlead_typed::{Kind as _, ResourceKind};
use futures::FutureExt as _;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

const NETWORK_ROLE: &str = "fairlead:node-network";
/// The Roles for objects that routes name, with their resources, in the order of [`Sources::wanted`].
const ROLES: [(&str, &str); 3] = [
    ("fairlead:ingress-secrets", "secrets"),
    ("fairlead:ingress-passwords", "secrets"),
    ("fairlead:ingress-cas", "configmaps"),
];
const FIELD_MANAGER: &str = "fairlead-network";
const RBAC: &str = "rbac.authorization.k8s.io";
const GATEWAY_API: &str = "gateway.networking.k8s.io";
const GATEWAYS: Resource = Resource::namespaced(GATEWAY_API, "v1", "gateways", "Gateway");
const CLASSES: Resource = Resource::cluster(GATEWAY_API, "v1", "gatewayclasses", "GatewayClass");
const GRANTS: Resource = Resource::namespaced(GATEWAY_API, "v1beta1", "referencegrants", "ReferenceGrant");
const READ: &[&str] = &["get", "list", "watch"];
const RETRY_DELAY: Duration = Duration::from_secs(2);

fn rule(group: &str, resources: &[&str], verbs: &[&str]) -> PolicyRule {
    PolicyRule::default()
        .with_api_groups([group])
        .with_resources(resources.iter().copied())
        .with_verbs(verbs.iter().copied())
}

fn nodes() -> [Subject; 1] {
    [Subject::default().with_api_group(RBAC).with_kind("Group").with_name("system:nodes")]
}

fn role_ref(kind: &str, name: &str) -> RoleRef {
    RoleRef::default().with_api_group(RBAC).with_kind(kind).with_name(name)
}

async fn apply<K: ResourceKind>(client: &Client, object: &Object) -> Result<(), rest::Error> {
    client.api(&resource::<K>()).apply(object, FIELD_MANAGER, true).await.map(drop)
}

/// An older server that starts during an upgrade overwrites the roles that it knows, so each new right gets a new role.
fn added_roles() -> Vec<(String, Vec<PolicyRule>)> {
    let of_kind = |plural: &str| {
        let status = rule(GATEWAY_API, &[&format!("{plural}/status")], &["patch", "update"]);
        (format!("{NETWORK_ROLE}:{plural}"), vec![rule(GATEWAY_API, &[plural], READ), status])
    };
    let dns = rule("", &["configmaps"], READ).with_resource_names([fairlead_dns::CONFIG_MAP]);
    let routes = rule("", &["configmaps"], READ).with_resource_names([fairlead_services::ROUTES_CONFIG_MAP]);
    vec![
        (format!("{NETWORK_ROLE}:clusterset"), vec![routes]),
        of_kind("backendtlspolicies"),
        of_kind("grpcroutes"),
        of_kind("tlsroutes"),
        (format!("{NETWORK_ROLE}:dns"), vec![dns]),
    ]
}

fn node_roles() -> impl Iterator<Item = (ClusterRole, ClusterRoleBinding)> {
    let rules = [
        rule("", &["namespaces", "nodes", "pods", "services"], READ),
        rule("discovery.k8s.io", &["endpointslices"], READ),
        rule("networking.k8s.io", &["ingressclasses", "ingresses", "ipaddresses", "networkpolicies"], READ),
        rule("networking.k8s.io", &["ingresses/status"], &["patch", "update"]),
        rule(GATEWAY_API, &["gatewayclasses", "gateways", "httproutes", "referencegrants"], READ),
        rule(GATEWAY_API, &["gatewayclasses/status", "gateways/status", "httproutes/status"], &["patch", "update"]),
        rule("apiextensions.k8s.io", &["customresourcedefinitions"], READ),
        rule("events.k8s.io", &["events"], &["create", "patch"]),
    ];
    [(NETWORK_ROLE.to_owned(), Vec::from(rules))].into_iter().chain(added_roles()).map(|(name, rules)| {
        let binding = ClusterRoleBinding::named("", &name).with_subjects(nodes());
        (ClusterRole::named("", &name).with_rules(rules), binding.with_role_ref(role_ref("ClusterRole", &name)))
    })
}

fn default_class() -> IngressClass {
    let mut class = IngressClass::named("", CLASS);
    class.metadata_mut().set_annotations([("ingressclass.kubernetes.io/is-default-class", "true")]);
    class.spec_mut().set_controller(CONTROLLER);
    class
}

/// What [`grant_rights`] creates in a new cluster.
pub fn cluster_objects() -> Vec<Object> {
    let roles = node_roles().flat_map(|(role, binding)| [role.into_object(), binding.into_object()]);
    roles.chain([default_class().into_object()]).collect()
}

/// Gives nodes the rights that their networks need, except to Secrets, and creates the IngressClass `fairlead` if there is no class.
///
/// # Errors
/// If a request fails.
pub async fn grant_rights(admin: &Client) -> Result<(), rest::Error> {
    for (role, binding) in Vec::from_iter(node_roles()) {
        apply::<ClusterRole>(admin, &role).await?;
        apply::<ClusterRoleBinding>(admin, &binding).await?;
    }
    if Api::<IngressClass>::new(admin).list(&Default::default()).await?.is_empty() {
        apply::<IngressClass>(admin, &default_class()).await?;
    }
    Ok(())
}

/// The names of objects, by namespace.
type Names = BTreeMap<String, BTreeSet<String>>;

fn list<'a>(value: Option<&'a Value>, path: &[&str]) -> &'a [Value] {
    value.and_then(|value| value.at(path)).and_then(Value::as_list).unwrap_or_default()
}

fn text<'a>(value: &'a Value, name: &str) -> Option<&'a str> {
    value.at(&[name]).and_then(Value::as_str)
}

fn spec_text<'a>(object: &'a Object, name: &str) -> Option<&'a str> {
    text(object.fields.get("spec")?, name)
}

/// The Secrets of a Gateway's listeners. One in another namespace counts only with a ReferenceGrant there.
fn gateway_secrets<'a>(gateway: &'a Object, grants: &[&Object]) -> Vec<(&'a str, &'a str)> {
    let listeners = list(gateway.fields.get("spec"), &["listeners"]).iter();
    let references = listeners.flat_map(|listener| list(Some(listener), &["tls", "certificateRefs"]));
    let secrets = references.filter(|each| text(each, "kind").is_none_or(|kind| kind == "Secret"));
    let secrets =
        secrets.filter_map(|each| Some((text(each, "namespace").unwrap_or(gateway.namespace()), text(each, "name")?)));
    let allows = |grant: &Object, name: &str| {
        let entries = |side| list(grant.fields.get("spec"), &[side]).iter();
        entries("from")
            .any(|from| text(from, "kind") == Some("Gateway") && text(from, "namespace") == Some(gateway.namespace()))
            && entries("to")
                .any(|to| text(to, "kind") == Some("Secret") && text(to, "name").is_none_or(|only| only == name))
    };
    let is_allowed = |(namespace, name): &(&str, &str)| {
        *namespace == gateway.namespace()
            || grants.iter().any(|grant| grant.namespace() == *namespace && allows(grant, name))
    };
    secrets.filter(is_allowed).collect()
}

fn with_fields(fields: &str) -> Selection {
    Selection { fields: fields.to_owned(), ..Selection::default() }
}

/// What decides which Secrets nodes may read.
struct Sources {
    ingresses: Informer<Ingress>,
    classes: Informer<IngressClass>,
    /// Only those of the type for TLS.
    secrets: Informer<Secret>,
    /// Gateways, GatewayClasses and ReferenceGrants. They are not started.
    optional: [cache::Informer; 3],
    /// BackendTLSPolicies, in each version that has `validation`. They are not started either.
    policies: [cache::Informer; 2],
}

impl Sources {
    fn start(context: &Context) -> Sources {
        let informer = |resource| cache::Informer::new(context.client().api(&resource), InformerOptions::default());
        Sources {
            ingresses: context.informer(),
            classes: context.informer(),
            secrets: context.partial_informer("", with_fields("type=kubernetes.io/tls")),
            optional: [GATEWAYS, CLASSES, GRANTS].map(informer),
            policies: ["v1", "v1alpha3"]
                .map(|it| informer(Resource::namespaced(GATEWAY_API, it, "backendtlspolicies", "BackendTLSPolicy"))),
        }
    }

    fn wanted(&self) -> [Names; 3] {
        let [mut wanted, mut passwords, mut authorities] = <[Names; 3]>::default();
        let mut want = |namespace: &str, name: &str| {
            if self.secrets.lister().named(namespace, name).is_some() {
                wanted.entry(namespace.to_owned()).or_default().insert(name.to_owned());
            }
        };
        let classes = self.classes.lister().list();
        for ingress in self.ingresses.lister().list().iter().filter(|ingress| is_ours(ingress, &classes)) {
            ingress.spec().tls().iter().for_each(|tls| want(ingress.namespace(), tls.secret_name()));
            if let Some(name) = password_secret(ingress) {
                passwords.entry(ingress.namespace().to_owned()).or_default().insert(name.to_owned());
            }
        }
        let [gateways, classes, grants] = self.optional.each_ref().map(|informer| informer.lister().list());
        let grants: Vec<&Object> = grants.iter().map(|grant| &**grant).collect();
        for gateway in &gateways {
            let class = classes.iter().find(|class| Some(class.name()) == spec_text(gateway, "gatewayClassName"));
            if class.is_some_and(|class| spec_text(class, "controllerName") == Some(CONTROLLER)) {
                gateway_secrets(gateway, &grants).into_iter().for_each(|(namespace, name)| want(namespace, name));
            }
        }
        for policy in self.policies.iter().flat_map(|informer| informer.lister().list()) {
            for reference in list(policy.fields.get("spec"), &["validation", "caCertificateRefs"]) {
                if let (Some("ConfigMap"), Some(name)) = (text(reference, "kind"), text(reference, "name")) {
                    authorities.entry(policy.namespace().to_owned()).or_default().insert(name.to_owned());
                }
            }
        }
        [wanted, passwords, authorities]
    }
}

/// Keeps one Role and its binding in each namespace that has a wanted object.
async fn grant_names(
    admin: &Client,
    (role, plural): (&str, &str),
    wanted: &Names,
    current: &Names,
) -> Result<(), rest::Error> {
    let mut outcome = Ok(());
    for namespace in wanted.keys().chain(current.keys()).filter(|key| wanted.get(*key) != current.get(*key)) {
        // The Role comes last, since it is what `current` is read from.
        let change = async {
            let Some(names) = wanted.get(namespace) else {
                for resource in [resource::<RoleBinding>(), resource::<Role>()] {
                    let deleted = admin.api(&resource).within(namespace).delete(role, &DeleteOptions::default()).await;
                    deleted.map(drop).or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })?;
                }
                return Ok(());
            };
            let binding = RoleBinding::named(namespace, role).with_subjects(nodes());
            apply::<RoleBinding>(admin, &binding.with_role_ref(role_ref("Role", role))).await?;
            let rule = rule("", &[plural], READ).with_resource_names(names.iter().map(String::as_str));
            apply::<Role>(admin, &Role::named(namespace, role).with_rules([rule])).await
        };
        outcome = outcome
            .and(change.await.or_else(|error| if error.is_namespace_terminating() { Ok(()) } else { Err(error) }));
    }
    outcome
}

/// Calls [`grant_rights`], then lets nodes read the Secrets that Ingresses and Gateways name, and keeps the Services of
/// Gateways. It never returns, and may run in several processes at once.
pub async fn prepare_cluster(admin: Client) {
    while let Err(error) = grant_rights(&admin).await {
        tracing::warn!(error = chain(&error), "cannot grant nodes the rights for their networks");
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let stop = CancellationToken::new();
    let (_stop_when_dropped, context) = (stop.clone().drop_guard(), Context::new(admin.clone(), stop.clone()));
    let sources = Sources::start(&context);
    let roles =
        ROLES.map(|(name, _)| context.partial_informer::<Role>("", with_fields(&format!("metadata.name={name}"))));
    let Sources { ingresses, classes, secrets, optional, policies } = &sources;
    let _tasks = optional
        .clone()
        .map(|informer| AbortOnDropHandle::new(fairlead_task::spawn(run_once_served(informer, stop.clone()))));
    let [gateways, gateway_classes, _] = optional.clone();
    let _policies = policies.clone().map(|informer| {
        let (gateways, stop) = (gateways.clone(), stop.clone());
        AbortOnDropHandle::new(fairlead_task::spawn(async move {
            gateways.synced().await;
            run_once_served(informer, stop).await;
        }))
    });
    let services = fairlead_ingress::keep_gateway_services(context.clone(), gateway_classes, gateways);
    let _services = AbortOnDropHandle::new(fairlead_task::spawn(services));
    let required = [ingresses.untyped(), classes.untyped(), secrets.untyped()]
        .into_iter()
        .chain(roles.iter().map(Informer::untyped));
    let mut changes: Vec<_> =
        required.clone().chain(optional).chain(policies).map(|informer| informer.every_change()).collect();
    futures::future::join_all(required.map(cache::Informer::synced)).await;
    futures::future::join_all(optional.iter().map(synced_or_absent)).await;
    if optional[0].is_synced() {
        futures::future::join_all(policies.iter().map(synced_or_absent)).await;
    }
    loop {
        let mut outcome = Ok(());
        let names =
            |role: &Role| role.rules().iter().flat_map(|rule| rule.resource_names()).map(str::to_owned).collect();
        for ((role, roles), wanted) in ROLES.into_iter().zip(&roles).zip(sources.wanted()) {
            let current = roles.lister().list().iter().map(|role| (role.namespace().to_owned(), names(role))).collect();
            outcome = outcome.and(grant_names(&admin, role, &wanted, &current).await);
        }
        match outcome {
            Ok(()) => drop(futures::future::select_all(changes.iter_mut().map(|it| Box::pin(it.next()))).await),
            Err(error) => {
                tracing::warn!(error = chain(&error), "cannot let nodes read the Secrets of Ingresses and Gateways");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        // One pass covers all changes that are waiting.
        for changes in &mut changes {
            while changes.next().now_or_never().flatten().is_some() {}
        }
    }
}

/// Until this returns, an empty cache does not mean that there are no objects.
async fn synced_or_absent(informer: &cache::Informer) {
    let probe = rest::ListOptions { limit: 1, ..Default::default() };
    while !informer.is_synced() && !informer.api().list(&probe).await.is_err_and(|error| error.is_not_found()) {
        drop(tokio::time::timeout(RETRY_DELAY, informer.synced()).await);
    }
}

/// Starts an informer when its CRD has been installed.
async fn run_once_served(informer: cache::Informer, stop: CancellationToken) {
    let probe = rest::ListOptions { limit: 1, ..Default::default() };
    while informer.api().list(&probe).await.is_err() {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    informer.run(stop).await;
}

#[cfg(test)]
mod tests {
    use fairlead_api::body::{Form, decode};
    use fairlead_client::fake;
    use fairlead_typed::networking_v1::IngressTLS;
    use serde_json::json;

    use super::*;

    fn object(namespace: &str, spec: serde_json::Value) -> Object {
        let text =
            json!({"apiVersion": "test.example/v1", "kind": "Any", "metadata": {"namespace": namespace}, "spec": spec});
        decode(text.to_string().as_bytes(), Form::Json, None, fairlead_api::json::Unknown::Ignore).unwrap().object
    }

    #[tokio::test]
    async fn an_ingress_without_a_class_grants_its_secret_only_if_it_is_ours() {
        for (controller, granted) in [(CONTROLLER, 1), ("example.com/other", 0)] {
            let server = fake::Server::new([resource::<Ingress>(), resource::<IngressClass>(), resource::<Secret>()]);
            let (mut class, mut ingress) = (IngressClass::named("", "only"), Ingress::named("web", "shop"));
            class.spec_mut().set_controller(controller);
            ingress.spec_mut().tls_mut().push(IngressTLS::default().with_secret_name("shop"));
            ingress.meta_mut().set_annotations([("nginx.ingress.kubernetes.io/auth-secret", "web/users")]);
            let secret = Secret::named("web", "shop").with_type("kubernetes.io/tls");
            for object in [class.into_object(), ingress.into_object(), secret.into_object()] {
                server.put(object);
            }
            let context = Context::new(server.client(1), CancellationToken::new());
            // The fake server cannot select by type.
            let sources = Sources { secrets: context.informer(), ..Sources::start(&context) };
            tokio::join!(sources.ingresses.synced(), sources.classes.synced(), sources.secrets.synced());
            assert_eq!(sources.wanted().map(|it| it.len()), [granted, granted, 0], "{controller}");
        }
    }

    #[tokio::test]
    async fn gateways_that_are_not_read_yet_are_not_taken_for_none() {
        let server = fake::Server::new([GATEWAYS]);
        let informer = |resource| cache::Informer::new(server.client(1).api(&resource), InformerOptions::default());
        synced_or_absent(&informer(GRANTS)).await;
        let gateways = informer(GATEWAYS);
        assert!(tokio::time::timeout(Duration::from_millis(200), synced_or_absent(&gateways)).await.is_err());
        fairlead_task::spawn(run_once_served(gateways.clone(), CancellationToken::new()));
        synced_or_absent(&gateways).await;
    }

    #[test]
    fn the_right_to_policies_is_in_a_role_that_older_servers_leave_alone() {
        let allows = |rule: &PolicyRule| rule.resources().iter().any(|it| it == "backendtlspolicies");
        assert!(added_roles().iter().any(|(name, rules)| name != NETWORK_ROLE && rules.iter().any(allows)));
    }

    #[test]
    fn a_secret_of_another_namespace_needs_a_reference_grant() {
        let references = json!([{"name": "own"}, {"name": "map", "kind": "ConfigMap"}, {"name": "a", "namespace": "keys"},
            {"name": "b", "namespace": "keys"}, {"name": "a", "namespace": "kube-system"}]);
        let gateway = object("web", json!({"listeners": [{}, {"tls": {"certificateRefs": references}}]}));
        let grant = |namespace, from| {
            object(
                namespace,
                json!({"from": [{"kind": "Gateway", "namespace": from}], "to": [{"kind": "Secret", "name": "a"}]}),
            )
        };
        assert_eq!(gateway_secrets(&gateway, &[]), [("web", "own")]);
        assert_eq!(
            gateway_secrets(&gateway, &[&grant("keys", "web"), &grant("kube-system", "other")]),
            [("web", "own"), ("keys", "a")]
        );
    }
}
