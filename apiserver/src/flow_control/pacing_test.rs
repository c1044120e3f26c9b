//! Floods of paced writes in simulated time: who waits, who loses Events, and how many writes execute at once.

use std::sync::atomic::{AtomicUsize, Ordering};

use fairlead_task::SpawnBoxed as _;
use futures::future::join_all;
use http::Method;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::flow_control_test::{control, info, user};
use super::window::{BusyClock, WRITES_MAX, WRITES_MIN, Window};
use super::*;

const WRITE: Duration = Duration::from_millis(200);
const PODS: &str = "/api/v1/namespaces/a/pods";
const EVENTS: &str = "/api/v1/namespaces/a/events";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/a/leases";

fn idle() -> Duration {
    Duration::ZERO
}

fn saturated() -> Duration {
    thread_local!(static START: Instant = Instant::now());
    START.with(Instant::elapsed)
}

/// The level of ServiceAccounts.
#[derive(Clone)]
struct Workloads(Arc<FlowControl>);

impl Workloads {
    fn new(seats: u32, clock: BusyClock) -> Workloads {
        let control = control(600);
        let mut config = Config::clone(&control.config());
        let level = config.levels.get_mut("workload-low").unwrap();
        level.pacer = Pacer::new(clock);
        level.hall.set_limit(seats, Instant::now());
        *control.config.write() = Arc::new(config);
        Workloads(control)
    }

    async fn post(&self, account: &str, url: &str, wait: Duration) -> Result<Seat, Refused> {
        let user = user(&format!("system:serviceaccount:a:{account}"), &["system:serviceaccounts"]);
        let info = info(&Method::POST, url);
        self.0.enter(Urgency::of(&info, &user), &info, &user, Instant::now() + wait).await.1
    }

    /// Starts writers that never pause, and returns them with their settled writes per second.
    async fn flood(&self, writers: usize) -> (JoinSet<()>, usize) {
        let (mut tasks, served) = (JoinSet::new(), Arc::new(AtomicUsize::new(0)));
        for _ in 0..writers {
            let (level, served) = (self.clone(), Arc::clone(&served));
            tasks.spawn_boxed(async move {
                while let Ok(_seat) = level.post("flood", PODS, 100 * WRITE).await {
                    sleep(WRITE).await;
                    served.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        sleep(Duration::from_secs(3) + WRITE / 2).await;
        served.store(0, Ordering::Relaxed);
        sleep(Duration::from_secs(1)).await;
        (tasks, served.load(Ordering::Relaxed))
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_client_that_floods_waits_and_loses_events() {
    let level = Workloads::new(50, saturated);
    let (mut flood, rate) = level.flood(400).await;
    assert_eq!(rate, 5 * WRITES_MIN);
    assert_eq!(level.post("flood", EVENTS, WRITE).await.unwrap_err(), SHED);
    assert_eq!(level.post("flood", PODS, 5 * WRITE).await.unwrap_err(), Refused::NoTime);
    level.post("quiet", EVENTS, Duration::ZERO).await.unwrap();
    assert!(join_all((0..16).map(|_| level.post("quiet", EVENTS, WRITE))).await.iter().all(Result::is_ok));
    flood.shutdown().await;
    level.post("flood", EVENTS, Duration::ZERO).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn slow_disk_is_not_overload() {
    for writers in [200, 400] {
        let level = Workloads::new(600, idle);
        let (_flood, rate) = level.flood(writers).await;
        assert_eq!(rate, 5 * writers.min(WRITES_MAX));
        level.post("flood", EVENTS, 2 * WRITE).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn election_does_not_wait_for_the_seats_of_its_own_flood() {
    let level = Workloads::new(24, idle);
    let _flood = level.flood(200).await;
    assert_eq!(level.post("quiet", PODS, Duration::ZERO).await.unwrap_err(), Refused::NoTime);
    level.post("flood", LEASES, Duration::ZERO).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn window_shrinks_when_the_store_falls_behind_or_the_flood_ends() {
    let mut window = Window::new(idle);
    let growing = (WRITE, 1_000, WRITES_MAX);
    for (took, demand, size) in [growing, (HOLD_MAX, 1_000, WRITES_MIN), growing, (WRITE, 1, WRITES_MIN)] {
        for _ in 0..10 {
            sleep(took).await;
            (0..window.size()).for_each(|_| window.record(took, demand));
        }
        assert_eq!(window.size(), size, "{took:?} {demand}");
    }
}

#[tokio::test(start_paused = true)]
async fn queues_are_bounded_and_writes_that_give_up_leak_nothing() {
    let (pacer, limits) = (Pacer::new(idle), QueueLimits { client: 3, level: 5 });
    let names: Vec<String> = (0..100).map(|number| number.to_string()).collect();
    let acquire = |client: usize| Box::pin(pacer.acquire((&names[client], ""), limits, Instant::now() + WRITE));
    for (clients, expected) in
        [(1, (WRITES_MIN, 3)), (4, (WRITES_MIN, 5)), (100, (WRITES_MIN + pacer::RESERVE, 10))].repeat(2)
    {
        let results = join_all((0..100).map(|write| acquire(write % clients))).await;
        let waited = results.iter().filter(|result| matches!(result, Err(Refused::NoTime))).count();
        assert_eq!((results.iter().flatten().count(), waited), expected, "{clients} clients");
        // Gets its turn, and is dropped before it notices.
        let mut cancelled = acquire(0);
        assert!(futures::poll!(cancelled.as_mut()).is_pending());
        drop(results);
    }
}

#[test]
fn locks_in_configmaps_and_endpoints_are_elections() {
    let is_searched = |resource: &str, length| {
        Urgency::Paced.depends_on_body(&info(&Method::PUT, &format!("/api/v1/namespaces/a/{resource}/a")), length)
    };
    assert!(is_searched("configmaps", Some(900)) && is_searched("endpoints", Some(900)));
    assert!(
        !is_searched("pods", Some(900)) && !is_searched("endpoints", Some(1 << 20)) && !is_searched("endpoints", None)
    );
    let lock = br#"{"metadata":{"annotations":{"control-plane.alpha.kubernetes.io/leader":"{\"renewTime\":null}"}}}"#;
    assert_eq!((Urgency::of_body(lock), Urgency::of_body(b"{}")), (Urgency::Election, Urgency::Paced));
}
