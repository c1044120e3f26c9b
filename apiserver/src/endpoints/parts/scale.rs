//! `scale`: how many replicas a resource has and wants, as one small object whatever the kind.
//!
//! Source: k8s.io/kubernetes `pkg/registry/apps/deployment/storage/storage.go` (`ScaleREST`), apiextensions-apiserver
//! `pkg/registry/customresource/etcd.go`.

use std::sync::Arc;

use axum::body::Body;
use fairlead_api::field::{self, Path};
use fairlead_api::gvk::{GroupResource, GroupVersion, GroupVersionKind};
use fairlead_api::managed_fields::{self, Manager, OneVersion, Rules, scale as managers};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::patch::Kind;
use fairlead_api::schema::{Definition, Schema};
use fairlead_api::selector::Labels;
use fairlead_api::status::Status;
use fairlead_api::structured_merge::Types;
use fairlead_api::table::age;
use fairlead_api::text::quote;
use fairlead_api::time::Instant;
use fairlead_crd::Scaling;
use fairlead_kinds::Part;
use http::Response;

use super::super::negotiate::{Meta, Offer, Shown, Wish, body_form, negotiate};
use super::super::parameters::WriteOptions;
use super::super::{Ask, decode, patch, respond, table};
use crate::admission::Operation;
use crate::registry::store::Store;
use crate::registry::terms::{Gate, Place, Terms};
use crate::registry::update::Conditions;
use crate::storage::At;

const SCALE: GroupVersionKind = GroupVersionKind::of("autoscaling", "v1", "Scale");

/// A resource that can be scaled.
struct Scaled {
    store: Arc<Store>,
    place: Place,
    scaling: Scaling,
    /// Where each version keeps its replicas.
    versions: Vec<(GroupVersion, Option<Scaling>)>,
    /// Of a custom resource its own rules decide.
    is_custom: bool,
    wish: Wish,
}

/// What becomes of the present scale; how, with managers.
type Next<'n> = &'n (dyn Fn(&Object) -> Result<Object, Status> + Send + Sync);

impl Scaled {
    fn of(ask: &Ask, definition: &Definition) -> Result<Scaled, Status> {
        let wish = negotiate(&ask.headers, &ask.parameters, Offer { protobuf: true, table: true }, false)?;
        let store = ask.store(&definition.resource)?;
        // What a webhook converts is scaled as it is stored.
        let kind = store.model().converter().map_or(&definition.resource.kind, |_| store.kind());
        let place = ask.place(kind);
        let scaling = store.model().scaling(&place.kind).ok_or_else(Status::no_such_resource)?;
        let tables = ask.api.stores.resources().tables();
        let same = |each: &&Arc<Definition>| each.resource.group_resource() == definition.resource.group_resource();
        let versions = tables.iter().filter(same).map(|each| {
            let resource = &each.resource;
            (resource.group_version.clone(), store.model().scaling(&resource.kind))
        });
        let (versions, is_custom) = (versions.collect(), definition.ty.is_none());
        Ok(Scaled { store, place, scaling, versions, is_custom, wish })
    }

    /// Where each version keeps its replicas, as managers have to know.
    fn paths(&self) -> Vec<(GroupVersion, Option<Vec<&str>>)> {
        fn path(scaling: &Scaling) -> Vec<&str> {
            scaling.replicas.iter().map(String::as_str).collect()
        }
        self.versions.iter().map(|(version, scaling)| (version.clone(), scaling.as_ref().map(path))).collect()
    }

    /// The scale with those who manage it.
    fn managed(&self, object: &Object) -> Result<Object, Status> {
        let mut scale = self.scale(object);
        let managers = managers::to_scale(object, &self.paths());
        let managers = managers.map_err(|error| Status::internal(&error.to_string()))?;
        if let Some(managers) = managers {
            scale.metadata_mut().insert("managedFields", managers);
        }
        Ok(scale)
    }

    fn answer(&self, object: &Object) -> Response<Body> {
        let scale = self.scale(object);
        match self.wish.shown {
            Shown::Table(meta) => respond::made(200, &row(&scale, meta, self.store.now()), self.wish),
            Shown::Metadata(meta) => respond::made(200, &partial(scale, meta), self.wish),
            Shown::Object => respond::made(200, &scale, self.wish),
        }
    }

    /// The object as its `Scale`.
    fn scale(&self, object: &Object) -> Object {
        let mut scale = Object { kind: SCALE, fields: Map::new() };
        for field in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
            if let Some(value) = object.metadata().and_then(|metadata| metadata.get(field)) {
                scale.metadata_mut().insert(field, value.clone());
            }
        }
        for (part, path) in [("spec", &self.scaling.replicas), ("status", &self.scaling.observed)] {
            if let Some(replicas) = at(object, path).and_then(Value::as_int).filter(|replicas| *replicas != 0) {
                scale.fields.map_entry(part).insert("replicas", replicas);
            }
        }
        let selector = at(object, &self.scaling.selector).map(selector).unwrap_or_default();
        if !selector.is_empty() {
            scale.fields.map_entry("status").insert("selector", selector);
        }
        scale
    }
}

/// A scale's metadata alone.
fn partial(scale: Object, meta: Meta) -> Object {
    let kind = GroupVersionKind::of("meta.k8s.io", meta.version(), "PartialObjectMetadata");
    Object { kind, fields: scale.fields.into_iter().filter(|(name, _)| name == "metadata").collect() }
}

/// A scale as a table of one row, as `kubectl get --subresource=scale` asks for it.
fn row(scale: &Object, meta: Meta, now: Instant) -> Object {
    let replicas =
        |part| scale.fields.map(part).and_then(|part| part.get("replicas")).cloned().unwrap_or(Value::Int(0));
    let age = age(scale.creation_timestamp(), now).into();
    let mut table =
        table::made(&SCALE, meta, [(vec![scale.name().into(), replicas("spec"), replicas("status"), age], scale)]);
    table.set_resource_version(scale.resource_version());
    table
}

fn at<'o>(object: &'o Object, path: &[String]) -> Option<&'o Value> {
    let (first, rest) = path.split_first()?;
    rest.iter().try_fold(object.fields.get(first)?, |value, name| value.as_map()?.get(name))
}

/// A selector as text: it is one already, or labels, or a `LabelSelector`.
fn selector(value: &Value) -> String {
    let Value::Map(map) = value else { return value.as_str().unwrap_or_default().to_owned() };
    let is_structured = map.get("matchLabels").is_some_and(|labels| labels.as_map().is_some())
        || map.get("matchExpressions").is_some_and(|all| all.as_list().is_some());
    if is_structured {
        return Labels::from_object(Some(value)).map(|labels| labels.to_string()).unwrap_or_default();
    }
    let pairs = map.iter().filter_map(|(key, value)| Some(format!("{key}={}", value.as_str()?)));
    pairs.collect::<Vec<_>>().join(",")
}

pub(in crate::endpoints) async fn get(ask: &Ask, definition: &Definition) -> Result<Response<Body>, Status> {
    let scaled = Scaled::of(ask, definition)?;
    let object = scaled.store.get(&scaled.place, At::MostRecent).await?;
    if scaled.store.model().converter().is_some() {
        // It stays decoded while the webhook converts it.
        ask.share.cover(&scaled.place.resource, [&object.encoded[..]]).await?;
    }
    let object = scaled.store.current(&object).await?;
    if scaled.is_custom && at(&object, &scaled.scaling.replicas).is_none() {
        // Who scales by it must not take it for a zero, which says that nobody is to scale.
        let path = quote(&format!(".{}", scaled.scaling.replicas.join(".")));
        return Err(Status::internal(&format!("the spec replicas field {path} does not exist")));
    }
    Ok(scaled.answer(&object))
}

pub(in crate::endpoints) async fn update(
    ask: &Ask,
    definition: &Definition,
    body: Body,
) -> Result<Response<Body>, Status> {
    let scaled = Scaled::of(ask, definition)?;
    let bytes = ask.read(body).await?;
    let options = WriteOptions::read(&ask.parameters, "UpdateOptions", Vec::new())?;
    let form = body_form(&ask.headers)?;
    let terms = ask.terms(Part::Main, &options)?;
    let scale = decode::object(&bytes, form, &SCALE, options.validation, &terms)?;
    decode::check_name(&scale, &scaled.place.name)?;
    let manager = manager(ask, &options, &scaled);
    let next = |before: &Object| record(before, scale.clone(), &manager);
    scaled.write(&terms, &next).await
}

pub(in crate::endpoints) async fn patch(
    ask: &Ask,
    definition: &Definition,
    body: Body,
) -> Result<Response<Body>, Status> {
    let kind = patch::kind(ask, definition)?;
    let scaled = Scaled::of(ask, definition)?;
    let bytes = ask.read(body).await?;
    let options = patch::options(&ask.parameters, kind)?;
    let terms = ask.terms(Part::Main, &options)?;
    let manager = manager(ask, &options, &scaled);
    let force = ask.parameters.truth("force").unwrap_or_default();
    let next = |before: &Object| {
        if kind == Kind::Apply {
            let configuration = fairlead_api::patch::configuration(&bytes, options.validation)?;
            decode::warn(&terms, &configuration.warnings);
            let manager = manager.as_manager();
            return Ok(managed_fields::apply(&rules()?, &SCALE, Some(before), &configuration.object, &manager, force)?);
        }
        let patched = fairlead_api::patch::patch(kind, before, &bytes, options.validation)?;
        patched.warnings.into_iter().for_each(|warning| terms.warn(warning));
        decode::check_name(&patched.object, before.name())?;
        record(before, patched.object, &manager)
    };
    scaled.write(&terms, &next).await
}

/// Who scales, and when.
struct Who {
    name: String,
    now: Instant,
}

impl Who {
    fn as_manager(&self) -> Manager<'_> {
        Manager { name: &self.name, subresource: "scale", now: self.now }
    }
}

fn manager(ask: &Ask, options: &WriteOptions, scaled: &Scaled) -> Who {
    let owner = ask.owner(&scaled.store, &scaled.place.kind, Part::Main, options);
    Who { name: owner.name, now: scaled.store.now() }
}

fn rules() -> Result<Rules<'static>, Status> {
    let ty = Schema::builtin().kind(&SCALE).ok_or_else(|| Status::internal("the schema of Scale is missing"))?;
    Ok(Rules::new(Types::builtin(ty), &[], &OneVersion))
}

fn record(before: &Object, mut scale: Object, who: &Who) -> Result<Object, Status> {
    let recorded = managed_fields::update(&rules()?, Some(before), &mut scale, &who.as_manager());
    recorded.map_err(|problems| Status::internal(&problems.to_string()))?;
    Ok(scale)
}

impl Scaled {
    /// Writes what `next` makes of the present scale. After a concurrent write it tries again, until the request's deadline.
    async fn write(&self, terms: &Terms, next: Next<'_>) -> Result<Response<Body>, Status> {
        loop {
            match self.write_once(terms, next).await {
                Err((status, true)) if status == Status::stale(&self.place.resource, &self.place.name) => {}
                written => return written.map_err(|(status, _)| status),
            }
        }
    }

    /// An error comes with whether another try may help.
    async fn write_once(&self, terms: &Terms, next: Next<'_>) -> Result<Response<Body>, (Status, bool)> {
        let last = |status| (status, false);
        let current = self.store.get(&self.place, At::MostRecent).await.map_err(last)?;
        terms.cover(&self.place, &current).await.map_err(last)?;
        let current = self.store.current(&current).await.map_err(last)?;
        let before = Arc::new(self.managed(&current).map_err(last)?);
        let scale = next(&before).map_err(last)?;
        // A patch inherits the current resourceVersion. One that the client has set is outdated on the next try.
        let is_free = ["", "0", current.resource_version()].contains(&scale.resource_version());
        let scale = self.reviewed(terms, scale, &before).await.map_err(last)?;
        self.check_uid(&scale, &current).map_err(last)?;
        let version = if is_free { current.resource_version() } else { scale.resource_version() };
        let managers = self.managers(&current, &scale).map_err(last)?;
        let source = |old: Option<&Arc<Object>>| {
            let mut object = Object::clone(old.unwrap_or(&current));
            object.set_resource_version(version);
            set(&mut object, &self.scaling.replicas, replicas(&scale));
            match managers.clone() {
                Some(managers) => drop(object.metadata_mut().insert("managedFields", managers)),
                None => drop(object.metadata_mut().remove("managedFields")),
            }
            Ok(object)
        };
        // The scale has been reviewed, and the object has not been touched otherwise.
        let (user, call) = (Arc::clone(&terms.user), Arc::clone(&terms.call));
        let quiet = Terms::new(user, Part::Main, terms.subresource.clone(), Arc::new(Gate::default()), call);
        let quiet = Terms { dry_run: terms.dry_run, fence: terms.fence.clone(), ..quiet };
        let updated = self.store.update(&self.place, &quiet, Conditions::default(), &source).await;
        let (updated, _) = updated.map_err(|status| (status, is_free))?;
        let object = self.store.object(updated).map_err(last)?;
        Ok(self.answer(&object))
    }

    /// The object's managers after the scale's have changed.
    fn managers(&self, object: &Object, scale: &Object) -> Result<Option<Value>, Status> {
        let Some(types) = self.store.model().types(&self.place.kind) else { return Ok(None) };
        let version = self.place.kind.group_version();
        let managers = managers::to_parent(object, scale, &version, &self.paths(), &types);
        managers.map_err(|error| Status::internal(&error.to_string()))
    }

    async fn reviewed(&self, terms: &Terms, scale: Object, before: &Arc<Object>) -> Result<Object, Status> {
        let place = Place { kind: SCALE, ..self.place.clone() };
        let scale = terms.admit(&place, Operation::Update, scale, Some(before)).await?;
        if replicas(&scale) < 0 && !self.is_custom {
            let path = Path::new("spec").child("replicas");
            let error = field::Error::invalid(&path, replicas(&scale), "must be greater than or equal to 0");
            return Err(Status::invalid(&SCALE, scale.name(), &[error]));
        }
        terms.judge(&place, Operation::Update, scale, Some(before)).await
    }

    fn check_uid(&self, scale: &Object, current: &Object) -> Result<(), Status> {
        let (wanted, found) = (scale.uid(), current.uid());
        if wanted.is_empty() || wanted == found {
            return Ok(());
        }
        let GroupResource { group, resource } = &self.place.resource;
        let resource = GroupResource { group: group.clone(), resource: format!("{resource}/scale").into() };
        let why = format!("Precondition failed: UID in precondition: {wanted}, UID in object meta: {found}");
        Err(Status::conflict(&resource, &self.place.name, &why))
    }
}

fn replicas(scale: &Object) -> i64 {
    scale.fields.get("spec").and_then(|spec| spec.at(&["replicas"])?.as_int()).unwrap_or_default()
}

fn set(object: &mut Object, path: &[String], replicas: i64) {
    let Some((last, way)) = path.split_last() else { return };
    let place = way.iter().fold(&mut object.fields, |map, name| map.map_entry(name.clone()));
    place.insert(last.clone(), replicas);
}
