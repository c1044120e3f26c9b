//! What a CustomResourceDefinition says of the objects that it defines, ready for use.
//!
//! Source: apiextensions-apiserver `pkg/apiserver/customresource_handler.go`.

use std::sync::Arc;

use fairlead_api::gvk::GroupVersion;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::version;
use fairlead_kinds::check::{Cursor, conditions};

use crate::version::Version;

const V1: GroupVersion = GroupVersion::of("apiextensions.k8s.io", "v1");

/// Names of a kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    /// As in URLs.
    pub plural: String,
    /// The same of one.
    pub singular: String,
    /// As in `kind`.
    pub kind: String,
    /// The kind of lists.
    pub list_kind: String,
    /// What people type.
    pub short: Vec<String>,
    /// Groups of resources, as in `all`.
    pub categories: Vec<String>,
}

impl Names {
    /// Out of `spec.names` or `status.acceptedNames`.
    pub fn new(names: Option<&Value>) -> Names {
        let text = |name: &str| names.and_then(|names| names.at(&[name])?.as_str()).unwrap_or_default().to_owned();
        let texts = |name: &str| {
            let all = names.and_then(|names| names.at(&[name])?.as_list()).unwrap_or_default();
            all.iter().filter_map(Value::as_str).map(str::to_owned).collect()
        };
        Names {
            plural: text("plural"),
            singular: text("singular"),
            kind: text("kind"),
            list_kind: text("listKind"),
            short: texts("shortNames"),
            categories: texts("categories"),
        }
    }
}

/// A definition, read.
#[derive(Clone, Debug)]
pub struct Definition {
    /// The API group.
    pub group: String,
    /// The names that it has been given.
    pub names: Names,
    /// Whether its objects live in namespaces.
    pub is_namespaced: bool,
    /// Its versions, served or not.
    pub versions: Vec<Arc<Version>>,
    /// The one in which objects are stored, among them.
    pub storage: usize,
    /// The webhook that converts between them, as the definition describes it; without one they differ by name alone.
    pub webhook: Option<Map>,
}

/// Whether a condition of a definition is true.
pub fn is_true(definition: &Object, condition: &str) -> bool {
    let status = Cursor::field(definition, "status");
    conditions::is_true(&status.get("conditions"), condition)
}

fn is_storage(version: &Map) -> bool {
    version.get("storage") == Some(&Value::Bool(true))
}

/// The name of the version in which a definition's objects are stored.
pub fn storage_version(definition: &Object) -> Option<String> {
    let mut versions = definition.fields.map("spec")?.maps("versions");
    Some(versions.find(|version| is_storage(version))?.text("name")?.to_owned())
}

fn webhook(spec: &Value) -> Option<Map> {
    let conversion = spec.at(&["conversion"])?.as_map()?;
    let webhook = || conversion.map("webhook").cloned().unwrap_or_default();
    (conversion.text("strategy") == Some("Webhook")).then(webhook)
}

/// The version that clients had better use than this one.
fn successor<'v>(versions: &[&'v Map], name: &str) -> Option<&'v str> {
    let says = |version: &Map, field: &str| version.get(field) == Some(&Value::Bool(true));
    let good = versions.iter().filter(|version| says(version, "served") && !says(version, "deprecated"));
    let newest = good.filter_map(|version| version.text("name")).min_by(|a, b| version::order(a, b));
    newest.filter(|newest| version::order(newest, name).is_lt())
}

impl Definition {
    /// Out of a definition in any version; `None` if it has no version in which to store.
    pub fn new(definition: &Object) -> Option<Definition> {
        let definition = fairlead_kinds::convert(definition.clone(), &V1);
        let (spec, status) = (definition.fields.get("spec")?, definition.fields.get("status"));
        let names = Names::new(status.and_then(|status| status.at(&["acceptedNames"])));
        let group = spec.at(&["group"])?.as_str()?.to_owned();
        let versions: Vec<&Map> = spec.at(&["versions"])?.as_list()?.iter().filter_map(Value::as_map).collect();
        let made = |version: &&Map| {
            let successor = successor(&versions, version.text("name").unwrap_or_default());
            Arc::new(Version::new(version, &group, &names.kind, successor))
        };
        Some(Definition {
            storage: versions.iter().position(|version| is_storage(version))?,
            versions: versions.iter().map(made).collect(),
            is_namespaced: spec.at(&["scope"]).and_then(Value::as_str) == Some("Namespaced"),
            webhook: webhook(spec),
            group,
            names,
        })
    }

    /// The version of that name.
    pub fn version(&self, name: &str) -> Option<&Arc<Version>> {
        self.versions.iter().find(|version| version.name == name)
    }

    /// The version in which objects are stored.
    pub fn stored(&self) -> &Arc<Version> {
        &self.versions[self.storage]
    }
}
