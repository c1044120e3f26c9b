//! What users of the `kube` crate do, against apiservers that are restarted under them. Usage: program KUBECONFIG

mod custom;
mod follow;
mod objects;

use anyhow::Context as _;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::api::{Api, PostParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use serde_json::json;

const NAMESPACE: &str = "kube-rs";

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let kubeconfig = Kubeconfig::read_from(std::env::args_os().nth(1).context("a kubeconfig is needed")?)?;
    let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    let client = Client::try_from(config)?;
    let namespace = serde_json::from_value(json!({"metadata": {"name": NAMESPACE}}))?;
    Api::<Namespace>::all(client.clone()).create(&PostParams::default(), &namespace).await?;
    objects::play(&client).await.context("typed objects")?;
    custom::play(&client).await.context("custom resources")?;
    follow::play(&client).await.context("a rolling restart")?;
    println!("all passed");
    Ok(())
}

fn config_maps(client: &Client) -> Api<ConfigMap> {
    Api::namespaced(client.clone(), NAMESPACE)
}

/// One with a label of that value, and one value.
fn config_map(name: &str, role: &str, value: &str) -> ConfigMap {
    let map = json!({"metadata": {"name": name, "labels": {"role": role}}, "data": {"value": value}});
    serde_json::from_value(map).expect("this is a ConfigMap")
}

fn value(map: &ConfigMap) -> &str {
    map.data.as_ref().and_then(|data| data.get("value")).map_or("", String::as_str)
}
