//! Runs a component in one of its replicas at a time.
//!
//! Guarantees: the component starts only after the election, with a permit that ends at the term's deadline. The Lease is
//! released only when the component has stopped. A replica that loses its Lease stands again, without a restart. One whose
//! work is stuck while its Lease renews resigns, and lets the others go first.

use std::sync::Arc;
use std::time::Duration;

use fairlead_client::events::{self, Severity};
use fairlead_client::leader_election::{Election, Elector, Term};
use fairlead_client::rest::{Client, Permit};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::{Error, LeaderElection, Metrics};

/// How long a leader's work may stay stuck on new connections. It doubles with each resignation, up to the maximum, so that
/// replicas which are all stuck take turns ever more rarely.
const STUCK_TIMEOUT_MIN: Duration = Duration::from_secs(10);
const STUCK_TIMEOUT_MAX: Duration = Duration::from_secs(320);

/// When another replica may take the Lease of a leader that seems dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takeover {
    /// When the Lease has expired.
    AfterExpiry,
    /// At once, which is safe only if the leader has no effect outside the API: see [`Elector::allowing_takeover`].
    Early,
}

/// A replica that stands for election.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The source of the `LeaderElection` event.
    pub component: &'a str,
    /// The Lease and its timings.
    pub settings: &'a LeaderElection,
    /// A client with its own connections, so that no load delays a renewal.
    pub client: &'a Client,
    /// Where leadership is reported.
    pub metrics: &'a Metrics,
}

impl Candidate<'_> {
    /// Calls `lead` for each term until `shutdown`, or once without a permit when election is off. `lead` must return only
    /// when its token is cancelled and its writes have completed, or with an error.
    ///
    /// # Errors
    /// The first error of `lead`.
    pub async fn run<E, F>(
        &self,
        takeover: Takeover,
        shutdown: &CancellationToken,
        lead: impl Fn(Option<Arc<dyn Permit>>, CancellationToken) -> F,
    ) -> Result<(), E>
    where
        F: Future<Output = Result<(), E>>,
    {
        let settings = self.settings;
        if !settings.enabled {
            return lead(None, shutdown.clone()).await;
        }
        let election = Election {
            namespace: settings.namespace.clone(),
            lease_duration: settings.lease_duration,
            renew_deadline: settings.renew_deadline,
            retry_period: settings.retry_period,
            fenced: true,
            ..Election::new(settings.name.clone(), new_identity())
        };
        let (recorder, reporter) = events::recorder(self.client, self.component);
        let mut reporting = JoinSet::new();
        reporting.spawn(reporter.run(shutdown.clone()));
        let identity = election.identity.clone();
        tracing::info!(identity, lease = settings.name, "attempting to acquire the leader lease");
        let mut elector = Elector::new(self.client, election);
        if takeover == Takeover::Early {
            elector = elector.allowing_takeover();
        }
        let mut stuck_timeout = STUCK_TIMEOUT_MIN;
        while !shutdown.is_cancelled() {
            self.metrics.set_leading(&settings.name, false);
            let mut term = tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                term = elector.acquire() => term,
            };
            self.metrics.set_leading(&settings.name, true);
            recorder.record(term.lease(), Severity::Normal, "LeaderElection", format!("{identity} became leader"));
            let stop = shutdown.child_token();
            let leading = lead(Some(Arc::new(term.permit().clone())), stop.clone());
            let elected = Instant::now();
            let (served, has_resigned) = serve_term(&mut term, &stop, stuck_timeout, leading).await;
            if let Err(error) = term.release().await {
                tracing::warn!(
                    error = fairlead_errors::chain(&error),
                    "failed to release the leader lease; it will expire"
                );
            }
            served?;
            if elected.elapsed() > 2 * STUCK_TIMEOUT_MAX {
                stuck_timeout = STUCK_TIMEOUT_MIN;
            }
            if has_resigned {
                self.metrics.set_leading(&settings.name, false);
                stuck_timeout = STUCK_TIMEOUT_MAX.min(2 * stuck_timeout);
                // The Lease may have been left to expire, and its last holder could take it first.
                shutdown.run_until_cancelled(sleep(settings.lease_duration + 2 * settings.retry_period)).await;
            }
        }
        self.metrics.set_leading(&settings.name, false);
        Ok(())
    }
}

/// Until the term is lost, the leader resigns, or the shutdown. Everything has stopped when it returns, with whether it resigned.
async fn serve_term<T>(
    term: &mut Term,
    stop: &CancellationToken,
    stuck_timeout: Duration,
    leading: impl Future<Output = T>,
) -> (T, bool) {
    tokio::pin!(leading);
    let stuck = term.stuck(stuck_timeout);
    let mut has_resigned = false;
    let resigning = async {
        stuck.await;
        tracing::error!("most watches of the leader fail although its Lease renews; resigning");
        has_resigned = true;
        // The Lease is renewed until the writes in flight have completed.
        stop.cancel();
        std::future::pending::<()>().await;
    };
    let ended = tokio::select! {
        biased;
        _ = term.keep() => None,
        result = &mut leading => Some(result),
        () = resigning => None,
    };
    stop.cancel();
    match ended {
        Some(result) => (result, has_resigned),
        None => (leading.await, has_resigned),
    }
}

impl LeaderElection {
    /// Rejects timings with which two replicas could lead at once, or none could keep its Lease.
    ///
    /// # Errors
    /// When the timings are such.
    pub fn check(&self) -> Result<(), Error> {
        for (setting, value, other, limit) in [
            ("leader-elect-renew-deadline", self.renew_deadline, "leader-elect-lease-duration", self.lease_duration),
            ("leader-elect-retry-period", self.retry_period, "leader-elect-renew-deadline", self.renew_deadline),
        ] {
            if self.enabled && value >= limit {
                let source = format!("{value:?} must be less than --{other}, which is {limit:?}").into();
                return Err(Error::File { setting, source });
            }
        }
        Ok(())
    }
}

/// Unique to this process: the host's name and a random number.
fn new_identity() -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    format!("{host}_{:032x}", rand::random::<u128>())
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use fairlead_client::cache::Reflector;
    use fairlead_client::fake::Server;
    use fairlead_client::rest::{Resource, Selection};

    use super::*;

    const LEASES: Resource = Resource::namespaced("coordination.k8s.io", "v1", "leases", "Lease");
    const PODS: Resource = Resource::namespaced("", "v1", "pods", "Pod");

    #[tokio::test(start_paused = true)]
    async fn leader_whose_work_cannot_reach_the_api_gives_way_to_the_standby_for_good() {
        let server = Server::new([LEASES, PODS]);
        let terms = Mutex::new(Vec::new());
        let start = Instant::now();
        let replica = async |name: &'static str, is_reachable: bool| {
            let settings = LeaderElection::named("test");
            let metrics = Metrics::new().unwrap();
            let link = server.link();
            link.set_reachable(is_reachable);
            let candidate =
                Candidate { component: name, settings: &settings, client: &server.client(1), metrics: &metrics };
            let terms = &terms;
            let link = &link;
            let lead = |permit: Option<Arc<dyn Permit>>, stop: CancellationToken| async move {
                terms.lock().unwrap().push((name, start.elapsed().as_secs()));
                let pods = link.client(2).permitted(permit.unwrap()).api(&PODS);
                let mut reflector = Reflector::new(pods, Selection::default());
                while stop.run_until_cancelled(reflector.next()).await.is_some() {}
                Ok::<_, Error>(())
            };
            candidate.run(Takeover::AfterExpiry, &CancellationToken::new(), lead).await
        };
        let standby = async {
            sleep(Duration::from_secs(1)).await;
            replica("healthy", true).await
        };
        let both = async { tokio::join!(replica("stuck", false), standby) };
        assert!(tokio::time::timeout(Duration::from_secs(300), both).await.is_err());
        assert_eq!(*terms.lock().unwrap(), [("stuck", 0), ("healthy", 16)]);
    }
}
