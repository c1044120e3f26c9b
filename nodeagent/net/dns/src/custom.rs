//! Keeps the stub domains and host overrides equal to the ConfigMap `kube-system/coredns-custom`.
//!
//! An entry that becomes invalid gets an event and keeps its last valid content. It affects no other entry.

use std::collections::BTreeMap;
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::controller::Context;
use fairlead_client::events::Severity;
use fairlead_client::rest::Selection;
use fairlead_client::typed::Api;
use fairlead_typed::core_v1::ConfigMap;

use crate::corefile::{self, Snippet};
use crate::records::Records;
use crate::resolver::Resolver;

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
        let mut earlier = std::mem::take(&mut valid);
        if let Some(map) = informer.lister().named(NAMESPACE, CONFIG_MAP) {
            for (key, text) in map.data().iter() {
                let parsed = corefile::parse(key, text).inspect_err(|error| {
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
        let mut records = Records::default();
        valid.values().flat_map(|it| &it.records).for_each(|(name, record)| records.add(name, record.clone()));
        resolver.zone_mut().replace(&Key::new("", CONFIG_MAP), records);
        resolver.set_stubs(valid.values().flat_map(|it| it.stubs.clone()));
        if changes.next().await.is_none() {
            return;
        }
    }
}
