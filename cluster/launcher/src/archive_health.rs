//! Reports what this server's store finds wrong with its archive: in the log, and as a Warning Event on the server's Node.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use fairlead_client::events::{self, Reference, Severity};
use fairlead_client::rest::{self, Client, Source};
use fairlead_client::typed::Api;
use fairlead_typed::core_v1::Node;
use serde::Deserialize;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::error::{During as _, Result, repeat};
use crate::host::STORE_PORT;
use crate::join;
use crate::state::DataDir;

const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// The shortest time between two reports. Events expire after an hour.
const REPORT_INTERVAL: Duration = Duration::from_secs(10 * 60);
const MESSAGE_CHARS_MAX: usize = 1000;

/// What is used of the store's response.
#[derive(Deserialize)]
struct Report {
    problems: Vec<String>,
}

/// A new client each time has the current certificates.
async fn fetch_problems(data: &DataDir, address: IpAddr) -> Result<Vec<String>> {
    let identity = Some(("pki/store-client.crt", "pki/store-client.key"));
    let config = join::config_of_files(&SocketAddr::new(address, STORE_PORT).to_string(), data, identity);
    let ca = Some(Source::File(data.file("pki/store-ca.crt")));
    let client = join::connect(rest::Config { ca, server_name: None, ..config })?;
    let body = client.get_raw("/fairlead/archive".to_owned(), String::new(), "application/json").await;
    let report: Report = serde_json::from_slice(&body.during("query the store")?).during("read the store's report")?;
    Ok(report.problems)
}

/// A server without a Node still gets its Events, under its name, which is also how the kubelet refers to a Node.
async fn reference(admin: &Client, name: &str) -> Reference {
    match timeout(join::REQUEST_WITHIN, Api::<Node>::new(admin).get(name)).await {
        Ok(Ok(Some(node))) => Reference::from(&*node),
        _ => Reference { uid: name.to_owned(), ..Reference::from(&*Node::named("", name)) },
    }
}

async fn report(admin: &Client, name: &str, fetch: impl AsyncFn() -> Result<Vec<String>>) -> Infallible {
    let (recorder, reporter) = events::recorder(admin, "fairlead-server");
    let (mut reported, mut is_failing) = (None::<Instant>, false);
    let check = repeat("check the archive", CHECK_INTERVAL, async || {
        let problems = fetch().await?.join("; ");
        if problems.is_empty() && std::mem::take(&mut is_failing) {
            tracing::info!("the archive works again");
            recorder.record(
                reference(admin, name).await,
                Severity::Normal,
                "ArchiveRecovered",
                "the archive works again",
            );
        } else if !problems.is_empty() && reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            (reported, is_failing) = (Some(Instant::now()), true);
            tracing::error!(problems, "the archive is failing");
            let message: String = problems.chars().take(MESSAGE_CHARS_MAX).collect();
            recorder.record(reference(admin, name).await, Severity::Warning, "ArchiveFailing", message);
        }
        Ok(())
    });
    tokio::join!(check, reporter.run(CancellationToken::new())).0
}

/// `name` and `address` are this server's.
pub(crate) async fn follow(data: &DataDir, admin: &Client, name: &str, address: IpAddr) -> Infallible {
    report(admin, name, async || fetch_problems(data, address).await).await
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use fairlead_typed::core_v1::Event;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn problems_become_events_of_the_node_at_a_limited_rate() {
        let (cluster, problems) = (fairlead_harness::Cluster::new(), RefCell::new(Vec::new()));
        let node = cluster.create(Node::named("", "n"));
        let after = async |found: &[&str], time: Duration| {
            problems.replace(found.iter().map(|it| (*it).to_owned()).collect());
            tokio::time::sleep(time).await;
            cluster.events()
        };
        let steps = async {
            let checks = 2 * CHECK_INTERVAL;
            assert_eq!(after(&[], checks).await, [""; 0]);
            assert_eq!(after(&["denied", "gap"], checks).await, ["ArchiveFailing: denied; gap"]);
            let event = cluster.list::<Event>().remove(0);
            assert_eq!((event.type_(), event.involved_object().uid()), ("Warning", node.uid()));
            assert_eq!(after(&["changed"], checks).await.len(), 1);
            assert!(after(&[], checks).await.iter().any(|event| event.starts_with("ArchiveRecovered")));
            assert_eq!(after(&["again"], checks).await.len(), 2);
            assert!(after(&["again"], REPORT_INTERVAL).await.iter().any(|event| event == "ArchiveFailing: again"));
        };
        let client = cluster.client();
        tokio::select! {
            never = report(&client, "n", async || Ok(problems.borrow().clone())) => match never {},
            () = steps => {}
        }
    }
}
