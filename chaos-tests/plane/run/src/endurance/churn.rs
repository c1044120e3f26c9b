//! Creates and deletes objects under names that never repeat, so that whatever a component retains per name adds up.

use std::convert::Infallible;
use std::time::Duration;

use fairlead_client::rest::{Client, DeleteOptions, Error};
use fairlead_client::typed::Api;
use fairlead_plane_history::{Event, Key};
use fairlead_typed::ResourceKind;
use fairlead_typed::apps_v1::{Deployment, StatefulSet};
use fairlead_typed::batch_v1::Job;
use fairlead_typed::core_v1::{Container, Namespace, Node, PodSpec, PodTemplateSpec, Service, ServicePort, Taint};
use tokio::time::{Instant, sleep};

use crate::Cluster;

/// The start of the names of all workloads' namespaces, and of the nodes without an agent.
const ALL: &str = "chaos";
const CHURNED: &str = "chaos-churn-";
const PERIOD: Duration = Duration::from_secs(8);
const REMOVE_WITHIN: Duration = Duration::from_secs(300);
const REMOVE_POLL: Duration = Duration::from_secs(1);

async fn create<K: ResourceKind>(client: &Client, object: &K) -> Result<(), Error> {
    Api::<K>::new(client).within(object.namespace()).create(object).await.map(drop)
}

/// Creates a node that takes no pods, and a namespace with a Service and a workload.
async fn populate(client: &Client, name: &str, serial: u64) -> Result<(), Error> {
    let (labels, mut node, mut service) = ([("app", name)], Node::named("", name), Service::named(name, name));
    node.spec_mut().set_taints([Taint::default().with_key("chaos.fairlead.io/no-agent").with_effect("NoSchedule")]);
    create(client, &node).await?;
    create(client, &Namespace::named("", name)).await?;
    service.spec_mut().set_selector(labels);
    service.spec_mut().set_ports([ServicePort::default().with_port(80)]);
    create(client, &service).await?;

    let pod = PodSpec::default().with_containers([Container::default().with_name("main").with_image("main")]);
    let mut template = PodTemplateSpec::default().with_spec(pod.with_termination_grace_period_seconds(1));
    template.metadata_mut().set_labels(labels);
    match serial % 3 {
        0 => {
            let mut deployment = Deployment::named(name, name);
            deployment.spec_mut().selector_mut().set_match_labels(labels);
            deployment.spec_mut().set_template(template);
            create(client, &deployment).await
        }
        1 => {
            let mut set = StatefulSet::named(name, name);
            set.spec_mut().selector_mut().set_match_labels(labels);
            set.spec_mut().set_template(template);
            create(client, &set).await
        }
        _ => {
            let mut job = Job::named(name, name);
            template.spec_mut().set_restart_policy("Never");
            job.spec_mut().set_template(template);
            create(client, &job).await
        }
    }
}

/// Deletes the namespaces and nodes whose names start with `prefix`. Returns those that still existed.
async fn delete(cluster: &Cluster, client: &Client, prefix: &str) -> Vec<Key> {
    let mut objects = cluster.objects();
    objects.retain(|key, _| matches!(key.resource.as_str(), "namespaces" | "nodes") && key.name.starts_with(prefix));
    for (key, _) in objects.iter().filter(|(_, object)| object.deleted_at.is_none()) {
        // The next call repeats a delete that has failed.
        drop(match key.resource.as_str() {
            "nodes" => Api::<Node>::new(client).delete(&key.name, &DeleteOptions::default()).await,
            _ => Api::<Namespace>::new(client).delete(&key.name, &DeleteOptions::default()).await,
        });
    }
    objects.into_keys().collect()
}

/// Runs until it is dropped. Requests that fail because of a fault are ignored.
pub(super) async fn churn(cluster: &Cluster, client: &Client) -> Infallible {
    let mut serial = 0;
    loop {
        serial += 1;
        let name = format!("{CHURNED}{}", cluster.recorder().next_id());
        if let Err(error) = populate(client, &name, serial).await
            && error.status().is_some_and(|status| matches!(status.code, 400 | 422))
        {
            cluster.recorder().record(Event::Doubt(format!("the churn sent an invalid request: {error}")));
        }
        sleep(PERIOD).await;
        delete(cluster, client, CHURNED).await;
    }
}

async fn remove(cluster: &Cluster, client: &Client, prefix: &str) -> Result<(), String> {
    let deadline = Instant::now() + REMOVE_WITHIN;
    loop {
        sleep(REMOVE_POLL).await;
        let mut left = delete(cluster, client, prefix).await;
        left.extend(
            cluster.journals().running().map(|it| it.pod.clone()).filter(|it| it.namespace.starts_with(prefix)),
        );
        let Some(key) = left.first() else { return Ok(()) };
        if Instant::now() > deadline {
            return Err(format!("{key} is still there {} s after its deletion", REMOVE_WITHIN.as_secs()));
        }
    }
}

/// Removes what [`churn`] has created, and waits until it is gone.
pub(super) async fn remove_churned(cluster: &Cluster, client: &Client) -> Result<(), String> {
    remove(cluster, client, CHURNED).await
}

/// Removes the objects of all workloads, and waits until they are gone. It bypasses the proxy.
pub(super) async fn remove_all(cluster: &Cluster) -> Result<(), String> {
    remove(cluster, cluster.admin(), ALL).await
}
