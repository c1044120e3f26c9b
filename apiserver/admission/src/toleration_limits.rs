//! PodTolerationRestriction: which taints a namespace's pods tolerate without asking, and which they may.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/admission/podtolerationrestriction`, `pkg/util/tolerations`.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::json;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use fairlead_kinds::pod_class;
use serde::Deserialize;

use super::matching::namespace;
use super::parts::{annotation, spec};
use super::tolerations::{covers, merged};
use super::{Operation, Plugin, Review};
use crate::objects::Objects;

/// The settings' versions and kinds.
pub(super) const KINDS: [(&str, &str); 1] = [("podtolerationrestriction.admission.k8s.io/v1alpha1", "Configuration")];
const USUAL: &str = "scheduler.alpha.kubernetes.io/defaultTolerations";
const ALLOWED: &str = "scheduler.alpha.kubernetes.io/tolerationsWhitelist";

/// What the settings say, for namespaces that say nothing.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Settings {
    default: Vec<serde_json::Map<String, serde_json::Value>>,
    whitelist: Vec<serde_json::Map<String, serde_json::Value>>,
}

/// Adds and limits tolerations.
#[derive(Debug)]
pub(super) struct PodTolerationRestriction {
    objects: Arc<dyn Objects>,
    usual: Vec<Value>,
    allowed: Vec<Value>,
}

fn tolerations(json: &[u8]) -> Result<Vec<Value>, String> {
    match json::decode_value(json).map_err(|error| error.to_string())? {
        Value::List(all) if all.iter().all(|each| each.as_map().is_some()) => Ok(all),
        _ => Err("json: cannot unmarshal it into Go value of type []v1.Toleration".to_owned()),
    }
}

/// What a namespace's annotation says; `None` if it is not there.
fn annotated(namespace: &Object, key: &str) -> Result<Option<Vec<Value>>, Status> {
    match annotation(namespace, key) {
        None => Ok(None),
        Some("") => Ok(Some(Vec::new())),
        Some(json) => tolerations(json.as_bytes()).map(Some).map_err(Status::unknown),
    }
}

impl PodTolerationRestriction {
    /// With these settings.
    ///
    /// # Errors
    /// That they hold no tolerations.
    pub(super) fn new(objects: Arc<dyn Objects>, settings: &Settings) -> Result<PodTolerationRestriction, String> {
        let read = |list: &Vec<_>| tolerations(&serde_json::to_vec(list).map_err(|error| error.to_string())?);
        Ok(PodTolerationRestriction { objects, usual: read(&settings.default)?, allowed: read(&settings.whitelist)? })
    }

    fn is_meant(review: &Review) -> bool {
        matches!(review.operation, Operation::Create | Operation::Update) && review.is_of("", "pods")
    }
}

#[async_trait]
impl Plugin for PodTolerationRestriction {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        if !PodTolerationRestriction::is_meant(review) {
            return Ok(());
        }
        let mut more = Vec::new();
        if review.operation == Operation::Create {
            let namespace = namespace(&*self.objects, &review.namespace).await?;
            more = annotated(&namespace, USUAL)?.unwrap_or_else(|| self.usual.clone());
        }
        if let Some(pod) = &mut review.object {
            if pod_class(pod.fields.get("spec").unwrap_or(&Value::Null)) != "BestEffort" {
                let pressure =
                    [("key", "node.kubernetes.io/memory-pressure"), ("operator", "Exists"), ("effect", "NoSchedule")];
                more.push(Value::Map(pressure.into_iter().collect::<Map>()));
            }
            if !more.is_empty() {
                let all = merged(spec(pod).list("tolerations"), &more);
                pod.fields.map_entry("spec").insert("tolerations", all);
            }
        }
        self.validate(review).await
    }

    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let pod = review.object.as_ref().filter(|_| PodTolerationRestriction::is_meant(review));
        let Some(pod) = pod.filter(|pod| !spec(pod).list("tolerations").is_empty()) else { return Ok(()) };
        let own = annotated(&*namespace(&*self.objects, &review.namespace).await?, ALLOWED)?;
        let (allowed, whose) = match &own {
            Some(own) => (own, "namespace"),
            None => (&self.allowed, "cluster"),
        };
        let is_allowed =
            |toleration: &Map| allowed.iter().filter_map(Value::as_map).any(|each| covers(each, toleration));
        match allowed.is_empty() || spec(pod).maps("tolerations").all(is_allowed) {
            true => Ok(()),
            false => Err(Status::unknown(format!(
                "pod tolerations (possibly merged with namespace default tolerations) conflict with its {whose} whitelist"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{changed, json as shown, objects, review, said};
    use super::*;

    #[tokio::test]
    async fn namespaces_say_what_their_pods_tolerate() {
        const SETTINGS: &str =
            r#"{"default":[{"key":"a","operator":"Exists"}],"whitelist":[{"key":"a","operator":"Exists"}]}"#;
        const CONFLICT: &str =
            "pod tolerations (possibly merged with namespace default tolerations) conflict with its cluster whitelist";
        for (annotations, tolerations, expected) in [
            ("", "", Ok(r#"[{"key":"a","operator":"Exists"}]"#)),
            ("", "{key: b, operator: Exists}", Err(CONFLICT)),
            (
                r#"scheduler.alpha.kubernetes.io/tolerationsWhitelist: '[{"operator":"Exists"}]', scheduler.alpha.kubernetes.io/defaultTolerations: ''"#,
                "{key: b, operator: Exists}",
                Ok(r#"[{"key":"b","operator":"Exists"}]"#),
            ),
        ] {
            let namespace =
                format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: a, annotations: {{{annotations}}}}}}}");
            let settings = serde_json::from_str(SETTINGS).unwrap();
            let plugin = PodTolerationRestriction::new(objects(&namespace).await, &settings).unwrap();
            let pod = format!(
                "{{apiVersion: v1, kind: Pod, metadata: {{name: p, namespace: a}}, spec: {{tolerations: [{tolerations}]}}}}"
            );
            let mut write = review(&pod, None);
            let said = said(&plugin, &mut write).await;
            match expected {
                Ok(all) => {
                    assert_eq!((said.as_str(), shown(changed(&write), &["spec", "tolerations"]).as_str()), ("", all))
                }
                Err(why) => assert_eq!(said, why),
            }
        }
    }
}
