//! The mirroring controller: copies the Endpoints of a Service without a selector to EndpointSlices.

use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::events::Recorder;
use fairlead_client::typed::Lister;
use fairlead_typed::core_v1::{Endpoints, Service};

use super::packing::{self, Slices};
use crate::Settings;
use crate::support::RecorderExt as _;

mod plan;

struct Mirroring {
    services: Lister<Service>,
    endpoints: Lister<Endpoints>,
    slices: Slices,
    max_per_subset: usize,
    recorder: Recorder,
}

pub(crate) async fn run(context: Context, settings: Arc<Settings>) -> Result<(), Error> {
    let settings = &settings.endpoints;
    let mut controller = context.controller::<Key>("endpoint_slice_mirroring", "endpointslicemirroring-controller")?;
    let batch_period = settings.mirroring_batch_period;
    let reconciler = Mirroring {
        services: controller.watch::<Service>(|delta, queue| queue.add(delta.key())),
        endpoints: controller.watch::<Endpoints>(move |delta, queue| queue.add_after(delta.key(), batch_period)),
        slices: Slices::watch(&mut controller, plan::MANAGER),
        max_per_subset: settings.mirroring_max_per_subset,
        recorder: controller.recorder("endpoint-slice-mirroring-controller"),
    };
    controller.run(settings.mirroring_workers, reconciler).await
}

impl Reconciler for Mirroring {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let existing = self.slices.of(key);
        let is_manual = self.services.get(key).is_some_and(|service| service.spec().selector().is_empty());
        let Some(endpoints) = self.endpoints.get(key).filter(|each| is_manual && plan::is_mirrored(each)) else {
            for slice in existing {
                writer.delete(&*slice).await?;
            }
            return Ok(Next::Done);
        };
        let (desired, warnings) = plan::desired(&endpoints, self.max_per_subset);
        for (reason, message) in warnings {
            self.recorder.warning(&endpoints, reason, message);
        }
        packing::apply(writer, desired.changes(&existing, self.max_per_subset), None).await?;
        Ok(Next::Done)
    }
}
