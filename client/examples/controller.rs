//! A whole controller: every Deployment gets a ConfigMap `NAME-images` that lists its images.
//!
//! Run it with `cargo run --example controller -- KUBECONFIG`.

use std::path::PathBuf;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::rest::{Client, Config, Options};
use fairlead_client::typed::Lister;
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::Deployment;
use fairlead_typed::core_v1::ConfigMap;
use tokio_util::sync::CancellationToken;

struct Images {
    deployments: Lister<Deployment>,
    config_maps: Lister<ConfigMap>,
}

impl Reconciler for Images {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        // The garbage collector deletes the ConfigMap with its owner.
        let Some(deployment) = self.deployments.get(key).filter(|each| !each.is_terminating()) else {
            return Ok(Next::Done);
        };
        let containers = deployment.spec().template().spec().containers();
        let images = containers.iter().map(|container| (container.name(), container.image()));
        let name = format!("{}-images", key.name());
        match self.config_maps.named(key.namespace(), &name) {
            None => {
                let mut config_map = ConfigMap::named(key.namespace(), &name).with_data(images);
                config_map.metadata_mut().set_owner_references([deployment.controller_reference()]);
                writer.create(&config_map).await?
            }
            Some(old) if old.controller().is_some_and(|owner| owner.uid() == deployment.uid()) => {
                writer.patch(&*old, &old.to_mut().with_data(images)).await?
            }
            Some(_) => return Err(Error::Other(format!("ConfigMap {name} belongs to something else"))),
        };
        Ok(Next::Done)
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let kubeconfig = std::env::args_os().nth(1).map(PathBuf::from);
    let client = Client::new(Config::of_component(kubeconfig.as_deref(), None)?, Options::default())?;
    let context = Context::new(client, CancellationToken::new());

    let mut controller = context.controller::<Key>("images", "images-controller")?;
    let deployments = controller.watch::<Deployment>(|delta, queue| queue.add(delta.key()));
    let config_maps = controller.watch::<ConfigMap>(|delta, queue| {
        let config_map = delta.object();
        if let Some(owner) = config_map.controller().filter(|owner| owner.kind() == Deployment::KIND) {
            queue.add(Key::new(config_map.namespace(), owner.name()));
        }
    });
    Ok(controller.run(2, Images { deployments, config_maps }).await?)
}
