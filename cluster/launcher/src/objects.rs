//! The API objects through which machines join: `cluster-info`, the bootstrap tokens, the encrypted keys and their permissions.
//!
//! Each server creates the missing ones when it starts, and updates them for a newer generation of the keys. A token is created only once,
//! so deleting it revokes it.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fairlead_api::object::Object;
use fairlead_client::rest::{Client, DeleteOptions, ListOptions, found};
use fairlead_client::typed::Api;
use fairlead_typed::core_v1::{ConfigMap, Namespace, Node, Secret};
use fairlead_typed::rbac_v1::{ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject};
use fairlead_typed::well_known::NODE_KEY;
use fairlead_typed::{Bytes, Kind as _, ResourceKind};
use serde_json::json;

use crate::certificates::NODE_CLIENT_USER;
use crate::error::{During as _, Error, Result};
use crate::secrets::{Ca, Secrets};
use crate::token::Token;
use crate::trust::Authorities;

pub(crate) const SYSTEM: &str = "kube-system";
pub(crate) const PUBLIC: &str = "kube-public";
pub(crate) const CLUSTER_INFO: &str = "cluster-info";
pub(crate) const CA_KEY: &str = "ca.crt";
pub(crate) const CIDR_KEY: &str = "cluster-cidr";
/// The name of the Secret with the encrypted keys, and of its only entry.
pub(crate) const KEYS: &str = "fairlead-keys";
const GENERATION_KEY: &str = "generation";
/// The label by which a server marks its Node.
pub(crate) const SERVER_LABEL: &str = "fairlead.io/server";
pub(crate) const AGENTS: &str = "system:bootstrappers:fairlead:agent";
const SERVERS: &str = "system:bootstrappers:fairlead:server";
const RBAC: &str = "rbac.authorization.k8s.io";

/// Reads first, because even the creation of an existing object calls admission webhooks, whose pods may be waiting for this server.
async fn ensure<K: ResourceKind>(client: &Client, object: &K) -> Result<()> {
    let (meta, api) = (object.meta(), Api::<K>::new(client));
    let api = if meta.namespace().is_empty() { api } else { api.within(meta.namespace()) };
    if api.get(meta.name()).await.during(format_args!("read the {} {}", K::KIND, meta.name()))?.is_some() {
        return Ok(());
    }
    match api.create(object).await {
        Err(error) if error.is_already_exists() => Ok(()),
        created => created.map(drop).during(format_args!("create the {} {}", K::KIND, meta.name())),
    }
}

fn may_get(resource: &str, names: &[&str]) -> PolicyRule {
    let rule = PolicyRule::default().with_verbs(["get"]).with_api_groups([""]).with_resources([resource]);
    rule.with_resource_names(names.iter().copied())
}

fn groups(names: &[&str]) -> Vec<Subject> {
    names.iter().map(|name| Subject::default().with_api_group(RBAC).with_kind("Group").with_name(*name)).collect()
}

fn role_ref(kind: &str, name: &str) -> RoleRef {
    RoleRef::default().with_api_group(RBAC).with_kind(kind).with_name(name)
}

async fn grant(client: &Client, namespace: &str, name: &str, rule: PolicyRule, to: &[&str]) -> Result<()> {
    ensure(client, &Role::named(namespace, name).with_rules([rule])).await?;
    let binding = RoleBinding::named(namespace, name).with_role_ref(role_ref("Role", name));
    ensure(client, &binding.with_subjects(groups(to))).await
}

/// Lets nodes and joining agents read a ConfigMap in [`SYSTEM`].
pub(crate) async fn let_nodes_read(client: &Client, name: &str) -> Result<()> {
    grant(client, SYSTEM, name, may_get("configmaps", &[name]), &[AGENTS, "system:nodes"]).await
}

/// Creates the role of the local volume provisioner. It is no controller of upstream's, so the default roles have none for it.
///
/// # Errors
/// If a request fails.
pub async fn grant_controller_rights(client: &Client) -> Result<()> {
    let (role, binding) = provisioner_rights();
    ensure(client, &role).await?;
    ensure(client, &binding).await
}

/// What components without an administrator's rights need beyond the default roles.
pub(crate) fn component_rights() -> Vec<Object> {
    let (role, binding) = provisioner_rights();
    let apiserver = ClusterRoleBinding::named("", "fairlead:apiserver-to-nodes")
        .with_role_ref(role_ref("ClusterRole", "system:kubelet-api-admin"))
        .with_subjects([Subject::default().with_api_group(RBAC).with_kind("User").with_name(NODE_CLIENT_USER)]);
    [vec![role.into_object(), binding.into_object(), apiserver.into_object()], fairlead_net::cluster_objects()].concat()
}

fn provisioner_rights() -> (ClusterRole, ClusterRoleBinding) {
    const NAME: &str = "fairlead:local-volume-provisioner";
    let rules = [
        ("", "persistentvolumes", &["get", "create", "update", "delete"][..]),
        ("", "persistentvolumeclaims", &["get", "patch"]),
        ("", "nodes", &["get", "patch"]),
        ("", "events", &["create", "update", "patch"]),
        ("storage.k8s.io", "storageclasses", &["get", "create"]),
    ]
    .map(|(group, resource, verbs)| {
        PolicyRule::default().with_api_groups([group]).with_resources([resource]).with_verbs(verbs.iter().copied())
    });
    let account = Subject::default().with_kind("ServiceAccount").with_namespace(SYSTEM);
    let binding = ClusterRoleBinding::named("", NAME).with_role_ref(role_ref("ClusterRole", NAME));
    (
        ClusterRole::named("", NAME).with_rules(rules),
        binding.with_subjects([account.with_name("local-volume-provisioner")]),
    )
}

async fn ensure_permissions(client: &Client) -> Result<()> {
    const APPROVAL: &str = "system:certificates.k8s.io:certificatesigningrequests";
    let everyone = ["system:unauthenticated", "system:authenticated"];
    grant(client, PUBLIC, "fairlead:cluster-info", may_get("configmaps", &[CLUSTER_INFO]), &everyone).await?;
    grant(client, SYSTEM, "fairlead:keys", may_get("secrets", &[KEYS]), &[SERVERS]).await?;
    let rules = [may_get("nodes", &[]), may_get("endpoints", &["kubernetes"])];
    ensure(client, &ClusterRole::named("", "fairlead:join").with_rules(rules)).await?;
    grant_controller_rights(client).await?;
    for (name, role, to) in [
        ("fairlead:join", "fairlead:join", &[AGENTS, SERVERS][..]),
        ("fairlead:request-node-certificate", "system:node-bootstrapper", &[AGENTS]),
        ("fairlead:renew-node-certificate", &format!("{APPROVAL}:selfnodeclient"), &["system:nodes"]),
    ] {
        let binding = ClusterRoleBinding::named("", name).with_role_ref(role_ref("ClusterRole", role));
        ensure(client, &binding.with_subjects(groups(to))).await?;
    }
    Ok(())
}

fn token_secret(token: &Token, group: &str) -> Secret {
    let bootstrap = token.bootstrap();
    let (id, secret) = bootstrap.split_once('.').unwrap_or_default();
    let mut object = Secret::named(SYSTEM, &format!("bootstrap-token-{id}")).with_type("bootstrap.kubernetes.io/token");
    for (key, value) in [
        ("description", &*format!("for `fairlead {}`", token.role)),
        ("token-id", id),
        ("token-secret", secret),
        ("usage-bootstrap-authentication", "true"),
        ("usage-bootstrap-signing", "true"),
        ("auth-extra-groups", group),
    ] {
        object.data_mut().insert(key, Bytes(value.into()));
    }
    object
}

/// An apiserver serves before it has loaded the default roles, and rejects the other components until then.
///
/// It reads as the scheduler. A SubjectAccessReview is a write, which an admission webhook may reject.
pub(crate) async fn check_default_roles(scheduler: &Client) -> Result<()> {
    let one = ListOptions { limit: 1, ..ListOptions::default() };
    Api::<Node>::new(scheduler).list(&one).await.map(drop).during("list nodes with the scheduler's default role")
}

/// The entry of `cluster-info` with [`Token::proof`].
pub(crate) fn proof_key(token: &Token) -> String {
    format!("{}-proof", token.role)
}

pub(crate) async fn read_info(client: &Client) -> Result<Option<ConfigMap>> {
    Api::<ConfigMap>::new(client).within(PUBLIC).get(CLUSTER_INFO).await.during("read cluster-info")
}

fn fill_info(info: &mut ConfigMap, secrets: &Secrets, server: &str) {
    let trusted = BASE64_STANDARD.encode(secrets.trusted(Ca::Kubernetes));
    let cluster = json!({"server": server, "certificate-authority-data": trusted});
    let kubeconfig = json!({"apiVersion": "v1", "kind": "Config", "clusters": [{"name": "", "cluster": cluster}]});
    info.data_mut().insert("kubeconfig", kubeconfig.to_string());
    info.data_mut().insert(CA_KEY, secrets.ca());
    info.data_mut().insert(CIDR_KEY, &*secrets.cluster_cidr);
    info.data_mut().insert(GENERATION_KEY, secrets.generation.to_string());
    for token in [secrets.token(), secrets.agent_token()] {
        info.data_mut().insert(proof_key(&token), token.proof(secrets.ca()));
    }
    Authorities::of(secrets).write_to(info);
}

fn keys_secret(secrets: &Secrets) -> Result<Secret> {
    let mut keys = Secret::named(SYSTEM, KEYS);
    keys.data_mut().insert(KEYS, Bytes(secrets.encrypt(&secrets.token())?));
    Ok(keys)
}

/// Creates the tokens that were introduced after the generation `published`.
async fn ensure_tokens(client: &Client, secrets: &Secrets, published: Option<u64>) -> Result<()> {
    for (token, group, since) in [
        (secrets.token(), SERVERS, secrets.history.server_token_since),
        (secrets.agent_token(), AGENTS, secrets.history.agent_token_since),
    ] {
        if published < Some(since) {
            ensure(client, &token_secret(&token, group)).await?;
        }
    }
    Ok(())
}

/// Whether `cluster-info` names a CA that the cluster of these keys has or had.
pub(crate) fn is_ours(info: &ConfigMap, secrets: &Secrets) -> bool {
    Token::of_server(info.data().get(CA_KEY).unwrap_or_default(), "").find_ca(&secrets.lineage(), "").is_some()
}

/// Whether `cluster-info` exists. Fails if it is of another cluster.
pub(crate) async fn has_own_info(client: &Client, secrets: &Secrets) -> Result<bool> {
    let info = read_info(client).await?;
    if info.as_ref().is_some_and(|info| !is_ours(info, secrets)) {
        let advice = "restore a backup together with the cluster.json of the same cluster";
        return Err(Error::permanent(format_args!(
            "{PUBLIC}/{CLUSTER_INFO} names another CA than cluster.json; {advice}"
        )));
    }
    Ok(info.is_some())
}

/// Creates what is missing. `server` is this server's URL.
pub(crate) async fn publish(client: &Client, secrets: &Secrets, server: &str) -> Result<()> {
    let has_info = has_own_info(client, secrets).await?;
    ensure_permissions(client).await?;
    ensure(client, &keys_secret(secrets)?).await?;
    if has_info {
        return Ok(());
    }
    ensure_tokens(client, secrets, None).await?;
    let mut info = ConfigMap::named(PUBLIC, CLUSTER_INFO);
    fill_info(&mut info, secrets, server);
    ensure(client, &info).await
}

/// Brings the objects to the generation of `secrets`. `cluster-info` records that, and so is written last.
pub(crate) async fn update(client: &Client, secrets: &Secrets, server: &str) -> Result<()> {
    publish(client, secrets, server).await?;
    let mut info = read_info(client).await?.ok_or_else(|| Error::transient("cluster-info has been deleted"))?;
    let published = info.data().get(GENERATION_KEY).and_then(|text| text.parse().ok()).unwrap_or(0);
    if published >= secrets.generation {
        return Ok(());
    }
    let api = Api::<Secret>::new(client).within(SYSTEM);
    ensure_tokens(client, secrets, Some(published)).await?;
    for id in &secrets.history.token_ids {
        let deleted = api.delete(&format!("bootstrap-token-{id}"), &DeleteOptions::default()).await;
        found(deleted).during("revoke a former token")?;
    }
    api.update(&keys_secret(secrets)?).await.during(format_args!("update the Secret {KEYS}"))?;
    fill_info(&mut info, secrets, server);
    Api::new(client).update(&info).await.map(drop).during("update cluster-info")
}

/// Fails until a hub's controllers have installed their CRDs and roles. They create the namespace last.
pub(crate) async fn check_hub(client: &Client) -> Result<()> {
    let name = fairlead_federation_api::NAMESPACE;
    let namespace = Api::<Namespace>::new(client).get(name).await.during("read the federation's namespace")?;
    namespace.map(drop).ok_or_else(|| Error::transient(format_args!("the namespace {name} does not exist yet")))
}

/// Gives a server's Node the roles that it has under k3s, which a node may not give itself. It also names this machine's `key`,
/// since a server may take the place of a lost one.
pub(crate) async fn claim_node(client: &Client, name: &str, runs_store: bool, key: Option<String>) -> Result<()> {
    let roles = ["node-role.kubernetes.io/control-plane"]
        .into_iter()
        .chain(runs_store.then_some("node-role.kubernetes.io/etcd"));
    let api = Api::<Node>::new(client);
    let Some(mut node) = api.get(name).await.during("read the Node")? else { return Ok(()) };
    let missing: Vec<_> = roles.filter(|role| node.label(role).is_none()).collect();
    let key = key.filter(|key| node.annotation(NODE_KEY) != Some(key));
    if (missing.is_empty() && key.is_none()) || node.label(SERVER_LABEL).is_none() {
        return Ok(());
    }
    for role in missing {
        node.meta_mut().labels_mut().insert(role, "true");
    }
    if let Some(key) = key {
        node.meta_mut().annotations_mut().insert(NODE_KEY, key);
    }
    api.update(&node).await.map(drop).during("update the Node")
}
