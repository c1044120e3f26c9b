//! Selection, and watch streams.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use fairlead_api::json;
use fairlead_api::object::{Map, Object};
use fairlead_api::selector::{Fields, Labels, attributes};
use fairlead_api::status::Status;
use fairlead_client::rest::Resource;
use fairlead_typed::metadata;
use futures::stream::{self, Stream, StreamExt as _};

use crate::cluster::Cluster;

/// Which objects a list or a watch is about.
pub(crate) struct Selection {
    namespace: String,
    labels: Labels,
    fields: Fields,
}

impl Selection {
    pub(crate) fn parse(namespace: &str, query: &HashMap<String, String>) -> Result<Selection, Status> {
        let text = |name| query.get(name).map_or("", String::as_str);
        Ok(Selection {
            namespace: namespace.to_owned(),
            labels: Labels::parse(text("labelSelector")).map_err(Status::bad_request)?,
            fields: Fields::parse(text("fieldSelector")).map_err(Status::bad_request)?,
        })
    }

    pub(crate) fn matches(&self, object: &Object) -> bool {
        let values: Vec<_> = attributes::of(&object.kind)
            .iter()
            .map(|each| (each.label, attributes::value(each, &object.fields)))
            .collect();
        let field = |label: &str| match label {
            "metadata.name" => object.name(),
            "metadata.namespace" => object.namespace(),
            _ => values.iter().find(|(each, _)| *each == label).map_or("", |(_, value)| value),
        };
        (self.namespace.is_empty() || self.namespace == object.namespace())
            && self.labels.matches(|key| metadata(object).labels().get(key))
            && self.fields.matches(field)
    }
}

fn event(kind: &str, object: &Object) -> Bytes {
    [format!(r#"{{"type":"{kind}","object":"#).as_bytes(), &json::encode(object, None), b"}\n"].concat().into()
}

/// The events after a revision, or the current state and what follows it.
pub(crate) fn events(
    cluster: Cluster,
    resource: Resource,
    selection: Selection,
    query: &HashMap<String, String>,
) -> impl Stream<Item = Bytes> + use<> {
    let mut initial = Vec::new();
    let revision = query.get("resourceVersion").and_then(|text| text.parse().ok());
    let revision = revision.filter(|_| !query.contains_key("sendInitialEvents")).unwrap_or_else(|| {
        let state = cluster.state();
        initial.extend(
            state.store.list(&resource).filter(|each| selection.matches(each)).map(|each| event("ADDED", each)),
        );
        let mut bookmark = Object { kind: resource.gvk(), fields: Map::new() };
        bookmark.set_resource_version(&state.store.revision().to_string());
        bookmark.metadata_mut().map_entry("annotations").insert("k8s.io/initial-events-end", "true");
        initial.push(event("BOOKMARK", &bookmark));
        state.store.revision()
    });
    let seconds = query.get("timeoutSeconds").and_then(|text| text.parse().ok()).unwrap_or(3_600);
    let watch = Watch { cluster, resource, selection, revision };
    let following = stream::unfold(watch, async |mut watch| Some((watch.next().await, watch)));
    stream::iter(initial).chain(following).take_until(tokio::time::sleep(Duration::from_secs(seconds)))
}

struct Watch {
    cluster: Cluster,
    resource: Resource,
    selection: Selection,
    revision: usize,
}

impl Watch {
    async fn next(&mut self) -> Bytes {
        let mut changed = self.cluster.subscribe();
        loop {
            if let Some((due, event)) = self.pending() {
                tokio::time::sleep_until(due).await;
                return event;
            }
            changed.changed().await.expect("the cluster holds the sender");
        }
    }

    /// The next event, and when to send it.
    fn pending(&mut self) -> Option<(tokio::time::Instant, Bytes)> {
        let state = self.cluster.state();
        if state.frozen.contains(&self.resource) {
            return None;
        }
        for change in state.store.changes_after(self.revision) {
            self.revision += 1;
            if change.resource != self.resource {
                continue;
            }
            let was_selected = change.old.as_ref().is_some_and(|old| self.selection.matches(old));
            let kind = match (was_selected, !change.is_deletion && self.selection.matches(&change.object)) {
                (false, false) => continue,
                (false, true) => "ADDED",
                (true, true) => "MODIFIED",
                (true, false) => "DELETED",
            };
            return Some((change.at + state.watch_delay, event(kind, &change.object)));
        }
        None
    }
}
