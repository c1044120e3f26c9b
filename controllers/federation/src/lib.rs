//! One manifest across clusters: the controllers of a federation's hub, and the agent of a member.
//!
//! ```text
//! object + policies ─▶ hub ─▶ a Work per member ◀─ agent ─▶ object in the member
//!    summed status  ◀─     ◀─ the Work's status ◀─       ◀─ its status
//! ```
//!
//! `plan` holds the decisions, without I/O. `docs/design/federation.md` argues why they are safe.

pub mod agent;
mod clusterset;
mod crds;
pub mod hub;
mod kinds;
pub mod membership;
mod metrics;
mod plan;
#[doc(hidden)]
pub mod planted;
mod policy;
#[doc(hidden)]
pub mod simulated;
mod token;

use fairlead_client::rest::{self, Client, Config, Options};
use fairlead_component::{Candidate, LeaderElection, Takeover};
use fairlead_task::BoxFuture;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

pub use metrics::Endpoint;
use metrics::Metrics;
pub use token::Token;

/// The field manager, the user agent and the source of Events.
const MANAGER: &str = "fairlead-federation";

/// Why a hub, an agent or a command has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A request failed.
    #[error(transparent)]
    Request(#[from] rest::Error),
    /// A controller failed.
    #[error(transparent)]
    Controller(#[from] fairlead_client::controller::Error),
    /// Health and metrics cannot be served.
    #[error(transparent)]
    Serve(#[from] fairlead_component::Error),
    /// A setting or a state does not allow the operation.
    #[error("{0}")]
    Invalid(String),
}

/// A client with its own connections and rate limit.
fn connect(config: Config) -> Result<Client, rest::Error> {
    Client::new(config, client_options())
}

fn client_options() -> Options {
    let user_agent = format!("{MANAGER}/{}", env!("CARGO_PKG_VERSION"));
    Options { user_agent, rate: 300.0, burst: 600, ..Options::default() }
}

type Lead<'a> = &'a (dyn Fn(Client, Metrics, CancellationToken) -> BoxFuture<'a, Result<(), Error>> + Sync);

/// Calls `lead` for each term, with a client that can write only during that term.
async fn run_elected(
    config: &Config,
    settings: &LeaderElection,
    endpoint: Option<&Endpoint>,
    stop: &CancellationToken,
    lead: Lead<'_>,
) -> Result<(), Error> {
    let metrics = &Metrics::new();
    let server = endpoint.map(|endpoint| metrics.bind(endpoint, config)).transpose()?.flatten();
    let _serving = server.map(|server| AbortOnDropHandle::new(fairlead_task::spawn(server.run(stop.clone()))));
    let candidate =
        Candidate { component: MANAGER, settings, client: &connect(config.clone())?, metrics: &metrics.common };
    let term = |permit: Option<_>, stop: CancellationToken| async move {
        let writes = TaskTracker::new();
        let client = metrics.connect(config.clone())?.tracking_writes(writes.clone());
        let client = permit.map_or_else(|| client.clone(), |permit| client.permitted(permit));
        let term = stop.child_token();
        let guard = term.clone().drop_guard();
        let result = stop.run_until_cancelled(lead(client, metrics.clone(), term)).await;
        drop(guard);
        writes.close();
        writes.wait().await;
        metrics.reset_gauges();
        result.unwrap_or(Ok(()))
    };
    candidate.run(Takeover::AfterExpiry, stop, term).await
}

/// An election whose other times follow from its Lease's.
fn election(name: &str, lease: std::time::Duration) -> LeaderElection {
    LeaderElection {
        lease_duration: lease,
        renew_deadline: lease * 2 / 3,
        retry_period: lease / 5,
        ..LeaderElection::named(name)
    }
}
