//! Keeps a binding from granting a role of the member that the hub has not checked. The agent itself may bind any.

use fairlead_api::object::Object;
use fairlead_client::rest::{Error, found};
use fairlead_client::typed::resource;
use fairlead_typed::metadata;
use fairlead_typed::rbac_v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding, Subject};

use super::Agent;
use crate::kinds::{SOURCE_UID, WorkSpec, as_kind, edit_as};
use crate::plan::roles;

fn subjects(binding: &Object) -> impl Iterator<Item = &Subject> {
    let subjects = as_kind(binding).map(RoleBinding::subjects).or(as_kind(binding).map(ClusterRoleBinding::subjects));
    subjects.into_iter().flatten()
}

impl Agent {
    /// Removes the subjects that must not get the member's role, and returns why if there were any.
    pub(super) async fn limit_subjects(
        &self,
        spec: &WorkSpec,
        wanted: &mut Object,
        live: Option<&Object>,
    ) -> Result<Option<String>, Error> {
        let (Some(checked), Some(id)) = (&spec.role, roles::bound_by(wanted)) else { return Ok(None) };
        let resource = if id.namespace.is_empty() { resource::<ClusterRole>() } else { resource::<Role>() };
        let role = found(self.client().api(&resource).within(&id.namespace).get(&id.name).await)?;
        let is_copy = role.as_ref().is_some_and(|it| metadata(it).annotations().get(SOURCE_UID) == Some(&checked.uid));
        // The copy of a ClusterRole may aggregate further rules. Unlike a Role's, no tenant can make it differ from the hub's.
        if (is_copy && id.namespace.is_empty()) || role.as_ref().is_some_and(|role| roles::is_within(role, checked)) {
            return Ok(None);
        }
        // A change of the Role and that of this Work arrive in any order, which must not interrupt those who have it.
        let has_it = |subject: &&Subject| is_copy && live.is_some_and(|live| subjects(live).any(|it| it == *subject));
        let allowed: Vec<Subject> = subjects(wanted).filter(has_it).cloned().collect();
        if allowed.len() == subjects(wanted).count() {
            return Ok(None);
        }
        edit_as(wanted, |binding: &mut RoleBinding| binding.set_subjects(allowed.clone()));
        edit_as(wanted, |binding: &mut ClusterRoleBinding| binding.set_subjects(allowed));
        Ok(Some(match role {
            Some(_) => format!("its {id} grants more than the hub's, so the binding's subjects do not get it"),
            None => format!("it has no {id}; select that with a policy too"),
        }))
    }

    pub(super) fn enqueue_bindings(&self, role: &str) {
        let orders = self.orders.lock();
        let bindings = orders.iter().filter(|(_, order)| order.spec.role.as_ref().is_some_and(|it| it.work == role));
        bindings.for_each(|(name, _)| self.to_apply.add(name.clone()));
    }
}
