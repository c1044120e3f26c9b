//! Nodes exchange their WireGuard public keys in an annotation of their Nodes.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fairlead_api::object::Map;
use fairlead_client::controller::Context;
use fairlead_client::rest::Patch;
use fairlead_client::typed::resource;
use fairlead_errors::chain;
use fairlead_overlay::wireguard::{Key, Peers};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Node;
use tokio::sync::watch;

use crate::peers::Member;
use crate::problems::{CHECK_INTERVAL, Problems};

const ANNOTATION: &str = fairlead_services::WIREGUARD_KEY;

pub(crate) fn key_of(node: &Node) -> Option<Key> {
    parse_key(node.annotation(ANNOTATION)?)
}

pub(crate) fn parse_key(text: &str) -> Option<Key> {
    BASE64_STANDARD.decode(text).ok()?.try_into().ok()
}

/// Of two Nodes with one key, as after a machine was renamed, the newer counts.
pub(crate) fn peers(others: &[Member]) -> Peers {
    let mut members = Vec::from_iter(others);
    members.sort_by_key(|member| member.created);
    members.into_iter().filter_map(|member| Some((member.key?, (member.address, member.pods)))).collect()
}

/// Keeps this node's annotation equal to `key`. Returns only without WireGuard.
pub(crate) async fn publish(key: Option<&watch::Sender<Option<Key>>>, context: &Context, problems: &Problems<'_>) {
    let Some(mut keys) = key.map(watch::Sender::subscribe) else { return };
    let nodes = context.informer::<Node>().lister();
    // A webhook for Nodes is unreachable until the key is published, and those for their status are rare.
    let api = context.client().api(&resource::<Node>()).subresource("status");
    loop {
        let (key, mut failure) = (*keys.borrow_and_update(), None);
        if let Some(key) = key
            && nodes.named("", problems.node).is_some_and(|node| key_of(&node) != Some(key))
        {
            let mut patch = Map::new();
            patch.map_entry("metadata").map_entry("annotations").insert(ANNOTATION, BASE64_STANDARD.encode(key));
            failure = api.patch(problems.node, &Patch::Merge(patch)).await.err();
        }
        problems.set("wireguard", failure.map(|error| format!("failed to publish the public key: {}", chain(&error))));
        drop(tokio::time::timeout(CHECK_INTERVAL, keys.changed()).await);
    }
}
