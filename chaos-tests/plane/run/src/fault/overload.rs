//! Holds the first apiserver at twice the rate of writes that it was just measured to complete.
//!
//! The flood bypasses the proxy and is left out of the history: recording a write costs more than serving it.

use std::time::Duration;

use fairlead_client::rest::{self, Source};
use fairlead_client::typed::Api;
use fairlead_plane_workload::{Flood, Flooded};
use fairlead_typed::rbac_v1::{ClusterRoleBinding, RoleRef, Subject};

use super::{Active, no_effect};
use crate::Error;
use crate::error::During as _;

const USER: &str = "system:kube-controller-manager";
const MEASURE_FOR: Duration = Duration::from_secs(4);
/// The time for the authorizer to see a new binding.
const GRANT_DELAY: Duration = Duration::from_secs(1);
const FACTOR: f64 = 2.0;
/// A control plane that serves more of the offered writes was not overloaded: the machine was busier during the measurement.
const SERVED_SHARE_MAX: f64 = 0.8;

pub(super) async fn overload(active: &Active<'_>, is_exempt: bool) -> Result<String, Error> {
    let cluster = active.cluster;
    let binding = ClusterRoleBinding::named("", &format!("chaos-flood-{}", active.id))
        .with_role_ref(RoleRef::default().with_kind("ClusterRole").with_name("cluster-admin"))
        .with_subjects([Subject::default().with_kind("User").with_name(USER)]);
    Api::new(&cluster.operator().await?).create(&binding).await.during("authorize the flood")?;
    tokio::time::sleep(GRANT_DELAY).await;

    let identity = cluster.pki().client(USER, is_exempt.then_some("system:masters"))?;
    let identity = Some((Source::Inline(identity.certificate), Source::Inline(identity.key)));
    let mut flood = Flood::new(&rest::Config { identity, ..cluster.direct("apiserver-1")? }).during("connect")?;
    let capacity = flood.measure_capacity(MEASURE_FOR).await.during("measure the capacity")?;
    let (rate, time) = (capacity * FACTOR, Duration::from_millis(active.step.for_ms));
    let Flooded { sent, served, rejected, .. } = flood.offer(rate, time).await.during("flood the apiserver")?;
    let due = rate * time.as_secs_f64();
    let witness = format!(
        "the capacity was {capacity:.0} writes/s; of {due:.0} due, {sent} were sent, {served} served and {rejected} rejected"
    );
    if (served as f64) < due * SERVED_SHARE_MAX { Ok(witness) } else { Err(no_effect(witness)) }
}
