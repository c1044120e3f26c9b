//! Work for every component, which the guarantee `work-goes-on` times.
//!
//! A namespace needs the controller manager for its ServiceAccount, and a pod needs the scheduler and a node agent. The requests
//! bypass the balancer, so that a fault delays only the components.

use std::time::Duration;

use fairlead_client::rest::{self, Options, Resource};
use fairlead_client::typed::Api;
use fairlead_plane_history::{Facts, Key, Object, SIDE_LABEL};
use fairlead_plane_workload::{NAMESPACE, WIDGET_FIELDS};
use fairlead_typed::core_v1::{Container, Namespace, Pod};
use serde_json::json;
use tokio::time::{MissedTickBehavior, interval};

use crate::cluster::until;
use crate::error::During as _;
use crate::{Cluster, Error, Fault};

const CLIENT: &str = "requester";
const PREFIX: &str = "work-";
const REQUEST_EVERY: Duration = Duration::from_secs(4);
/// A create that is sent just as the store loses its leader may hang.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// Longer than the bound of any scenario, so that late work is a violation and not a matter for the next fault.
const FINISH_WITHIN: Duration = Duration::from_secs(35);

/// The workloads' Widgets in one version.
pub(super) fn widgets(client: &rest::Client, version: &'static str) -> rest::Api {
    client.api(&Resource::namespaced("chaos.fairlead.io", version, "widgets", "Widget")).within(NAMESPACE)
}

/// A client of one apiserver.
pub(super) struct Requester<'a> {
    cluster: &'a Cluster,
    pub(super) client: rest::Client,
}

impl<'a> Requester<'a> {
    pub(super) async fn new(cluster: &'a Cluster, apiserver: &str) -> Result<Requester<'a>, Error> {
        let config = cluster.client(CLIENT).await?;
        cluster.proxy().move_client(CLIENT, &[apiserver]);
        let options = Options { rate: 0.0, request_time_max: REQUEST_TIME_MAX, ..Options::default() };
        Ok(Requester { cluster, client: rest::Client::new(config, options).during("set up a client")? })
    }

    /// Creates a namespace and a pod, with new names until both are accepted.
    async fn request(&self) {
        loop {
            let name = format!("{PREFIX}{}", self.cluster.recorder().next_id());
            let (namespace, mut pod) = (Namespace::named("", &name), Pod::named("default", &name));
            pod.spec_mut().containers_mut().push(Container::default().with_name("main").with_image("main"));
            let (namespaces, pods) = (Api::new(&self.client), Api::new(&self.client).within("default"));
            if namespaces.create(&namespace).await.is_ok() && pods.create(&pod).await.is_ok() {
                return;
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// Creates a Widget in the stored version, for which only its watchers need the webhook.
    pub(super) async fn create_widget(&self, name: &str) -> Result<(), Error> {
        let (version, field) = WIDGET_FIELDS[0];
        let widget = json!({
            "apiVersion": format!("chaos.fairlead.io/{version}"),
            "kind": "Widget",
            "metadata": { "name": name, "labels": { SIDE_LABEL: "a" } },
            "spec": { field: "a" },
        });
        let widget = fairlead_plane_proxy::decode(widget.to_string().as_bytes()).during("encode a Widget")?;
        widgets(&self.client, version).create(&widget).await.map(drop).during("create a Widget")
    }

    /// Runs until it is dropped.
    pub(super) async fn keep_requesting(&self) -> Result<u64, Error> {
        let mut ticks = interval(REQUEST_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.request().await;
        }
    }
}

/// After a fault of the matrix, waits until the apiservers are ready and the requested work is done or overdue. If no work could be
/// requested during the fault, this requests some first.
pub(crate) async fn finish_work(cluster: &Cluster, fault: &Fault) -> Result<(), Error> {
    let is_outage = match fault {
        Fault::Matrix(cell) => cell.part.is_essential(),
        Fault::BadObject => true,
        _ => return Ok(()),
    };
    if is_outage {
        let requester = Requester::new(cluster, cluster.apiservers()[0].name()).await?;
        tokio::time::timeout(FINISH_WITHIN, requester.request()).await.during("request work")?;
    }
    cluster.revision().await?;
    until(FINISH_WITHIN, || {
        let objects = &cluster.observer.state().objects;
        let is_done = |object: &Object| match &object.facts {
            Facts::Pod(pod) => pod.ready,
            _ if object.key.resource != "namespaces" => true,
            _ => objects.contains_key(&Key::new("serviceaccounts", &object.key.name, "default")),
        };
        objects.values().filter(|object| object.key.name.starts_with(PREFIX)).all(is_done)
    })
    .await;
    for apiserver in cluster.apiservers() {
        cluster.wait_until_serving(apiserver).await?;
    }
    Ok(())
}
