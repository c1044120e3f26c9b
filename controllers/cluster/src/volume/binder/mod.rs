//! The PersistentVolume binder: pairs claims with volumes, hands claims to provisioners, and reclaims released volumes.
//!
//! A binding takes four writes: the volume's `claimRef`, its phase, the claim's `volumeName`, its phase. The first one decides,
//! under the volume's resource version, and the others follow from it after any interruption.
//!
//! Provisioners and the recycler destroy the data of a volume in the phase `Released`, so this is the one place that decides
//! whether its owner has let it go. A missing claim does not show that: a volume that is created from a saved file names a claim
//! that this cluster never had. The proof is the phase `Bound`, since the apiserver drops the status of a new object.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::events::Recorder;
use fairlead_client::typed::{Delta, Index, Lister};
use fairlead_client::workqueue::Queue;
use fairlead_sync::Mutex;
use fairlead_typed::core_v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use fairlead_typed::storage_v1::StorageClass;

use self::recycler::Recycler;
use crate::Settings;
use crate::settings::VolumeSettings;

mod claims;
mod plan;
mod recycler;
mod volumes;

/// Volumes that become available within this time cause one pass over the pending claims of their class.
const CLASS_BATCH_PERIOD: Duration = Duration::from_millis(100);
/// Beyond it the oldest is forgotten, and a volume that is provisioned for that claim is kept.
const UNUSED_CLAIMS_MAX: usize = 4096;

const VOLUMES_BY_CLAIM: Index<PersistentVolume> =
    Index::new("binder-claim", |volume| plan::claim_of(volume).iter().map(Key::to_string).collect());

const AVAILABLE_BY_CLASS: Index<PersistentVolume> = Index::new("binder-available", |volume| {
    is_available(volume).then(|| plan::volume_class(volume).to_owned()).into_iter().collect()
});

const CLAIMS_BY_VOLUME: Index<PersistentVolumeClaim> =
    Index::new("binder-volume", |claim| vec![claim.spec().volume_name().to_owned()]);

const PENDING_BY_CLASS: Index<PersistentVolumeClaim> = Index::new("binder-pending", |claim| {
    let class = plan::requested_class(claim).unwrap_or("");
    claim.spec().volume_name().is_empty().then(|| class.to_owned()).into_iter().collect()
});

fn is_available(volume: &PersistentVolume) -> bool {
    volume.spec().claim_ref().is_none() && volume.status().phase() == "Available"
}

#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Work {
    Claim(Key),
    Volume(String),
    /// Queues the pending claims of a class.
    Class(String),
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Work::Claim(key) => write!(f, "claim {key}"),
            Work::Volume(name) => write!(f, "volume {name}"),
            Work::Class(name) => write!(f, "class {name}"),
        }
    }
}

struct Binder {
    volumes: Lister<PersistentVolume>,
    claims: Lister<PersistentVolumeClaim>,
    classes: Lister<StorageClass>,
    pods: Lister<Pod>,
    /// The resource version at which each volume was just given to a claim. While the cache shows that, other claims skip it.
    taken: Mutex<HashMap<String, String>>,
    /// The UIDs of the claims that were deleted before they had a volume. No pod has written to one that arrives for them.
    unused_claims: Arc<Mutex<VecDeque<String>>>,
    recycler: Recycler,
    settings: VolumeSettings,
    queue: Queue<Work>,
    recorder: Recorder,
}

pub(crate) async fn run(context: Context, settings: Arc<Settings>) -> Result<(), Error> {
    let recycler = Recycler::load(&settings.volumes).await.map_err(Error::Other)?;
    let mut controller = context.controller::<Work>("volumes", "persistent-volume-binder")?;
    let (volumes, claims) = (controller.lister::<PersistentVolume>(), controller.lister::<PersistentVolumeClaim>());
    let lister = claims.clone();
    controller.watch::<PersistentVolume>(move |delta, queue| {
        let volume = delta.object();
        queue.add(Work::Volume(volume.name().to_owned()));
        let naming_it = lister.indexed(&CLAIMS_BY_VOLUME, volume.name());
        let keys = naming_it.iter().map(|claim| Key::of(claim)).chain(plan::claim_of(volume));
        keys.for_each(|key| queue.add(Work::Claim(key)));
        if is_available(volume) {
            queue.add_after(Work::Class(plan::volume_class(volume).to_owned()), CLASS_BATCH_PERIOD);
        }
    });
    let unused_claims = Arc::new(Mutex::new(VecDeque::new()));
    let (lister, unused) = (volumes.clone(), unused_claims.clone());
    controller.watch::<PersistentVolumeClaim>(move |delta, queue| {
        if matches!(delta, Delta::Deleted(_)) && delta.object().spec().volume_name().is_empty() {
            let mut unused = unused.lock();
            unused.truncate(UNUSED_CLAIMS_MAX - 1);
            unused.push_front(delta.object().uid().to_owned());
        }
        queue.add(Work::Claim(delta.key()));
        for volume in lister.indexed(&VOLUMES_BY_CLAIM, &delta.key().to_string()) {
            queue.add(Work::Volume(volume.name().to_owned()));
        }
    });
    let classes = controller.watch::<StorageClass>(|delta, queue| {
        queue.add(Work::Class(delta.object().name().to_owned()));
        // It may be the new default.
        queue.add(Work::Class(String::new()));
    });
    let pods = controller.watch::<Pod>(|delta, queue| {
        if let Some(name) = recycler::volume_of(delta.object()).filter(|_| !matches!(delta, Delta::Deleted(_))) {
            queue.add(Work::Volume(name.to_owned()));
        }
    });
    let binder = Binder {
        volumes,
        claims,
        classes,
        pods,
        taken: Mutex::default(),
        unused_claims,
        recycler,
        settings: settings.volumes.clone(),
        queue: controller.queue().clone(),
        recorder: controller.recorder("persistentvolume-controller"),
    };
    // More workers would compete for the same best volume.
    controller.run(1, binder).await
}

impl Reconciler for Binder {
    type Key = Work;

    async fn reconcile(&self, work: &Work, writer: &Writer) -> Result<Next, Error> {
        match work {
            Work::Claim(key) => self.reconcile_claim(key, writer).await,
            Work::Volume(name) => self.reconcile_volume(name, writer).await,
            Work::Class(name) => {
                for claim in self.claims.indexed(&PENDING_BY_CLASS, name) {
                    self.queue.add(Work::Claim(Key::of(&claim)));
                }
                Ok(Next::Done)
            }
        }
    }
}

/// Writes `new` if it differs from `old`, and returns the current object.
async fn save<K: fairlead_typed::ResourceKind>(writer: &Writer, old: &K, new: K) -> Result<K, Error> {
    Ok(if *old == new { new } else { writer.update(&new).await? })
}

async fn set_phase(
    writer: &Writer,
    mut volume: PersistentVolume,
    phase: &str,
    message: &str,
) -> Result<PersistentVolume, Error> {
    if volume.status().phase() == phase {
        return Ok(volume);
    }
    volume.status_mut().set_phase(phase);
    volume.status_mut().set_message(message);
    volume.status_mut().set_reason("");
    Ok(writer.update_status(&volume).await?)
}
