//! Installs the CRD, and lets nodes read LogDestinations and exactly the Secrets that those name.

use std::collections::BTreeSet;
use std::time::Duration;

use fairlead_api::body::{Form, decode};
use fairlead_api::json::Unknown;
use fairlead_api::object::Object;
use fairlead_client::cache::Informer;
use fairlead_client::rest::{self, Client, DeleteOptions, Resource};
use fairlead_client::typed::resource;
use fairlead_errors::chain;
use fairlead_typed::rbac_v1::{ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject};
use futures::FutureExt as _;
use tokio::time::{Instant, sleep, timeout};

use super::{MANAGER, RETRY_DELAY};
use crate::destination::{self, DESTINATIONS, SECRET_NAMESPACE};

const ROLE: &str = "fairlead:node-logs";
const RBAC: &str = "rbac.authorization.k8s.io";
const CRDS: Resource =
    Resource::cluster("apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition");
/// How often roles that something else has changed are repaired, while there is a destination.
const REPAIR_PERIOD: Duration = Duration::from_secs(60);

async fn apply(admin: &Client, resource: Resource, object: &Object) -> Result<(), rest::Error> {
    admin.api(&resource).apply(object, MANAGER, true).await.map(drop)
}

fn nodes() -> [Subject; 1] {
    [Subject::default().with_api_group(RBAC).with_kind("Group").with_name("system:nodes")]
}

fn role_ref(kind: &str) -> RoleRef {
    RoleRef::default().with_api_group(RBAC).with_kind(kind).with_name(ROLE)
}

async fn grant_destinations(admin: &Client) -> Result<(), rest::Error> {
    let rule = PolicyRule::default()
        .with_api_groups([&*DESTINATIONS.group_version.group])
        .with_resources([&*DESTINATIONS.name]);
    let role = ClusterRole::named("", ROLE).with_rules([rule.with_verbs(["get", "list", "watch"])]);
    apply(admin, resource::<ClusterRole>(), &role).await?;
    let binding = ClusterRoleBinding::named("", ROLE).with_subjects(nodes()).with_role_ref(role_ref("ClusterRole"));
    apply(admin, resource::<ClusterRoleBinding>(), &binding).await
}

pub(super) async fn install(admin: &Client) -> Result<(), rest::Error> {
    grant_destinations(admin).await?;
    let crd =
        decode(include_bytes!("crd.yaml"), Form::Yaml, None, Unknown::Ignore).expect("the CRD is valid YAML").object;
    apply(admin, CRDS, &crd).await
}

async fn grant_secrets(admin: &Client, names: &BTreeSet<String>) -> Result<(), rest::Error> {
    // A rule without names would allow all.
    if names.is_empty() {
        for resource in [resource::<RoleBinding>(), resource::<Role>()] {
            let deleted = admin.api(&resource).within(SECRET_NAMESPACE).delete(ROLE, &DeleteOptions::default()).await;
            deleted.map(drop).or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })?;
        }
        return Ok(());
    }
    let rule = PolicyRule::default().with_api_groups([""]).with_resources(["secrets"]).with_verbs(["get"]);
    let role =
        Role::named(SECRET_NAMESPACE, ROLE).with_rules([rule.with_resource_names(names.iter().map(String::as_str))]);
    apply(admin, resource::<Role>(), &role).await?;
    let binding = RoleBinding::named(SECRET_NAMESPACE, ROLE).with_subjects(nodes()).with_role_ref(role_ref("Role"));
    apply(admin, resource::<RoleBinding>(), &binding).await
}

fn secret_names(informer: &Informer) -> BTreeSet<String> {
    destination::list(informer)
        .into_iter()
        .flat_map(|it| it.spec)
        .map(|spec| spec.secret_name)
        .filter(|name| !name.is_empty())
        .collect()
}

pub(super) async fn maintain(admin: &Client, informer: &Informer) {
    let (mut changes, mut granted, mut granted_at) = (informer.every_change(), None, Instant::now());
    informer.synced().await;
    loop {
        // One pass covers all changes that are waiting.
        while changes.next().now_or_never().flatten().is_some() {}
        let names = secret_names(informer);
        if granted.as_ref() != Some(&names) || granted_at.elapsed() >= REPAIR_PERIOD && !informer.lister().is_empty() {
            granted = None;
            if let Err(error) = grant_secrets(admin, &names).await.and(grant_destinations(admin).await) {
                tracing::warn!(error = chain(&error), "cannot let nodes read the Secrets of LogDestinations");
                sleep(RETRY_DELAY).await;
                continue;
            }
            (granted, granted_at) = (Some(names), Instant::now());
        }
        drop(timeout(REPAIR_PERIOD, changes.next()).await);
    }
}
