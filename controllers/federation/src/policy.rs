//! Placement and override policies, and what they select. `crds.yaml` documents and validates their fields.

use std::collections::BTreeMap;

use fairlead_api::object::Object;
use fairlead_api::selector::Labels;
use fairlead_federation_api::encode;
use fairlead_typed::metadata;
use serde::Deserialize;

/// A label selector. An invalid one matches nothing.
#[derive(Debug, Deserialize)]
#[serde(from = "serde_json::Value")]
pub(crate) struct Selector(Result<Labels, String>);

impl From<serde_json::Value> for Selector {
    fn from(value: serde_json::Value) -> Selector {
        Selector(Labels::from_object(Some(&encode(&value))))
    }
}

fn matches<'a>(selector: Option<&Selector>, label: impl Fn(&str) -> Option<&'a str>) -> bool {
    selector.is_none_or(|selector| selector.0.as_ref().is_ok_and(|labels| labels.matches(label)))
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Resources {
    api_version: String,
    pub(crate) kind: String,
    pub(crate) name: Option<String>,
    label_selector: Option<Selector>,
}

impl Resources {
    pub(crate) fn group(&self) -> &str {
        self.api_version.split_once('/').map_or("", |(group, _)| group)
    }

    pub(crate) fn selects(&self, object: &Object) -> bool {
        object.kind.kind == self.kind
            && object.kind.group == self.group()
            && self.name.as_ref().is_none_or(|name| name == object.name())
            && matches(self.label_selector.as_ref(), |key| metadata(object).labels().get(key))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Clusters {
    names: Option<Vec<String>>,
    label_selector: Option<Selector>,
}

impl Clusters {
    pub(crate) fn selects(&self, name: &str, labels: &BTreeMap<String, String>) -> bool {
        self.names.as_ref().is_none_or(|names| names.iter().any(|listed| listed == name))
            && matches(self.label_selector.as_ref(), |key| labels.get(key).map(String::as_str))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
pub(crate) enum Mode {
    #[default]
    Duplicated,
    Weighted,
    Capacity,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Replicas {
    pub(crate) mode: Mode,
    pub(crate) weights: BTreeMap<String, i64>,
    pub(crate) autoscaled: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Failover {
    pub(crate) after_seconds: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Rule {
    pub(crate) clusters: Clusters,
    pub(crate) merge: Option<serde_json::Value>,
    pub(crate) json_patch: Option<serde_json::Value>,
}

/// A policy of any of the four kinds. An override policy has only `resources` and `rules`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Policy {
    #[serde(skip)]
    pub(crate) name: String,
    /// `KIND/NAME`.
    #[serde(skip)]
    pub(crate) title: String,
    /// The UID and the generation of the object that it was parsed from.
    #[serde(skip)]
    pub(crate) version: (String, i64),
    #[serde(skip)]
    pub(crate) created: i64,
    #[serde(skip)]
    pub(crate) is_override: bool,
    pub(crate) resources: Vec<Resources>,
    pub(crate) clusters: Clusters,
    pub(crate) max_clusters: Option<usize>,
    pub(crate) together: bool,
    pub(crate) spread_by: Option<String>,
    pub(crate) replicas: Replicas,
    pub(crate) failover: Option<Failover>,
    pub(crate) at_most_one: bool,
    pub(crate) adopt: bool,
    pub(crate) keep_on_delete: bool,
    pub(crate) rules: Vec<Rule>,
}

impl Policy {
    pub(crate) fn of(object: &Object) -> Policy {
        Policy {
            name: object.name().into(),
            title: format!("{}/{}", object.kind.kind, object.name()),
            version: Policy::version_of(object),
            created: object.creation_timestamp().map_or(0, |time| time.seconds),
            is_override: object.kind.kind.ends_with("OverridePolicy"),
            ..crate::kinds::spec(object)
        }
    }

    pub(crate) fn version_of(object: &Object) -> (String, i64) {
        (object.uid().into(), object.generation())
    }

    pub(crate) fn selects(&self, object: &Object) -> bool {
        self.resources.iter().any(|resources| resources.selects(object))
    }

    /// Why one of its label selectors is invalid.
    pub(crate) fn invalid_selector(&self) -> Option<&String> {
        let clusters = self.rules.iter().map(|rule| &rule.clusters).chain([&self.clusters]);
        let all = self.resources.iter().map(|it| &it.label_selector).chain(clusters.map(|it| &it.label_selector));
        all.flatten().find_map(|selector| selector.0.as_ref().err())
    }
}
