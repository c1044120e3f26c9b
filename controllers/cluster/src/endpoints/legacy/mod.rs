//! The Endpoints controller: publishes the pods that a Service selects in the API that preceded EndpointSlices.

use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::events::Recorder;
use fairlead_client::typed::Lister;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Endpoints, Pod, Service};

use super::TRIGGER_TIME_ANNOTATION;
use super::backends::selects_pods;
use super::selection::{self, TriggerTimes};
use crate::Settings;
use crate::support::RecorderExt as _;

mod plan;

struct EndpointsController {
    services: Lister<Service>,
    pods: Lister<Pod>,
    endpoints: Lister<Endpoints>,
    trigger_times: TriggerTimes,
    recorder: Recorder,
}

pub(crate) async fn run(context: Context, settings: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("endpoint", "endpoint-controller")?;
    let (services, pods) = selection::watch(&mut controller, settings.endpoints.batch_period);
    // Endpoints that a user writes before their Service exists are not queued, and so not deleted.
    let endpoints = controller.watch::<Endpoints>(|delta, queue| {
        if delta.states().any(|each| each.label(plan::MANAGER_LABEL) == Some(plan::MANAGER)) {
            queue.add(delta.key());
        }
    });
    let recorder = controller.recorder(plan::MANAGER);
    let reconciler =
        EndpointsController { services, pods, endpoints, trigger_times: TriggerTimes::default(), recorder };
    controller.run(settings.endpoints.workers, reconciler).await
}

impl Reconciler for EndpointsController {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let old = self.endpoints.get(key);
        let Some(service) = self.services.get(key) else {
            self.trigger_times.forget(key);
            if let Some(old) = old
                && writer.read::<Service>(key.namespace(), key.name()).await?.is_none()
            {
                writer.delete(&*old).await?;
            }
            return Ok(Next::Done);
        };
        if !selects_pods(&service) {
            return Ok(Next::Done);
        }
        let pods = selection::pods_of(&service, &self.pods);
        let trigger_time = self.trigger_times.observe(&service, &pods);
        let Some(mut new) = plan::next(&service, &pods, old.as_deref()) else { return Ok(Next::Done) };
        match trigger_time {
            Some(time) => new.metadata_mut().annotations_mut().insert(TRIGGER_TIME_ANNOTATION, time),
            None => new.metadata_mut().annotations_mut().remove(TRIGGER_TIME_ANNOTATION),
        }
        let (result, reason, action) = match old {
            Some(_) => (writer.update(&new).await, "FailedToUpdateEndpoint", "update endpoint"),
            None => (writer.create(&new).await, "FailedToCreateEndpoint", "create endpoint for service"),
        };
        match result {
            Err(error) if !error.is_namespace_terminating() => {
                self.recorder.warning(&new, reason, format!("Failed to {action} {key}: {error}"));
                Err(error.into())
            }
            _ => Ok(Next::Done),
        }
    }
}
