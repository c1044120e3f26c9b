//! Keeps the stub domains and host overrides equal to the ConfigMap `kube-system/coredns-custom`.
//!
//! An entry that becomes invalid gets an event and keeps its last valid content. The other names that it is about are no longer
//! forwarded.

use std::collections::BTreeMap;
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::controller::Context;
use fairlead_client::events::Severity;
use fairlead_client::rest::Selection;
use fairlead_client::typed::Api;
use fairlead_typed::core_v1::ConfigMap;

use crate::corefile::{self, Invalid, Snippet};
use crate::records::Records;
use crate::resolver::Resolver;
use crate::rules::Rules;

/// The ConfigMap in `kube-system` that has stub domains and host overrides.
pub const CONFIG_MAP: &str = "coredns-custom";
const NAMESPACE: &str = "kube-system";

/// Waits until the apiserver says that the ConfigMap is absent, or that this node may not read it. An informer never syncs without the right.
async fn unreadable(context: &Context) {
    let api = Api::<ConfigMap>::new(context.client()).within(NAMESPACE);
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        match api.get(CONFIG_MAP).await {
            Ok(None) => return,
            Err(error) if error.status().is_some_and(|status| status.code == 403) => return,
            _ => {}
        }
    }
}

pub(crate) async fn follow(context: &Context, resolver: &Resolver) {
    let selection = Selection { fields: format!("metadata.name={CONFIG_MAP}"), ..Selection::default() };
    let informer = context.partial_informer::<ConfigMap>(NAMESPACE, selection);
    let (mut changes, mut valid) = (informer.every_change(), BTreeMap::<String, Snippet>::new());
    let recorder = context.recorder("dns", context.client());
    tokio::select! {
        biased;
        Some(_) = changes.next() => {}
        () = informer.synced() => {}
        () = unreadable(context) => {}
    }
    loop {
        let (mut earlier, mut closed) = (std::mem::take(&mut valid), Vec::new());
        if let Some(map) = informer.lister().named(NAMESPACE, CONFIG_MAP) {
            for (key, text) in map.data().iter() {
                let parsed = corefile::parse(key, text).map_err(|Invalid { message: error, names }| {
                    closed.extend(names);
                    tracing::warn!(key, error, "not applying an entry of ConfigMap {NAMESPACE}/{CONFIG_MAP}");
                    recorder.record(
                        &**map,
                        Severity::Warning,
                        "InvalidDNSConfig",
                        format!("{key} is not applied: {error}"),
                    );
                });
                valid.extend(parsed.ok().or_else(|| earlier.remove(key)).map(|snippet| (key.to_owned(), snippet)));
            }
        }
        let (mut records, mut rules) = (Records::default(), Rules::default());
        valid.values().for_each(|it| rules.extend(it.rules.clone()));
        valid.values().flat_map(|it| &it.records).for_each(|(name, record)| records.add(name, record.clone()));
        {
            // No query sees the new stubs without the new records and rules.
            let mut zone = resolver.zone_mut();
            zone.replace(&Key::new("", CONFIG_MAP), records);
            zone.set_rules(rules);
            resolver.set_stubs(valid.values().flat_map(|it| it.stubs.clone()).collect(), closed);
        }
        if changes.next().await.is_none() {
            return;
        }
    }
}
