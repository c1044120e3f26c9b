//! PATCH of one object, or of a part of it.
//!
//! Source: apiserver `pkg/endpoints/handlers/patch.go`.

use std::sync::Arc;

use axum::body::Body;
use fairlead_api::field::{Error, Path};
use fairlead_api::object::Object;
use fairlead_api::patch::{self, Kind};
use fairlead_api::schema::Definition;
use fairlead_api::status::Status;
use fairlead_kinds::Part;
use http::Response;
use http::header::CONTENT_TYPE;

use super::negotiate::header;
use super::owners::Owner;
use super::parameters::{Parameters, WriteOptions};
use super::show::Showing;
use super::{Ask, decode, respond};
use crate::registry::terms::{Place, Terms};
use crate::registry::update::Conditions;
use crate::registry::{conversions, metadata};

/// The kind of a patch, out of those that the resource takes.
pub(super) fn kind(ask: &Ask, definition: &Definition) -> Result<Kind, Status> {
    let taken: &[Kind] = if definition.ty.is_some() { &Kind::ALL } else { &Kind::CUSTOM };
    Kind::of(header(&ask.headers, CONTENT_TYPE), taken)
}

/// The options of a patch of this kind.
pub(super) fn options(parameters: &Parameters, kind: Kind) -> Result<WriteOptions, Status> {
    let mut errors = Vec::new();
    match kind {
        Kind::Apply if parameters.text("fieldManager").unwrap_or_default().is_empty() => {
            errors.push(Error::required(&Path::new("fieldManager"), "is required for apply patch"));
        }
        Kind::Json | Kind::Merge | Kind::Strategic if parameters.text("force").is_some() => {
            errors.push(Error::forbidden(&Path::new("force"), "may not be specified for non-apply patch"));
        }
        _ => {}
    }
    WriteOptions::read(parameters, "PatchOptions", errors)
}

/// What a patch makes of an object.
type Patched<'p> = dyn Fn(Option<&Arc<Object>>) -> Result<Object, Status> + Send + Sync + 'p;

pub(crate) async fn patch(
    ask: &Ask,
    definition: &Definition,
    part: Part,
    body: Body,
) -> Result<Response<Body>, Status> {
    let kind = kind(ask, definition)?;
    let showing = ask.showing(definition, false)?;
    let bytes = ask.read(body).await?;
    let options = options(&ask.parameters, kind)?;
    let (terms, place) = (ask.terms(part, &options)?, ask.place(&showing.kind));
    let owner = ask.owner(&showing.store, &showing.kind, part, &options);
    let patching = Patching { showing: &showing, place: &place, terms: &terms, owner, kind, options: &options };
    let source: Box<Patched<'_>> = match kind {
        Kind::Apply => {
            let configuration = patch::configuration(&bytes, options.validation)?;
            decode::warn(&terms, &configuration.warnings);
            let (configuration, force) = (configuration.object, ask.parameters.truth("force").unwrap_or_default());
            Box::new(move |old| patching.applied(old, &configuration, force))
        }
        _ => Box::new(move |old| patching.patched(old, &bytes)),
    };
    let source = |old: Option<&Arc<Object>>| source(old).inspect(|object| ask.share.settle(object));
    let conditions = Conditions { uid: None, creates: kind == Kind::Apply };
    let patched = async {
        let (updated, is_created) = showing.store.update(&place, &terms, conditions, &source).await?;
        respond::output(&showing, &ask.parameters, if is_created { 201 } else { 200 }, updated).await
    };
    conversions::within_write(&**showing.store.model(), patched).await
}

/// A patch under way.
struct Patching<'p> {
    showing: &'p Showing,
    place: &'p Place,
    terms: &'p Terms,
    owner: Owner<'p>,
    kind: Kind,
    options: &'p WriteOptions,
}

impl Patching<'_> {
    fn patched(&self, old: Option<&Arc<Object>>, bytes: &[u8]) -> Result<Object, Status> {
        let Place { resource, name, .. } = self.place;
        let old = old.ok_or_else(|| Status::not_found(resource, name))?;
        let (store, version) = (&self.showing.store, self.showing.kind.group_version());
        let shown = match self.showing.kind == *store.kind() {
            true => None,
            false => Some(store.model().convert(Object::clone(old), &version)?),
        };
        let conform = |object: &mut Object| store.model().conform(object);
        let shown = shown.as_ref().unwrap_or(old);
        let patched = patch::patch_conformed(self.kind, shown, bytes, self.options.validation, &conform)?;
        patched.warnings.into_iter().for_each(|warning| self.terms.warn(warning));
        let mut object = store.adopt(patched.object)?;
        self.owner.record(Some(old), &mut object)?;
        self.checked(object)
    }

    fn applied(&self, old: Option<&Arc<Object>>, configuration: &Object, force: bool) -> Result<Object, Status> {
        let object = self.owner.apply(old.map(|old| &**old), configuration, force)?;
        if old.is_none() && !object.uid().is_empty() {
            let uid = object.uid();
            let why =
                format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
            return Err(Status::conflict(&self.place.resource, &self.place.name, &why));
        }
        self.checked(object)
    }

    /// A patch must not move its object.
    fn checked(&self, mut object: Object) -> Result<Object, Status> {
        let namespace = if self.showing.store.is_namespaced() { self.place.namespace.as_str() } else { "" };
        metadata::place(&mut object, namespace)?;
        decode::check_name(&object, &self.place.name)?;
        Ok(object)
    }
}
