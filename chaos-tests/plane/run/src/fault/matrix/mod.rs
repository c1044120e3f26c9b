//! The faults of a cluster behind a load balancer: one [`Cell`] of the matrix, under requests for work.

mod bad_object;
mod breakage;
mod probe;
mod work;

use fairlead_plane_history::{Cell, Part};

pub(super) use bad_object::bad_object;
pub(crate) use work::finish_work;

use super::{Active, no_effect};
use crate::Error;
use breakage::Breakage;
use probe::CacheProbe;
use work::Requester;

/// Breaks a part for the time of the step, and repairs it.
pub(super) async fn inject(active: &Active<'_>, cell: Cell) -> Result<String, Error> {
    let cluster = active.cluster;
    let healthy = cluster.apiservers().iter().find(|apiserver| apiserver.name() != active.target);
    let healthy = healthy.ok_or_else(|| no_effect("there is no other apiserver"))?.name();
    let requester = Requester::new(cluster, healthy).await?;
    let probe = match cell.part {
        Part::Member => Some(CacheProbe::open(cluster, &active.target).await?),
        Part::Store => Some(CacheProbe::open(cluster, healthy).await?),
        _ => None,
    };
    let probing = async {
        if let Some(probe) = &probe {
            probe.read_late().await;
        }
        if cell.part == Part::Webhook {
            requester.create_widget(&cell.to_string()).await?;
        }
        std::future::pending().await
    };
    let breakage = Breakage::impose(active, cell).await?;
    let stayed = tokio::select! {
        stayed = active.stay(|| breakage.effects()) => stayed,
        failed = breakage.serve_errors() => failed,
        never = requester.keep_requesting(), if !cell.part.is_essential() => never,
        failed = probing => failed,
    };
    let victims = breakage.repair().await?;
    Ok(format!("the fault of {victims} had {} effects", stayed?))
}
