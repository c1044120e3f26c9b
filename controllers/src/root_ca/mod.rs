//! Gives every namespace the config map `kube-root-ca.crt`: the CA by which its pods know the API server.
//!
//! Does not: follow the file; a new CA comes with a restart. Source: upstream
//! `pkg/controller/certificates/rootcacertpublisher/publisher.go`.

mod plan;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::rest::{BoxError, Selection, Source};
use fairlead_client::typed::Lister;
use fairlead_typed::core_v1::{ConfigMap, Namespace};

use crate::resources::CONFIG_MAPS;
use plan::{NAME, plan};

struct Publisher {
    ca: String,
    namespaces: Lister<Namespace>,
    config_maps: Lister<ConfigMap>,
}

/// Runs until the end of the term. Without a CA there is nothing to publish.
///
/// # Errors
/// When the CA cannot be read, or it has panicked.
pub(crate) async fn run(context: Context, source: Option<Source>) -> Result<(), crate::Error> {
    let Some(source) = source else {
        tracing::warn!("neither --root-ca-file nor the kubeconfig has a CA: pods cannot verify the API server");
        return Ok(());
    };
    let ca = text(&source).await?;
    let mut controller = context.controller("root_ca_cert_publisher", "root-ca-cert-publisher")?;
    let namespaces = controller.watch(|delta, queue| queue.add(delta.key()));
    let selection = Selection { fields: format!("metadata.name={NAME}"), ..Selection::default() };
    let informer = context.partial_informer::<ConfigMap>("", selection);
    let config_maps =
        controller.watch_partial(&informer, |delta, queue| queue.add(Key::new("", delta.object().namespace())));
    Ok(controller.run(1, Publisher { ca, namespaces, config_maps }).await?)
}

/// The CA's text.
///
/// # Errors
/// When it cannot be read.
pub(crate) async fn text(source: &Source) -> Result<String, fairlead_component::Error> {
    let unusable = |source: BoxError| fairlead_component::Error::File { setting: "root-ca-file", source };
    let bytes = source.read().await.map_err(|error| unusable(error.into()))?;
    String::from_utf8(bytes).map_err(|error| unusable(error.into()))
}

impl Reconciler for Publisher {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(namespace) = self.namespaces.get(key) else { return Ok(Next::Done) };
        let old = self.config_maps.named(key.name(), NAME);
        let Some(new) = plan(&namespace, old.as_deref().map(|old| &**old), &self.ca) else { return Ok(Next::Done) };
        let api = writer.client().api(&CONFIG_MAPS);
        let written = if old.is_some() { api.update(&new).await } else { api.create(&new).await };
        match written {
            Err(error) if !error.is_already_exists() && !error.is_namespace_terminating() => Err(error.into()),
            _ => Ok(Next::Done),
        }
    }
}
