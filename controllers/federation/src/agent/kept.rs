//! Watches the federation's objects in the member, and lists those that it keeps without an order.

use std::collections::HashSet;
use std::convert::Infallible;

use fairlead_api::object::Object;
use fairlead_client::cache::{Informer, InformerOptions, Processor};
use fairlead_client::rest::{self, Error, ListOptions, Resource};
use fairlead_client::typed::resource;
use fairlead_federation_api::ObjectId;
use fairlead_typed::apps_v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use fairlead_typed::batch_v1::CronJob;
use fairlead_typed::core_v1::{Event, Namespace, Pod};
use fairlead_typed::{Kind as _, metadata};
use tokio_util::task::AbortOnDropHandle;

use super::Agent;
use super::apply::has_source;
use super::ungated::{is_pod_of, left_by};
use crate::kinds::{AT_MOST_ONE, Report, WORK_LABEL, is_kind};

/// Of orphans, and of claims. The rest are counted.
const LISTED_MAX: usize = 20;
const STRAYS_MAX: usize = 10_000;

fn id_of(resource: &Resource, object: &Object) -> ObjectId {
    ObjectId::new(&resource.group_version.group, &resource.kind, object.namespace(), object.name())
}

/// `None` if a controller has only copied the label from the object's owner.
fn placed_id(resource: &Resource, object: &Object) -> Option<ObjectId> {
    let id = id_of(resource, object);
    (metadata(object).labels().get(WORK_LABEL) == Some(&id.record_name())).then_some(id)
}

fn shortened(mut names: Vec<String>) -> Vec<String> {
    names.sort();
    names.dedup();
    let more = names.len().saturating_sub(LISTED_MAX);
    names.into_iter().take(LISTED_MAX).chain((more > 0).then(|| format!("and {more} more"))).collect()
}

impl Agent {
    pub(super) async fn list_kept(&self, held: Option<&rest::Api>, report: &mut Report) -> Result<(), Error> {
        for workloads in [
            resource::<Deployment>(),
            resource::<StatefulSet>(),
            resource::<DaemonSet>(),
            resource::<ReplicaSet>(),
            resource::<Pod>(),
        ] {
            self.watch(&workloads).synced().await;
        }
        let works: HashSet<String> = match held {
            Some(api) => api
                .metadata()
                .list_all(&ListOptions::default())
                .await?
                .items
                .iter()
                .map(|it| it.name().into())
                .collect(),
            None => self.orders.lock().keys().cloned().collect(),
        };
        let mut orphans = Vec::new();
        // Namespaces are created without a Work.
        for (resource, (informer, _)) in self.watches.lock().iter().filter(|(it, _)| it.kind != Namespace::KIND) {
            for object in informer.lister().list() {
                if let Some(work) = left_by(&resource.kind, &object) {
                    let id = id_of(resource, &object);
                    if report.strays.len() < STRAYS_MAX && self.runs_ungated(&id) {
                        report.strays.insert(work.into());
                    }
                    orphans.push(format!("{id} in {}", id.namespace));
                }
                let Some(id) = placed_id(resource, &object) else { continue };
                let name = id.record_name();
                let is_orphan = !works.contains(&name);
                let is_loose =
                    self.order(&name).is_some_and(|it| it.spec.is_released() || !has_source(&object, &it.spec));
                if (is_orphan || is_loose) && report.strays.len() < STRAYS_MAX && self.runs_ungated(&id) {
                    report.strays.insert(name);
                }
                if is_orphan {
                    orphans.push(if id.namespace.is_empty() {
                        id.to_string()
                    } else {
                        format!("{id} in {}", id.namespace)
                    });
                }
            }
        }
        report.orphans = shortened(orphans);
        let mut claims = self.caches.kept.lister().list();
        claims.retain(|claim| !claim.is_terminating() && !self.caches.is_mounted(claim));
        report.kept_claims =
            shortened(claims.iter().map(|it| format!("{} in {}", it.name(), it.namespace())).collect());
        Ok(())
    }

    fn runs_ungated(&self, id: &ObjectId) -> bool {
        let pods = self.caches.pods.lister().within(&id.namespace);
        let is_its = |pod: &Pod| is_pod_of(pod, &id.kind, &id.name) || (is_kind::<Pod>(id) && pod.name() == id.name);
        is_kind::<CronJob>(id) || pods.iter().any(|it| it.label(AT_MOST_ONE).is_none() && is_its(it))
    }

    /// Finds the kinds that an earlier agent or membership has placed, of which no Work may be left.
    pub(super) async fn watch_earlier_kinds(&self) -> Infallible {
        let mut searched = HashSet::new();
        while let Err(error) = self.search_kinds(&mut searched).await {
            tracing::warn!(error = fairlead_errors::chain(&error), "cannot look for orphans; retrying");
            tokio::time::sleep(self.settings.lease).await;
        }
        self.orphans_changed.notify_one();
        std::future::pending().await
    }

    async fn search_kinds(&self, searched: &mut HashSet<Resource>) -> Result<(), Error> {
        let (discovery, mut options, mut result) = (self.client().discover().await?, ListOptions::default(), Ok(()));
        options.selection.labels = WORK_LABEL.into();
        for offer in Vec::from_iter(discovery.preferred()) {
            let resource = &offer.resource;
            if !offer.offers(&["list", "watch", "patch"]) || resource.kind == Event::KIND || searched.contains(resource)
            {
                continue;
            }
            match self.client().api(resource).metadata().list_all(&options).await {
                Ok(list) => {
                    if list.items.iter().any(|object| placed_id(resource, object).is_some()) {
                        self.watch(resource);
                    }
                    searched.insert(resource.clone());
                }
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// Makes sure that changes of the federation's objects of a resource are noticed.
    pub(super) fn watch(&self, resource: &rest::Resource) -> Informer {
        let mut watches = self.watches.lock();
        let (informer, _) = watches.entry(resource.clone()).or_insert_with(|| {
            let mut options = InformerOptions::default();
            options.selection.labels = WORK_LABEL.into();
            let informer = Informer::new(self.client().api(resource).metadata(), options);
            let (queue, stop) = (self.to_apply.clone(), self.context.shutdown().clone());
            let (group, kind) = (resource.group_version.group.clone(), resource.kind.clone());
            let known: Vec<String> = self.orders.lock().keys().cloned().collect();
            let shared = informer.clone();
            let task = fairlead_task::spawn(async move {
                let (mut handlers, changed) = (Processor::default(), queue.clone());
                handlers.add(informer.every_change(), move |delta| {
                    changed.add(
                        ObjectId::new(&group, &kind, delta.object().namespace(), delta.object().name()).record_name(),
                    );
                });
                // An object that is deleted before the first list causes no event.
                let check = async {
                    informer.synced().await;
                    known.into_iter().for_each(|name| queue.add(name));
                };
                tokio::join!(informer.run(stop), check);
            });
            (shared, AbortOnDropHandle::new(task))
        });
        informer.clone()
    }
}
