//! Objects as a request wants them: version, form, and whether as they are, as metadata or as rows.
//!
//! What is wanted as it is stored, in JSON, is sent as the cache has it. All else is made once a revision and shared
//! ([`crate::registry::views`]).

use std::sync::Arc;

use bytes::Bytes;
use fairlead_api::body::Form;
use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::Object;
use fairlead_api::protobuf::envelope;
use fairlead_api::schema::{Schema, TypeId};
use fairlead_api::splice;
use fairlead_api::status::Status;

use super::negotiate::{Meta, Shown, Wish};
use crate::registry::Output;
use crate::registry::store::Store;
use crate::registry::views::{self, View};
use crate::storage;

/// How a request sees the objects of a store.
#[derive(Clone, Debug)]
pub(crate) struct Showing {
    pub(crate) store: Arc<Store>,
    /// Their kind in the version that is asked for.
    pub(crate) kind: GroupVersionKind,
    /// The type of built-in ones.
    pub(crate) ty: Option<TypeId>,
    pub(crate) wish: Wish,
}

/// An object that storage holds, or could.
pub(crate) type Held = Arc<storage::Object>;

fn bytes(view: View) -> Bytes {
    match view {
        View::Bytes(bytes) => bytes,
        _ => unreachable!("this form is bytes"),
    }
}

/// A copy without spare capacity, which the views' budget would not count.
fn exact(encoded: &[u8]) -> View {
    View::Bytes(Bytes::copy_from_slice(encoded))
}

/// `meta.k8s.io/v1`, as views are named by it.
fn meta_version(meta: Meta) -> GroupVersion {
    GroupVersion::of("meta.k8s.io", meta.version())
}

impl Showing {
    fn version(&self) -> GroupVersion {
        self.kind.group_version()
    }

    /// What a write came to, as an object; or its status.
    pub(crate) fn held(&self, output: Output) -> Result<Held, Status> {
        match output {
            Output::Stored(object) => Ok(object),
            Output::Made(object) => Ok(self.store.hold(object)),
            Output::Status(status) => Err(status),
        }
    }

    /// The whole object in JSON, with kind and version.
    pub(crate) fn json(&self, object: &Held) -> Result<Bytes, Status> {
        if self.store.holds(object, &self.kind) {
            return Ok(object.encoded.clone());
        }
        let make = || Ok::<_, Status>(exact(&json::encode(&*self.converted(object)?, self.ty)));
        self.store.view(object, views::Form::Json, &self.version(), make).map(bytes)
    }

    /// Whether the stored version serves if the webhook fails. So garbage collection and the deletion of a namespace go on.
    pub(crate) fn is_conversion_optional(&self) -> bool {
        matches!(self.wish.shown, Shown::Metadata(_))
    }

    /// The objects as a webhook converts them; `None` where they are shown as they are.
    pub(crate) async fn by_webhook(&self, objects: &[Held]) -> Result<Option<Vec<Held>>, Status> {
        if self.store.model().converter().is_none() {
            return Ok(None);
        }
        self.store.in_version(objects, &self.kind, self.is_conversion_optional()).await.map(Some)
    }

    /// The object in the version that is asked for.
    pub(crate) fn converted(&self, object: &Held) -> Result<Arc<Object>, Status> {
        let decoded = self.store.decoded_once(object)?;
        match self.kind == decoded.kind {
            true => Ok(decoded),
            false => self.store.model().convert(Arc::unwrap_or_clone(decoded), &self.version()).map(Arc::new),
        }
    }

    /// The object in protobuf, in its envelope.
    pub(crate) fn protobuf(&self, object: &Held) -> Result<Bytes, Status> {
        let make = || {
            let ty = self.ty.ok_or_else(|| Status::internal("custom resources cannot be encoded as protobuf"))?;
            Ok::<_, Status>(exact(&envelope::seal(&*self.converted(object)?, ty)))
        };
        self.store.view(object, views::Form::Protobuf, &self.version(), make).map(bytes)
    }

    /// The metadata of a built-in object, which has it in the order in which it is shown: a part of the object's own bytes.
    pub(crate) fn own_metadata(&self, object: &Held) -> Option<Bytes> {
        self.ty?;
        let json = std::str::from_utf8(&object.encoded).ok()?;
        splice::member(json, "metadata").map(|metadata| object.encoded.slice_ref(metadata.as_bytes()))
    }

    /// Its metadata as an object of its own, in JSON or protobuf.
    pub(crate) fn metadata(&self, object: &Held, meta: Meta, form: Form) -> Result<Bytes, Status> {
        let version = meta_version(meta);
        let kind = version.kind("PartialObjectMetadata");
        let (view, is_protobuf) = match form {
            Form::Protobuf => (views::Form::MetadataProtobuf, true),
            Form::Json | Form::Yaml => (views::Form::Metadata, false),
        };
        let make = || {
            if let Some(metadata) = self.own_metadata(object).filter(|_| !is_protobuf) {
                let (kind, version) = (&kind.kind, &version);
                let head = format!("{{\"kind\":\"{kind}\",\"apiVersion\":\"{version}\",\"metadata\":");
                return Ok(View::Bytes([head.as_bytes(), &metadata[..], b"}"].concat().into()));
            }
            let ty = Schema::builtin()
                .kind(&kind)
                .ok_or_else(|| Status::internal("the schema of PartialObjectMetadata is missing"))?;
            let decoded = json::decode(ty, &object.encoded, Unknown::Ignore);
            let decoded = decoded.map_err(|error| Status::internal(&error.to_string()))?;
            let mut fields = decoded.fields;
            fields.remove("apiVersion");
            fields.remove("kind");
            let partial = Object { kind: kind.clone(), fields };
            let bytes = if is_protobuf { envelope::seal(&partial, ty) } else { json::encode(&partial, Some(ty)) };
            Ok::<_, Status>(exact(&bytes))
        };
        self.store.view(object, view, &version, make).map(bytes)
    }

    /// One object, as the client wants it, without what surrounds it; tables are made in [`super::table`].
    pub(crate) fn encoded(&self, object: &Held) -> Result<Bytes, Status> {
        match (self.wish.shown, self.wish.form) {
            (Shown::Metadata(meta), form) => self.metadata(object, meta, form),
            (_, Form::Protobuf) => self.protobuf(object),
            _ => self.json(object),
        }
    }
}
