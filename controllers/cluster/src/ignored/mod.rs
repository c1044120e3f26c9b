//! Gives a Warning event to each object that has a setting of [`table`]. Upstream has no such controller.
//!
//! The event is sent when the setting appears, and again by each new leader.

use std::fmt;
use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Controller, Error, Next, Reconciler, Writer};
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::typed::{Delta, Lister};
use fairlead_typed::core_v1::{Node, PersistentVolume, Pod, Service};
use fairlead_typed::storage_v1::CSIDriver;

use self::table::{Table, messages};
use crate::Settings;

#[cfg(test)]
mod ignored_test;
mod table;

/// Upstream's account for warnings about settings. Every cluster's default roles let it create events, and write nothing else.
const ACCOUNT: &str = "selinux-warning-controller";

/// A kind and an object.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Work(&'static str, Key);

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0, self.1)
    }
}

struct Warnings {
    nodes: Lister<Node>,
    pods: Lister<Pod>,
    services: Lister<Service>,
    volumes: Lister<PersistentVolume>,
    drivers: Lister<CSIDriver>,
    recorder: Recorder,
}

fn watch<K: Table>(controller: &mut Controller<Work>) -> Lister<K> {
    controller.watch::<K>(|delta, queue| {
        let before = match &delta {
            Delta::Added(_) => Vec::new(),
            Delta::Updated { old, new } if old.meta().uid() == new.meta().uid() => messages::<K>(old),
            Delta::Updated { .. } => Vec::new(),
            Delta::Deleted(_) => return,
        };
        if messages::<K>(delta.object()).iter().any(|message| !before.contains(message)) {
            queue.add(Work(K::KIND, delta.key()));
        }
    })
}

pub(crate) async fn run(context: Context, _: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Work>("ignored_settings", ACCOUNT)?;
    let warnings = Warnings {
        nodes: controller.lister(),
        pods: watch(&mut controller),
        services: watch(&mut controller),
        volumes: watch(&mut controller),
        drivers: watch(&mut controller),
        recorder: controller.recorder("ignored-settings"),
    };
    controller.run(1, warnings).await
}

impl Warnings {
    fn warn<K: Table>(&self, objects: &Lister<K>, Work(kind, key): &Work) {
        if let Some(object) = objects.get(key).filter(|_| *kind == K::KIND) {
            for message in messages::<K>(&object) {
                self.recorder.record(&**object, Severity::Warning, "IgnoredSetting", message);
            }
        }
    }

    /// A CRI runtime gets the pod's annotations, and its plugins may act on them.
    fn has_another_runtime(&self, pod: &Key) -> bool {
        let node = self.pods.get(pod).and_then(|pod| self.nodes.named("", pod.spec().node_name()));
        node.is_some_and(|node| {
            let runtime = node.status().node_info().container_runtime_version().split_once("://");
            runtime.is_some_and(|(name, _)| !matches!(name, "fairlead" | "fake"))
        })
    }
}

impl Reconciler for Warnings {
    type Key = Work;

    async fn reconcile(&self, work: &Work, _: &Writer) -> Result<Next, Error> {
        if !self.has_another_runtime(&work.1) {
            self.warn(&self.pods, work);
        }
        self.warn(&self.services, work);
        self.warn(&self.volumes, work);
        self.warn(&self.drivers, work);
        Ok(Next::Done)
    }
}
