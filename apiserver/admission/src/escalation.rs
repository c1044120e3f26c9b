//! Nobody gives what they do not have: who writes a role must hold its rules, who binds one must hold the role's.
//!
//! Or be allowed to `escalate` the role, or to `bind` it. [`Escalation`] has the shape of an admission plugin and must stand
//! last among those that change objects: it judges what the others have made, before validation, as upstream does.
//! Source: k8s.io/kubernetes `pkg/registry/rbac/{escalation_check.go,validation/rule.go}`,
//! `pkg/registry/rbac/*/policybased/storage.go`.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::status::Status;
use fairlead_api::text::quote;
use fairlead_api::user::{MASTERS, User};

use super::{Operation, Plugin, Review};
use crate::authz::rbac::{CLUSTER_ROLE_BINDINGS, CLUSTER_ROLES, GROUP, ROLE_BINDINGS, ROLES};
use crate::authz::{Attributes, Authorizer, Decision, Rule, compacted, missing, quoted};
use crate::objects::Objects;

/// Judges writes to roles and bindings.
#[derive(Debug)]
pub struct Escalation {
    /// Who tells about `escalate` and `bind`, and what a user holds.
    pub authorizer: Arc<dyn Authorizer>,
    /// Where the roles are that bindings name.
    pub objects: Arc<dyn Objects>,
}

#[async_trait]
impl Plugin for Escalation {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        let resource = GroupResource { group: review.resource_group.clone(), resource: review.resource.clone() };
        let is_write = matches!(review.operation, Operation::Create | Operation::Update);
        let Some(object) = review.object.as_ref().filter(|_| is_write && review.is_of(GROUP, &resource.resource))
        else {
            return Ok(());
        };
        let is_kept = review.old.as_ref().is_some_and(|old| is_same_but_for_collection(object, old));
        if review.user.is_in(MASTERS) || is_kept {
            return Ok(());
        }
        let refused = |why: String| Status::forbidden(&resource, object.name(), &why);
        match &resource {
            role if *role == ROLES || *role == CLUSTER_ROLES => {
                self.judge_role(review, role, object).await.map_err(refused)
            }
            binding if *binding == ROLE_BINDINGS || *binding == CLUSTER_ROLE_BINDINGS => {
                let rules = self.bound_rules(review, object).await?;
                self.holds(&review.user, &review.namespace, &rules).await.map_err(refused)
            }
            _ => Ok(()),
        }
    }
}

/// Whether a change is only what the garbage collector must be able to do.
pub(crate) fn is_same_but_for_collection(new: &Object, old: &Object) -> bool {
    let bare = |object: &Object| {
        let mut object = object.clone();
        object.metadata_mut().retain(|name, _| !matches!(name, "ownerReferences" | "finalizers" | "managedFields"));
        object
    };
    bare(new) == bare(old)
}

fn gathers(role: &Object) -> bool {
    role.fields.map("aggregationRule").is_some_and(|rule| !rule.list("clusterRoleSelectors").is_empty())
}

impl Escalation {
    async fn may(&self, attributes: &Attributes) -> bool {
        matches!(self.authorizer.authorize(attributes).await, Decision::Allow(_))
    }

    /// Whether the user may write this role; if not, why.
    async fn judge_role(&self, review: &Review, resource: &GroupResource, role: &Object) -> Result<(), String> {
        // A creation is asked for without a name.
        let name = if review.operation == Operation::Create { "" } else { &review.name };
        let escalate = Attributes::of_object(&review.user, "escalate", resource, "").named(&review.namespace, name);
        if self.may(&escalate).await {
            return Ok(());
        }
        self.holds(&review.user, &review.namespace, &Rule::read_all(&role.fields)).await?;
        // What a role gathers is not known yet: it may be everything.
        if gathers(role) || review.old.as_ref().is_some_and(|old| gathers(old)) {
            let all = [Rule::parse("* * *"), Rule::parse("* *")];
            let held = self.holds(&review.user, "", &all).await;
            held.map_err(|_| "must have cluster-admin privileges to use the aggregationRule".to_owned())?;
        }
        Ok(())
    }

    /// The rules that the user must hold to make this binding: none if it may `bind` the role.
    async fn bound_rules(&self, review: &Review, binding: &Object) -> Result<Vec<Rule>, Status> {
        let role = binding.fields.map("roleRef");
        let text = |name| role.and_then(|role| role.text(name)).unwrap_or_default();
        let (resource, role_namespace) = match text("kind") {
            "Role" => (ROLES, review.namespace.as_str()),
            "ClusterRole" => (CLUSTER_ROLES, ""),
            // Validation refuses it, with better words.
            _ => return Ok(Vec::new()),
        };
        let name = text("name");
        let bind = Attributes::of_object(&review.user, "bind", &resource, "").named(&review.namespace, name);
        if self.may(&bind).await {
            return Ok(Vec::new());
        }
        let role = self.objects.get_live(&resource, role_namespace, name).await?;
        Ok(Rule::read_all(&role.ok_or_else(|| Status::not_found(&resource, name))?.fields))
    }

    /// Whether the user has all these rules already; if not, which are missing.
    async fn holds(&self, user: &User, namespace: &str, rules: &[Rule]) -> Result<(), String> {
        let held = self.authorizer.held(user, namespace).await;
        let missing = missing(&held.rules, rules);
        if missing.is_empty() {
            return Ok(());
        }
        let mut lines: Vec<_> = compacted(missing).iter().map(ToString::to_string).collect();
        lines.sort_unstable();
        lines.dedup();
        let mut why = format!(
            "user {} (groups={}) is attempting to grant RBAC permissions not currently held:\n{}",
            quote(&user.name),
            quoted(&user.groups),
            lines.join("\n")
        );
        if !held.errors.is_empty() {
            why.push_str(&format!("; resolution errors: [{}]", held.errors.join(" ")));
        }
        Err(why)
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::object::Map;

    use super::*;
    use crate::authz::rbac;
    use crate::objects::memory::Memory;
    use crate::objects::testing::object;

    const POLICY: &str = r#"
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: reader},
 rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: admin},
 rules: [{apiGroups: ["*"], resources: ["*"], verbs: [get]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: giver},
 rules: [{apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles], verbs: [bind], resourceNames: [admin]},
         {apiGroups: [rbac.authorization.k8s.io], resources: [roles], verbs: [escalate]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: joe},
 roleRef: {kind: ClusterRole, name: reader}, subjects: [{kind: User, name: joe}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: ann},
 roleRef: {kind: ClusterRole, name: giver}, subjects: [{kind: User, name: ann}]}
"#;

    fn review(user: &str, yaml: &str, old: Option<&str>) -> Review {
        let object = object(yaml);
        let kind = object.kind.clone();
        Review {
            operation: if old.is_some() { Operation::Update } else { Operation::Create },
            resource: format!("{}s", kind.kind.to_lowercase()).into(),
            resource_group: kind.group.clone(),
            resource_version: kind.version.clone(),
            kind,
            subresource: "".into(),
            namespace: object.namespace().to_owned(),
            name: object.name().to_owned(),
            object: Some(object),
            old: old.map(|yaml| Arc::new(crate::objects::testing::object(yaml))),
            options: Map::new(),
            dry_run: false,
            user: Arc::new(User { name: user.into(), groups: vec!["a".into(), "b".into()], ..User::default() }),
            warnings: Vec::new(),
            annotations: Vec::new(),
            rounds: crate::Rounds::default(),
            waited: std::time::Duration::ZERO,
            was_idle: false,
        }
    }

    async fn said(mut review: Review) -> String {
        let objects = Memory::default();
        let authorizer = rbac::testing::following(&objects, POLICY).await;
        let escalation = Escalation { authorizer, objects: Arc::new(objects) };
        escalation.admit(&mut review).await.err().map(|status| status.message).unwrap_or_default()
    }

    const HEAD: &str = "apiVersion: rbac.authorization.k8s.io/v1, kind";

    #[tokio::test]
    async fn a_role_gives_only_what_its_writer_holds() {
        let role = |kind: &str, rest: &str| format!("{{{HEAD}: {kind}, metadata: {{name: x, namespace: ns}}, {rest}}}");
        let more = "rules: [{apiGroups: [''], resources: [pods, secrets], verbs: [get, list]}]";
        for (user, yaml, expected) in [
            ("joe", role("Role", "rules: [{apiGroups: [''], resources: [pods], verbs: [get]}]"), ""),
            (
                "joe",
                role("Role", more),
                concat!(
                    r#"roles.rbac.authorization.k8s.io "x" is forbidden: user "joe" (groups=["a" "b"]) is attempting to grant "#,
                    "RBAC permissions not currently held:\n",
                    r#"{APIGroups:[""], Resources:["pods"], Verbs:["list"]}"#,
                    "\n",
                    r#"{APIGroups:[""], Resources:["secrets"], Verbs:["get" "list"]}"#,
                ),
            ),
            ("ann", role("Role", more), ""),
            (
                "joe",
                role("ClusterRole", "aggregationRule: {clusterRoleSelectors: [{matchLabels: {a: b}}]}"),
                r#"clusterroles.rbac.authorization.k8s.io "x" is forbidden: must have cluster-admin privileges to use the aggregationRule"#,
            ),
        ] {
            assert_eq!(said(review(user, &yaml, None)).await, expected, "{user} {yaml}");
        }
    }

    #[tokio::test]
    async fn a_binding_needs_the_roles_rules_or_bind() {
        let binding = |role: &str| {
            format!(
                "{{{HEAD}: ClusterRoleBinding, metadata: {{name: x}}, roleRef: {{kind: ClusterRole, name: {role}}}}}"
            )
        };
        for (user, role, expected) in [
            ("joe", "reader", ""),
            (
                "joe",
                "admin",
                concat!(
                    r#"clusterrolebindings.rbac.authorization.k8s.io "x" is forbidden: user "joe" (groups=["a" "b"]) is "#,
                    "attempting to grant RBAC permissions not currently held:\n",
                    r#"{APIGroups:["*"], Resources:["*"], Verbs:["get"]}"#,
                ),
            ),
            ("ann", "admin", ""),
            ("joe", "none", r#"clusterroles.rbac.authorization.k8s.io "none" not found"#),
        ] {
            assert_eq!(said(review(user, &binding(role), None)).await, expected, "{user} {role}");
        }
    }

    #[tokio::test]
    async fn the_garbage_collector_and_masters_are_not_held_up() {
        let role = |more: &str| {
            format!(
                "{{{HEAD}: Role, metadata: {{name: x, namespace: ns{more}}}, rules: [{{apiGroups: [c], resources: [a], verbs: [b]}}]}}"
            )
        };
        let (old, without) = (role(", finalizers: [a/b]"), role(""));
        assert_eq!(said(review("joe", &without, Some(&old))).await, "");
        assert!(said(review("joe", &without, None)).await.contains("attempting to grant"));
        let mut by_master = review("root", &without, None);
        by_master.user = Arc::new(User { groups: vec![MASTERS.into()], ..User::default() });
        assert_eq!(said(by_master).await, "");
    }
}
