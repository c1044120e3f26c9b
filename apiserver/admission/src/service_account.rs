//! ServiceAccount: each pod is somebody, and has the token that proves it.
//!
//! ```text
//! /var/run/secrets/kubernetes.io/serviceaccount/{token, ca.crt, namespace}
//! ```
//! Promises: a pod that comes right behind its namespace waits for the default account, which a controller makes.
//! Source: k8s.io/kubernetes `plugin/pkg/admission/serviceaccount/admission.go`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use tokio::time::timeout;

use super::parts::{annotation, containers, list, map, spec, structure, text};
use super::{Operation, Plugin, Review};
use crate::objects::{Change, Objects};
use crate::world::{self, World};

const ACCOUNTS: GroupResource = GroupResource::of("", "serviceaccounts");
/// How errors name one that is missing.
const ACCOUNT: GroupResource = GroupResource::of("", "serviceaccount");
const DEFAULT: &str = "default";
/// Where programs look for their token.
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const VOLUME: &str = "kube-api-access-";
/// Tokens of this life are given a longer one by the server, which watches how they are used.
const TOKEN_SECONDS: i64 = 3607;
const FILE_MODE: i64 = 0o644;
const MIRROR: &str = "kubernetes.io/config.mirror";
const ENFORCE: &str = "kubernetes.io/enforce-mountable-secrets";
/// How long a pod waits for the default account.
const DEFAULT_WITHIN: Duration = Duration::from_secs(2);

/// Gives pods their accounts.
#[derive(Debug)]
pub(super) struct ServiceAccount {
    pub(super) objects: Arc<dyn Objects>,
    pub(super) world: Arc<dyn World>,
}

impl ServiceAccount {
    async fn account(&self, review: &Review, name: &str) -> Result<Arc<Object>, Status> {
        let namespace = &review.namespace;
        let found = async {
            if let Some(account) = self.objects.get(&ACCOUNTS, namespace, name).await? {
                return Ok(account);
            }
            if let Some(account) = self.objects.get_live(&ACCOUNTS, namespace, name).await? {
                return Ok(account);
            }
            fairlead_apiserver_base::pacing::release();
            let appears = timeout(DEFAULT_WITHIN, self.appears(namespace, name));
            let appeared = if name == DEFAULT { appears.await.ok() } else { None };
            appeared.ok_or_else(|| Status::not_found(&ACCOUNT, name))
        };
        let found: Result<Arc<Object>, Status> = found.await;
        found.map_err(|why| {
            review.forbidden(&format!("error looking up service account {namespace}/{name}: {}", why.message))
        })
    }

    async fn appears(&self, namespace: &str, name: &str) -> Arc<Object> {
        let mut changes = self.objects.follow(&ACCOUNTS);
        let is_it = |account: &Arc<Object>| account.name() == name && account.namespace() == namespace;
        loop {
            let found = match changes.next().await {
                Change::All(all) => all.into_iter().find(is_it),
                Change::Set(account) => Some(account).filter(is_it),
                Change::Gone(_) => None,
            };
            if let Some(account) = found {
                return account;
            }
        }
    }

    async fn judge(&self, review: &Review) -> Result<(), Status> {
        let Some(pod) = review.object.as_ref() else { return Ok(()) };
        let spec = spec(pod);
        if annotation(pod, MIRROR).is_some() {
            return mirrored(spec).map_err(|why| review.forbidden(why));
        }
        let name = text(spec, "serviceAccountName");
        if name.is_empty() {
            let why = format!("no service account specified for pod {}/{}", review.namespace, pod.name());
            return Err(review.forbidden(&why));
        }
        let account = self.account(review, name).await?;
        let is_strict = annotation(&account, ENFORCE)
            .is_some_and(|value| matches!(value, "1" | "t" | "T" | "true" | "TRUE" | "True"));
        match is_strict {
            true => may_refer(&account, spec, &review.subresource).map_err(|why| review.forbidden(&why)),
            false => Ok(()),
        }
    }
}

fn is_meant(review: &Review) -> bool {
    review.resource_group.is_empty()
        && review.resource == "pods"
        && match review.operation {
            Operation::Create => review.subresource.is_empty(),
            Operation::Update => review.subresource == "ephemeralcontainers",
            _ => false,
        }
}

#[async_trait]
impl Plugin for ServiceAccount {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        let Some(pod) = review.created("", "pods").filter(|pod| annotation(pod, MIRROR).is_none()) else {
            return Ok(());
        };
        let spec = pod.fields.map_entry("spec");
        if text(spec, "serviceAccountName").is_empty() {
            spec.insert("serviceAccountName", DEFAULT);
            spec.insert("serviceAccount", DEFAULT);
        }
        let name = text(spec, "serviceAccountName").to_owned();
        let account = self.account(review, &name).await?;
        let Some(pod) = review.created("", "pods") else { return Ok(()) };
        let spec = pod.fields.map_entry("spec");
        const MOUNTS: &str = "automountServiceAccountToken";
        let mounts = spec.get(MOUNTS).or_else(|| account.fields.get(MOUNTS)).and_then(Value::as_bool);
        if mounts.unwrap_or(true) {
            mount(spec, || world::name(&*self.world, VOLUME));
        }
        let secrets = account.fields.list("imagePullSecrets");
        if spec.list("imagePullSecrets").is_empty() && !secrets.is_empty() {
            spec.insert("imagePullSecrets", secrets.to_vec());
        }
        Ok(())
    }

    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        if is_meant(review) { self.judge(review).await } else { Ok(()) }
    }
}

/// Mounts the token into all containers that have nothing at its place.
fn mount(spec: &mut Map, new_name: impl FnOnce() -> String) {
    let known = spec.maps("volumes").map(|volume| text(volume, "name")).find(|name| name.starts_with(VOLUME));
    let known = known.map(str::to_owned);
    let has_volume = known.is_some();
    let name = known.unwrap_or_else(new_name);
    let mut is_needed = false;
    for field in ["initContainers", "containers"] {
        for container in spec.maps_mut(field) {
            if !container.maps("volumeMounts").any(|mount| text(mount, "mountPath") == MOUNT_PATH) {
                let place =
                    [("name", name.as_str().into()), ("readOnly", true.into()), ("mountPath", MOUNT_PATH.into())];
                list(container, "volumeMounts").push(structure(place));
                is_needed = true;
            }
        }
    }
    if is_needed && !has_volume {
        list(spec, "volumes").push(structure([("name", name.into()), ("projected", projected())]));
    }
}

fn projected() -> Value {
    let token = structure([("path", "token".into()), ("expirationSeconds", TOKEN_SECONDS.into())]);
    let authority = structure([("key", "ca.crt".into()), ("path", "ca.crt".into())]);
    let roots = structure([("name", "kube-root-ca.crt".into()), ("items", vec![authority].into())]);
    let field = structure([("apiVersion", "v1".into()), ("fieldPath", "metadata.namespace".into())]);
    let namespace = structure([("path", "namespace".into()), ("fieldRef", field)]);
    let sources = vec![
        structure([("serviceAccountToken", token)]),
        structure([("configMap", roots)]),
        structure([("downwardAPI", structure([("items", vec![namespace].into())]))]),
    ];
    structure([("defaultMode", FILE_MODE.into()), ("sources", sources.into())])
}

/// Secrets that an environment names, and how messages call the place.
fn environment(container: &Map) -> impl Iterator<Item = (String, &str)> {
    let single = container.maps("env").filter_map(|variable| {
        let secret = variable.map("valueFrom")?.map("secretKeyRef")?;
        Some((format!("envVar {}", text(variable, "name")), text(secret, "name")))
    });
    let whole = container.maps("envFrom").filter_map(|source| source.map("secretRef"));
    single.chain(whole.map(|secret| ("envFrom".to_owned(), text(secret, "name"))))
}

/// Whether any secret is named; the places that nobody but old volume plugins use included.
pub(super) fn names_secrets(spec: &Map) -> bool {
    const REFERENCES: [&str; 3] = ["secretRef", "nodePublishSecretRef", "secretName"];
    let in_volume = |volume: &Map| {
        volume.map("secret").is_some()
            || volume
                .map("projected")
                .is_some_and(|all| all.maps("sources").any(|source| source.map("secret").is_some()))
            || volume
                .iter()
                .filter_map(|(_, source)| source.as_map())
                .any(|source| REFERENCES.iter().any(|name| source.get(name).is_some()))
    };
    !spec.list("imagePullSecrets").is_empty()
        || containers(spec).any(|container| environment(container).next().is_some())
        || spec.maps("volumes").any(in_volume)
}

/// Pods that show what a kubelet runs on its own get nothing from the cluster.
fn mirrored(spec: &Map) -> Result<(), &'static str> {
    let projections = || spec.maps("volumes").flat_map(|volume| map(volume, "projected").maps("sources"));
    match () {
        () if !text(spec, "serviceAccountName").is_empty() => Err("a mirror pod may not reference service accounts"),
        () if names_secrets(spec) => Err("a mirror pod may not reference secrets"),
        () if projections().any(|source| source.get("serviceAccountToken").is_some()) => {
            Err("a mirror pod may not use ServiceAccountToken volume projections")
        }
        () => Ok(()),
    }
}

/// Whether an account that is strict about it names all secrets that a pod uses.
fn may_refer(account: &Object, spec: &Map, subresource: &str) -> Result<(), String> {
    let knows = |field: &str, name: &str| account.fields.maps(field).any(|secret| text(secret, "name") == name);
    let refused = |what: String, secret: &str| {
        let account = account.name();
        format!(
            "{what} secret.secretName=\"{secret}\" is not allowed because service account {account} does not reference that secret"
        )
    };
    let kinds: &[(&str, &str)] = match subresource {
        "ephemeralcontainers" => &[("ephemeralContainers", "ephemeral container")],
        _ => &[("initContainers", "init container"), ("containers", "container")],
    };
    if subresource.is_empty() {
        for secret in spec.maps("volumes").filter_map(|volume| volume.map("secret")) {
            let name = text(secret, "secretName");
            if !knows("secrets", name) {
                return Err(refused("volume with".to_owned(), name));
            }
        }
    }
    for (field, kind) in kinds {
        for container in spec.maps(field) {
            if let Some((place, secret)) = environment(container).find(|(_, secret)| !knows("secrets", secret)) {
                return Err(refused(format!("{kind} {} with {place} referencing", text(container, "name")), secret));
            }
        }
    }
    let mut pulls = spec.maps("imagePullSecrets").map(|secret| text(secret, "name")).enumerate();
    match pulls.find(|(_, name)| subresource.is_empty() && !knows("imagePullSecrets", name)) {
        None => Ok(()),
        Some((at, name)) => Err(format!(
            "imagePullSecrets[{at}].name=\"{name}\" is not allowed because service account {} does not reference that imagePullSecret",
            account.name()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{changed, json, objects, review, said};
    use super::*;
    use crate::objects::testing::create;
    use crate::world::testing::Still;

    const ACCOUNTS: &str = r#"
{apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: a}, imagePullSecrets: [{name: pull}]}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: bare, namespace: a}, automountServiceAccountToken: false}
---
{apiVersion: v1, kind: ServiceAccount, secrets: [{name: s}],
 metadata: {name: strict, namespace: a, annotations: {kubernetes.io/enforce-mountable-secrets: "true"}}}"#;

    async fn plugin() -> ServiceAccount {
        ServiceAccount { objects: objects(ACCOUNTS).await, world: Arc::new(Still::default()) }
    }

    fn pod(metadata: &str, spec: &str) -> Review {
        review(
            &format!("{{apiVersion: v1, kind: Pod, metadata: {{name: p, namespace: a{metadata}}}, spec: {{{spec}}}}}"),
            None,
        )
    }

    #[tokio::test]
    async fn pods_get_the_default_account_its_token_and_its_secrets() {
        let mut write = pod("", "containers: [{name: c}]");
        assert_eq!(said(&plugin().await, &mut write).await, "");
        let spec = |name| json(changed(&write), &["spec", name]);
        assert_eq!(
            (spec("serviceAccountName"), spec("serviceAccount")),
            (r#""default""#.into(), r#""default""#.into())
        );
        assert_eq!(spec("imagePullSecrets"), r#"[{"name":"pull"}]"#);
        assert_eq!(
            spec("containers"),
            r#"[{"name":"c","volumeMounts":[{"mountPath":"/var/run/secrets/kubernetes.io/serviceaccount","name":"kube-api-access-bbbbb","readOnly":true}]}]"#
        );
        assert_eq!(
            spec("volumes"),
            concat!(
                r#"[{"name":"kube-api-access-bbbbb","projected":{"defaultMode":420,"sources":["#,
                r#"{"serviceAccountToken":{"expirationSeconds":3607,"path":"token"}},"#,
                r#"{"configMap":{"items":[{"key":"ca.crt","path":"ca.crt"}],"name":"kube-root-ca.crt"}},"#,
                r#"{"downwardAPI":{"items":[{"fieldRef":{"apiVersion":"v1","fieldPath":"metadata.namespace"},"path":"namespace"}]}}]}}]"#,
            )
        );
        let mut bare = pod("", "serviceAccountName: bare, containers: [{name: c}]");
        assert_eq!(said(&plugin().await, &mut bare).await, "");
        assert_eq!(json(changed(&bare), &["spec", "volumes"]), "");
    }

    #[tokio::test]
    async fn accounts_must_exist_and_strict_ones_name_all_secrets() {
        const MIRROR: &str = ", annotations: {kubernetes.io/config.mirror: x}";
        let refused = |why: &str| format!(r#"pods "p" is forbidden: {why}"#);
        let strict = |what: &str| {
            format!(
                r#"{what} secret.secretName="x" is not allowed because service account strict does not reference that secret"#
            )
        };
        for (metadata, spec, expected) in [
            ("", "serviceAccountName: none", r#"error looking up service account a/none: serviceaccount "none" not found"#.to_owned()),
            (MIRROR, "serviceAccountName: default", "a mirror pod may not reference service accounts".to_owned()),
            (MIRROR, "volumes: [{name: v, secret: {secretName: s}}]", "a mirror pod may not reference secrets".to_owned()),
            ("", "serviceAccountName: strict, volumes: [{name: v, secret: {secretName: x}}]", strict("volume with")),
            (
                "",
                "serviceAccountName: strict, containers: [{name: c, envFrom: [{secretRef: {name: x}}]}]",
                strict("container c with envFrom referencing"),
            ),
            (
                "",
                "serviceAccountName: strict, imagePullSecrets: [{name: x}]",
                r#"imagePullSecrets[0].name="x" is not allowed because service account strict does not reference that imagePullSecret"#.to_owned(),
            ),
        ] {
            assert_eq!(said(&plugin().await, &mut pod(metadata, spec)).await, refused(&expected), "{spec}");
        }
        let fine = "serviceAccountName: strict, volumes: [{name: v, secret: {secretName: s}}]";
        assert_eq!(said(&plugin().await, &mut pod("", fine)).await, "");
    }

    #[tokio::test(start_paused = true)]
    async fn a_pod_waits_for_the_default_account_but_not_for_ever() {
        let objects = objects("").await;
        let plugin =
            ServiceAccount { objects: Arc::clone(&objects) as Arc<dyn Objects>, world: Arc::new(Still::default()) };
        let account = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: a}}";
        let mut write = pod("", "containers: [{name: c}]");
        assert!(said(&plugin, &mut write).await.ends_with(r#"serviceaccount "default" not found"#));
        let mut write = pod("", "containers: [{name: c}]");
        let (said, ()) = tokio::join!(said(&plugin, &mut write), create(&objects, account));
        assert_eq!(said, "");
    }
}
