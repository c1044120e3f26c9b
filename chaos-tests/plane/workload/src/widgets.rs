//! Widgets: custom resources whose one field has another name in each version.
//!
//! The field has the value of a label, by which the checkers replay field selectors.

use async_trait::async_trait;
use fairlead_api::object::{Map, Object};
use fairlead_client::rest::{Api, DeleteOptions, Error, ListOptions, Patch, Resource, Selection};
use fairlead_plane_history::{Event, IRREVERSIBLE, SIDE_LABEL};
use fairlead_typed::Struct as _;
use fairlead_typed::meta_v1::ObjectMeta;

use crate::Objects;
use crate::actor::{Actor, Me};
use crate::config_maps::some_side;

/// Each version of Widgets, with the name of the field in its spec.
pub const WIDGET_FIELDS: [(&str, &str); 2] = [("v1", "env"), ("v2", "tier")];

/// Mostly the second version, which is not stored at first. `selects` adds a selector of the field.
pub(crate) fn collection(me: &Me, selects: bool) -> (Api, Selection) {
    let (version, field) = WIDGET_FIELDS[usize::from(me.below(4) > 0)];
    let api = me.client.api(&Resource::namespaced("chaos.fairlead.io", version, "widgets", "Widget"));
    let operator = if me.below(2) == 0 { "=" } else { "!=" };
    let fields = if selects { format!("spec.{field}{operator}a") } else { String::new() };
    (api.within(&me.namespace), Selection { fields, ..Selection::default() })
}

fn spec(api: &Api, side: &str) -> Map {
    let mut spec = Map::new();
    for (_, field) in WIDGET_FIELDS.iter().filter(|(version, _)| api.resource().group_version.version == *version) {
        spec.insert(*field, side);
    }
    spec
}

/// Records a failure if a Widget is not in the version that was asked for.
pub(crate) fn verify(me: &Me, api: &Api, object: &Object) {
    let side = object.labels().find(|(name, _)| *name == SIDE_LABEL).unwrap_or_default().1;
    if me.objects == Objects::Widgets
        && (object.kind != api.resource().gvk() || object.fields.map("spec") != Some(&spec(api, side)))
    {
        let (name, version) = (object.name(), &api.resource().group_version.version);
        let failure = format!("{} got the Widget {name} without its conversion to {version}{IRREVERSIBLE}", me.name);
        me.recorder.record(Event::Failure(failure));
    }
}

fn changed(me: &Me, api: &Api, mut widget: Object) -> Object {
    let side = some_side(me);
    ObjectMeta::from_map_mut(widget.fields.map_entry("metadata"))
        .set_labels([(SIDE_LABEL, side), ("value", &me.unique())]);
    widget.fields.insert("spec", spec(api, side));
    widget
}

/// Deletes collections too. That is not atomic, so a second writer could move an object out of the selection meanwhile.
pub(crate) struct Writer;

#[async_trait]
impl Actor for Writer {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let ((api, selection), name) = (collection(me, true), format!("shared-{}", me.below(me.size)));
        let mut fresh = changed(me, &api, Object { kind: api.resource().gvk(), fields: Map::new() });
        fresh.set_name(&name);
        let options = DeleteOptions::default();
        let written = match (api.get(&name).await, me.below(16)) {
            (Err(error), _) if error.is_not_found() => api.create(&fresh).await?,
            (Err(error), _) => return Err(error),
            (Ok(_), 0) => return api.delete_all(&ListOptions { selection, ..ListOptions::default() }, &options).await,
            (Ok(widget), 1) => return api.delete(&name, &DeleteOptions::of(&widget)).await.map(drop),
            (Ok(_), 2..6) => api.patch(&name, &Patch::Merge(fresh.fields)).await?,
            (Ok(widget), _) => api.update(&changed(me, &api, widget)).await?,
        };
        verify(me, &api, &written);
        Ok(())
    }
}
