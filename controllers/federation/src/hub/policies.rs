//! Keeps the parsed policies, finds the objects that a change of one concerns, and writes their status.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_client::cache::{Key, Lister};
use fairlead_client::controller::{Next, Writer};
use fairlead_client::events::Severity;
use fairlead_client::rest::Resource;
use fairlead_client::typed::{Delta, Index, resource};
use fairlead_federation_api::{Condition, ObjectId, Placed, encode};
use fairlead_typed::ResourceKind;

use super::{Hub, Outcome, Task};
use crate::kinds::{Conditions, Placement, status};
use crate::policy::Policy;

/// Lets the problems of many objects cost one write of a policy's status.
const STATUS_DELAY: Duration = Duration::from_millis(200);
const BY_BLAMED: Index<Placement> = Index::new("blamed", |placement| {
    let placed: Placed = status(placement);
    placed.problems.iter().flat_map(|it| &it.policies).map(|it| format!("{}/{it}", placed.object.namespace)).collect()
});

/// By namespace, which is empty for cluster-scoped ones, and by `KIND/NAME`.
pub(super) type Policies = BTreeMap<String, BTreeMap<String, (Resource, Arc<Policy>)>>;

/// If the policy `key` differs from the cache, takes all of its kind and namespace from there. Returns the old and the new state of
/// each one that has changed.
///
/// A relist reports its deletions first. Applied one by one, they would leave an object without the policy that has replaced its
/// old one, and a worker would withdraw it from the members.
fn refresh(policies: &mut Policies, resource: &Resource, cache: &Lister, key: &Key) -> Vec<Arc<Policy>> {
    let (namespace, title) = (key.namespace(), |name: &str| format!("{}/{name}", resource.kind));
    let known = policies.get(namespace).and_then(|within| within.get(&title(key.name())));
    if known.map(|(_, policy)| policy.version.clone()) == cache.get(key).map(|object| Policy::version_of(&object)) {
        return Vec::new();
    }
    let (within, mut changed) = (policies.entry(namespace.into()).or_default(), Vec::new());
    let mut old: BTreeMap<_, _> = within.extract_if(.., |_, (of, _)| *of == *resource).collect();
    for object in if namespace.is_empty() { cache.list() } else { cache.within(namespace) } {
        let policy = match old.remove(&title(object.name())).map(|(_, policy)| policy) {
            Some(same) if same.version == Policy::version_of(&object) => same,
            earlier => {
                let new = Arc::new(Policy::of(&object));
                changed.extend(earlier.into_iter().chain([Arc::clone(&new)]));
                new
            }
        };
        within.insert(title(object.name()), (resource.clone(), policy));
    }
    changed.extend(old.into_values().map(|(_, policy)| policy));
    if within.is_empty() {
        policies.remove(namespace);
    }
    changed
}

impl Hub {
    pub(super) fn policies_of(&self, object: &Object) -> Vec<Arc<Policy>> {
        let policies = self.policies.lock();
        let all = policies.get(object.namespace()).into_iter().flatten().map(|(_, (_, policy))| policy);
        all.filter(|policy| policy.selects(object)).cloned().collect()
    }

    pub(super) fn placement_policy(&self, namespace: &str, name: &str) -> Option<Arc<Policy>> {
        let title = format!("{}PlacementPolicy/{name}", if namespace.is_empty() { "Cluster" } else { "" });
        self.policies.lock().get(namespace)?.get(&title).map(|(_, policy)| Arc::clone(policy))
    }

    pub(super) fn policy_changed<K: ResourceKind>(&self, delta: &Delta<K>) {
        let (object, cache) = (delta.object(), self.context.untyped_informer(&resource::<K>()).lister());
        let changed = refresh(&mut self.policies.lock(), &resource::<K>(), &cache, &delta.key());
        changed.iter().for_each(|policy| self.enqueue_selected(object.namespace(), policy));
        self.queue.add(Task::Policy(object.namespace().into(), format!("{}/{}", K::KIND, object.name())));
    }

    fn enqueue_selected(&self, namespace: &str, policy: &Policy) {
        for resources in &policy.resources {
            let Some(source) = self.source(resources.group(), &resources.kind) else { continue };
            let objects = match &resources.name {
                Some(name) => Vec::from_iter(source.informer.lister().get(&Key::new(namespace, name))),
                None if namespace.is_empty() => source.informer.lister().list(),
                None => source.informer.lister().within(namespace),
            };
            objects
                .iter()
                .filter(|it| resources.selects(it))
                .for_each(|it| self.queue.add(Task::Object(ObjectId::of(it))));
        }
    }

    /// Checks the policies that name a kind again, or all. That also starts the informers of their kinds.
    pub(super) fn enqueue_policies(&self, kind: Option<&str>) {
        for (namespace, policies) in self.policies.lock().iter() {
            for (title, (_, policy)) in policies {
                if kind.is_none_or(|kind| policy.resources.iter().any(|it| it.kind == kind)) {
                    self.queue.add(Task::Policy(namespace.clone(), title.clone()));
                }
            }
        }
    }

    pub(super) fn placement_changed(&self, delta: &Delta<Placement>) {
        let changes = match delta {
            Delta::Added(new) => vec![(new, 1)],
            Delta::Updated { old, new } => vec![(old, -1), (new, 1)],
            Delta::Deleted(old) => vec![(old, -1)],
        };
        for (placement, change) in changes {
            let placed: Placed = status(placement);
            let progress = if placed.ready { "Ready" } else { "Progressing" };
            let state = placed.problems.first().map_or(progress, |problem| &problem.reason);
            self.metrics.objects.with_label_values(&[state]).add(change);
            for title in placed.problems.iter().flat_map(|problem| &problem.policies) {
                self.queue.add_after(Task::Policy(placed.object.namespace.clone(), title.clone()), STATUS_DELAY);
            }
            if !matches!(delta, Delta::Updated { .. }) {
                self.queue.add(Task::Object(placed.object));
            }
        }
    }

    fn own_problem(&self, namespace: &str, policy: &Policy) -> Option<(&'static str, String)> {
        let mut problem = policy.invalid_selector().map(|error| ("InvalidSelector", error.clone()));
        for resources in &policy.resources {
            let (group, kind) = (resources.group(), &resources.kind);
            problem = problem.or(match self.source(group, kind) {
                None => Some(("UnknownKind", format!("the hub has no kind {kind} in the API group {group:?}"))),
                Some(source) if source.served.namespaced == namespace.is_empty() => {
                    let scope = if namespace.is_empty() { "namespaced" } else { "cluster-scoped" };
                    Some(("WrongScope", format!("{kind} is {scope}, and needs a {scope} policy")))
                }
                Some(_) => None,
            });
        }
        let has_cluster = self.fleet().joined().any(|(name, member)| policy.clusters.selects(name, &member.labels));
        problem.or_else(|| (!has_cluster && !policy.is_override).then(|| ("NoCluster", "it matches no cluster".into())))
    }

    pub(super) async fn sync_policy(&self, namespace: &str, title: &str, writer: &Writer) -> Outcome {
        let known = self.policies.lock().get(namespace).and_then(|within| within.get(title).cloned());
        let Some((resource, policy)) = known else { return Ok(Next::Done) };
        let object = self.context.untyped_informer(&resource).lister().get(&Key::new(namespace, &policy.name));
        let Some(object) = object else { return Ok(Next::Done) };
        let own = self.own_problem(namespace, &policy);
        let of_object = || {
            let placed: Placed = status(self.placements.indexed(&BY_BLAMED, &format!("{namespace}/{title}")).first()?);
            let problem = placed.problems.iter().find(|it| it.policies.iter().any(|blamed| blamed == title))?;
            Some((problem.reason.clone(), format!("{}: {}", placed.object, problem.message)))
        };
        let problem = own.clone().map(|(reason, message)| (reason.to_owned(), message)).or_else(of_object);
        let (reason, message) = problem.as_ref().map_or(("Valid", ""), |(reason, message)| (reason, message));
        let old: Conditions = status(&object);
        let new = Conditions {
            conditions: vec![Condition::new(&old.conditions, "Ready", problem.is_none(), reason, message)],
        };
        if new != old {
            let mut object = Object::clone(&object);
            object.fields.insert("status", encode(&new));
            writer.client().api(&resource).subresource("status").update(&object).await?;
            if let Some((reason, message)) = own {
                self.recorder.record(&object, Severity::Warning, reason, message);
            }
        }
        Ok(Next::Done)
    }
}

#[cfg(test)]
mod tests {
    use fairlead_client::cache::{Informer, InformerOptions};
    use fairlead_client::fake::Server;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::kinds::{PlacementPolicy, named};

    #[tokio::test(start_paused = true)]
    async fn policy_that_was_replaced_during_a_lost_watch_gives_way_in_one_step() {
        let (kind, mut policies) = (resource::<PlacementPolicy>(), Policies::new());
        let server = Server::new([kind.clone()]);
        let create = |name| drop(server.put(Object::clone(&named::<PlacementPolicy>("x", name))));
        ["kept", "old"].into_iter().for_each(create);
        let informer = Informer::new(server.client(1).api(&kind), InformerOptions::default());
        let (running, mut changes) = (informer.clone(), informer.every_change());
        let _task = fairlead_task::spawn(async move { running.run(CancellationToken::new()).await });
        let mut handle_next = async || {
            let key = Key::of(changes.next().await.unwrap().object());
            let changed = refresh(&mut policies, &kind, &informer.lister(), &key);
            let names = |all: Vec<&Arc<Policy>>| Vec::from_iter(all.iter().map(|it| it.name.as_str())).join(" ");
            [names(changed.iter().collect()), names(policies["x"].values().map(|(_, it)| it).collect())]
        };
        assert_eq!(handle_next().await, ["kept old", "kept old"]);
        assert_eq!(handle_next().await, ["", "kept old"]);

        server.set_reachable(false);
        create("new");
        server.delete(&kind, &Key::new("x", "old"));
        server.compact();
        server.set_reachable(true);
        assert_eq!(handle_next().await, ["new old", "kept new"]);
        assert_eq!(handle_next().await, ["", "kept new"]);
    }
}
