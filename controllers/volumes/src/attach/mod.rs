//! The attach/detach controller: a VolumeAttachment for each CSI volume on each node where a pod needs it.
//!
//! One worker decides all attachments of a volume, so a volume for one node is never given to two. A node mounts a volume only
//! while it is in both `volumesInUse` and `volumesAttached`. To detach, the controller takes it out of the second under the
//! resource version of a Node that does not have it in the first, and only then deletes the attachment.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::rest::{ListOptions, Selection};
use fairlead_client::typed::{Api, Cached, Delta, Index, Lister};
use fairlead_client::workqueue::Queue;
use fairlead_sync::Mutex;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{AttachedVolume, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use fairlead_typed::storage_v1::{CSIDriver, VolumeAttachment};
use tokio::time::Instant;

use self::plan::{Facts, Step};
use crate::Settings;

#[cfg(test)]
mod attach_test;
mod plan;

/// After this time a volume is detached from a node that is not ready, mounted or not.
const UNMOUNT_TIME_MAX: Duration = Duration::from_secs(360);

const VOLUMES_BY_UNIQUE_NAME: Index<PersistentVolume> =
    Index::new("attach-name", |volume| plan::unique_name(volume).into_iter().collect());
const NODES_BY_VOLUME: Index<Node> =
    Index::new("attach-volume", |node| plan::volumes_of(node).map(str::to_owned).collect());
const PODS_BY_CLAIM: Index<Pod> = Index::new("attach-claim", |pod| claims_of(pod).map(|key| key.to_string()).collect());
const ATTACHMENTS_BY_VOLUME: Index<VolumeAttachment> = Index::new("attach-source", |attachment| {
    attachment.spec().source().persistent_volume_name().map(str::to_owned).into_iter().collect()
});

/// The claims of a pod that is on a node and has not finished.
fn claims_of(pod: &Pod) -> impl Iterator<Item = Key> {
    let is_placed = !pod.spec().node_name().is_empty() && !pod.is_finished();
    pod.spec().volumes().iter().filter(move |_| is_placed).filter_map(|volume| match volume.persistent_volume_claim() {
        Some(source) => Some(Key::new(pod.namespace(), source.claim_name())),
        None => volume.ephemeral().map(|_| Key::new(pod.namespace(), &format!("{}-{}", pod.name(), volume.name()))),
    })
}

#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Work {
    /// By its unique name.
    Volume(String),
    /// An attachment whose PersistentVolume may be gone.
    Attachment(String),
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Work::Volume(name) | Work::Attachment(name)) = self;
        f.write_str(name)
    }
}

#[derive(Clone)]
struct Caches {
    pods: Lister<Pod>,
    claims: Lister<PersistentVolumeClaim>,
    volumes: Lister<PersistentVolume>,
    nodes: Lister<Node>,
    attachments: Lister<VolumeAttachment>,
    drivers: Lister<CSIDriver>,
}

/// The pods that need a volume on each node, and the PersistentVolume through which they do.
type Demand = BTreeMap<String, (Cached<PersistentVolume>, Vec<Cached<Pod>>)>;

impl Caches {
    fn queue_volume(&self, name: &str, queue: &Queue<Work>) {
        if let Some(unique_name) = self.volumes.named("", name).and_then(|volume| plan::unique_name(&volume)) {
            queue.add(Work::Volume(unique_name));
        }
    }

    fn queue_pod(&self, pod: &Pod, queue: &Queue<Work>) {
        for claim in claims_of(pod).filter_map(|key| self.claims.get(&key)) {
            self.queue_volume(claim.spec().volume_name(), queue);
        }
    }

    fn demand(&self, unique_name: &str) -> Demand {
        let mut demand = Demand::new();
        let driver = plan::split(unique_name).and_then(|(driver, _)| self.drivers.named("", driver));
        if driver.is_some_and(|driver| driver.spec().attach_required() == Some(false)) {
            return demand;
        }
        for volume in self.volumes.indexed(&VOLUMES_BY_UNIQUE_NAME, unique_name) {
            let claim = volume.spec().claim_ref().and_then(|target| {
                self.claims.named(target.namespace(), target.name()).filter(|claim| claim.uid() == target.uid())
            });
            let Some(claim) = claim.filter(|claim| claim.spec().volume_name() == volume.name()) else { continue };
            for pod in self.pods.indexed(&PODS_BY_CLAIM, &Key::of(&claim).to_string()) {
                if let Some(node) = self.nodes.named("", pod.spec().node_name()).filter(|node| plan::is_managed(node)) {
                    demand.entry(node.name().to_owned()).or_insert_with(|| (volume.clone(), Vec::new())).1.push(pod);
                }
            }
        }
        demand
    }

    /// The nodes that may have an attachment of a volume, or mention it.
    fn nodes_with(&self, unique_name: &str) -> BTreeSet<String> {
        let volumes = self.volumes.indexed(&VOLUMES_BY_UNIQUE_NAME, unique_name);
        let attachments = volumes.iter().flat_map(|it| self.attachments.indexed(&ATTACHMENTS_BY_VOLUME, it.name()));
        let nodes = self.nodes.indexed(&NODES_BY_VOLUME, unique_name).into_iter().map(|node| node.name().to_owned());
        attachments.map(|attachment| attachment.spec().node_name().to_owned()).chain(nodes).collect()
    }
}

struct AttachDetach {
    caches: Caches,
    forces_detach: bool,
    /// By unique name and node: since when an unmount has been awaited. A new leader starts the time again.
    awaited: Mutex<HashMap<String, HashMap<String, Instant>>>,
    queue: Queue<Work>,
    recorder: Recorder,
}

pub(crate) async fn run(context: Context, settings: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Work>("attach_detach", "attachdetach-controller")?;
    let caches = Caches {
        pods: controller.lister(),
        claims: controller.lister(),
        volumes: controller.lister(),
        nodes: controller.lister(),
        attachments: controller.lister(),
        drivers: controller.lister(),
    };
    let known = caches.clone();
    controller.watch::<Pod>(move |delta, queue| delta.states().for_each(|pod| known.queue_pod(pod, queue)));
    let known = caches.clone();
    controller.watch::<PersistentVolumeClaim>(move |delta, queue| {
        known.queue_volume(delta.object().spec().volume_name(), queue);
    });
    let known = caches.clone();
    controller.watch::<PersistentVolume>(move |delta, queue| {
        plan::unique_name(delta.object()).into_iter().for_each(|name| queue.add(Work::Volume(name)));
        for attachment in known.attachments.indexed(&ATTACHMENTS_BY_VOLUME, delta.object().name()) {
            queue.add(Work::Attachment(attachment.name().to_owned()));
        }
    });
    let known = caches.clone();
    controller.watch::<Node>(move |delta, queue| {
        let node = delta.object();
        for name in delta.states().flat_map(|node| plan::volumes_of(node)) {
            queue.add(Work::Volume(name.to_owned()));
            queue.add(Work::Attachment(plan::attachment_name(name, node.name())));
        }
        let is_same = delta.states().filter(|state| plan::is_managed(state) == plan::is_managed(node)).count() == 2;
        if !is_same {
            known.pods.on_node(node.name()).iter().for_each(|pod| known.queue_pod(pod, queue));
        }
    });
    let known = caches.clone();
    controller.watch::<VolumeAttachment>(move |delta, queue| {
        let spec = delta.object().spec();
        known.queue_volume(spec.source().persistent_volume_name().unwrap_or_default(), queue);
        if !matches!(delta, Delta::Deleted(_)) {
            queue.add(Work::Attachment(delta.object().name().to_owned()));
        }
    });
    let known = caches.clone();
    controller.watch::<CSIDriver>(move |_, queue| {
        known.volumes.list().iter().for_each(|volume| known.queue_volume(volume.name(), queue));
    });
    let (queue, recorder) = (controller.queue().clone(), controller.recorder("attachdetach-controller"));
    let forces_detach = !settings.disables_force_detach;
    controller.run(4, AttachDetach { caches, forces_detach, awaited: Mutex::default(), queue, recorder }).await
}

impl Reconciler for AttachDetach {
    type Key = Work;

    async fn reconcile(&self, work: &Work, writer: &Writer) -> Result<Next, Error> {
        match work {
            Work::Volume(unique_name) => self.reconcile_volume(unique_name, writer).await,
            Work::Attachment(name) => self.remove_orphan(name, writer).await.map(|()| Next::Done),
        }
    }
}

/// Returns whether `volumesAttached` changed.
async fn report(node: Option<&Node>, unique_name: &str, is_attached: bool, writer: &Writer) -> Result<bool, Error> {
    let is_listed = |node: &Node| node.status().volumes_attached().iter().any(|each| each.name() == unique_name);
    let Some(node) = node.filter(|node| is_listed(node) != is_attached) else { return Ok(false) };
    let mut changed = node.clone();
    match is_attached {
        true => changed.status_mut().volumes_attached_mut().push(AttachedVolume::default().with_name(unique_name)),
        false => changed.status_mut().volumes_attached_mut().retain(|each| each.name() != unique_name),
    }
    writer.patch_status(node, &changed).await?;
    Ok(true)
}

impl AttachDetach {
    fn tell(
        &self,
        demand: &Demand,
        node: &str,
        severity: Severity,
        reason: &'static str,
        text: impl Fn(&str) -> String,
    ) {
        let Some((volume, pods)) = demand.get(node) else { return };
        pods.iter().for_each(|pod| self.recorder.record(&***pod, severity, reason, text(volume.name())));
    }

    async fn reconcile_volume(&self, unique_name: &str, writer: &Writer) -> Result<Next, Error> {
        let demand = self.caches.demand(unique_name);
        let mut nodes = self.caches.nodes_with(unique_name);
        nodes.extend(demand.keys().cloned());
        let attachment_on = |node: &str| self.caches.attachments.named("", &plan::attachment_name(unique_name, node));
        let mut holder = nodes.iter().find(|node| attachment_on(node).is_some());
        let awaited = || self.awaited.lock();
        let earlier = awaited().get(unique_name).cloned().unwrap_or_default();
        let (mut waiting, mut result) = (HashMap::new(), Ok(Next::Done));
        for name in &nodes {
            let (node, attachment) = (self.caches.nodes.named("", name), attachment_on(name));
            let since = earlier.get(name).copied().unwrap_or_else(Instant::now);
            let facts = Facts {
                unique_name,
                node: node.as_deref(),
                attachment: attachment.as_deref(),
                is_wanted: demand.contains_key(name),
                is_overdue: self.forces_detach && since.elapsed() >= UNMOUNT_TIME_MAX,
            };
            if facts.node.is_some_and(|node| !plan::is_managed(node)) {
                continue;
            }
            let done = match plan::step(&facts) {
                Step::Report(is_attached) => self.report_progress(&facts, &demand, name, is_attached, writer).await,
                Step::Attach => {
                    let other = holder.filter(|holder| *holder != name);
                    // Even a request that fails may have created it.
                    holder.get_or_insert(name);
                    self.attach(&facts, &demand, name, other, writer).await
                }
                Step::Detach => {
                    waiting.extend(earlier.get_key_value(name).map(|(name, since)| (name.clone(), *since)));
                    detach(&facts, name, writer).await
                }
                Step::AwaitUnmount => {
                    waiting.insert(name.clone(), since);
                    if let Some(left) = UNMOUNT_TIME_MAX.checked_sub(since.elapsed()).filter(|left| !left.is_zero()) {
                        self.queue.add_after(Work::Volume(unique_name.to_owned()), left);
                    }
                    Ok(())
                }
            };
            result = result.and_then(|next| done.map(|()| next));
        }
        match waiting.is_empty() {
            true => awaited().remove(unique_name),
            false => awaited().insert(unique_name.to_owned(), waiting),
        };
        result
    }

    async fn report_progress(
        &self,
        facts: &Facts<'_>,
        demand: &Demand,
        node: &str,
        is_attached: bool,
        writer: &Writer,
    ) -> Result<(), Error> {
        if report(facts.node, facts.unique_name, is_attached, writer).await? && is_attached {
            let text = |volume: &str| format!("AttachVolume.Attach succeeded for volume {volume:?}");
            self.tell(demand, node, Severity::Normal, "SuccessfulAttachVolume", text);
        }
        if let Some(error) = facts.attachment.and_then(|it| it.status().attach_error()).filter(|_| !is_attached) {
            let text = |volume: &str| format!("AttachVolume.Attach failed for volume {volume:?} : {}", error.message());
            self.tell(demand, node, Severity::Warning, "FailedAttachVolume", text);
        }
        Ok(())
    }

    async fn attach(
        &self,
        facts: &Facts<'_>,
        demand: &Demand,
        node: &str,
        holder: Option<&String>,
        writer: &Writer,
    ) -> Result<(), Error> {
        report(facts.node, facts.unique_name, false, writer).await?;
        let (Some((volume, _)), Some((driver, _))) = (demand.get(node), plan::split(facts.unique_name)) else {
            return Ok(());
        };
        if let Some(holder) = holder.filter(|_| !plan::allows_many_nodes(volume)) {
            let text =
                |volume: &str| format!("Multi-Attach error for volume {volume:?}: it is in use on node {holder}");
            self.tell(demand, node, Severity::Warning, "FailedAttachVolume", text);
            return Ok(());
        }
        let mut attachment = VolumeAttachment::named("", &plan::attachment_name(facts.unique_name, node));
        attachment.spec_mut().set_attacher(driver);
        attachment.spec_mut().set_node_name(node);
        attachment.spec_mut().source_mut().set_persistent_volume_name(volume.name());
        writer.create(&attachment).await?;
        Ok(())
    }

    /// Deletes an attachment of this controller's that neither a PersistentVolume nor its Node leads to.
    async fn remove_orphan(&self, name: &str, writer: &Writer) -> Result<(), Error> {
        let is_ours = name.len() == "csi-".len() + 64 && name.starts_with("csi-");
        let attachment = self.caches.attachments.named("", name).filter(|it| is_ours && !it.is_terminating());
        let Some(attachment) = attachment else { return Ok(()) };
        let (node, volume) = (attachment.spec().node_name(), attachment.spec().source().persistent_volume_name());
        let Some(volume) = volume.filter(|volume| self.caches.volumes.named("", volume).is_none()) else {
            return Ok(());
        };
        // This account may list volumes but not get one.
        let fields = format!("metadata.name={volume}");
        let options = ListOptions { selection: Selection { fields, ..Default::default() }, ..Default::default() };
        let volumes = Api::<PersistentVolume>::new(writer.client()).list(&options).await?;
        let is_known = writer.read::<Node>("", node).await?.is_some_and(|live| {
            !plan::is_managed(&live) || plan::volumes_of(&live).any(|each| plan::attachment_name(each, node) == name)
        });
        if volumes.is_empty() && !is_known {
            writer.delete(&*attachment).await?;
        }
        Ok(())
    }
}

async fn detach(facts: &Facts<'_>, node: &str, writer: &Writer) -> Result<(), Error> {
    let live = writer.read::<Node>("", node).await?;
    let live_facts = Facts { node: live.as_ref(), ..*facts };
    // A Node that the cache lacks may have pods that need the volume. Its event brings the volume back here.
    let is_confirmed = plan::step(&live_facts) == Step::Detach && (live.is_none() || facts.node.is_some());
    if let Some(attachment) = facts.attachment.filter(|_| is_confirmed) {
        report(live.as_ref(), facts.unique_name, false, writer).await?;
        writer.delete(attachment).await?;
    }
    Ok(())
}
