//! ResourceQuota: a namespace uses no more than its quotas allow.
//!
//! ```text
//! object ─▶ usage ─▶ quotas that count it ─▶ room in each? ─▶ charged in their status, at the revision that was read
//!                                              ▲                                       │ somebody else was faster
//!                                              ╰───────────────────────────────────────╯
//! ```
//! Promises: what is charged is charged before the object is stored, so that two writers never share the last place; a write
//! that then fails stays charged until the quota controller counts again, as upstream.
//! Does not: count what there is, or give back; that is the controller's.
//! Source: apiserver `pkg/admission/plugin/resourcequota/controller.go`.

pub(super) mod limited;
mod usage;

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Map, Object};
use fairlead_api::status::{Reason, Status};
use fairlead_kinds::check::resources::quantity;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::ResourceQuota as Quota;
use fairlead_typed::quota::{Amounts, scopes};
use tokio::sync::Semaphore;

use super::parts::map;
use super::{Operation, Plugin, Review};
use crate::objects::Objects;

const QUOTAS: GroupResource = GroupResource::of("", "resourcequotas");
/// Namespaces that are charged at the same time.
const TURNS: usize = 32;

/// Charges quotas.
#[derive(Debug)]
pub(super) struct ResourceQuota {
    objects: Arc<dyn Objects>,
    settings: limited::Settings,
    /// Writers here wait for each other, and need not fail first.
    turns: [Semaphore; TURNS],
}

fn amounts(quota: &Object, list: &str) -> Amounts {
    let list = map(map(&quota.fields, "status"), list);
    list.iter().filter_map(|(name, amount)| Some((name.to_owned(), quantity(amount)?))).collect()
}

fn shown(amounts: &Amounts, names: &BTreeSet<&String>) -> String {
    let shown =
        amounts.iter().filter(|(name, _)| names.contains(name)).map(|(name, amount)| format!("{name}={amount}"));
    shown.collect::<Vec<_>>().join(",")
}

/// Whether a quota counts an object.
fn counts(quota: &Object, resource: &GroupResource, object: &Object) -> bool {
    let hard = map(map(&quota.fields, "status"), "hard");
    hard.iter().any(|(name, _)| usage::concerns(resource, name))
        && scopes(Quota::from_ref(quota).spec()).all(|scope| usage::is_in(scope, resource, object))
}

/// What a write adds to a quota that counts its object.
fn added(review: &Review, object: &Object, quota: &Object) -> Amounts {
    let resource = review.group_resource();
    let mut added = usage::of(&resource, object);
    if let Some(old) =
        review.old.as_ref().filter(|old| review.operation == Operation::Update && counts(quota, &resource, old))
    {
        for (name, before) in usage::of(&resource, old) {
            if let Some(now) = added.get_mut(&name) {
                *now = now.minus(&before);
            }
        }
    }
    added.retain(|_, amount| amount.sign() > 0);
    added
}

impl ResourceQuota {
    pub(super) fn new(objects: Arc<dyn Objects>, settings: limited::Settings) -> ResourceQuota {
        ResourceQuota { objects, settings, turns: std::array::from_fn(|_| Semaphore::new(1)) }
    }

    fn turn(&self, namespace: &str) -> &Semaphore {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(namespace);
        &self.turns[usize::try_from(hash % TURNS as u64).unwrap_or_default()]
    }

    async fn charge(&self, review: &Review, object: &Object) -> Result<(), Status> {
        let resource = review.group_resource();
        let quotas = self.objects.list(&QUOTAS, &review.namespace).await?;
        if !self.settings.is_empty() {
            self.settings.check(review, object, &quotas)?;
        }
        let quotas = quotas.iter().filter(|quota| counts(quota, &resource, object));
        let mut names: Vec<String> = quotas.map(|quota| quota.name().to_owned()).collect();
        if names.is_empty() {
            return Ok(());
        }
        fairlead_apiserver_base::pacing::release();
        let _turn = self
            .turn(&review.namespace)
            .acquire()
            .await
            .map_err(|_| Status::internal("quota admission is shutting down"))?;
        // Each conflict is another writer's success. The request's deadline ends the loop.
        loop {
            let mut quotas = Vec::new();
            for name in &names {
                quotas.extend(self.objects.get_live(&QUOTAS, &review.namespace, name).await?);
            }
            let charged = charged(review, object, &quotas)?;
            names.clear();
            if review.dry_run {
                return Ok(());
            }
            for quota in charged {
                let name = quota.name().to_owned();
                match self.objects.update(&QUOTAS, "status", quota).await {
                    Err(status) if status.reason == Some(Reason::Conflict) => names.push(name),
                    Err(status) if status.reason != Some(Reason::NotFound) => return Err(status),
                    _ => {}
                }
            }
            if names.is_empty() {
                return Ok(());
            }
        }
    }
}

/// The quotas as they are with this write, where that makes a difference.
fn charged(review: &Review, object: &Object, quotas: &[Arc<Object>]) -> Result<Vec<Object>, Status> {
    let resource = review.group_resource();
    for quota in quotas {
        let (hard, used) = (amounts(quota, "hard"), amounts(quota, "used"));
        let names: Vec<&str> =
            hard.keys().map(String::as_str).filter(|name| usage::concerns(&resource, name)).collect();
        if let Some(why) = usage::missing(&resource, object, &names) {
            return Err(review.forbidden(&format!("failed quota: {}: {why}", quota.name())));
        }
        if names.iter().any(|name| !used.contains_key(*name)) {
            let why = format!("status unknown for quota: {}, resources: {}", quota.name(), names.join(","));
            return Err(review.forbidden(&why));
        }
    }
    let mut charged = Vec::new();
    for quota in quotas {
        let (hard, mut used) = (amounts(quota, "hard"), amounts(quota, "used"));
        let before = used.clone();
        let mut requested = added(review, object, quota);
        requested.retain(|name, _| hard.contains_key(name));
        for (name, amount) in &requested {
            used.entry(name.clone()).and_modify(|used| *used = used.plus(amount)).or_insert_with(|| amount.clone());
        }
        let exceeded: BTreeSet<&String> = requested.keys().filter(|name| used.get(*name) > hard.get(*name)).collect();
        if !exceeded.is_empty() && review.subresource != "status" {
            return Err(review.forbidden(&format!(
                "exceeded quota: {}, requested: {}, used: {}, limited: {}",
                quota.name(),
                shown(&requested, &exceeded),
                shown(&before, &exceeded),
                shown(&hard, &exceeded)
            )));
        }
        if !requested.is_empty() {
            let mut quota = Object::clone(quota);
            let used: Map = used.into_iter().map(|(name, amount)| (name, amount.to_string())).collect();
            quota.fields.map_entry("status").insert("used", used);
            charged.push(quota);
        }
    }
    Ok(charged)
}

#[async_trait]
impl Plugin for ResourceQuota {
    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let is_meant = !review.namespace.is_empty() && review.kind.kind != "Namespace" && usage::is_counted(review);
        match review.object.as_ref().filter(|_| is_meant) {
            Some(object) => self.charge(review, object).await,
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{json, objects, review, said};
    use super::*;

    fn quota(spec: &str, hard: &str, used: &str) -> String {
        format!(
            "{{apiVersion: v1, kind: ResourceQuota, metadata: {{name: q, namespace: a}}, spec: {{{spec}}}, status: {{hard: {{{hard}}}, used: {{{used}}}}}}}"
        )
    }

    fn pod(spec: &str) -> Review {
        review(&format!("{{apiVersion: v1, kind: Pod, metadata: {{name: p, namespace: a}}, spec: {{{spec}}}}}"), None)
    }

    const SMALL: &str = "containers: [{name: c, resources: {requests: {cpu: 500m}}}]";

    #[tokio::test]
    async fn usage_is_charged_until_there_is_no_room() {
        let memory = objects(&quota("", "pods: 3, requests.cpu: 1", "pods: 0, requests.cpu: 0")).await;
        let plugin = ResourceQuota::new(Arc::clone(&memory) as Arc<dyn Objects>, limited::Settings::default());
        for expected in [
            "",
            "",
            r#"pods "p" is forbidden: exceeded quota: q, requested: requests.cpu=500m, used: requests.cpu=1, limited: requests.cpu=1"#,
        ] {
            assert_eq!(said(&plugin, &mut pod(SMALL)).await, expected);
        }
        let mut dry = pod(SMALL);
        dry.dry_run = true;
        assert!(said(&plugin, &mut dry).await.contains("exceeded quota"));
        let quota = memory.get(&QUOTAS, "a", "q").await.unwrap().unwrap();
        assert_eq!(json(&quota, &["status", "used"]), r#"{"pods":"2","requests.cpu":"1"}"#);
    }

    #[tokio::test]
    async fn many_writers_never_share_the_last_place() {
        let memory = objects(&quota("", "count/configmaps: 5", "count/configmaps: 0")).await;
        let plugin =
            Arc::new(ResourceQuota::new(Arc::clone(&memory) as Arc<dyn Objects>, limited::Settings::default()));
        let write = || {
            let plugin = Arc::clone(&plugin);
            fairlead_task::spawn(async move {
                let map = "{apiVersion: v1, kind: ConfigMap, metadata: {name: m, namespace: a}}";
                said(&*plugin, &mut review(map, None)).await.is_empty()
            })
        };
        let writes: Vec<_> = (0..20).map(|_| write()).collect();
        let mut done = 0;
        for write in writes {
            done += usize::from(write.await.unwrap());
        }
        assert_eq!(done, 5);
    }

    #[tokio::test]
    async fn quotas_say_what_they_need() {
        for (hard, used, spec, expected) in [
            (
                "limits.cpu: 1, requests.memory: 1Gi",
                "limits.cpu: 0, requests.memory: 0",
                SMALL,
                "failed quota: q: must specify limits.cpu for: c; requests.memory for: c",
            ),
            ("pods: 1", "", SMALL, "status unknown for quota: q, resources: pods"),
            ("services: 0", "services: 0", SMALL, ""),
            ("pods: 0", "pods: 0", SMALL, "exceeded quota: q, requested: pods=1, used: pods=0, limited: pods=0"),
        ] {
            let plugin = ResourceQuota::new(objects(&quota("", hard, used)).await, limited::Settings::default());
            let said = said(&plugin, &mut pod(spec)).await;
            assert_eq!(said.strip_prefix(r#"pods "p" is forbidden: "#).unwrap_or_default(), expected, "{hard}");
        }
    }

    #[tokio::test]
    async fn scopes_choose_pods() {
        const HIGH: &str =
            "scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [high]}]}";
        for (scope, spec, is_refused) in [
            ("scopes: [BestEffort]", SMALL, false),
            ("scopes: [NotBestEffort]", SMALL, true),
            ("scopes: [Terminating]", "activeDeadlineSeconds: 5", true),
            ("scopes: [NotTerminating]", "activeDeadlineSeconds: 5", false),
            (HIGH, "priorityClassName: high", true),
            (HIGH, "priorityClassName: low", false),
        ] {
            let plugin =
                ResourceQuota::new(objects(&quota(scope, "pods: 0", "pods: 0")).await, limited::Settings::default());
            assert_eq!(!said(&plugin, &mut pod(spec)).await.is_empty(), is_refused, "{scope} {spec}");
        }
    }

    #[tokio::test]
    async fn claims_that_grow_pay_for_the_difference() {
        let memory = objects(&quota("", "requests.storage: 5Gi", "requests.storage: 2Gi")).await;
        let plugin = ResourceQuota::new(Arc::clone(&memory) as Arc<dyn Objects>, limited::Settings::default());
        let claim = |size: &str| {
            format!(
                "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: c, namespace: a}}, spec: {{resources: {{requests: {{storage: {size}}}}}}}}}"
            )
        };
        assert_eq!(said(&plugin, &mut review(&claim("4Gi"), Some(&claim("2Gi")))).await, "");
        let quota = memory.get(&QUOTAS, "a", "q").await.unwrap().unwrap();
        assert_eq!(json(&quota, &["status", "used"]), r#"{"requests.storage":"4Gi"}"#);
    }
}
