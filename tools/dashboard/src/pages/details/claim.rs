//! The pods that use a PersistentVolumeClaim.

use fairlead_api::object::Object;
use fairlead_client::rest::Selection;
use fairlead_client::typed::resource;
use fairlead_explain::why::claim_names;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Pod;
use maud::{Html, html};

use crate::problem::Result;
use crate::{Cluster, ui};

/// The API cannot select pods by their claims.
const PODS_MAX: u32 = 1000;

pub(super) async fn users(cluster: &Cluster, claim: &Object) -> Result<Html> {
    let list = cluster.first(&resource::<Pod>(), claim.namespace(), Selection::default(), PODS_MAX).await?;
    let pods: Vec<_> =
        list.items.iter().map(Pod::from_ref).filter(|pod| claim_names(pod).any(|name| name == claim.name())).collect();
    Ok(html! {
        ul.feed { @for pod in &pods { li { div { (ui::reference("Pod", "", pod.namespace(), pod.name())) } } } }
        @if !list.continued.is_empty() { footer { "Only the first " (PODS_MAX) " pods of the namespace were checked." } }
        @else if pods.is_empty() { (ui::empty("No pod uses it.")) }
    })
}
