//! Roles by name and bindings by subject, so that a decision looks only at what is bound to the user.
//!
//! ```text
//! scope ""  (cluster) ─┬▶ user name ──▶ grants ─▶ binding ─▶ role by name ─▶ rules
//! scope "team-a"      ─┴▶ group name ─▶ grants
//! ```
//!
//! A service account is found by its user name. Pure: kept by [`super::Rbac`], which follows the objects.
//! Promises: a binding is seen once for a user, however many of its subjects are meant.

use std::collections::HashMap;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;

use fairlead_api::object::{Map, Object};
use fairlead_api::text::quote;
use fairlead_api::user::User;

use crate::authz::Rule;

/// How the names of a federation's members begin on their hub.
const MEMBERS: &str = "system:serviceaccount:fairlead-member-";

/// A hub's bindings are mostly meant for the users and pods of its members. Those for everyone give a member's agent only
/// what every client needs: discovery, and asking about its own rights.
fn is_bound(user: &User, group: &str, binding: &Binding) -> bool {
    let is_basic = || {
        binding.role_kind == "ClusterRole"
            && matches!(&*binding.role_name, "system:discovery" | "system:basic-user" | "system:public-info-viewer")
    };
    let is_everyone = matches!(group, "system:authenticated" | "system:serviceaccounts");
    !(is_everyone && user.name.starts_with(MEMBERS)) || is_basic()
}

/// Whom a binding means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Subject {
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) namespace: String,
}

/// A role binding or a cluster role binding; the latter has no namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Binding {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) role_kind: String,
    pub(crate) role_name: String,
    pub(crate) subjects: Vec<Subject>,
}

/// One subject of a binding.
#[derive(Clone, Debug)]
pub(crate) struct Grant {
    binding: Arc<Binding>,
    subject: usize,
}

#[derive(Debug, Default)]
struct Scope {
    bindings: HashMap<String, Arc<Binding>>,
    by_user: HashMap<String, Vec<Grant>>,
    by_group: HashMap<String, Vec<Grant>>,
}

/// All roles and bindings.
#[derive(Debug, Default)]
pub(crate) struct Index {
    /// By namespace, empty for cluster roles, and name.
    roles: HashMap<String, HashMap<String, Vec<Rule>>>,
    scopes: HashMap<String, Scope>,
}

impl Binding {
    pub(crate) fn read(object: &Object) -> Binding {
        let text = |map: &Map, name| map.text(name).unwrap_or_default().to_owned();
        let role = object.fields.map("roleRef");
        let subjects = object.fields.list("subjects").iter().filter_map(|subject| subject.as_map());
        Binding {
            namespace: object.namespace().to_owned(),
            name: object.name().to_owned(),
            role_kind: role.map(|role| text(role, "kind")).unwrap_or_default(),
            role_name: role.map(|role| text(role, "name")).unwrap_or_default(),
            subjects: subjects
                .map(|subject| Subject {
                    kind: text(subject, "kind"),
                    name: text(subject, "name"),
                    namespace: text(subject, "namespace"),
                })
                .collect(),
        }
    }
}

impl Scope {
    /// Where the grants of a subject are; nowhere for one that can mean nobody.
    fn grants(&mut self, binding: &Binding, subject: &Subject) -> Option<&mut Vec<Grant>> {
        match subject.kind.as_str() {
            "User" => Some(self.by_user.entry(subject.name.clone()).or_default()),
            "Group" => Some(self.by_group.entry(subject.name.clone()).or_default()),
            "ServiceAccount" => {
                let namespace = subject.namespace_in(binding);
                let user = format!("system:serviceaccount:{namespace}:{}", subject.name);
                (!namespace.is_empty()).then(|| self.by_user.entry(user).or_default())
            }
            _ => None,
        }
    }

    fn set(&mut self, binding: Binding) {
        self.remove(&binding.name);
        let binding = Arc::new(binding);
        for (at, subject) in binding.subjects.iter().enumerate() {
            if let Some(grants) = self.grants(&binding, subject) {
                grants.push(Grant { binding: Arc::clone(&binding), subject: at });
            }
        }
        self.bindings.insert(binding.name.clone(), binding);
    }

    fn remove(&mut self, name: &str) {
        let Some(binding) = self.bindings.remove(name) else { return };
        for subject in &binding.subjects {
            if let Some(grants) = self.grants(&binding, subject) {
                grants.retain(|grant| !Arc::ptr_eq(&grant.binding, &binding));
            }
        }
        self.by_user.retain(|_, grants| !grants.is_empty());
        self.by_group.retain(|_, grants| !grants.is_empty());
    }
}

impl Index {
    pub(crate) fn set_role(&mut self, namespace: &str, name: &str, rules: Vec<Rule>) {
        self.roles.entry(namespace.to_owned()).or_default().insert(name.to_owned(), rules);
    }

    pub(crate) fn remove_role(&mut self, namespace: &str, name: &str) {
        if let Some(roles) = self.roles.get_mut(namespace) {
            roles.remove(name);
            if roles.is_empty() {
                self.roles.remove(namespace);
            }
        }
    }

    /// Forgets all roles, of the cluster or of namespaces.
    pub(crate) fn forget_roles(&mut self, of_cluster: bool) {
        self.roles.retain(|namespace, _| namespace.is_empty() != of_cluster);
    }

    pub(crate) fn set_binding(&mut self, binding: Binding) {
        self.scopes.entry(binding.namespace.clone()).or_default().set(binding);
    }

    pub(crate) fn remove_binding(&mut self, namespace: &str, name: &str) {
        if let Some(scope) = self.scopes.get_mut(namespace) {
            scope.remove(name);
            if scope.bindings.is_empty() {
                self.scopes.remove(namespace);
            }
        }
    }

    /// Forgets all bindings, of the cluster or of namespaces.
    pub(crate) fn forget_bindings(&mut self, of_cluster: bool) {
        self.scopes.retain(|namespace, _| namespace.is_empty() != of_cluster);
    }

    /// The rules that a binding gives.
    ///
    /// # Errors
    /// In upstream's words, when there is no such role.
    fn rules(&self, binding: &Binding) -> Result<&[Rule], String> {
        let namespace = match binding.role_kind.as_str() {
            "ClusterRole" => "",
            "Role" => &binding.namespace,
            kind => return Err(format!("unsupported role reference kind: {}", quote(kind))),
        };
        let rules = self.roles.get(namespace).and_then(|roles| roles.get(&binding.role_name));
        rules.map(Vec::as_slice).ok_or_else(|| {
            let kind = binding.role_kind.to_lowercase();
            format!("{kind}.rbac.authorization.k8s.io {} not found", quote(&binding.role_name))
        })
    }

    /// Shows what is bound to a user, for the cluster first and then in the namespace, until told to stop.
    pub(crate) fn visit<'i>(
        &'i self,
        user: &User,
        namespace: &str,
        mut see: impl FnMut(&'i Grant, Result<&'i [Rule], String>) -> ControlFlow<()>,
    ) {
        let scopes = ["", namespace].into_iter().take(if namespace.is_empty() { 1 } else { 2 });
        for scope in scopes.filter_map(|namespace| self.scopes.get(namespace)) {
            let by_group = user.groups.iter().flat_map(|group| {
                let grants = scope.by_group.get(group).into_iter().flatten();
                grants.filter(move |grant| is_bound(user, group, &grant.binding))
            });
            let mut seen: Vec<*const Binding> = Vec::new();
            for grant in scope.by_user.get(&user.name).into_iter().flatten().chain(by_group) {
                let binding = Arc::as_ptr(&grant.binding);
                if seen.contains(&binding) {
                    continue;
                }
                seen.push(binding);
                if see(grant, self.rules(&grant.binding)).is_break() {
                    return;
                }
            }
        }
    }
}

impl Subject {
    fn namespace_in<'s>(&'s self, binding: &'s Binding) -> &'s str {
        if self.namespace.is_empty() { &binding.namespace } else { &self.namespace }
    }
}

/// As upstream names it in reasons: `ClusterRoleBinding "a" of ClusterRole "b" to User "c"`.
impl fmt::Display for Grant {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (binding, subject) = (&*self.binding, &self.binding.subjects[self.subject]);
        let (kind, name) = match binding.namespace.is_empty() {
            true => ("ClusterRoleBinding", quote(&binding.name)),
            false => ("RoleBinding", quote(&format!("{}/{}", binding.name, binding.namespace))),
        };
        let whom = match subject.kind.as_str() {
            "ServiceAccount" => quote(&format!("{}/{}", subject.name, subject.namespace_in(binding))),
            _ => quote(&subject.name),
        };
        let Binding { role_kind, role_name, .. } = binding;
        write!(to, "{kind} {name} of {role_kind} {} to {} {whom}", quote(role_name), subject.kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_is_forgotten_with_its_last_role_and_binding() {
        let mut index = Index::default();
        for name in ["a", "b"] {
            index.set_role("team", name, Vec::new());
            let [namespace, name, role_kind, role_name] = ["team", name, "Role", name].map(str::to_owned);
            index.set_binding(Binding { namespace, name, role_kind, role_name, subjects: Vec::new() });
        }
        for (name, namespaces) in [("a", 1), ("b", 0)] {
            index.remove_role("team", name);
            index.remove_binding("team", name);
            assert_eq!((index.roles.len(), index.scopes.len()), (namespaces, namespaces));
        }
    }
}
