//! What the objects of a resource are like: the seam at which kinds that are defined at run time join the built-in ones.
//!
//! A [`Model`] speaks of stored objects; [`Model::convert`] leads to the versions in which they are served. The built-in ones
//! are put together of `fairlead_kinds` and the tables of `fairlead_api`.

use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, LazyLock};

use fairlead_api::gvk::{GroupResource, GroupVersion, GroupVersionKind};
use fairlead_api::object::Object;
use fairlead_api::openapi::Custom;
use fairlead_api::schema::Schema;
use fairlead_api::selector::attributes::{self, Attribute};
use fairlead_api::status::Status;
use fairlead_api::structured_merge::Types;
use fairlead_api::table::{self, Column};
use fairlead_crd::Scaling;
use fairlead_crd::judge::Definitions;
use fairlead_kinds::{Cell, Judged, Strategy};

pub use super::conversions::Converter;
use crate::admission::{DeviceSelectors, Expressions};

/// Fields that selectors know beside name and namespace, with their values.
pub type Selectable = Box<[(Arc<str>, Box<str>)]>;

/// The nature of a resource's objects. Pure and cheap: it is asked on the path of every change.
pub trait Model: fmt::Debug + Send + Sync {
    /// What decides about them.
    fn strategy(&self) -> &dyn Strategy;

    /// What decides about objects that are written in this version.
    fn strategy_in(&self, version: &GroupVersion) -> &dyn Strategy {
        let _ = version;
        self.strategy()
    }

    /// Whether there may be new ones.
    ///
    /// # Errors
    /// Why not.
    fn takes_new(&self) -> Result<(), &'static str> {
        Ok(())
    }

    /// What clients of this version are told if they had better use something else, for kinds that are defined at run time.
    fn deprecation(&self, kind: &GroupVersionKind) -> Option<&str> {
        let _ = kind;
        None
    }

    /// Makes an object what a schema in its version says that decoders do not know: takes out unknown fields, which it returns,
    /// and fills in defaults. Does nothing the second time.
    ///
    /// # Errors
    /// Why it is no such object.
    fn conform(&self, object: &mut Object) -> Result<Vec<String>, String> {
        let _ = object;
        Ok(Vec::new())
    }

    /// Like [`Self::conform`], for the result of a server-side apply of `configuration`.
    ///
    /// # Errors
    /// Why the result is not an object of this kind.
    fn conform_applied(&self, object: &mut Object, configuration: &Object) -> Result<(), String> {
        let _ = configuration;
        self.conform(object).map(drop)
    }

    /// The same for a stored object, which the schema may not have known; whether anything has changed.
    fn revise(&self, object: &mut Object) -> bool {
        let _ = object;
        false
    }

    /// Who makes conversions, if that is not [`Model::convert`] by itself.
    fn converter(&self) -> Option<&dyn Converter> {
        None
    }

    /// The same object in another version. With a [`Converter`], this is to be called where work can
    /// run again (`conversions::run`).
    ///
    /// # Errors
    /// The status that the client gets.
    fn convert(&self, object: Object, to: &GroupVersion) -> Result<Object, Status>;

    /// What field selectors look at, beside name and namespace, for kinds that are known when this is compiled.
    fn attributes(&self) -> &'static [Attribute] {
        &[]
    }

    /// The same in a stored object's JSON, for kinds that are defined at run time.
    fn selectable(&self, json: &str) -> Selectable {
        let _ = json;
        Selectable::default()
    }

    /// The label of these that a selector on this kind and version means.
    ///
    /// # Errors
    /// When there is none, in upstream's words.
    fn field_label(&self, kind: &GroupVersionKind, label: &str) -> Result<String, String>;

    /// How their fields merge in this version; `None` when there is no such version.
    fn types(&self, kind: &GroupVersionKind) -> Option<Types>;

    /// How they are scaled, in this version; `None` when they are not.
    fn scaling(&self, kind: &GroupVersionKind) -> Option<Scaling>;

    /// What OpenAPI documents tell of a kind that is defined at run time; built-in ones are not asked.
    fn published(&self, kind: &GroupVersionKind) -> Custom<'_> {
        Custom { list_kind: format!("{}List", kind.kind).into(), schema: None, selectable_fields: Vec::new() }
    }

    /// The columns of their table.
    fn columns(&self, kind: &GroupVersionKind) -> Cow<'_, [Column]>;

    /// An object's cells, one for each column.
    fn cells(&self, kind: &GroupVersionKind, object: &Object) -> Vec<Cell> {
        let _ = kind;
        self.strategy().cells(object)
    }
}

/// What decides about a built-in kind. Of what holds expressions more is asked than `fairlead_kinds` can know.
fn strategy(resource: &GroupResource) -> &'static dyn Strategy {
    static DEFINITIONS: LazyLock<Judged<Definitions>> = LazyLock::new(|| {
        let resource = GroupResource::of("apiextensions.k8s.io", "customresourcedefinitions");
        Judged(fairlead_kinds::strategy(&resource), Definitions)
    });
    static JUDGED: LazyLock<[(&str, Judged<Expressions>); 4]> = LazyLock::new(|| {
        [
            "mutatingwebhookconfigurations",
            "validatingwebhookconfigurations",
            "mutatingadmissionpolicies",
            "validatingadmissionpolicies",
        ]
        .map(|name| {
            let resource = GroupResource::of("admissionregistration.k8s.io", name);
            (name, Judged(fairlead_kinds::strategy(&resource), Expressions))
        })
    });
    static CHOOSING: LazyLock<[(&str, Judged<DeviceSelectors>); 3]> = LazyLock::new(|| {
        ["deviceclasses", "resourceclaims", "resourceclaimtemplates"].map(|name| {
            let resource = GroupResource::of("resource.k8s.io", name);
            (name, Judged(fairlead_kinds::strategy(&resource), DeviceSelectors))
        })
    });
    let judged: Option<&'static dyn Strategy> = match (&*resource.group, &*resource.resource) {
        ("apiextensions.k8s.io", "customresourcedefinitions") => Some(&*DEFINITIONS),
        ("resource.k8s.io", name) => CHOOSING.iter().find(|(each, _)| *each == name).map(|(_, judged)| judged as _),
        ("admissionregistration.k8s.io", name) => {
            JUDGED.iter().find(|(each, _)| *each == name).map(|(_, judged)| judged as _)
        }
        _ => None,
    };
    judged.unwrap_or_else(|| fairlead_kinds::strategy(resource))
}

/// A built-in kind.
#[derive(Debug)]
pub struct Builtin {
    strategy: &'static dyn Strategy,
    attributes: &'static [Attribute],
}

impl Builtin {
    /// Of the resource and the kind as they are stored.
    pub fn new(resource: &GroupResource, kind: &GroupVersionKind) -> Builtin {
        Builtin { strategy: strategy(resource), attributes: attributes::of(kind) }
    }
}

impl Model for Builtin {
    fn strategy(&self) -> &dyn Strategy {
        self.strategy
    }

    fn convert(&self, object: Object, to: &GroupVersion) -> Result<Object, Status> {
        Ok(fairlead_kinds::convert(object, to))
    }

    fn attributes(&self) -> &'static [Attribute] {
        self.attributes
    }

    fn field_label(&self, kind: &GroupVersionKind, label: &str) -> Result<String, String> {
        let label = attributes::rename(kind, label)?;
        // These Events are stored as those of the core group.
        Ok(match &*kind.group {
            "events.k8s.io" if label == "reportingController" => "reportingComponent".to_owned(),
            "events.k8s.io" => label.replacen("regarding.", "involvedObject.", 1),
            _ => label,
        })
    }

    fn types(&self, kind: &GroupVersionKind) -> Option<Types> {
        Schema::builtin().kind(kind).map(Types::builtin)
    }

    fn scaling(&self, kind: &GroupVersionKind) -> Option<Scaling> {
        let path = |words: [&str; 2]| words.map(str::to_owned).to_vec();
        let is_scaled = matches!(&*kind.kind, "Deployment" | "ReplicaSet" | "StatefulSet" | "ReplicationController");
        is_scaled.then(|| Scaling {
            replicas: path(["spec", "replicas"]),
            observed: path(["status", "replicas"]),
            selector: path(["spec", "selector"]),
        })
    }

    fn columns(&self, kind: &GroupVersionKind) -> Cow<'_, [Column]> {
        Cow::Borrowed(table::columns(&kind.group, &kind.kind))
    }
}
