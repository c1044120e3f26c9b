//! `TestCluster` as a Rust test uses it.

use std::time::{Duration, Instant};

use fairlead_client::rest::{Client, Config, DeleteOptions, ListOptions, Options, Patch, Resource};
use fairlead_client::typed::Api;
use fairlead_testing::TestCluster;
use fairlead_typed::admissionregistration_v1::{
    RuleWithOperations, ServiceReference, ValidatingWebhook, ValidatingWebhookConfiguration, WebhookClientConfig,
};
use fairlead_typed::apps_v1::{Deployment, DeploymentSpec};
use fairlead_typed::core_v1::{ConfigMap, Container, Node, Pod, PodSpec, PodTemplateSpec};
use fairlead_typed::meta_v1::{LabelSelector, ObjectMeta};

use super::harness::PATIENCE;

async fn run_deployment(client: &Client, replicas: i64) -> Vec<Pod> {
    let labels = [("app", "web")];
    let template = PodTemplateSpec::default()
        .with_metadata(ObjectMeta::default().with_labels(labels))
        .with_spec(PodSpec::default().with_containers([Container::default().with_name("web").with_image("web:1")]));
    let selector = LabelSelector::default().with_match_labels(labels);
    let spec = DeploymentSpec::default().with_replicas(replicas).with_selector(selector).with_template(template);
    let deployments = Api::<Deployment>::new(client).within("default");
    deployments.create(&Deployment::named("default", "web").with_spec(spec)).await.unwrap();
    let deadline = Instant::now() + PATIENCE;
    while deployments.get("web").await.unwrap().unwrap().status().available_replicas() < replicas {
        assert!(Instant::now() < deadline, "the Deployment is not available");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Api::<Pod>::new(client).list(&ListOptions::default()).await.unwrap()
}

#[tokio::test]
async fn a_deployment_runs_on_fake_nodes_and_dropping_the_cluster_removes_it() {
    let cluster = TestCluster::builder().nodes(2).start().await.unwrap();
    let pods = run_deployment(&cluster.client(), 4).await;
    for node in Api::<Node>::new(&cluster.client()).list(&ListOptions::default()).await.unwrap() {
        assert!(node.spec().pod_cidr().starts_with("100.64."), "{node:?}");
        assert!(pods.iter().any(|pod| pod.spec().node_name() == node.name()), "{} has no pod", node.name());
    }

    // A node's own credentials are a node's, not an administrator's.
    let directory = cluster.kubeconfig().ancestors().nth(2).unwrap().to_owned();
    let config = Config::of_component(Some(&directory.join("nodes/node-0/kubeconfig")), None).unwrap();
    let nodes = Api::<Node>::new(&Client::new(config, Options::default()).unwrap());
    let other = Api::<Node>::new(&cluster.client()).get("node-1").await.unwrap().unwrap();
    let error = nodes.update(&other).await.unwrap_err().to_string();
    assert!(error.contains("not allowed to modify node"), "{error}");

    let port = cluster.port();
    drop(cluster);
    assert!(!directory.exists());
    assert!(std::net::TcpStream::connect(("127.0.0.1", port)).is_err());
}

#[tokio::test]
async fn many_nodes_share_an_agent() {
    let cluster = TestCluster::builder().nodes(20).start().await.unwrap();
    let nodes = Api::<Node>::new(&cluster.client()).list(&ListOptions::default()).await.unwrap();
    assert_eq!(nodes.iter().filter(|node| node.is_ready()).count(), 20);
    assert_eq!(run_deployment(&cluster.client(), 3).await.len(), 3);
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_data_directory_keeps_objects_and_serves_one_cluster_at_a_time() {
    let directory = tempfile::tempdir().unwrap();
    let start = || TestCluster::builder().data_dir(directory.path()).start();
    let maps = |cluster: &TestCluster| Api::<ConfigMap>::new(&cluster.client()).within("default");
    let first = start().await.unwrap();
    let error = start().await.unwrap_err().to_string();
    assert!(error.starts_with("cannot start the store"), "{error}");
    maps(&first).create(&ConfigMap::named("default", "kept")).await.unwrap();
    first.stop().await.unwrap();
    let second = start().await.unwrap();
    assert!(maps(&second).get("kept").await.unwrap().is_some());
}

#[tokio::test]
async fn a_restart_does_not_need_the_pods_of_admission_webhooks() {
    let directory = tempfile::tempdir().unwrap();
    let start = || TestCluster::builder().like_server().data_dir(directory.path()).start();
    let first = start().await.unwrap();
    let mut configuration = ValidatingWebhookConfiguration::named("", "policy");
    let rule =
        RuleWithOperations::default().with_operations(["CREATE"]).with_api_groups(["*"]).with_api_versions(["*"]);
    let service = ServiceReference::default().with_namespace("default").with_name("policy");
    configuration.set_webhooks([ValidatingWebhook::default()
        .with_name("policy.example.com")
        .with_side_effects("None")
        .with_admission_review_versions(["v1"])
        .with_client_config(WebhookClientConfig::default().with_service(service))
        .with_rules([rule.with_resources(["*"])])]);
    Api::new(&first.client()).create(&configuration).await.unwrap();
    first.stop().await.unwrap();

    let second = tokio::time::timeout(PATIENCE, start()).await.unwrap().unwrap();
    let maps = Api::<ConfigMap>::new(&second.client()).within("default");
    let error = maps.create(&ConfigMap::named("default", "new")).await.unwrap_err().to_string();
    assert!(error.contains("failed calling webhook"), "{error}");
}

#[tokio::test]
async fn a_delete_succeeds_although_a_concurrent_update_finishes_it() {
    let cluster = TestCluster::start().await.unwrap();
    let pods = cluster.client().api(&Resource::namespaced("", "v1", "pods", "Pod")).within("default");
    let container = Container::default().with_name("web").with_image("web:1");
    let spec = PodSpec::default().with_scheduler_name("none").with_containers([container]);
    let (pod, options) = (Pod::named("default", "web").with_spec(spec), DeleteOptions::default());
    let patch = Patch::Merge(Default::default());
    for _ in 0..30 {
        Api::<Pod>::new(&cluster.client()).within("default").create(&pod).await.unwrap();
        let update = async || while pods.patch("web", &patch).await.is_ok() {};
        tokio::join!(update(), update(), async { pods.delete("web", &options).await.unwrap() });
    }
}
