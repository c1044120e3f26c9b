//! The objects of a custom resource as the registry sees them.
//!
//! Versions differ in their schema alone, so that a conversion is another name and the loss of what the other version does not
//! know; unless a definition names a webhook, which then makes all conversions.
//! Source: apiextensions-apiserver `pkg/apiserver/customresource_handler.go`, `pkg/apiserver/conversion/converter.go`.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::json;
use fairlead_api::object::{Object, Value};
use fairlead_api::openapi::Custom;
use fairlead_api::schema::resources::{Resource, Storage, Subresource};
use fairlead_api::splice;
use fairlead_api::status::Status;
use fairlead_api::structured_merge::Types;
use fairlead_api::table::Column;
use fairlead_api::text::quote;
use fairlead_crd::{Definition, Scaling, Version};
use fairlead_kinds::{Cell, Strategy};
use fairlead_sync::Mutex;
use sha2::{Digest, Sha256};

use super::webhook::Webhook;
use crate::registry::conversions;
use crate::registry::model::{Converter, Model, Selectable};

const SCALE: GroupVersionKind = GroupVersionKind::of("autoscaling", "v1", "Scale");
/// Bytes of the hash by which clients see that objects are stored otherwise than before.
const HASH_BYTES: usize = 8;

/// A custom resource.
#[derive(Debug)]
pub(super) struct Resources {
    definition: Definition,
    /// What selectors look at, in any version: the label, and the names that lead there.
    labels: Vec<(Arc<str>, Vec<String>)>,
    /// Who converts between versions.
    webhook: Option<Mutex<Arc<Webhook>>>,
    /// Whether the definition is being deleted.
    is_ending: AtomicBool,
}

fn words(words: &str) -> Vec<String> {
    words.split(' ').map(str::to_owned).collect()
}

impl Resources {
    pub(super) fn new(definition: Definition, webhook: Option<Webhook>) -> Resources {
        let mut labels: Vec<(Arc<str>, Vec<String>)> = Vec::new();
        for field in definition.versions.iter().flat_map(|version| &version.selectable) {
            if labels.iter().all(|(_, names)| *names != field.names) {
                labels.push((field.names.join(".").into(), field.names.clone()));
            }
        }
        let webhook = webhook.map(|webhook| Mutex::new(Arc::new(webhook)));
        Resources { definition, labels, webhook, is_ending: AtomicBool::new(false) }
    }

    /// Calls the same webhook with other settings from now on.
    pub(super) fn reconnect(&self, webhook: Webhook) {
        if let Some(current) = &self.webhook {
            *current.lock() = Arc::new(webhook);
        }
    }

    /// From now on nothing new is taken.
    pub(super) fn end(&self) {
        self.is_ending.store(true, Ordering::Relaxed);
    }

    fn version(&self, version: &str) -> Option<&Arc<Version>> {
        self.definition.version(version)
    }

    fn group_version(&self, version: &Version) -> GroupVersion {
        GroupVersion { group: self.definition.group.clone().into(), version: version.name.clone().into() }
    }

    /// The resource in each version that is served.
    pub(super) fn served(&self) -> Vec<Resource> {
        self.definition.versions.iter().filter(|version| version.served).map(|version| self.resource(version)).collect()
    }

    /// The resource in the version in which objects are stored.
    pub(super) fn stored(&self) -> Resource {
        self.resource(self.definition.stored())
    }

    fn resource(&self, version: &Version) -> Resource {
        let Definition { group, names, is_namespaced, .. } = &self.definition;
        let (group_version, stored) = (self.group_version(version), self.group_version(self.definition.stored()));
        let part = |name: &str, kind: GroupVersionKind| Subresource {
            name: name.to_owned(),
            foreign: kind == SCALE,
            kind,
            verbs: words("get patch update"),
        };
        let kind = group_version.kind(names.kind.clone());
        let status = version.has_status.then(|| part("status", kind.clone()));
        let scale = version.scale.as_ref().map(|_| part("scale", SCALE));
        let hash = Sha256::digest(format!("{stored}/{}", names.kind));
        let verbs = match self.is_ending.load(Ordering::Relaxed) {
            // Changes go through, so that finalizers can go.
            true => words("delete deletecollection get list patch update watch"),
            false => words("delete deletecollection get list patch create update watch"),
        };
        Resource {
            name: names.plural.clone(),
            singular: names.singular.clone(),
            kind,
            namespaced: *is_namespaced,
            verbs,
            short_names: names.short.clone(),
            categories: names.categories.clone(),
            subresources: status.into_iter().chain(scale).collect(),
            storage: Some(Storage {
                prefix: format!("{group}/{}", names.plural),
                version: stored,
                hash: STANDARD.encode(&hash[..HASH_BYTES]),
            }),
            group_version,
        }
    }
}

/// The text by which selectors know a value.
fn text(json: &str) -> String {
    match json::decode_value(json.as_bytes()) {
        Ok(Value::String(text)) => text,
        Ok(Value::Null) | Err(_) => String::new(),
        Ok(_) => json.to_owned(),
    }
}

#[async_trait]
impl Converter for Resources {
    async fn convert(&self, objects: &[Object], to: &GroupVersion) -> Result<Vec<Object>, Status> {
        let webhook = self
            .webhook
            .as_ref()
            .ok_or_else(|| Status::internal("no conversion webhook is configured for this resource"))?;
        let webhook = Arc::clone(&webhook.lock());
        let mut converted = webhook.convert(objects, to).await?;
        if let Some(version) = self.version(&to.version) {
            converted.iter_mut().for_each(|object| drop(version.prune(object)));
        }
        Ok(converted)
    }
}

impl Model for Resources {
    fn strategy(&self) -> &dyn Strategy {
        &**self.definition.stored()
    }

    fn strategy_in(&self, version: &GroupVersion) -> &dyn Strategy {
        &**self.version(&version.version).unwrap_or_else(|| self.definition.stored())
    }

    fn takes_new(&self) -> Result<(), &'static str> {
        match self.is_ending.load(Ordering::Relaxed) {
            true => Err("create not allowed while custom resource definition is terminating"),
            false => Ok(()),
        }
    }

    fn deprecation(&self, kind: &GroupVersionKind) -> Option<&str> {
        self.version(&kind.version)?.deprecation.as_deref()
    }

    fn conform(&self, object: &mut Object) -> Result<Vec<String>, String> {
        let Some(version) = self.version(&object.kind.version) else { return Ok(Vec::new()) };
        let unknown = version.conform(object)?;
        Ok(unknown.iter().map(|path| format!("unknown field {}", quote(path))).collect())
    }

    fn conform_applied(&self, object: &mut Object, configuration: &Object) -> Result<(), String> {
        self.version(&object.kind.version).map_or(Ok(()), |version| version.conform_applied(object, configuration))
    }

    fn revise(&self, object: &mut Object) -> bool {
        let Some(version) = self.version(&object.kind.version) else { return false };
        let unknown = version.prune(object);
        version.fill(object) || !unknown.is_empty()
    }

    fn converter(&self) -> Option<&dyn Converter> {
        self.webhook.is_some().then_some(self as &dyn Converter)
    }

    fn convert(&self, mut object: Object, to: &GroupVersion) -> Result<Object, Status> {
        let from = object.kind.group_version();
        if from == *to {
            return Ok(object);
        }
        let Some(version) = self.version(&to.version) else {
            let why = format!("request to convert CR to an invalid group/version: {to}");
            return Err(Status::internal(&why));
        };
        if self.webhook.is_some() {
            let unknown = || Status::internal(&format!("conversion from {from} to {to} is pending"));
            return conversions::find(&object, to).ok_or_else(unknown);
        }
        object.kind = to.kind(object.kind.kind);
        version.prune(&mut object);
        Ok(object)
    }

    fn selectable(&self, json: &str) -> Selectable {
        let value = |names: &[String]| {
            let found = names.iter().try_fold(json, |json, name| splice::member(json, name));
            found.map_or_else(String::new, text).into()
        };
        self.labels.iter().map(|(label, names)| (Arc::clone(label), value(names))).collect()
    }

    fn field_label(&self, kind: &GroupVersionKind, label: &str) -> Result<String, String> {
        let is_known = match label {
            "metadata.name" => true,
            "metadata.namespace" => self.definition.is_namespaced,
            label => self
                .version(&kind.version)
                .is_some_and(|version| version.selectable.iter().any(|field| field.names.join(".") == label)),
        };
        if is_known { Ok(label.to_owned()) } else { Err(format!("field label not supported: {label}")) }
    }

    fn types(&self, kind: &GroupVersionKind) -> Option<Types> {
        self.version(&kind.version).map(|version| version.types.clone())
    }

    fn scaling(&self, kind: &GroupVersionKind) -> Option<Scaling> {
        self.version(&kind.version)?.scale.clone()
    }

    fn published(&self, kind: &GroupVersionKind) -> Custom<'_> {
        let version = self.version(&kind.version);
        let fields = version.into_iter().flat_map(|version| &version.selectable);
        Custom {
            list_kind: self.definition.names.list_kind.clone().into(),
            schema: version.and_then(|version| version.described.as_ref()),
            selectable_fields: fields.map(|field| field.path.as_str()).collect(),
        }
    }

    fn columns(&self, kind: &GroupVersionKind) -> Cow<'_, [Column]> {
        self.version(&kind.version).map_or_else(Cow::default, |version| Cow::Borrowed(version.columns()))
    }

    fn cells(&self, kind: &GroupVersionKind, object: &Object) -> Vec<Cell> {
        self.version(&kind.version).map(|version| version.cells(object)).unwrap_or_default()
    }
}
