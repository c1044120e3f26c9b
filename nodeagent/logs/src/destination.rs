//! The LogDestination resource. Its schema is `cluster/crd.yaml`.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use fairlead_api::object::{Object, Value};
use fairlead_api::selector::Labels;
use fairlead_client::cache::{Informer, InformerOptions};
use fairlead_client::rest::{Client, ListOptions, Resource};
use serde::{Deserialize, Serialize};

use crate::archive::{Metadata, Source};

pub(crate) const DESTINATIONS: Resource =
    Resource::cluster("logs.fairlead.io", "v1alpha1", "logdestinations", "LogDestination");
/// Destinations name Secrets of this namespace only, so the right to create one gives access to no other Secret.
pub(crate) const SECRET_NAMESPACE: &str = "fairlead-logs";
/// Each holds a batch in memory on every node. The oldest are served.
const DESTINATIONS_MAX: usize = 16;
/// An index has 1,000 by default, and a string takes two.
const JSON_FIELDS_MAX: usize = 100;
const FIELD_NAME_BYTES_MAX: usize = 128;
const PROBE_DELAY_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(crate) enum Protocol {
    Elasticsearch,
    OpenSearch,
    Loki,
    #[serde(rename = "OTLP")]
    Otlp,
}

impl Protocol {
    pub(crate) fn is_bulk(self) -> bool {
        matches!(self, Protocol::Elasticsearch | Protocol::OpenSearch)
    }

    fn check_field_name(self, name: &str) -> Result<(), String> {
        let (marks, own) = match self {
            Protocol::Loki => ("_", "namespace pod container container_id app node stream component"),
            Protocol::Otlp => ("_-.", "service.name container k8s.node.name k8s.namespace.name k8s.pod k8s.container"),
            _ => ("_-.", "log log_processed stream kubernetes event component truncated simplified"),
        };
        let is_plain = name.chars().all(|each| each.is_ascii_alphanumeric() || marks.contains(each))
            && name.split('.').all(|part| part.starts_with(char::is_alphabetic));
        if !is_plain || name.len() > FIELD_NAME_BYTES_MAX {
            return Err(format!(
                "the field {name:?} must begin with a letter, and have up to {FIELD_NAME_BYTES_MAX} letters, digits or {marks:?}"
            ));
        }
        match own.split(' ').any(|own| format!("{name}.").starts_with(&format!("{own}."))) {
            true => Err(format!("the field {name:?} is one that Fairlead sets")),
            false => Ok(()),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Compression {
    #[default]
    None,
    Gzip,
}

/// The default selects nothing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Filter {
    pub(crate) sources: Vec<Source>,
    namespaces: Vec<String>,
    exclude_namespaces: Vec<String>,
    pod_selector: String,
    #[serde(skip)]
    labels: OnceLock<Result<Labels, String>>,
}

impl Filter {
    fn labels(&self) -> &Result<Labels, String> {
        self.labels.get_or_init(|| Labels::parse(&self.pod_selector))
    }

    pub(crate) fn has_namespace(&self, namespace: &str) -> bool {
        let is_in = |list: &[String]| list.iter().any(|each| each == namespace);
        (self.namespaces.is_empty() || is_in(&self.namespaces)) && !is_in(&self.exclude_namespaces)
    }

    pub(crate) fn selects(&self, stream: &Metadata) -> bool {
        match stream.source.filter(|source| self.sources.contains(source)) {
            Some(Source::Pods) => {
                self.has_namespace(&stream.namespace)
                    && self.labels().as_ref().is_ok_and(|labels| stream.has_labels(labels))
            }
            source => source.is_some(),
        }
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    #[serde(rename = "type")]
    pub(crate) protocol: Protocol,
    pub(crate) url: String,
    #[serde(default)]
    pub(crate) secret_name: String,
    #[serde(default, rename = "insecureSkipTLSVerify")]
    pub(crate) is_insecure: bool,
    #[serde(default)]
    pub(crate) headers: BTreeMap<String, String>,
    index_prefix: Option<String>,
    #[serde(default, rename = "parseJSON")]
    pub(crate) parses_json: bool,
    #[serde(rename = "maxJSONFields")]
    json_fields_max: Option<usize>,
    #[serde(default, rename = "joinStackTraces")]
    pub(crate) joins_stack_traces: bool,
    #[serde(default)]
    pub(crate) fields: BTreeMap<String, String>,
    #[serde(default)]
    pub(crate) compression: Compression,
    #[serde(skip)]
    pub(crate) filter: Filter,
}

impl Spec {
    pub(crate) fn parse(json: &[u8]) -> Result<Spec, String> {
        let invalid = |error: serde_json::Error| format!("invalid spec: {error}");
        let spec = Spec {
            filter: serde_json::from_slice(json).map_err(invalid)?,
            ..serde_json::from_slice(json).map_err(invalid)?
        };
        spec.filter.labels().as_ref().map_err(|error| format!("invalid podSelector: {error}"))?;
        spec.base_url()?;
        let is_plain = |each: char| each.is_ascii_lowercase() || each.is_ascii_digit();
        if !spec.index_prefix().starts_with(is_plain)
            || !spec.index_prefix().chars().all(|each| is_plain(each) || "-_.".contains(each))
        {
            return Err(
                "indexPrefix must begin with a-z or 0-9, and otherwise have only those, '-', '_' and '.'".to_owned()
            );
        }
        if !spec.protocol.is_bulk() && (spec.parses_json || spec.index_prefix.is_some()) {
            return Err("indexPrefix and parseJSON apply only to Elasticsearch and OpenSearch".to_owned());
        }
        spec.fields.keys().try_for_each(|name| spec.protocol.check_field_name(name))?;
        Ok(spec)
    }

    /// Adds the fixed fields to an object.
    pub(crate) fn with_fields(&self, mut object: serde_json::Value) -> serde_json::Value {
        self.fields.iter().for_each(|(name, value)| object[name] = value.as_str().into());
        object
    }

    pub(crate) fn json_fields_max(&self) -> usize {
        self.json_fields_max.unwrap_or(JSON_FIELDS_MAX)
    }

    pub(crate) fn base_url(&self) -> Result<reqwest::Url, String> {
        let url = reqwest::Url::parse(&self.url).map_err(|error| format!("invalid url: {error}"))?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err("the url must not hold credentials; put them in the Secret of secretName".to_owned());
        }
        if !matches!(url.scheme(), "http" | "https") || url.query().or(url.fragment()).is_some() {
            return Err("the url must begin with http:// or https://, and have no query or fragment".to_owned());
        }
        Ok(url)
    }

    pub(crate) fn index_prefix(&self) -> &str {
        self.index_prefix.as_deref().unwrap_or("fairlead")
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Destination {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) generation: i64,
    pub(crate) spec: Result<Spec, String>,
}

/// A top-level field as JSON.
pub(crate) fn field_json(object: &Object, name: &str) -> Vec<u8> {
    fairlead_api::json::to_vec(object.fields.get(name).unwrap_or(&Value::Null))
}

/// Oldest first.
pub(crate) fn list(informer: &Informer) -> Vec<Destination> {
    let mut objects = informer.lister().list();
    objects.sort_by_key(|object| (fairlead_typed::metadata(object).creation_timestamp(), object.name().to_owned()));
    let destinations = objects.iter().enumerate().map(|(index, object)| Destination {
        name: object.name().to_owned(),
        uid: object.uid().to_owned(),
        generation: fairlead_typed::metadata(object).generation(),
        spec: match index < DESTINATIONS_MAX {
            true => Spec::parse(&field_json(object, "spec")),
            false => Err(format!("a cluster may have at most {DESTINATIONS_MAX} LogDestinations")),
        },
    });
    destinations.collect()
}

/// An informer that is not yet running. It waits until the resource may be listed, which in other distributions' clusters is never.
pub(crate) async fn informer(client: &Client) -> Informer {
    let (api, mut delay) = (client.api(&DESTINATIONS), Duration::from_millis(250));
    while api.list(&ListOptions { limit: 1, ..ListOptions::default() }).await.is_err() {
        tokio::time::sleep(delay).await;
        delay = PROBE_DELAY_MAX.min(delay * 2);
    }
    Informer::new(api, InformerOptions::default())
}
