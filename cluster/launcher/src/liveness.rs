//! Finds out that a component hangs: it has responded on its health port before, and now does not.
//!
//! Any response counts, whatever its status, and the paths depend on neither a disk nor another component. So a start-up, a missing
//! quorum and a full disk are no hang. The states of the component's threads tell a hang from a slow disk and from saturated CPUs.

use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use fairlead_assembly::Component;
use fairlead_client::rest::{self, Client, Source};
use tokio::time::{sleep, timeout};

use crate::host::{APISERVER_PORT, LOOPBACK, NODE_HEALTH_PORT, STORE_METRICS_PORT};

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_WITHIN: Duration = Duration::from_millis(10_500);
/// Time is counted in ticks, so that a pause of the launcher itself counts as one.
const TICK: Duration = Duration::from_secs(1);
/// The ticks in a row without a response, while no thread runs or waits for a disk.
const IDLE_TICKS_MAX: u32 = 30;
/// The ticks in a row without a response, while no thread waits for a disk. This ends an endless loop.
const BUSY_TICKS_MAX: u32 = 600;

/// What the threads of a silent component do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    Idle,
    /// One runs, or waits for a CPU.
    Busy,
    WaitingForDisk,
}

impl Activity {
    /// From the states in `/proc`. A component also waits for the launcher's disk, because the launcher writes its log.
    fn of(component: &str, launcher: &str) -> Activity {
        if component.contains('T') {
            Activity::Idle
        } else if component.contains('D') || launcher.contains('D') {
            Activity::WaitingForDisk
        } else if component.contains('R') || component.is_empty() {
            Activity::Busy
        } else {
            Activity::Idle
        }
    }
}

/// One letter for each thread of a process.
fn thread_states(pid: u32) -> String {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let state = |stat: String| stat.rsplit_once(") ")?.1.chars().next();
    threads.filter_map(|thread| state(std::fs::read_to_string(thread.path().join("stat")).ok()?)).collect()
}

/// The health check of one component.
pub(crate) struct Probe {
    config: rest::Config,
    path: &'static str,
}

impl Probe {
    /// `pki` has the administrator's certificate, whose requests pass an apiserver's authorizers and queues without waiting.
    pub(crate) fn new(component: Component, pki: &Path) -> Option<Probe> {
        let (scheme, port, path) = match component {
            Component::Store => ("http", STORE_METRICS_PORT, "/livez?exclude=serializable_read"),
            Component::Apiserver => ("https", APISERVER_PORT, "/livez/ping"),
            Component::Controllers => ("https", 10257, "/livez"),
            Component::Cloud => ("https", 10258, "/livez"),
            Component::Scheduler | Component::Federation => ("https", 10259, "/livez"),
            Component::NodeAgent => ("http", NODE_HEALTH_PORT, "/healthz"),
            _ => return None,
        };
        let file = |name| Source::File(pki.join(name));
        let identity = (component == Component::Apiserver).then(|| (file("admin.crt"), file("admin.key")));
        // No secret is sent, and the content of the response is not used.
        let server = rest::Config::of_server(format!("{scheme}://{LOOPBACK}:{port}"));
        Some(Probe { config: rest::Config { unverified: true, identity, ..server }, path })
    }

    /// Returns when the process `pid` hangs, with the time for which it has been silent.
    pub(crate) async fn hang(&self, pid: u32) -> Duration {
        let client = Client::new(self.config.clone(), rest::Options::default()).expect("the URL is valid");
        client.stay_on_failing_connections();
        let probe = || {
            let request = http::Request::get(self.path).body(Default::default()).expect("the path is valid");
            let response = client.forward(request);
            async move { response.await.is_ok() }
        };
        watch(probe, || Activity::of(&thread_states(pid), &thread_states(std::process::id()))).await
    }
}

/// `probe` returns whether there was a response. Only the time for which it waits counts, so a closed port is no hang.
async fn watch<F: Future<Output = bool>>(probe: impl Fn() -> F, activity: impl Fn() -> Activity) -> Duration {
    while timeout(PROBE_WITHIN, probe()).await != Ok(true) {
        sleep(TICK).await;
    }
    let (mut idle, mut silent) = (0, 0);
    loop {
        let mut request = pin!(timeout(PROBE_WITHIN, probe()));
        let response = loop {
            if let Ok(response) = timeout(TICK, &mut request).await {
                break response;
            }
            (idle, silent) = match activity() {
                Activity::Idle => (idle + 1, silent + 1),
                Activity::Busy => (0, silent + 1),
                Activity::WaitingForDisk => (0, 0),
            };
            if idle >= IDLE_TICKS_MAX || silent >= BUSY_TICKS_MAX {
                return TICK * silent;
            }
        };
        match response {
            Ok(true) => {
                (idle, silent) = (0, 0);
                sleep(PROBE_INTERVAL).await;
            }
            Ok(false) => sleep(TICK).await,
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// The seconds of silence that are reported within an hour. `respond` gets the second in which a probe begins, and returns
    /// its duration and result.
    async fn verdict(respond: fn(u64) -> (u64, bool), activity: Activity) -> Option<u64> {
        let begun = Instant::now();
        let probe = || async move {
            let (seconds, result) = respond(begun.elapsed().as_secs());
            sleep(Duration::from_secs(seconds)).await;
            result
        };
        timeout(Duration::from_secs(3600), watch(probe, || activity)).await.ok().map(|silence| silence.as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_component_that_has_responded_and_is_not_held_up_hangs() {
        const NEVER: (u64, bool) = (100_000, true);
        let falls_silent = |second| if second < 60 { (0, true) } else { NEVER };
        assert_eq!(verdict(falls_silent, Activity::Idle).await, Some(30));
        assert_eq!(verdict(falls_silent, Activity::Busy).await, Some(600));
        assert_eq!(verdict(falls_silent, Activity::WaitingForDisk).await, None);
        assert_eq!(verdict(|_| NEVER, Activity::Idle).await, None, "a long start");
        assert_eq!(verdict(|_| (9, true), Activity::Idle).await, None, "slow responses");
        assert_eq!(verdict(|second| (0, second < 60), Activity::Idle).await, None, "a closed port");
        let pauses = |second| if second % 60 < 40 { (0, true) } else { NEVER };
        assert_eq!(verdict(pauses, Activity::Idle).await, None, "pauses of 20 seconds");
    }

    #[test]
    fn activity_follows_from_the_states_of_the_threads() {
        assert!(thread_states(std::process::id()).contains('R'));
        for (component, launcher, expected) in [
            ("SSS", "RS", Activity::Idle),
            ("TTT", "RD", Activity::Idle),
            ("SRS", "RS", Activity::Busy),
            ("", "RS", Activity::Busy),
            ("SRD", "RS", Activity::WaitingForDisk),
            ("SSS", "RD", Activity::WaitingForDisk),
        ] {
            assert_eq!(Activity::of(component, launcher), expected, "{component} {launcher}");
        }
    }
}
