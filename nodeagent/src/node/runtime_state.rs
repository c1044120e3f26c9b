//! What the Node reports about the container runtime.

use std::sync::Arc;
use std::time::Duration;

use fairlead_cri::{Error, Runtime, v1};
use tokio::time::Instant;

/// A runtime that has been ready may be away this long, as during its restart, before the node is not ready.
const OUTAGE_TOLERATED: Duration = Duration::from_secs(30);
const CHECK_TIME_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub(crate) struct RuntimeState {
    /// Why the node is not ready.
    pub(crate) problem: Option<String>,
    pub(crate) version: String,
    pub(crate) status: v1::StatusResponse,
    pub(crate) images: Vec<v1::Image>,
}

pub(super) struct RuntimeMonitor {
    runtime: Arc<dyn Runtime>,
    pub(super) state: RuntimeState,
    last_up: Option<Instant>,
    /// The pod CIDRs that the runtime has accepted since it was last away.
    pod_cidrs: String,
}

impl RuntimeMonitor {
    pub(super) fn new(runtime: Arc<dyn Runtime>) -> RuntimeMonitor {
        RuntimeMonitor { runtime, state: RuntimeState::default(), last_up: None, pod_cidrs: String::new() }
    }

    /// Passes on the pod CIDRs and updates the state. Returns whether all is well.
    pub(super) async fn check(&mut self, pod_cidrs: &str) -> bool {
        let checked = tokio::time::timeout(CHECK_TIME_MAX, self.query(pod_cidrs)).await;
        match checked.unwrap_or_else(|_| Err(Error::Timeout("the runtime does not respond".to_owned()))) {
            Ok(problem) => {
                self.last_up = Some(Instant::now());
                self.state.problem = problem;
                self.state.problem.is_none()
            }
            Err(error) => {
                self.pod_cidrs.clear();
                if self.last_up.is_none_or(|last| last.elapsed() >= OUTAGE_TOLERATED) {
                    const DOWN: &str = "container runtime is down";
                    if self.state.problem.replace(DOWN.to_owned()).as_deref() != Some(DOWN) {
                        tracing::error!(%error, "the container runtime is down");
                    }
                }
                false
            }
        }
    }

    /// Returns what is wrong with the network, if anything.
    async fn query(&mut self, pod_cidrs: &str) -> Result<Option<String>, Error> {
        let mut rejected = None;
        if !pod_cidrs.is_empty() && pod_cidrs != self.pod_cidrs {
            match self.runtime.set_pod_cidrs(pod_cidrs).await {
                Ok(()) => pod_cidrs.clone_into(&mut self.pod_cidrs),
                Err(error) => rejected = Some(format!("failed to set the pod CIDR {pod_cidrs}: {error}")),
            }
        }
        let (status, version, images) =
            tokio::join!(self.runtime.status(), self.runtime.version(), self.runtime.list_images());
        let (status, version) = (status?, version?);
        let conditions = status.status.as_ref().map_or(&[][..], |status| &status.conditions);
        let failure = |type_: &str| match conditions.iter().find(|condition| condition.r#type == type_) {
            Some(condition) if condition.status => None,
            Some(condition) => Some(format!("{type_}=false reason:{} message:{}", condition.reason, condition.message)),
            None => Some(format!("{type_} is not reported")),
        };
        if let Some(failure) = failure("RuntimeReady") {
            return Err(Error::Unavailable(failure));
        }
        let network = failure("NetworkReady").map(|failure| format!("container runtime network not ready: {failure}"));
        self.state.version = format!("{}://{}", version.runtime_name, version.runtime_version);
        self.state.status = status;
        if let Ok(images) = images {
            self.state.images = images;
        }
        Ok(rejected.or(network))
    }
}
