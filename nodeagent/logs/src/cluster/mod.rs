//! The part that runs beside the control plane, with an administrator's rights: the CRD, nodes' rights, Events and statuses.
//!
//! Nodes may read LogDestinations and the Secrets that those name. They write nothing: the elected server asks them for their
//! progress. Without a destination there is no election and no periodic request.

mod events;
mod rights;
mod status;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::cache::Informer;
use fairlead_client::leader_election::{Election, Elector};
use fairlead_client::rest::Client;
use fairlead_errors::chain;
use tokio_util::sync::CancellationToken;

pub(crate) use events::EventRecord;

use crate::Archive;
use crate::archive::Source;
use crate::destination::{self, Destination};

const MANAGER: &str = "fairlead-logs";
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Waits until `holds` is true of the destinations.
async fn until(informer: &Informer, holds: fn(&[Destination]) -> bool) {
    let mut changes = informer.every_change();
    while !holds(&destination::list(informer)) && changes.next().await.is_some() {}
}

fn has_events(all: &[Destination]) -> bool {
    all.iter().flat_map(|it| &it.spec).any(|spec| spec.filter.sources.contains(&Source::Events))
}

async fn record_events(admin: &Client, informer: &Informer, directory: &Path) {
    loop {
        until(informer, has_events).await;
        tokio::select! {
            () = events::record(admin, directory) => {}
            () = until(informer, |all| !has_events(all)) => {}
        }
    }
}

/// Runs on the server `name`, and may run on several. It never returns.
///
/// Events are written into `component_logs`, which the server's node collects. A server without a node passes its `own` archive.
#[fairlead_task::compiled_once]
pub async fn control(admin: Client, name: String, component_logs: PathBuf, own: Option<Arc<Archive>>) {
    while let Err(error) = rights::install(&admin).await {
        tracing::warn!(error = chain(&error), "cannot install the LogDestination resource");
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let informer = destination::informer(&admin).await;
    let lead = async {
        let mut elector = Elector::new(&admin, Election::new(MANAGER, name));
        loop {
            until(&informer, |all| !all.is_empty()).await;
            let term = async {
                let mut term = elector.acquire().await;
                tokio::select! {
                    _ = term.keep() => {}
                    () = record_events(&admin, &informer, &component_logs) => {}
                    () = status::maintain(&admin, &informer, own.as_deref()) => {}
                }
            };
            tokio::select! {
                () = term => {}
                () = until(&informer, |all| all.is_empty()) => {}
            }
        }
    };
    tokio::select! {
        () = informer.run(CancellationToken::new()) => {}
        () = rights::maintain(&admin, &informer) => {}
        () = lead => {}
    }
}
