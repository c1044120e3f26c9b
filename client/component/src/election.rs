//! Runs a component in one of its replicas at a time.
//!
//! Guarantees: the component starts only after the election, with a permit that ends at the term's deadline. The Lease is
//! released only when the component has stopped. A replica that loses its Lease stands again, without a restart.

use std::sync::Arc;

use fairlead_client::events::{self, Severity};
use fairlead_client::leader_election::{Election, Elector, Term};
use fairlead_client::rest::{self, Client, Permit};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::{Error, LeaderElection, Metrics};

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
        shutdown: &CancellationToken,
        lead: impl Fn(Option<Arc<dyn Permit>>, CancellationToken) -> F,
    ) -> Result<(), E>
    where
        F: Future<Output = Result<(), E>>,
    {
        self.run_with_takeover(false, shutdown, lead).await
    }

    /// Like [`Candidate::run`]. With `allows_takeover` another replica takes over as soon as this one seems dead, which is safe
    /// only if `lead` has no effect outside the API: see [`Elector::allowing_takeover`].
    ///
    /// # Errors
    /// The first error of `lead`.
    pub async fn run_with_takeover<E, F>(
        &self,
        allows_takeover: bool,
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
            ..Election::new(settings.name.clone(), identity())
        };
        let (recorder, reporter) = events::recorder(self.client, self.component);
        let mut reporting = JoinSet::new();
        reporting.spawn(reporter.run(shutdown.clone()));
        let us = election.identity.clone();
        tracing::info!(identity = us, lease = settings.name, "attempting to acquire the leader lease");
        let mut elector = Elector::new(self.client, election);
        if allows_takeover {
            elector = elector.allowing_takeover();
        }
        while !shutdown.is_cancelled() {
            self.metrics.set_leading(&settings.name, false);
            let mut term = tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                term = elector.acquire() => term,
            };
            self.metrics.set_leading(&settings.name, true);
            recorder.record(term.lease(), Severity::Normal, "LeaderElection", format!("{us} became leader"));
            let stop = shutdown.child_token();
            let leading = lead(Some(Arc::new(term.permit().clone())), stop.clone());
            let served = serve_term(&mut term, &stop, leading).await;
            if let Err(error) = term.release().await {
                tracing::warn!(error = rest::chain(&error), "failed to release the leader lease; it will expire");
            }
            served?;
        }
        self.metrics.set_leading(&settings.name, false);
        Ok(())
    }
}

/// Until the term is lost, or the shutdown. Everything has stopped when it returns.
async fn serve_term<T>(term: &mut Term, stop: &CancellationToken, leading: impl Future<Output = T>) -> T {
    tokio::pin!(leading);
    tokio::select! {
        result = &mut leading => return result,
        _ = term.keep() => stop.cancel(),
    }
    leading.await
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

/// Another one for each process: the host's name, and chance.
fn identity() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{}_{:032x}", host.trim(), rand::random::<u128>())
}
