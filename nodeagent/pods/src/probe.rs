//! Probes and lifecycle hooks of one running container.

use std::sync::Arc;
use std::time::Duration;

use fairlead_client::typed::Cached;
use fairlead_cri::Error;
use fairlead_sync::Mutex;
use fairlead_typed::core_v1::{Container, LifecycleHandler, Pod, Probe};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::config::env::expand_all;
use crate::metrics::Probes;
use crate::shared::{Shared, seconds};
use crate::{handler, plan};

/// Events have room for little more.
const OUTPUT_MAX: usize = 900;
/// Hooks are ended by the pod's grace period, not by a timeout of their own.
const HOOK_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// A readiness probe that fails sooner after the start is repeated without waiting for its period.
const SETTLING_TIME: Duration = Duration::from_secs(1);

/// A running container.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) shared: Arc<Shared>,
    pub(crate) pod: Cached<Pod>,
    pub(crate) name: String,
    pub(crate) id: String,
    pub(crate) pod_ip: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Results {
    pub(crate) is_started: bool,
    pub(crate) is_ready: bool,
    pub(crate) failed: Option<&'static str>,
}

enum Failure {
    Unhealthy(String),
    /// Says nothing about the container, so it does not count.
    Inconclusive(String),
    /// The command did not start, as on a full disk. It is reported, but does not count either.
    Errored(String),
}

fn or_default(value: i64, default: i64) -> i64 {
    if value > 0 { value } else { default }
}

fn output(response: &fairlead_cri::v1::ExecSyncResponse) -> String {
    let bytes: Vec<u8> = response.stdout.iter().chain(&response.stderr).copied().take(OUTPUT_MAX).collect();
    String::from_utf8_lossy(&bytes).into_owned()
}

impl Target {
    pub(crate) fn container(&self) -> Option<&Container> {
        plan::find(self.pod.spec(), &self.name).map(|(container, _)| container)
    }

    pub(crate) async fn run_hook(&self, hook: &LifecycleHandler) -> Result<(), String> {
        if let Some(action) = hook.exec() {
            let command: Vec<String> = action.command().iter().map(Into::into).collect();
            let response = self.shared.runtime.exec_sync(&self.id, &command, HOOK_TIMEOUT).await;
            match response.map_err(|error| error.to_string())? {
                response if response.exit_code == 0 => Ok(()),
                response => Err(format!(
                    "command '{}' exited with {}: {}",
                    command.join(" "),
                    response.exit_code,
                    output(&response)
                )),
            }
        } else if let Some(action) = hook.sleep() {
            sleep(seconds(action.seconds())).await;
            Ok(())
        } else if let (Some(action), Some(container)) = (hook.http_get(), self.container()) {
            if !self.shared.settings.fake {
                handler::http(action, container, &self.pod_ip, handler::HOOK_AGENT).await?;
            }
            Ok(())
        } else {
            Err("the hook has no handler that can be run".into())
        }
    }

    async fn check_by_network(&self, probe: &Probe, container: &Container) -> Result<(), String> {
        if let Some(action) = probe.http_get() {
            match handler::http(action, container, &self.pod_ip, handler::PROBE_AGENT).await? {
                200..400 => Ok(()),
                code => Err(format!("HTTP probe failed with statuscode: {code}")),
            }
        } else if let Some(action) = probe.tcp_socket() {
            handler::tcp(action, container, &self.pod_ip).await
        } else if let Some(action) = probe.grpc() {
            handler::grpc(action, container, &self.pod_ip).await
        } else {
            Err("missing probe handler".into())
        }
    }

    async fn check(&self, probe: &Probe, container: &Container) -> Result<(), Failure> {
        let limit = seconds(or_default(probe.timeout_seconds(), 1));
        let Some(action) = probe.exec() else {
            if self.shared.settings.fake {
                return Ok(());
            }
            let result = timeout(limit, Box::pin(self.check_by_network(probe, container))).await;
            return result.unwrap_or_else(|_| Err("context deadline exceeded".into())).map_err(Failure::Unhealthy);
        };
        let variables = container.env().iter().map(|each| (each.name().to_owned(), each.value().into())).collect();
        let command = expand_all(action.command().iter(), &variables).map_err(Failure::Errored)?;
        match self.shared.runtime.exec_sync(&self.id, &command, limit).await {
            Ok(response) if response.exit_code == 0 => Ok(()),
            Ok(response) => Err(Failure::Unhealthy(output(&response))),
            Err(Error::Timeout(_)) => Err(Failure::Unhealthy(format!(
                "command timed out: {:?} timed out after {}s",
                command.join(" "),
                limit.as_secs()
            ))),
            Err(error @ (Error::Unavailable(_) | Error::NotFound(_))) => Err(Failure::Inconclusive(error.to_string())),
            Err(error) => Err(Failure::Errored(error.to_string())),
        }
    }

    /// Probes at short intervals between two times. Failures are expected of a program that has just started, and do not count.
    async fn succeeds_early(&self, probe: &Probe, mut at: Instant, until: Instant) -> bool {
        let Some(container) = self.container() else { return false };
        let mut interval = Duration::from_millis(25);
        while at < until {
            sleep_until(at).await;
            if self.check(probe, container).await.is_ok() {
                return true;
            }
            (at, interval) = (Instant::now() + interval, interval * 2);
        }
        false
    }

    /// Probes from `next` on until a threshold is reached whose result is not `current`, and returns that result.
    async fn until_change(&self, kind: &str, probe: &Probe, next: &mut Instant, current: Option<bool>) -> bool {
        let Some(container) = self.container() else { return std::future::pending().await };
        let (mut last, mut count) = (None, 0);
        loop {
            sleep_until(*next).await;
            *next = Instant::now() + period(probe);
            let began = Instant::now();
            let result = self.check(probe, container).await;
            let label = match result {
                Ok(()) => "successful",
                Err(Failure::Unhealthy(_)) => "failed",
                Err(_) => "unknown",
            };
            self.shared.probes.get_or_init(Probes::new).record(&self.pod, &self.name, kind, label, began.elapsed());
            let is_healthy = match result {
                Ok(()) => true,
                Err(Failure::Unhealthy(cause)) => {
                    self.shared.warn(&self.pod, "Unhealthy", format!("{kind} probe failed: {cause}"));
                    false
                }
                Err(Failure::Errored(cause)) => {
                    let message = format!("{kind} probe errored and resulted in unknown state: {cause}");
                    self.shared.warn(&self.pod, "Unhealthy", message);
                    continue;
                }
                Err(Failure::Inconclusive(cause)) => {
                    tracing::debug!(pod = self.pod.name(), container = self.name, kind, cause, "cannot run a probe");
                    continue;
                }
            };
            count = if last.replace(is_healthy) == Some(is_healthy) { count + 1 } else { 1 };
            let threshold = if is_healthy {
                or_default(probe.success_threshold(), 1)
            } else {
                or_default(probe.failure_threshold(), 3)
            };
            if count >= threshold && current != Some(is_healthy) {
                return is_healthy;
            }
        }
    }
}

fn period(probe: &Probe) -> Duration {
    seconds(or_default(probe.period_seconds(), 10))
}

/// Probes a container until dropped.
pub(crate) struct Prober {
    results: Arc<Mutex<Results>>,
    _task: Option<AbortOnDropHandle<()>>,
}

impl Prober {
    /// Continues from `known` for a container that has run for `age`. Once `ending` is cancelled only readiness is probed.
    pub(crate) fn new(target: Target, known: Results, age: Duration, ending: CancellationToken) -> Prober {
        let container = target.container();
        let has = |probe: fn(&Container) -> Option<&Probe>| container.and_then(probe).is_some();
        let is_started = known.is_started || !has(Container::startup_probe);
        let is_ready = is_started && (known.is_ready || !has(Container::readiness_probe));
        let results = Arc::new(Mutex::new(Results { is_started, is_ready, failed: None }));
        let has_work = !is_started || has(Container::readiness_probe) || has(Container::liveness_probe);
        let task =
            has_work.then(|| AbortOnDropHandle::new(fairlead_task::spawn(run(target, results.clone(), age, ending))));
        Prober { results, _task: task }
    }

    pub(crate) fn results(&self) -> Results {
        *self.results.lock()
    }
}

async fn run(target: Target, results: Arc<Mutex<Results>>, age: Duration, ending: CancellationToken) {
    let Some(container) = target.container() else { return };
    let begun = Instant::now();
    let first =
        |probe: &Probe, least: Duration| begun + seconds(probe.initial_delay_seconds()).max(least).saturating_sub(age);
    let update = |change: &(dyn Fn(&mut Results) + Sync)| {
        change(&mut results.lock());
        target.shared.wake(target.pod.uid());
    };
    let is_started = results.lock().is_started;
    // A probe that can kill the container gives it one period to come up.
    if let Some(probe) = container.startup_probe().filter(|_| !is_started) {
        let mut next = first(probe, period(probe));
        match ending.run_until_cancelled(target.until_change("Startup", probe, &mut next, None)).await {
            Some(true) => update(&|it| (it.is_started, it.is_ready) = (true, container.readiness_probe().is_none())),
            Some(false) => return update(&|it| it.failed = Some("startup")),
            None => return,
        }
    }
    let liveness = async {
        let Some(probe) = container.liveness_probe() else { return };
        target.until_change("Liveness", probe, &mut first(probe, period(probe)), Some(true)).await;
        update(&|it| it.failed = Some("liveness"));
    };
    let readiness = async {
        let Some(probe) = container.readiness_probe() else { return };
        let mut next = first(probe, SETTLING_TIME);
        let is_ready = results.lock().is_ready;
        if !is_ready
            && probe.success_threshold() <= 1
            && target.succeeds_early(probe, first(probe, Duration::ZERO), next).await
        {
            update(&|it| it.is_ready = true);
            next = Instant::now() + period(probe);
        }
        loop {
            let current = results.lock().is_ready;
            let is_ready = target.until_change("Readiness", probe, &mut next, Some(current)).await;
            update(&|it| it.is_ready = is_ready);
        }
    };
    tokio::join!(ending.run_until_cancelled(liveness), readiness);
}
