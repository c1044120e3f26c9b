//! Where pods may go: PodNodeSelector, by annotations and settings of namespaces, and LimitPodHardAntiAffinityTopology.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/admission/{podnodeselector,antiaffinity}`, apimachinery `pkg/labels/labels.go`.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::object::Map;
use fairlead_api::selector::label_words::{key_problems, value_problems};
use fairlead_api::status::Status;
use serde::Deserialize;

use super::matching::namespace;
use super::parts::{annotation, map, spec, text};
use super::{Operation, Plugin, Review};
use crate::objects::Objects;

const ANNOTATION: &str = "scheduler.alpha.kubernetes.io/node-selector";
/// What the settings call the labels of all namespaces that have none.
const USUAL: &str = "clusterDefaultNodeSelector";

/// Labels of nodes.
type Labels = BTreeMap<String, String>;

/// What the settings say.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Settings {
    /// By namespace: labels that its pods may ask for.
    pod_node_selector_plugin_config: BTreeMap<String, String>,
}

/// Has a namespace's pods go where the namespace is.
#[derive(Debug)]
pub(super) struct PodNodeSelector {
    objects: Arc<dyn Objects>,
    labels: BTreeMap<String, Labels>,
}

/// `a=b,c=d`.
fn read(selector: &str) -> Result<Labels, String> {
    let pairs = selector.split(',').filter(|_| !selector.is_empty());
    let read = pairs.map(|pair| match pair.split('=').map(str::trim).collect::<Vec<_>>()[..] {
        [key, value] => match key_problems(key).into_iter().chain(value_problems(value)).next() {
            None => Ok((key.to_owned(), value.to_owned())),
            Some(problem) => Err(format!("invalid selector: {pair}: {problem}")),
        },
        _ => Err(format!("invalid selector: {pair}")),
    });
    read.collect()
}

fn conflict(labels: &Labels, asked: &Map) -> bool {
    labels.iter().any(|(key, value)| asked.text(key).is_some_and(|other| other != value))
}

impl PodNodeSelector {
    /// With these settings.
    ///
    /// # Errors
    /// That they hold no labels.
    pub(super) fn new(objects: Arc<dyn Objects>, settings: Settings) -> Result<PodNodeSelector, String> {
        let read = |(name, selector): (String, String)| Ok((name, read(&selector)?));
        let labels = settings.pod_node_selector_plugin_config.into_iter().map(read).collect::<Result<_, String>>()?;
        Ok(PodNodeSelector { objects, labels })
    }

    /// The labels of the nodes that a namespace's pods go to.
    async fn own(&self, name: &str) -> Result<Labels, Status> {
        let namespace = namespace(&*self.objects, name).await?;
        match annotation(&namespace, ANNOTATION) {
            Some(selector) => read(selector).map_err(Status::unknown),
            None => Ok(self.labels.get(USUAL).cloned().unwrap_or_default()),
        }
    }

    fn is_meant(review: &Review) -> bool {
        review.operation == Operation::Create && review.is_of("", "pods")
    }
}

#[async_trait]
impl Plugin for PodNodeSelector {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        if !PodNodeSelector::is_meant(review) {
            return Ok(());
        }
        let own = self.own(&review.namespace).await?;
        if let Some(pod) = review.object.as_mut().filter(|pod| !conflict(&own, map(spec(pod), "nodeSelector")))
            && !own.is_empty()
        {
            let asked = pod.fields.map_entry("spec").map_entry("nodeSelector");
            own.into_iter().for_each(|(key, value)| drop(asked.insert(key, value)));
        }
        self.validate(review).await
    }

    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let Some(pod) = review.object.as_ref().filter(|_| PodNodeSelector::is_meant(review)) else { return Ok(()) };
        let (asked, own) = (map(spec(pod), "nodeSelector"), self.own(&review.namespace).await?);
        if conflict(&own, asked) {
            return Err(review.forbidden("pod node label selector conflicts with its namespace node label selector"));
        }
        let allowed = self.labels.get(&review.namespace).filter(|allowed| !allowed.is_empty());
        let is_allowed =
            |allowed: &Labels| asked.iter().all(|(key, value)| allowed.get(key).map(String::as_str) == value.as_str());
        match allowed.is_none_or(is_allowed) {
            true => Ok(()),
            false => Err(review.forbidden("pod node label selector labels conflict with its namespace whitelist")),
        }
    }
}

/// Refuses pods that want a whole zone for themselves.
#[derive(Debug)]
pub(super) struct AntiAffinity;

#[async_trait]
impl Plugin for AntiAffinity {
    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        const HOST: &str = "kubernetes.io/hostname";
        let is_written = matches!(review.operation, Operation::Create | Operation::Update);
        let Some(pod) = review.object.as_ref().filter(|_| is_written && review.is_of("", "pods")) else {
            return Ok(());
        };
        let terms = map(map(spec(pod), "affinity"), "podAntiAffinity");
        let mut keys =
            terms.maps("requiredDuringSchedulingIgnoredDuringExecution").map(|term| text(term, "topologyKey"));
        match keys.find(|key| *key != HOST) {
            None => Ok(()),
            Some(key) => Err(review.forbidden(&format!(
                "affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey {key} but only key {HOST} is allowed"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{changed, json, objects, review, said};
    use super::*;

    fn pod(spec: &str) -> Review {
        review(&format!("{{apiVersion: v1, kind: Pod, metadata: {{name: p, namespace: a}}, spec: {{{spec}}}}}"), None)
    }

    #[tokio::test]
    async fn pods_go_where_their_namespace_is() {
        const SETTINGS: &str =
            r#"{"podNodeSelectorPluginConfig":{"clusterDefaultNodeSelector":"zone=x","a":"zone=y,disk=ssd"}}"#;
        for (annotations, spec, expected) in [
            ("", "nodeSelector: {disk: ssd}", Err("labels conflict with its namespace whitelist")),
            (
                "scheduler.alpha.kubernetes.io/node-selector: zone=y",
                "nodeSelector: {disk: ssd}",
                Ok(r#"{"disk":"ssd","zone":"y"}"#),
            ),
            (
                "scheduler.alpha.kubernetes.io/node-selector: zone=y",
                "nodeSelector: {zone: z}",
                Err("conflicts with its namespace node label selector"),
            ),
            ("scheduler.alpha.kubernetes.io/node-selector: ''", "nodeName: x", Ok("")),
        ] {
            let namespace =
                format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: a, annotations: {{{annotations}}}}}}}");
            let settings = serde_json::from_str(SETTINGS).unwrap();
            let plugin = PodNodeSelector::new(objects(&namespace).await, settings).unwrap();
            let mut write = pod(spec);
            let said = said(&plugin, &mut write).await;
            match expected {
                Ok(selector) => assert_eq!(
                    (said.as_str(), json(changed(&write), &["spec", "nodeSelector"]).as_str()),
                    ("", selector)
                ),
                Err(why) => assert!(said.ends_with(why), "{said}"),
            }
        }
    }

    #[tokio::test]
    async fn only_hosts_can_be_had_alone() {
        let term = |key: &str| {
            pod(&format!(
                "affinity: {{podAntiAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: [{{topologyKey: {key}}}]}}}}"
            ))
        };
        assert_eq!(said(&AntiAffinity, &mut term("kubernetes.io/hostname")).await, "");
        assert_eq!(
            said(&AntiAffinity, &mut term("zone")).await,
            r#"pods "p" is forbidden: affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey zone but only key kubernetes.io/hostname is allowed"#
        );
    }
}
