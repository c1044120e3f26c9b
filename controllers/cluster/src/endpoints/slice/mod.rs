//! The EndpointSlice controller: publishes the pods that a Service selects.

use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::events::Recorder;
use fairlead_client::typed::{Delta, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Pod, Service};

use super::backends::selects_pods;
use super::packing::{self, Change, Slices};
use super::selection::{self, TriggerTimes};
use crate::Settings;
use crate::support::RecorderExt as _;

mod plan;

struct SliceController {
    services: Lister<Service>,
    pods: Lister<Pod>,
    nodes: Lister<Node>,
    slices: Slices,
    capacity: usize,
    trigger_times: TriggerTimes,
    recorder: Recorder,
}

pub(crate) async fn run(context: Context, settings: Arc<Settings>) -> Result<(), Error> {
    let settings = &settings.endpoints;
    let mut controller = context.controller::<Key>("endpoint_slice", "endpointslice-controller")?;
    let (services, pods) = selection::watch(&mut controller, settings.slice_batch_period);
    let slices = Slices::watch(&mut controller, plan::MANAGER);
    let listers = (services.clone(), pods.clone());
    let nodes = controller.watch::<Node>(move |delta, queue| {
        if matches!(&delta, Delta::Updated { old, new } if old.label(plan::ZONE_LABEL) == new.label(plan::ZONE_LABEL)) {
            return;
        }
        for pod in listers.1.on_node(delta.object().name()) {
            selection::services_of(&pod, &listers.0).into_iter().for_each(|key| queue.add(key));
        }
    });
    let reconciler = SliceController {
        services,
        pods,
        nodes,
        slices,
        capacity: settings.max_per_slice,
        trigger_times: TriggerTimes::default(),
        recorder: controller.recorder("endpoint-slice-controller"),
    };
    controller.run(settings.slice_workers, reconciler).await
}

impl Reconciler for SliceController {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        // The garbage collector deletes the slices of a deleted Service.
        let Some(service) = self.services.get(key).filter(|service| selects_pods(service)) else {
            self.trigger_times.forget(key);
            return Ok(Next::Done);
        };
        let pods = selection::pods_of(&service, &self.pods);
        let desired = plan::desired(&service, &pods, |name| self.nodes.named("", name));
        let mut changes = desired.changes(&self.slices.of(key), self.capacity);
        // A new slice would hold up the Service's foreground deletion.
        changes.retain(|change| !(service.is_terminating() && matches!(change, Change::Create(_))));
        let result = packing::apply(writer, changes, self.trigger_times.observe(&service, &pods)).await;
        if let Err(error) = &result {
            let message = format!("Error updating Endpoint Slices for Service {key}: {error}");
            self.recorder.warning(&service, "FailedToUpdateEndpointSlices", message);
        }
        result.map(|()| Next::Done)
    }
}
