//! Role-based access control: what roles bound to a user allow.
//!
//! [`Rbac`] follows roles and bindings and answers out of an index: a decision asks no store, and costs as much as the user has
//! bindings. Before the first state of all four resources is known, nobody is allowed anything; [`Rbac::ready`] waits for it.
//! Does not: merge aggregated roles (a controller's work), or judge writes to roles (see [`super::escalation`]).
//! Source: k8s.io/kubernetes `plugin/pkg/auth/authorizer/rbac/rbac.go`, `pkg/registry/rbac/validation/rule.go`.

mod index;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use fairlead_api::field;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::user::User;
use fairlead_sync::RwLock;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::index::{Binding, Index};
use super::{Attributes, Authorizer, Decision, Held, Rule, Target};
use crate::objects::{Change, Objects};

/// The API group of roles and bindings.
pub const GROUP: &str = "rbac.authorization.k8s.io";
/// Roles of a namespace.
pub const ROLES: GroupResource = GroupResource::of(GROUP, "roles");
/// Roles of the cluster.
pub const CLUSTER_ROLES: GroupResource = GroupResource::of(GROUP, "clusterroles");
/// Bindings in a namespace.
pub const ROLE_BINDINGS: GroupResource = GroupResource::of(GROUP, "rolebindings");
/// Bindings for the cluster.
pub const CLUSTER_ROLE_BINDINGS: GroupResource = GroupResource::of(GROUP, "clusterrolebindings");

/// What is followed: the resource, whether it holds roles (or bindings), and whether they are the cluster's.
const FOLLOWED: [(GroupResource, bool, bool); 4] = [
    (CLUSTER_ROLES, true, true),
    (CLUSTER_ROLE_BINDINGS, false, true),
    (ROLES, true, false),
    (ROLE_BINDINGS, false, false),
];

/// Decides by roles.
#[derive(Debug)]
pub struct Rbac {
    index: RwLock<Index>,
    /// Which of `FOLLOWED` have been heard of.
    heard: watch::Sender<[bool; 4]>,
    changes: Arc<AtomicU64>,
}

impl Default for Rbac {
    fn default() -> Rbac {
        Rbac { index: RwLock::default(), heard: watch::Sender::new([false; 4]), changes: Arc::default() }
    }
}

impl Rbac {
    /// Keeps up with the objects until `shutdown`. Must run for decisions to be anything but no.
    ///
    /// Each call lists them anew, and [`Rbac::ready`] then waits for those lists.
    pub async fn follow(&self, objects: &dyn Objects, shutdown: &CancellationToken) {
        self.heard.send_replace([false; 4]);
        let mut followers = FOLLOWED.each_ref().map(|(resource, ..)| objects.follow(resource));
        loop {
            let [cluster_roles, cluster_role_bindings, roles, role_bindings] = &mut followers;
            let (at, change) = tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                change = cluster_roles.next() => (0, change),
                change = cluster_role_bindings.next() => (1, change),
                change = roles.next() => (2, change),
                change = role_bindings.next() => (3, change),
            };
            self.learn(at, change);
            self.changes.fetch_add(1, Ordering::Release);
            self.heard.send_if_modified(|heard| !std::mem::replace(&mut heard[at], true));
        }
    }

    /// Waits until all roles and bindings have been heard of.
    pub async fn ready(&self) {
        // The sender is ours, so that the wait cannot fail.
        drop(self.heard.subscribe().wait_for(|heard| heard.iter().all(|each| *each)).await);
    }

    fn learn(&self, at: usize, change: Change) {
        let (_, are_roles, of_cluster) = FOLLOWED[at];
        let mut index = self.index.write();
        let set = |index: &mut Index, object: &Object| match are_roles {
            true => index.set_role(object.namespace(), object.name(), Rule::read_all(&object.fields)),
            false => index.set_binding(Binding::read(object)),
        };
        match change {
            Change::All(objects) => {
                match are_roles {
                    true => index.forget_roles(of_cluster),
                    false => index.forget_bindings(of_cluster),
                }
                objects.iter().for_each(|object| set(&mut index, object));
            }
            Change::Set(object) => set(&mut index, &object),
            Change::Gone(object) if are_roles => index.remove_role(object.namespace(), object.name()),
            Change::Gone(object) => index.remove_binding(object.namespace(), object.name()),
        }
    }

    fn decide(&self, asked: &Attributes) -> Decision {
        let namespace = match &asked.target {
            Target::Resource(target) => target.namespace.as_str(),
            Target::Path(_) => "",
        };
        let (mut allowed, mut errors) = (None, Vec::new());
        let index = self.index.read();
        index.visit(&asked.user, namespace, |grant, rules| match rules {
            Ok(rules) if rules.iter().any(|rule| rule.allows(asked)) => {
                allowed = Some(format!("RBAC: allowed by {grant}"));
                ControlFlow::Break(())
            }
            Ok(_) => ControlFlow::Continue(()),
            Err(error) => {
                errors.push(error);
                ControlFlow::Continue(())
            }
        });
        match (allowed, errors.is_empty()) {
            (Some(reason), _) => Decision::Allow(reason),
            (None, true) => Decision::NoOpinion(String::new()),
            (None, false) => Decision::NoOpinion(format!("RBAC: {}", field::join(errors))),
        }
    }

    /// All rules that a user has in a namespace, and by which bindings none could be found.
    pub fn rules(&self, user: &User, namespace: &str) -> (Vec<Rule>, Vec<String>) {
        let (mut all, mut errors) = (Vec::new(), Vec::new());
        let index = self.index.read();
        index.visit(user, namespace, |_, rules| {
            match rules {
                Ok(rules) => all.extend_from_slice(rules),
                Err(error) => errors.push(error),
            }
            ControlFlow::Continue(())
        });
        (all, errors)
    }
}

#[async_trait]
impl Authorizer for Rbac {
    async fn authorize(&self, attributes: &Attributes) -> Decision {
        self.decide(attributes)
    }

    fn changes(&self) -> Option<Arc<AtomicU64>> {
        Some(Arc::clone(&self.changes))
    }

    async fn held(&self, user: &User, namespace: &str) -> Held {
        let (rules, errors) = self.rules(user, namespace);
        Held { rules, errors, is_incomplete: false }
    }
}

#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, reason = "test support")]
pub mod testing {
    //! A cluster's roles in YAML, followed.

    use std::sync::Arc;

    use super::*;
    use crate::objects::memory::Memory;
    use crate::objects::testing::create;

    /// An authorizer that has heard of these objects, and what it goes on following with.
    pub async fn following(objects: &Memory, yaml: &str) -> Arc<Rbac> {
        create(objects, yaml).await;
        let rbac = Arc::new(Rbac::default());
        let (followed, objects) = (Arc::clone(&rbac), objects.clone());
        fairlead_task::spawn(async move { followed.follow(&objects, &CancellationToken::new()).await });
        rbac.ready().await;
        rbac
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::objects::memory::Memory;
    use crate::objects::testing::object;

    const POLICY: &str = r#"
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: reader},
 rules: [{apiGroups: [""], resources: [pods], verbs: [get, list]}, {nonResourceURLs: [/x], verbs: [get]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: writer, namespace: a},
 rules: [{apiGroups: [""], resources: [pods], verbs: [create]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: readers},
 roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: reader},
 subjects: [{kind: Group, name: devs}, {kind: User, name: eve}, {kind: ServiceAccount, name: nowhere}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: readers, namespace: a},
 roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: reader},
 subjects: [{kind: ServiceAccount, name: bot}, {kind: ServiceAccount, name: bot, namespace: b}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: writers, namespace: a},
 roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: writer}, subjects: [{kind: User, name: joe}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: lost, namespace: b},
 roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: none}, subjects: [{kind: User, name: joe}]}
"#;

    fn asked(user: &str, group: &str, verb: &'static str, namespace: &str) -> Attributes {
        let user = User { name: user.into(), groups: vec![group.into()], ..User::default() };
        Attributes::of_object(&Arc::new(user), verb, &GroupResource::of("", "pods"), "").named(namespace, "")
    }

    #[tokio::test]
    async fn bindings_allow_with_upstreams_reasons() {
        let rbac = testing::following(&Memory::default(), POLICY).await;
        for (user, group, verb, namespace, expected) in [
            (
                "x",
                "devs",
                "list",
                "",
                r#"allowed by ClusterRoleBinding "readers" of ClusterRole "reader" to Group "devs""#,
            ),
            ("eve", "", "get", "z", r#"allowed by ClusterRoleBinding "readers" of ClusterRole "reader" to User "eve""#),
            (
                "system:serviceaccount:a:bot",
                "",
                "get",
                "a",
                r#"allowed by RoleBinding "readers/a" of ClusterRole "reader" to ServiceAccount "bot/a""#,
            ),
            (
                "system:serviceaccount:b:bot",
                "",
                "get",
                "a",
                r#"allowed by RoleBinding "readers/a" of ClusterRole "reader" to ServiceAccount "bot/b""#,
            ),
            ("joe", "", "create", "a", r#"allowed by RoleBinding "writers/a" of Role "writer" to User "joe""#),
        ] {
            let decision = rbac.authorize(&asked(user, group, verb, namespace)).await;
            assert_eq!(decision, Decision::Allow(format!("RBAC: {expected}")), "{user} {verb} {namespace}");
        }
        for (user, verb, namespace, expected) in [
            ("joe", "create", "", ""),
            ("joe", "delete", "a", ""),
            ("joe", "get", "b", r#"RBAC: clusterrole.rbac.authorization.k8s.io "none" not found"#),
            ("system:serviceaccount:a:bot", "get", "b", ""),
            ("system:serviceaccount::nowhere", "get", "b", ""),
        ] {
            let decision = rbac.authorize(&asked(user, "", verb, namespace)).await;
            assert_eq!(decision, Decision::NoOpinion(expected.into()), "{user} {verb} {namespace}");
        }
    }

    #[tokio::test]
    async fn a_binding_for_everyone_gives_a_federations_member_nothing() {
        for (group, member_may) in
            [("system:authenticated", false), ("system:serviceaccounts", false), ("chosen", true)]
        {
            let rbac = testing::following(&Memory::default(), &POLICY.replace("devs", &format!("'{group}'"))).await;
            for (namespace, expected) in [("fairlead-member-east", member_may), ("east", true)] {
                let request = asked(&format!("system:serviceaccount:{namespace}:agent"), group, "list", "");
                assert_eq!(
                    matches!(rbac.authorize(&request).await, Decision::Allow(_)),
                    expected,
                    "{group} {namespace}"
                );
            }
        }
    }

    #[tokio::test]
    async fn what_is_held_is_listed_once_a_binding() {
        let rbac = testing::following(&Memory::default(), POLICY).await;
        let user = User { name: "eve".into(), groups: vec!["devs".into()], ..User::default() };
        let held = rbac.held(&user, "a").await;
        assert_eq!((held.rules.len(), held.errors.len()), (2, 0));
        let user = User { name: "joe".into(), ..User::default() };
        assert_eq!(rbac.held(&user, "b").await.errors, [r#"clusterrole.rbac.authorization.k8s.io "none" not found"#]);
    }

    #[tokio::test]
    async fn changes_count_as_they_are_heard() {
        let objects = Memory::default();
        let rbac = testing::following(&objects, POLICY).await;
        let may = async || matches!(rbac.authorize(&asked("eve", "", "get", "")).await, Decision::Allow(_));
        assert!(may().await);
        objects.delete(&CLUSTER_ROLE_BINDINGS, "", "readers", "").await.unwrap();
        while may().await {
            tokio::task::yield_now().await;
        }
        let binding = "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: again}, \
                       roleRef: {kind: ClusterRole, name: reader}, subjects: [{kind: User, name: eve}]}";
        objects.create(&CLUSTER_ROLE_BINDINGS, object(binding)).await.unwrap();
        while !may().await {
            tokio::task::yield_now().await;
        }
        objects.delete(&CLUSTER_ROLES, "", "reader", "").await.unwrap();
        while may().await {
            tokio::task::yield_now().await;
        }
    }
}
