//! Compares the role that a binding reaches in a member with the one that the hub's apiserver has let its author grant.

use fairlead_api::json;
use fairlead_api::object::Object;
use fairlead_federation_api::ObjectId;
use fairlead_typed::rbac_v1::{ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding};
use fairlead_typed::{Kind as _, List, metadata};

use super::manifest;
use crate::kinds::{CheckedRole, as_kind};

/// The role that an object binds, if it is a binding.
pub(crate) fn bound_by(object: &Object) -> Option<ObjectId> {
    let role = as_kind(object).map(RoleBinding::role_ref).or(as_kind(object).map(ClusterRoleBinding::role_ref))?;
    let namespace = if role.kind() == Role::KIND { object.namespace() } else { "" };
    Some(ObjectId::new(Role::GROUP, role.kind(), namespace, role.name()))
}

fn rules(role: &Object) -> impl Iterator<Item = &PolicyRule> {
    as_kind(role).map(Role::rules).or(as_kind(role).map(ClusterRole::rules)).into_iter().flatten()
}

/// Such as `edit`, whose rules depend on a cluster's version and CRDs. Any tenant can give a Role this label.
fn is_default(role: &Object) -> bool {
    role.namespace().is_empty() && metadata(role).labels().contains_key("kubernetes.io/bootstrapping")
}

pub(crate) fn checked(id: &ObjectId, role: Option<&Object>) -> CheckedRole {
    let rules = role.filter(|role| !is_default(role)).into_iter().flat_map(rules).cloned();
    CheckedRole {
        work: id.record_name(),
        uid: role.map_or("", Object::uid).into(),
        is_default: role.is_some_and(is_default),
        rules: json::to_string(&Role::default().with_rules(rules).into_object().fields.into()),
    }
}

fn covers(wide: &PolicyRule, narrow: &PolicyRule) -> bool {
    let has_all = |wide: List<'_, String>, narrow: List<'_, String>| narrow.iter().all(|it| wide.contains(it));
    let lists = [PolicyRule::verbs, PolicyRule::api_groups, PolicyRule::resources, PolicyRule::non_resource_urls];
    let (names, narrow_names) = (wide.resource_names(), narrow.resource_names());
    lists.iter().all(|list| list(wide).contains("*") || has_all(list(wide), list(narrow)))
        && (names.is_empty() || (!narrow_names.is_empty() && has_all(names, narrow_names)))
}

/// Whether a member's role grants no more than the hub's. Each of its rules must be within one of the hub's.
pub(crate) fn is_within(role: &Object, checked: &CheckedRole) -> bool {
    let hubs: Role = manifest::typed(&checked.rules).unwrap_or_default();
    (checked.is_default && is_default(role))
        || rules(role).all(|rule| hubs.rules().iter().any(|wide| covers(wide, rule)))
}
