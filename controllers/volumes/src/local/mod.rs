//! The local volume provisioner: gives each claim a directory on the node of its first pod.
//!
//! A node may neither create volumes nor read released ones, so the two sides talk through the Node. The agent announces its
//! directory there, and creates a volume's subdirectory when a pod first mounts it. A deletion takes these writes, each of which
//! follows from the one before: the volume is deleted, but held by a finalizer; the Node gets a request; the agent confirms it;
//! the finalizer goes; the request goes. The binder decides whether a volume is released.

use std::fmt;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::rest::DeleteOptions;
use fairlead_client::typed::{Delta, Index, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, PersistentVolume, PersistentVolumeClaim};
use fairlead_typed::storage_v1::StorageClass;
use fairlead_typed::well_known;

#[cfg(test)]
mod local_test;
mod plan;

pub(crate) use plan::node_of;

/// Deletions that one Node's annotations hold at a time.
const REQUESTS_MAX: usize = 64;

const ENDING_BY_NODE: Index<PersistentVolume> = Index::new("local-ending", |volume| {
    let is_ending = plan::is_held(volume) && (volume.is_terminating() || plan::is_reclaimable(volume));
    plan::node_of(volume).filter(|_| is_ending).map(str::to_owned).into_iter().collect()
});

const WAITING_BY_CLASS: Index<PersistentVolumeClaim> = Index::new("local-waiting", |claim| {
    (plan::is_waiting(claim) || plan::needs_k3s_class(claim))
        .then(|| plan::class_of(claim).to_owned())
        .into_iter()
        .collect()
});

#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Work {
    DefaultClass,
    Claim(Key),
    /// The deletions on a node.
    Node(String),
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Work::DefaultClass => f.write_str("default class"),
            Work::Claim(key) => write!(f, "claim {key}"),
            Work::Node(name) => write!(f, "node {name}"),
        }
    }
}

struct Provisioner {
    nodes: Lister<Node>,
    claims: Lister<PersistentVolumeClaim>,
    volumes: Lister<PersistentVolume>,
    classes: Lister<StorageClass>,
    recorder: Recorder,
}

pub(crate) async fn run(context: Context) -> Result<(), Error> {
    let mut controller = context.controller::<Work>("local_volumes", "local-volume-provisioner")?;
    let nodes = controller.watch::<Node>(|delta, queue| {
        if delta.states().any(|node| plan::directory(node).is_some()) {
            queue.add(Work::DefaultClass);
            queue.add(Work::Node(delta.object().name().to_owned()));
        }
    });
    let claims = controller.watch::<PersistentVolumeClaim>(|delta, queue| {
        if plan::is_waiting(delta.object()) && !matches!(delta, Delta::Deleted(_)) {
            queue.add(Work::Claim(delta.key()));
        }
        if plan::needs_k3s_class(delta.object()) {
            queue.add(Work::DefaultClass);
        }
    });
    let volumes = controller.watch::<PersistentVolume>(|delta, queue| {
        if let Some(node) = plan::node_of(delta.object()) {
            queue.add(Work::Node(node.to_owned()));
        }
    });
    let lister = claims.clone();
    let classes = controller.watch::<StorageClass>(move |delta, queue| {
        queue.add(Work::DefaultClass);
        for claim in lister.indexed(&WAITING_BY_CLASS, delta.object().name()) {
            queue.add(Work::Claim(Key::of(&claim)));
        }
    });
    let recorder = controller.recorder("local-volume-provisioner");
    controller.run(4, Provisioner { nodes, claims, volumes, classes, recorder }).await
}

impl Reconciler for Provisioner {
    type Key = Work;

    async fn reconcile(&self, work: &Work, writer: &Writer) -> Result<Next, Error> {
        match work {
            Work::DefaultClass => self.ensure_class(writer).await.map(|()| Next::Done),
            Work::Claim(key) => self.provision(key, writer).await.map(|()| Next::Done),
            Work::Node(name) => self.reclaim(name, writer).await,
        }
    }
}

/// Whether the server confirms that nothing needs a volume's data.
async fn is_abandoned(volume: &PersistentVolume, writer: &Writer) -> Result<bool, Error> {
    let live = writer.read::<PersistentVolume>("", volume.name()).await?;
    let is_current = live.is_some_and(|live| live.resource_version() == volume.resource_version());
    let Some(target) = volume.spec().claim_ref().filter(|_| is_current) else { return Ok(false) };
    let claim = writer.read::<PersistentVolumeClaim>(target.namespace(), target.name()).await?;
    Ok(claim
        .is_none_or(|claim| claim.uid() != target.uid() || !["", volume.name()].contains(&claim.spec().volume_name())))
}

impl Provisioner {
    async fn ensure_class(&self, writer: &Writer) -> Result<(), Error> {
        let is_missing = |name| {
            self.classes.named("", name).is_none()
                && self.nodes.list().iter().any(|node| plan::directory(node).is_some())
        };
        if is_missing(plan::CLASS) {
            let is_default = !self.classes.list().iter().any(|class| plan::is_default(class));
            writer.create(&plan::class(plan::CLASS, is_default)).await?;
        }
        if !self.claims.indexed(&WAITING_BY_CLASS, plan::K3S_CLASS).is_empty() && is_missing(plan::K3S_CLASS) {
            writer.create(&plan::class(plan::K3S_CLASS, false)).await?;
        }
        Ok(())
    }

    async fn provision(&self, key: &Key, writer: &Writer) -> Result<(), Error> {
        let Some(claim) = self.claims.get(key).filter(|claim| plan::is_waiting(claim)) else { return Ok(()) };
        let Some(class) = self.classes.named("", plan::class_of(&claim)) else { return Ok(()) };
        if class.provisioner() != plan::PROVISIONER || self.volumes.named("", &plan::volume_name(&claim)).is_some() {
            return Ok(());
        }
        let fail = |message: String| self.recorder.record(&**claim, Severity::Warning, "ProvisioningFailed", message);
        let name = claim.annotation(plan::SELECTED_NODE);
        if name.is_none() && class.volume_binding_mode() == Some("WaitForFirstConsumer") {
            return Ok(());
        }
        if let Some(problem) = plan::unsupported(&claim, &class) {
            fail(format!("local volumes {problem}"));
            return Ok(());
        }
        let name = name.unwrap_or_default();
        let node = writer.read::<Node>("", name).await?;
        let Some(volume) = node.and_then(|node| plan::volume(&claim, &class, &node)) else {
            fail(format!("node {name:?} does not exist or offers no local volumes (--local-volume-dir)"));
            // This makes the scheduler choose again.
            let mut unselected = claim.to_mut();
            unselected.metadata_mut().annotations_mut().remove(plan::SELECTED_NODE);
            writer.patch(&*claim, &unselected).await?;
            return Ok(());
        };
        writer.create(&volume).await?;
        let message = format!("Successfully provisioned volume {}", volume.name());
        self.recorder.record(&**claim, Severity::Normal, "ProvisioningSucceeded", message);
        Ok(())
    }

    async fn reclaim(&self, name: &str, writer: &Writer) -> Result<Next, Error> {
        let node = self.nodes.named("", name);
        let known: Vec<_> = node.iter().flat_map(|node| plan::requests(node)).collect();
        let (mut wanted, mut room, mut next) = (Vec::new(), REQUESTS_MAX.saturating_sub(known.len()), Next::Done);
        let ending = self.volumes.indexed(&ENDING_BY_NODE, name);
        for volume in &ending {
            let state = known.iter().find(|(each, _)| *each == volume.name()).map(|(_, state)| *state);
            let path = volume.spec().local().map(|source| source.path());
            if !plan::is_reclaimable(volume) {
                if !plan::may_be_released(volume) {
                    release_finalizer(volume, writer).await?;
                }
            } else if state == Some(plan::DELETED) && volume.is_terminating() {
                release_finalizer(volume, writer).await?;
            } else if state.is_some() && volume.is_terminating() {
                wanted.push(volume.name());
            } else if plan::was_retained(volume) && volume.is_terminating() {
                release_finalizer(volume, writer).await?;
            } else if plan::was_retained(volume) {
                let message = format!(
                    "the data stays, because this volume was retained. To bind it again, remove spec.claimRef.uid. To \
                     delete the data, set the annotation {}={}",
                    well_known::DELETE_DATA,
                    volume.uid()
                );
                self.recorder.record(&***volume, Severity::Warning, "VolumeKept", message);
            } else if let Some(other) = self.volumes.list().iter().find(|other| plan::is_inside(other, volume)) {
                let message = format!("the data stays while the volume {} leads to it", other.name());
                self.recorder.record(&***volume, Severity::Warning, "VolumeKept", message);
                next = Next::Retry;
            } else if path.is_none()
                || node.as_ref().and_then(|node| plan::path(node, volume.name())).as_deref() != path
            {
                let message = format!(
                    "node {name:?} does not exist, or {} is not in its --local-volume-dir; to abandon the data, remove the \
                     finalizer {} and delete the volume",
                    path.unwrap_or("the volume"),
                    plan::FINALIZER
                );
                self.recorder.record(&***volume, Severity::Warning, "VolumeFailedDelete", message);
            } else if room == 0 {
                // The next confirmation makes room, and queues the node again.
            } else if !is_abandoned(volume, writer).await? {
                next = Next::Retry;
            } else if volume.is_terminating() {
                room -= 1;
                wanted.push(volume.name());
            } else {
                let resource_version = volume.resource_version().to_owned();
                writer.delete_with(&**volume, DeleteOptions { resource_version, ..Default::default() }).await?;
            }
        }
        if let Some(node) = &node {
            let mut changed = node.to_mut();
            for (volume, _) in known.iter().filter(|(volume, _)| !wanted.contains(volume)) {
                changed.metadata_mut().annotations_mut().remove(&format!("{}{volume}", plan::REQUEST_PREFIX));
            }
            for volume in wanted.iter().filter(|volume| known.iter().all(|(each, _)| each != *volume)) {
                changed
                    .metadata_mut()
                    .annotations_mut()
                    .insert(format!("{}{volume}", plan::REQUEST_PREFIX), plan::DELETE);
            }
            writer.patch(&**node, &changed).await?;
        }
        Ok(next)
    }
}

async fn release_finalizer(volume: &PersistentVolume, writer: &Writer) -> Result<(), Error> {
    let mut released = volume.clone();
    released.metadata_mut().finalizers_mut().retain(|each| each != plan::FINALIZER);
    writer.update(&released).await?;
    Ok(())
}
