//! The handle of a cluster that runs on threads of its own.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use fairlead_client::rest::Client;
use fairlead_launcher::Datastore;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::components::{Components, Runtimes, SEPARATE_AGENTS_MAX, Started, connect};
use crate::{During as _, Error, Pki};

const NODES_MAX: usize = 10_000;
/// So that tests on a small machine meet the races of a large one.
const DEVELOPMENT_WORKERS_MIN: usize = 4;
/// For blocking work that outlasts the components.
const THREADS_STOP_WITHIN: Duration = Duration::from_secs(5);

/// The name of a cluster's node; the first has index 0.
pub fn node_name(index: usize) -> String {
    format!("node-{index}")
}

/// The settings of a [`TestCluster`].
#[derive(Clone, Debug)]
pub struct Builder {
    pub(crate) nodes: usize,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) datastore: Option<Datastore>,
    pub(crate) compacts_datastore: bool,
    pub(crate) is_durable: bool,
    pub(crate) waits: bool,
    pub(crate) is_like_server: bool,
    pub(crate) is_hub: bool,
    pub(crate) port: u16,
    /// Of pods and of Services.
    pub(crate) ranges: [String; 2],
}

impl Builder {
    /// The number of fake nodes, at most 10,000. Default 1. Up to ten have an identity each; more share one with all rights.
    #[must_use]
    pub fn nodes(self, nodes: usize) -> Builder {
        Builder { nodes, ..self }
    }

    /// Keeps the objects and the CA in this directory, where the next cluster finds them. Default: a temporary one.
    #[must_use]
    pub fn data_dir(self, directory: impl Into<PathBuf>) -> Builder {
        Builder { data_dir: Some(directory.into()), is_durable: true, ..self }
    }

    /// Like [`Builder::data_dir`], for a directory that the caller will remove: the store does not sync its writes.
    #[must_use]
    pub fn scratch_dir(self, directory: impl Into<PathBuf>) -> Builder {
        Builder { data_dir: Some(directory.into()), is_durable: false, ..self }
    }

    /// Keeps the objects in this store, and starts none. The caller holds an [`Attachment`](fairlead_launcher::Attachment) of the
    /// data directory to it.
    #[must_use]
    pub fn datastore(self, datastore: Datastore) -> Builder {
        Builder { datastore: Some(datastore), ..self }
    }

    /// Whether the apiserver compacts the whole history of the [`Builder::datastore`]. Default `true`.
    #[must_use]
    pub fn compact_datastore(self, compacts_datastore: bool) -> Builder {
        Builder { compacts_datastore, ..self }
    }

    /// Uses the rate limits and the controllers' separate identities of `fairlead server`. By default, and with more than ten
    /// fake nodes, no client has a rate limit and the controllers have all rights.
    #[must_use]
    pub fn like_server(self) -> Builder {
        Builder { is_like_server: true, ..self }
    }

    /// Runs no nodes, no scheduler and no controller that creates pods, as a federation's hub needs.
    #[must_use]
    pub fn without_workloads(self) -> Builder {
        Builder { is_hub: true, nodes: 0, ..self }
    }

    /// The apiserver's port on 127.0.0.1. Default: a free one.
    #[must_use]
    pub fn port(self, port: u16) -> Builder {
        Builder { port, ..self }
    }

    /// The ranges of pods and Services. Default: [`CLUSTER_CIDR`](crate::CLUSTER_CIDR) and [`SERVICE_CIDR`](crate::SERVICE_CIDR).
    #[must_use]
    pub fn ranges(self, pods: &str, services: &str) -> Builder {
        Builder { ranges: [pods.into(), services.into()], ..self }
    }

    /// Makes [`Builder::start`] return once the apiserver is ready, for a caller that adds nodes and then uses a
    /// [`NodeWaiter`](crate::NodeWaiter).
    #[must_use]
    pub fn without_waiting(self) -> Builder {
        Builder { waits: false, ..self }
    }

    /// Starts the cluster, and returns when its nodes can run pods. Dropping the future stops what has started.
    ///
    /// # Errors
    /// If a component cannot start, or the data directory is in use.
    pub async fn start(self) -> Result<TestCluster, Error> {
        if self.nodes > NODES_MAX {
            return Err(Error(format!("a cluster can have at most {NODES_MAX} nodes")));
        }
        let (directory, temporary) = match &self.data_dir {
            Some(directory) => (directory.clone(), None),
            None => {
                let temporary = TempDir::with_prefix("fairlead-test-").during("create a temporary directory")?;
                (temporary.path().to_owned(), Some(temporary))
            }
        };
        let directory = std::path::absolute(directory).during("resolve the data directory")?;
        let (started, starting) = oneshot::channel();
        let (failure, failed) = watch::channel(None);
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let thread = std::thread::Builder::new().name("cluster".to_owned()).spawn(move || {
            if let Err(error) = run(&self, &directory, started, &stopped) {
                failure.send_replace(Some(error));
            }
            drop(temporary);
        });
        let threads = Threads { stop, thread: Some(thread.during("start a thread")?), failed };
        let Ok(Started { pki, port, kubeconfig, store }) = starting.await else { return Err(threads.failure().await) };
        Ok(TestCluster { client: connect(&kubeconfig)?, kubeconfig, pki, port, store, threads })
    }
}

/// Runs the components until `stop` or a failure.
fn run(
    builder: &Builder,
    directory: &Path,
    started: oneshot::Sender<Started>,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let start = |name: &str| {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        if cfg!(debug_assertions) {
            let cores = std::thread::available_parallelism().map_or(1, usize::from);
            runtime.worker_threads(cores.max(DEVELOPMENT_WORKERS_MIN));
        }
        runtime.enable_all().thread_name(name).build().during("start a runtime")
    };
    let runtime = start("cluster")?;
    let mut separate = Vec::<Runtime>::new();
    let mut handle = |name| -> Result<_, Error> {
        if builder.nodes > SEPARATE_AGENTS_MAX {
            separate.push(start(name)?);
        }
        Ok(separate.last().unwrap_or(&runtime).handle().clone())
    };
    let runtimes = Runtimes {
        apiserver: handle("apiserver")?,
        controllers: handle("controllers")?,
        scheduler: handle("scheduler")?,
        nodes: handle("nodes")?,
    };
    let result = runtime.block_on(async {
        let mut components = Components::new(runtimes);
        let failure = components.failure();
        let serve = async {
            // Without a receiver `stop` is cancelled too.
            let _ = started.send(components.start(builder, directory, stop).await?);
            stop.cancelled().await;
            Ok(())
        };
        let result = tokio::select! {
            result = serve => result,
            error = failure => Err(error),
        };
        components.stop().await;
        result
    });
    separate.into_iter().rev().chain([runtime]).for_each(|runtime| runtime.shutdown_timeout(THREADS_STOP_WITHIN));
    result
}

#[derive(Debug)]
struct Threads {
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
    failed: watch::Receiver<Option<Error>>,
}

impl Threads {
    async fn failure(&self) -> Error {
        let error = self.failed.clone().wait_for(Option::is_some).await.ok().and_then(|error| error.clone());
        error.unwrap_or_else(|| Error("the cluster's thread has panicked".to_owned()))
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.stop.cancel();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the cluster's thread has panicked");
        }
    }
}

/// A running cluster. Dropping it stops every component and removes its temporary directory.
///
/// It has its own threads and runtime, so a test may block, or use a runtime of any flavour.
#[derive(Debug)]
pub struct TestCluster {
    client: Client,
    kubeconfig: PathBuf,
    pki: Arc<Pki>,
    port: u16,
    store: crate::components::StoreAccess,
    threads: Threads,
}

impl TestCluster {
    /// Starts a cluster with one fake node in a temporary directory.
    ///
    /// # Errors
    /// If a component cannot start.
    pub async fn start() -> Result<TestCluster, Error> {
        TestCluster::builder().start().await
    }

    /// For other settings.
    pub fn builder() -> Builder {
        Builder {
            nodes: 1,
            data_dir: None,
            datastore: None,
            compacts_datastore: true,
            is_durable: false,
            waits: true,
            is_like_server: false,
            is_hub: false,
            port: 0,
            ranges: [crate::CLUSTER_CIDR, crate::SERVICE_CIDR].map(Into::into),
        }
    }

    /// A client with all rights and no rate limit.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// A kubeconfig file with all rights.
    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// The apiserver's port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The store's URL, and the files of its CA, of a client certificate and of that certificate's key. All are empty with
    /// [`Builder::datastore`].
    pub fn store(&self) -> &(String, [PathBuf; 3]) {
        &self.store
    }

    /// The CA, for adding nodes.
    pub fn pki(&self) -> &Pki {
        &self.pki
    }

    /// Resolves if a component fails. The others have been stopped by then.
    pub async fn failure(&self) -> Error {
        self.threads.failure().await
    }

    /// Stops the cluster as dropping it does, but without blocking the caller's runtime.
    ///
    /// # Errors
    /// If a component had failed.
    pub async fn stop(self) -> Result<(), Error> {
        let failed = self.threads.failed.clone();
        fairlead_task::spawn_blocking(move || drop(self)).await.during("stop the cluster")?;
        failed.borrow().clone().map_or(Ok(()), Err)
    }
}
