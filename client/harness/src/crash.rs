//! Runs controllers, and crashes them.

use std::fmt::Debug;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use fairlead_client::controller::Context;
use futures::FutureExt as _;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::Cluster;

/// How far behind the caches are in runs with a fault.
const WATCH_DELAY: Duration = Duration::from_millis(300);

/// What goes wrong in a run. Writes count from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    /// The write takes effect, and the controller dies before it sees the response.
    CrashAfter(usize),
    /// The write takes effect, and the controller gets no response.
    LoseResponse(usize),
}

/// A running controller, killed when dropped.
#[must_use = "the controller is killed when this is dropped"]
pub struct Running {
    _task: AbortOnDropHandle<()>,
}

impl Cluster {
    /// Runs a controller, and starts it again with a new context after each crash. If it ends, [`Cluster::advance`] panics.
    pub fn start<F, T: Debug>(&self, controller: impl Fn(Context) -> F + Send + 'static) -> Running
    where
        F: Future<Output = T> + Send + 'static,
    {
        let cluster = self.clone();
        let task = fairlead_task::spawn(async move {
            while cluster.state().failure.is_none() {
                let process = CancellationToken::new();
                let _killed = process.clone().drop_guard();
                let context =
                    Context::new(cluster.connect(process.clone()), process.clone()).with_clock(cluster.clock());
                let ended = process.run_until_cancelled(AssertUnwindSafe(controller(context)).catch_unwind()).await;
                if !process.is_cancelled() {
                    cluster.state().failure = Some(format!("the controller ended: {ended:?}"));
                }
            }
        });
        Running { _task: AbortOnDropHandle::new(task) }
    }
}

/// Runs `scenario` on a new cluster, and then twice for each write that its controllers made: with a crash after that write,
/// and with that write's response lost. In those runs watch events are 0.3 s late. Returns the outcome, which must be the same
/// in all runs.
///
/// The scenario starts controllers with [`Cluster::start`]. Its outcome must not depend on generated names or exact times.
pub async fn crash_after_every_write<T: PartialEq + Debug>(scenario: impl AsyncFn(&Cluster) -> T) -> T {
    let baseline = Cluster::new();
    let expected = scenario(&baseline).await;
    let writes = baseline.writes();
    assert!(!writes.is_empty(), "the controller wrote nothing, so there is nothing to crash after");
    for fault in (1..=writes.len()).flat_map(|write| [Fault::CrashAfter(write), Fault::LoseResponse(write)]) {
        let cluster = Cluster::new();
        cluster.state().fault = fault;
        cluster.state().watch_delay = WATCH_DELAY;
        println!("run with {fault:?}");
        let outcome = scenario(&cluster).await;
        assert_eq!(outcome, expected, "with {fault:?}; the writes were {:#?}", cluster.writes());
    }
    expected
}
