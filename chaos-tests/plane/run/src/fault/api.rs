//! Faults between clients and apiservers: watchers that stall, and a webhook that never responds.

use std::cell::Cell;
use std::net::Ipv4Addr;
use std::time::Duration;

use fairlead_client::rest::DeleteOptions;
use fairlead_client::typed::Api;
use fairlead_plane_workload::Backlog;
use fairlead_typed::admissionregistration_v1::{
    RuleWithOperations, ValidatingWebhook, ValidatingWebhookConfiguration, WebhookClientConfig,
};
use fairlead_typed::apps_v1::ReplicaSet;
use fairlead_typed::core_v1::Container;
use tokio::net::TcpListener;

use super::{Active, no_effect};
use crate::error::During as _;
use crate::{Cluster, Error};

const TOUCH_EVERY: Duration = Duration::from_secs(5);
const WEBHOOK: &str = "silent.chaos.fairlead.io";
/// Connections that the webhook keeps open.
const WEBHOOK_CONNECTIONS_MAX: usize = 64;

pub(super) async fn write_backlog(cluster: &Cluster) -> Result<Backlog, Error> {
    Backlog::write(cluster.admin()).await.during("write the backlog for stalled watchers")
}

pub(super) async fn stall_watchers(active: &Active<'_>, count: u32) -> Result<String, Error> {
    let backlog = active.backlog.ok_or_else(|| no_effect("there is no backlog"))?;
    let stalled =
        backlog.stall(&active.cluster.direct("apiserver-1")?, count as usize).await.during("open the watches")?;
    let accepted = active.stay(|| stalled.accepted() as u64).await?;
    Ok(format!("{accepted} watches were accepted and never read"))
}

pub(super) async fn silent_webhook(active: &Active<'_>) -> Result<String, Error> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.during("listen as a webhook")?;
    let url = format!("https://{}/", listener.local_addr().during("listen as a webhook")?);
    let rule = RuleWithOperations::default()
        .with_operations(["CREATE"])
        .with_api_groups([""])
        .with_api_versions(["v1"])
        .with_resources(["pods"]);
    let webhook = ValidatingWebhook::default()
        .with_name(WEBHOOK)
        .with_client_config(WebhookClientConfig::default().with_url(url))
        .with_rules([rule])
        .with_admission_review_versions(["v1"])
        .with_side_effects("None")
        .with_timeout_seconds(1);
    let api = Api::<ValidatingWebhookConfiguration>::new(&active.cluster.operator().await?);
    api.create(&ValidatingWebhookConfiguration::named("", WEBHOOK).with_webhooks([webhook]))
        .await
        .during("add the webhook")?;

    let calls = Cell::new(0);
    let accept = async {
        let mut open = std::collections::VecDeque::new();
        loop {
            open.push_front(listener.accept().await.during("accept a call of the webhook")?);
            open.truncate(WEBHOOK_CONNECTIONS_MAX);
            calls.set(calls.get() + 1);
        }
    };
    let stayed = tokio::select! {
        stayed = active.stay(|| calls.get()) => stayed,
        failed = accept => failed,
    };
    api.delete(WEBHOOK, &DeleteOptions::default()).await.during("remove the webhook")?;
    Ok(format!("the webhook left {} connections without a response", stayed?))
}

pub(super) async fn touch_replica_set(active: &Active<'_>) -> Result<String, Error> {
    let name = format!("touched-{}", active.id);
    let mut set = ReplicaSet::named("default", &name);
    let spec = set.spec_mut();
    spec.set_replicas(3);
    spec.selector_mut().set_match_labels([("app", name.as_str())]);
    spec.template_mut().metadata_mut().set_labels([("app", name.as_str())]);
    spec.template_mut().spec_mut().containers_mut().push(Container::default().with_name("main").with_image("main"));
    let api = Api::<ReplicaSet>::new(&active.cluster.operator().await?).within("default");
    api.create(&set).await.during("create a ReplicaSet")?;

    let touches = Cell::new(0);
    let touch = async {
        loop {
            tokio::time::sleep(TOUCH_EVERY).await;
            if let Ok(Some(mut set)) = api.get(&name).await {
                set.metadata_mut().set_annotations([("touches", touches.get().to_string().as_str())]);
                touches.set(touches.get() + u64::from(api.update(&set).await.is_ok()));
            }
        }
    };
    let stayed = tokio::select! {
        stayed = active.stay(|| touches.get()) => stayed,
        never = touch => never,
    };
    Ok(format!("the ReplicaSet {name} was annotated {} times", stayed?))
}
