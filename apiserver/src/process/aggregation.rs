//! What is around this server: those that serve a part of the API behind it, and those of whom `componentstatuses` tells.

use std::sync::Arc;

use fairlead_etcd_client::Client;
use tokio::sync::watch;

use super::reload::{File, follow_together};
use super::tasks::{Tasks, Until};
use super::{Error, content, read};
use crate::aggregator::{self, Aggregator, Registration};
use crate::config::Config;
use crate::discovery;
use crate::health::{Check, Component, Done, Etcd};
use crate::metrics::Metrics;
use crate::objects::Objects;
use crate::registry::Stores;
use crate::registry::world::Real;
use crate::remote::Remote;

/// Of whom `componentstatuses` tells: where upstream's components listen, and each server of the store.
pub(super) fn components(config: &Config, client: &Client) -> Result<Vec<Arc<dyn Check>>, Error> {
    const NAMES: [&str; 9] = ["etcd-0", "etcd-1", "etcd-2", "etcd-3", "etcd-4", "etcd-5", "etcd-6", "etcd-7", "etcd-8"];
    let mut all: Vec<Arc<dyn Check>> = Vec::new();
    for (name, port) in [("controller-manager", 10_257), ("scheduler", 10_259)] {
        all.push(Arc::new(Component::new(name, port)?));
    }
    for (name, server) in NAMES.into_iter().zip(&config.etcd.servers) {
        let only = client.only(server).expect("it is one of the client's");
        all.push(Arc::new(Etcd::new(name, only, &config.etcd.prefix, config.etcd.check_timeouts.0)));
    }
    Ok(all)
}

/// What other servers serve behind this one, and that all is registered that is served here.
pub(super) fn routes(
    config: &Config,
    stores: &Arc<Stores>,
    others: &discovery::Others,
    listed: Done,
    metrics: &Metrics,
    tasks: &mut Tasks,
) -> Result<Arc<aggregator::Routes>, Error> {
    let (mut identity, (sender, identities)) = (None, watch::channel(None));
    if let Some((certificate, key)) = config.proxy_client.clone() {
        const CERTIFICATE: &str = "proxy-client-cert-file";
        const KEY: &str = "proxy-client-key-file";
        let files = vec![File::read(CERTIFICATE, &certificate)?, File::read(KEY, &key)?];
        identity = Some((files[0].text.clone(), files[1].text.clone()));
        follow_together(files, tasks, move || {
            let pair = (read(CERTIFICATE, &certificate)?, read(KEY, &key)?);
            Remote::credulous(Some((&pair.0, &pair.1))).map_err(|error| content(CERTIFICATE, &certificate, error))?;
            sender.send_replace(Some(pair));
            Ok(())
        });
    }
    let objects = || Arc::clone(stores) as Arc<dyn Objects>;
    let settings = aggregator::Config {
        routing: config.routing,
        identity,
        forwards_redirects: config.forwards_redirects,
        metrics: metrics.aggregation.clone(),
    };
    let aggregator =
        Aggregator::new(objects(), Arc::new(Real), settings, others.clone()).renewing(identities).telling(listed);
    let (routes, registration) = (aggregator.routes(), Registration::new(objects(), stores.resources()));
    tasks.add(Until::Drained, |end| aggregator.run(end));
    tasks.add(Until::Drained, |end| registration.run(end));
    Ok(routes)
}
