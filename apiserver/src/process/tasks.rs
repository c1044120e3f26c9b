//! What runs beside the server, and when it ends.

use std::fmt;

use fairlead_task::SpawnBoxed as _;
use futures::future::{BoxFuture, FutureExt as _};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// When a task is asked to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Until {
    /// When the process is about to end: it says goodbye to others.
    Stopping,
    /// When the last request is answered: requests need it.
    Drained,
}

type Start = Box<dyn FnOnce(CancellationToken) -> BoxFuture<'static, ()> + Send + Sync>;

/// Tasks that are still to begin.
#[derive(Default)]
pub(super) struct Tasks(Vec<(Until, Start)>);

impl fmt::Debug for Tasks {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_tuple("Tasks").field(&self.0.len()).finish()
    }
}

impl Tasks {
    /// Adds one that runs until its token says so.
    pub(super) fn add<F>(&mut self, until: Until, run: impl FnOnce(CancellationToken) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.push((until, Box::new(|token| run(token).boxed())));
    }

    /// Begins all.
    pub(super) fn start(self, stopping: &CancellationToken) -> Running {
        let (mut set, drained) = (JoinSet::new(), CancellationToken::new());
        for (until, run) in self.0 {
            set.spawn_boxed(run(if until == Until::Stopping { stopping.clone() } else { drained.clone() }));
        }
        Running { set, drained }
    }
}

/// Tasks under way. Dropped, they are cut.
pub(super) struct Running {
    set: JoinSet<()>,
    drained: CancellationToken,
}

impl Running {
    /// Ends all, after the last request.
    pub(super) async fn end(mut self) {
        self.drained.cancel();
        while let Some(ended) = self.set.join_next().await {
            if let Err(error) = ended {
                tracing::error!(error = %error, "an apiserver task panicked");
            }
        }
    }
}
