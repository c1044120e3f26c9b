//! Writes, by the real apiserver's rules for each kind.

use fairlead_api::object::{Object, forget_empty};
use fairlead_api::schema::Schema;
use fairlead_api::status::Status;
use fairlead_api::user::User;
use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::fake::objects::{Objects, add_propagation_finalizer, is_held};
use fairlead_client::rest::Resource;
use fairlead_kinds::{Context, Errors, Generation, Grace, Part, strategy};
use fairlead_typed::InstantExt as _;
use fairlead_typed::meta_v1::DeleteOptions;

pub(crate) struct Store {
    clock: Clock,
    pub(crate) objects: Objects,
    /// Whether a propagation policy adds its finalizer.
    pub(crate) has_garbage_collector: bool,
}

impl Store {
    pub(crate) fn new(clock: Clock) -> Store {
        Store { clock, objects: Objects::default(), has_garbage_collector: false }
    }

    /// Stores an object without any check.
    pub(crate) fn commit(&mut self, resource: &Resource, object: Object) -> Object {
        let is_deletion = object.deletion_timestamp().is_some()
            && !is_held(&object)
            && object.deletion_grace_period_seconds().unwrap_or(0) == 0;
        self.objects.record(resource, object, is_deletion)
    }

    pub(crate) fn create(&mut self, resource: &Resource, mut object: Object) -> Result<Object, Status> {
        let (rules, user) = (strategy(&resource.group_resource()), User::of_service_account("test", "test"));
        let context = Context { part: Part::Main, now: self.clock.now(), user: &user };
        self.objects.begin_create(resource, &mut object)?;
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
        let old = self.objects.begin_update(resource, &mut object)?;
        object.set_generation(old.generation());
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
        let old = self.objects.begin_delete(resource, key, options)?;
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

fn normalize(object: &mut Object) {
    if let Some(ty) = Schema::builtin().kind(&object.kind) {
        forget_empty(ty, &mut object.fields);
    }
}

fn valid(object: &Object, errors: Errors) -> Result<(), Status> {
    if errors.is_empty() { Ok(()) } else { Err(Status::invalid(&object.kind, object.name(), &errors)) }
}
