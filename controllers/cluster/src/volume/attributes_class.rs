//! The VolumeAttributesClass protection controller: a finalizer holds a class while a volume or a claim names it.

use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::rest::ListOptions;
use fairlead_client::typed::{Api, Index, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{PersistentVolume, PersistentVolumeClaim};
use fairlead_typed::storage_v1::VolumeAttributesClass;

use crate::Settings;
use crate::finalizer::{is_unsettled, settle};

const FINALIZER: &str = "kubernetes.io/vac-protection";

const VOLUMES_BY_CLASS: Index<PersistentVolume> = Index::new("attributes-class", volume_classes);
const CLAIMS_BY_CLASS: Index<PersistentVolumeClaim> = Index::new("attributes-class", claim_classes);

fn volume_classes(volume: &PersistentVolume) -> Vec<String> {
    volume.spec().volume_attributes_class_name().into_iter().map(str::to_owned).collect()
}

fn claim_classes(claim: &PersistentVolumeClaim) -> Vec<String> {
    let status = claim.status();
    let target = status.modify_volume_status().map(|change| change.target_volume_attributes_class_name());
    let names = [claim.spec().volume_attributes_class_name(), status.current_volume_attributes_class_name(), target];
    names.into_iter().flatten().map(str::to_owned).collect()
}

struct ClassProtection {
    classes: Lister<VolumeAttributesClass>,
    volumes: Lister<PersistentVolume>,
    claims: Lister<PersistentVolumeClaim>,
}

pub(crate) async fn run(context: Context, _: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("vacprotection", "volumeattributesclass-protection-controller")?;
    let classes = controller.watch::<VolumeAttributesClass>(|delta, queue| queue.add(delta.key()));
    let volumes = controller.watch::<PersistentVolume>(|delta, queue| {
        delta.states().flat_map(|volume| volume_classes(volume)).for_each(|name| queue.add(Key::new("", &name)));
    });
    let claims = controller.watch::<PersistentVolumeClaim>(|delta, queue| {
        delta.states().flat_map(|claim| claim_classes(claim)).for_each(|name| queue.add(Key::new("", &name)));
    });
    controller.run(1, ClassProtection { classes, volumes, claims }).await
}

impl Reconciler for ClassProtection {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(class) = self.classes.get(key).filter(|class| is_unsettled(&**class, FINALIZER)) else {
            return Ok(Next::Done);
        };
        if class.is_terminating() && self.is_used(key.name(), writer).await? {
            // A user that the cache skips, or shows only in a later state, causes no event.
            return Ok(Next::Retry);
        }
        settle(writer, class.to_mut(), FINALIZER).await?;
        Ok(Next::Done)
    }
}

impl ClassProtection {
    async fn is_used(&self, name: &str, writer: &Writer) -> Result<bool, Error> {
        if self.volumes.indexed(&VOLUMES_BY_CLASS, name).len() + self.claims.indexed(&CLAIMS_BY_CLASS, name).len() > 0 {
            return Ok(true);
        }
        let claims = Api::<PersistentVolumeClaim>::new(writer.client()).list(&ListOptions::default()).await?;
        let volumes = Api::<PersistentVolume>::new(writer.client()).list(&ListOptions::default()).await?;
        let mut used = claims.iter().flat_map(claim_classes).chain(volumes.iter().flat_map(volume_classes));
        Ok(used.any(|each| each == name))
    }
}
