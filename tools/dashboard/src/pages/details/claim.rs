//! The pods that use a PersistentVolumeClaim.

use fairlead_api::object::Object;
use fairlead_client::rest::Selection;
use fairlead_client::typed::resource;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Pod;
use maud::{Html, html};

use crate::problem::Result;
use crate::{Cluster, ui};

/// The API cannot select pods by their claims.
const PODS_MAX: u32 = 1000;

fn uses(pod: &Pod, claim: &str) -> bool {
    pod.spec().volumes().iter().any(|volume| match volume.persistent_volume_claim() {
        Some(source) => source.claim_name() == claim,
        None => volume.ephemeral().is_some() && format!("{}-{}", pod.name(), volume.name()) == claim,
    })
}

pub(super) async fn users(cluster: &Cluster, claim: &Object) -> Result<Html> {
    let list = cluster.first(&resource::<Pod>(), claim.namespace(), Selection::default(), PODS_MAX).await?;
    let pods: Vec<_> = list.items.iter().map(Pod::from_ref).filter(|pod| uses(pod, claim.name())).collect();
    Ok(html! {
        ul.feed { @for pod in &pods { li { div { (ui::reference("Pod", "", pod.namespace(), pod.name())) } } } }
        @if !list.continued.is_empty() { footer { "Only the first " (PODS_MAX) " pods of the namespace were checked." } }
        @else if pods.is_empty() { (ui::empty("No pod uses it.")) }
    })
}
