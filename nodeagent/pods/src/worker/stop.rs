//! Stops containers: the preStop hook, the stop signal, and a kill at the deadline.

use std::time::Duration;

use fairlead_typed::core_v1::Pod;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::probe::Target;
use crate::shared::seconds;

/// A container gets this long after its stop signal, however long its hook took.
const GRACE_MIN: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) fn grace_of(pod: &Pod) -> Duration {
    seconds(pod.deletion_grace_period_seconds().or(pod.spec().termination_grace_period_seconds()).unwrap_or(30))
}

async fn passed(mut deadline: watch::Receiver<Instant>) {
    loop {
        let at = *deadline.borrow_and_update();
        tokio::select! {
            () = sleep_until(at) => return,
            Ok(()) = deadline.changed() => {}
        }
    }
}

/// Stops a container, signalling it only after all of `after`. The deadline may move closer meanwhile.
async fn stop(target: &Target, message: &str, mut deadline: watch::Receiver<Instant>, after: &[CancellationToken]) {
    let (shared, pod) = (&target.shared, &target.pod);
    shared.note(pod, "Killing", message);
    let prepare = async {
        if let Some(hook) = target.container().and_then(|container| container.lifecycle()?.pre_stop())
            && let Err(cause) = target.run_hook(hook).await
        {
            tracing::info!(pod = pod.name(), container = target.name, cause, "a preStop hook failed");
            shared.warn(pod, "FailedPreStopHook", "PreStopHook failed");
        }
        for other in after {
            other.cancelled().await;
        }
    };
    tokio::select! {
        biased;
        () = passed(deadline.clone()) => {}
        () = prepare => {}
    }
    loop {
        let left = deadline.borrow_and_update().saturating_duration_since(Instant::now());
        // Runtimes count whole seconds.
        let grace = Duration::from_secs((left + Duration::from_millis(999)).as_secs()).max(GRACE_MIN);
        tokio::select! {
            result = shared.runtime.stop_container(&target.id, grace) => {
                if let Err(error) = result {
                    shared.warn(pod, "FailedKillPod", format!("error killing pod: container {}: {error}", target.name));
                    sleep(RETRY_DELAY).await;
                }
                return;
            }
            Ok(()) = deadline.changed() => {}
        }
    }
}

pub(super) async fn stop_within(target: &Target, message: &str, grace: Duration) {
    stop(target, message, watch::channel(Instant::now() + grace).1, &[]).await;
}

/// Stops `others` together, then `sidecars` from the last to the first. All hooks start at once.
pub(super) async fn stop_all(others: Vec<Target>, sidecars: Vec<Target>, deadline: watch::Receiver<Instant>) {
    let first_sidecar = others.len();
    let targets: Vec<Target> = others.into_iter().chain(sidecars.into_iter().rev()).collect();
    let stopped: Vec<CancellationToken> = targets.iter().map(|_| CancellationToken::new()).collect();
    let mut stops = Vec::new();
    for (index, target) in targets.iter().enumerate() {
        let (own, after) = (&stopped[index], &stopped[..if index < first_sidecar { 0 } else { index }]);
        let deadline = deadline.clone();
        stops.push(async move {
            stop(target, &format!("Stopping container {}", target.name), deadline, after).await;
            own.cancel();
        });
    }
    futures::future::join_all(stops).await;
}
