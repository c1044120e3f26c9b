//! Gives every namespace the config map `kube-root-ca.crt`: the CA by which its pods know the API server.
//!
//! Does not: follow the file; a new CA comes with a restart. Source: upstream
//! `pkg/controller/certificates/rootcacertpublisher/publisher.go`.

mod plan;

use fairlead_client::cache::{InformerOptions, Key, Lister, Processor};
use fairlead_client::rest::{BoxError, Client, Selection, Source};

use crate::context::Context;
use crate::error::Error;
use crate::reconcile::{Next, Reconciler, work};
use crate::resources::{CONFIG_MAPS, NAMESPACES};
use plan::{NAME, plan};

struct Publisher {
    client: Client,
    ca: String,
    namespaces: Lister,
    config_maps: Lister,
}

/// Runs until the end of the term. Without a CA there is nothing to publish.
///
/// # Errors
/// When the CA cannot be read, or it has panicked.
pub async fn run(context: Context) -> Result<(), Error> {
    let Some(source) = &context.config.root_ca else {
        tracing::warn!("neither --root-ca-file nor the kubeconfig has a CA: pods cannot verify the API server");
        return Ok(());
    };
    let ca = text(source).await?;
    let queue = context.queue::<Key>("root_ca_cert_publisher");
    let namespaces = context.informer(&NAMESPACES);
    let selection = Selection { fields: format!("metadata.name={NAME}"), ..Selection::default() };
    let config_maps = context.own_informer(&CONFIG_MAPS, InformerOptions { selection, ..InformerOptions::default() });
    if !context.synced([&namespaces, &config_maps]).await {
        return Ok(());
    }
    let mut handlers = Processor::default();
    let changed = queue.clone();
    handlers.add(namespaces.every_change(), move |delta| changed.add(Key::new("", delta.object().name())));
    let changed = queue.clone();
    handlers.add(config_maps.every_change(), move |delta| changed.add(Key::new("", delta.object().namespace())));
    let reconciler = Publisher {
        client: context.client("root-ca-cert-publisher")?,
        ca,
        namespaces: namespaces.lister(),
        config_maps: config_maps.lister(),
    };
    work("root_ca_cert_publisher", (handlers, queue), 1, reconciler, context.shutdown.clone()).await
}

/// The CA's text.
///
/// # Errors
/// When it cannot be read.
pub(crate) async fn text(source: &Source) -> Result<String, Error> {
    let unusable = |source: BoxError| Error::File { setting: "root-ca-file", source };
    let bytes = source.read().await.map_err(|error| unusable(error.into()))?;
    String::from_utf8(bytes).map_err(|error| unusable(error.into()))
}

impl Reconciler for Publisher {
    type Key = Key;

    async fn reconcile(&self, key: &Key) -> Result<Next, Error> {
        let Some(namespace) = self.namespaces.get(key) else { return Ok(Next::Done) };
        let config_map = self.config_maps.get(&Key::new(key.name(), NAME));
        for action in plan(&namespace, config_map.as_deref(), &self.ca) {
            match action.perform(&self.client, &CONFIG_MAPS).await {
                Err(error) if error.is_namespace_terminating() => {}
                done => done?,
            }
        }
        Ok(Next::Done)
    }
}
