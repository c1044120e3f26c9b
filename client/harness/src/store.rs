//! The objects and their history.

use std::collections::BTreeMap;

use fairlead_api::object::{Object, forget_empty};
use fairlead_api::schema::Schema;
use fairlead_api::status::Status;
use fairlead_api::user::User;
use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::rest::Resource;
use fairlead_kinds::{Context, Errors, Generation, Grace, Part, strategy};
use fairlead_typed::InstantExt as _;
use fairlead_typed::meta_v1::DeleteOptions;

/// A watch event.
pub(crate) struct Change {
    pub(crate) resource: Resource,
    pub(crate) at: tokio::time::Instant,
    pub(crate) old: Option<Object>,
    /// The state after the change, or the last one if `is_deletion`.
    pub(crate) object: Object,
    pub(crate) is_deletion: bool,
}

pub(crate) struct Store {
    clock: Clock,
    objects: BTreeMap<Resource, BTreeMap<Key, Object>>,
    /// The change at index `i` has revision `i + 2`.
    history: Vec<Change>,
    /// Whether a propagation policy adds its finalizer.
    pub(crate) has_garbage_collector: bool,
}

impl Store {
    pub(crate) fn new(clock: Clock) -> Store {
        Store { clock, objects: BTreeMap::new(), history: Vec::new(), has_garbage_collector: false }
    }

    pub(crate) fn revision(&self) -> usize {
        self.history.len() + 1
    }

    pub(crate) fn changes_after(&self, revision: usize) -> &[Change] {
        self.history.get(revision.saturating_sub(1)..).unwrap_or_default()
    }

    pub(crate) fn list(&self, resource: &Resource) -> impl Iterator<Item = &Object> {
        self.objects.get(resource).into_iter().flat_map(BTreeMap::values)
    }

    pub(crate) fn get(&self, resource: &Resource, key: &Key) -> Result<Object, Status> {
        let object = self.objects.get(resource).and_then(|objects| objects.get(key));
        object.cloned().ok_or_else(|| Status::not_found(&resource.group_resource(), key.name()))
    }

    /// Stores an object without any check.
    pub(crate) fn commit(&mut self, resource: &Resource, mut object: Object) -> Object {
        let is_deletion = object.deletion_timestamp().is_some()
            && object.finalizers().next().is_none()
            && !is_held_namespace(&object)
            && object.deletion_grace_period_seconds().unwrap_or(0) == 0;
        object.set_resource_version(&(self.revision() + 1).to_string());
        let objects = self.objects.entry(resource.clone()).or_default();
        let key = Key::of(&object);
        let old = if is_deletion { objects.remove(&key) } else { objects.insert(key, object.clone()) };
        let at = tokio::time::Instant::now();
        self.history.push(Change { resource: resource.clone(), at, old, object: object.clone(), is_deletion });
        object
    }

    pub(crate) fn create(&mut self, resource: &Resource, mut object: Object) -> Result<Object, Status> {
        let (rules, user) = (strategy(&resource.group_resource()), User::of_service_account("test", "test"));
        let context = Context { part: Part::Main, now: self.clock.now(), user: &user };
        if object.name().is_empty() {
            object.set_name(&format!("{}{}", object.generate_name(), self.revision() + 1));
        }
        if self.get(resource, &Key::of(&object)).is_ok() {
            return Err(Status::already_exists(&resource.group_resource(), object.name()));
        }
        object.set_uid(&format!("uid-{}", self.revision() + 1));
        object.set_creation_timestamp(Some(context.now));
        object.set_deletion_timestamp(None);
        object.set_generation((rules.generation() != Generation::None).into());
        rules.default(&mut object);
        rules.prepare_create(&context, &mut object);
        normalize(&mut object);
        valid(&object, rules.validate(&context, &object))?;
        Ok(self.commit(resource, object))
    }

    pub(crate) fn update(&mut self, resource: &Resource, part: Part, mut object: Object) -> Result<Object, Status> {
        let (rules, user) = (strategy(&resource.group_resource()), User::of_service_account("test", "test"));
        let context = Context { part, now: self.clock.now(), user: &user };
        let old = self.get(resource, &Key::of(&object))?;
        if differs(object.resource_version(), old.resource_version()) || differs(object.uid(), old.uid()) {
            return Err(Status::stale(&resource.group_resource(), old.name()));
        }
        object.set_uid(old.uid());
        object.set_resource_version(old.resource_version());
        object.set_generation(old.generation());
        object.set_creation_timestamp(old.creation_timestamp());
        object.set_deletion_timestamp(old.deletion_timestamp());
        object.set_deletion_grace_period_seconds(old.deletion_grace_period_seconds());
        rules.default(&mut object);
        let stored = old;
        let respelled = stored.respelled(&object, part == Part::Status);
        let old = respelled.as_ref().unwrap_or(&stored);
        rules.prepare_update(&context, &mut object, old);
        normalize(&mut object);
        let content = |object: &Object| {
            object.fields.filter_map(|name, value| (name != "metadata" && name != "status").then(|| value.clone()))
        };
        if matches!(rules.generation(), Generation::Spec | Generation::Content) && content(&object) != content(old) {
            object.set_generation(old.generation() + 1);
        }
        valid(&object, rules.validate_update(&context, &object, old))?;
        Ok(if object == stored { stored } else { self.commit(resource, object) })
    }

    pub(crate) fn delete(&mut self, resource: &Resource, key: &Key, options: &DeleteOptions) -> Result<Object, Status> {
        let old = self.get(resource, key)?;
        if let Some(wanted) = options.preconditions()
            && (differs(wanted.uid().unwrap_or(""), old.uid())
                || differs(wanted.resource_version().unwrap_or(""), old.resource_version()))
        {
            return Err(Status::conflict(&resource.group_resource(), key.name(), "Precondition failed"));
        }
        let seconds = match strategy(&resource.group_resource()).grace(&old, options.grace_period_seconds()) {
            Grace::None => 0,
            Grace::Seconds(seconds) => seconds,
        };
        if old.deletion_grace_period_seconds().is_some_and(|running| running <= seconds) {
            return Ok(old);
        }
        let mut object = old;
        if object.deletion_timestamp().is_none() && object.generation() > 0 {
            object.set_generation(object.generation() + 1);
        }
        object.set_deletion_timestamp(Some(self.clock.now().plus_seconds(seconds)));
        object.set_deletion_grace_period_seconds(Some(seconds));
        if object.kind.kind == "Namespace" {
            object.fields.map_entry("status").insert("phase", "Terminating");
        }
        if self.has_garbage_collector {
            add_propagation_finalizer(&mut object, options);
        }
        Ok(self.commit(resource, object))
    }
}

fn is_held_namespace(object: &Object) -> bool {
    object.kind.kind == "Namespace" && object.fields.map("spec").is_some_and(|spec| !spec.list("finalizers").is_empty())
}

fn add_propagation_finalizer(object: &mut Object, options: &DeleteOptions) {
    let finalizer = match options.propagation_policy() {
        Some("Foreground") => "foregroundDeletion",
        Some("Orphan") => "orphan",
        _ => return,
    };
    let others = object.finalizers().filter(|each| *each != finalizer);
    let finalizers: Vec<String> = others.chain([finalizer]).map(str::to_owned).collect();
    object.set_finalizers(finalizers);
}

fn differs(precondition: &str, actual: &str) -> bool {
    !precondition.is_empty() && precondition != actual
}

fn normalize(object: &mut Object) {
    if let Some(ty) = Schema::builtin().kind(&object.kind) {
        forget_empty(ty, &mut object.fields);
    }
}

fn valid(object: &Object, errors: Errors) -> Result<(), Status> {
    if errors.is_empty() { Ok(()) } else { Err(Status::invalid(&object.kind, object.name(), &errors)) }
}
