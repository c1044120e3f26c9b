//! Writes in YAML, for tests of plugins.

use std::sync::Arc;

use fairlead_api::object::{Map, Object};
use fairlead_api::schema::Registry;
use fairlead_api::user::User;
use tokio_util::sync::CancellationToken;

use super::{Operation, Plugin, Review};
use crate::objects::memory::Memory;
use crate::objects::testing::{create, object};

/// The review of a write: with an old object an update, else a creation.
pub(super) fn review(yaml: &str, old: Option<&str>) -> Review {
    let object = object(yaml);
    let resource = Registry::builtin().tables().kind(&object.kind).expect("a built-in kind").resource.group_resource();
    Review {
        operation: if old.is_some() { Operation::Update } else { Operation::Create },
        resource: resource.resource,
        resource_group: resource.group,
        resource_version: object.kind.version.clone(),
        kind: object.kind.clone(),
        subresource: "".into(),
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        object: Some(object),
        old: old.map(|yaml| Arc::new(crate::objects::testing::object(yaml))),
        options: Map::new(),
        dry_run: false,
        user: Arc::new(User { name: "joe".into(), ..User::default() }),
        warnings: Vec::new(),
        annotations: Vec::new(),
        rounds: super::Rounds::default(),
        waited: std::time::Duration::ZERO,
        was_idle: false,
    }
}

/// A deletion.
pub(super) fn deletion(yaml: &str) -> Review {
    let review = review(yaml, Some(yaml));
    Review { operation: Operation::Delete, object: None, ..review }
}

/// Objects of these documents.
pub(super) async fn objects(yaml: &str) -> Arc<Memory> {
    let objects = Memory::default();
    create(&objects, yaml).await;
    Arc::new(objects)
}

/// What a plugin says to a write in both its calls; nothing if it lets it through.
pub(super) async fn said(plugin: &dyn Plugin, review: &mut Review) -> String {
    let mut said = plugin.admit(review).await;
    if said.is_ok() {
        said = plugin.validate(review).await;
    }
    said.err().map(|status| status.message).unwrap_or_default()
}

/// A plugin that follows what it decides by.
pub(super) fn following(plugin: Arc<dyn Plugin>) -> Arc<dyn Plugin> {
    let follower = Arc::clone(&plugin);
    fairlead_task::spawn(async move { follower.follow(&CancellationToken::new()).await });
    plugin
}

/// What several plugins say to a write that they may change, in as many rounds as it takes.
pub(super) async fn admit_all(plugins: &[Arc<dyn Plugin>], review: &mut Review) -> String {
    loop {
        for plugin in plugins {
            if let Err(status) = plugin.admit(review).await {
                return status.message;
            }
        }
        if !review.rounds.begin_again() {
            return String::new();
        }
    }
}

/// The object that a plugin makes of a new one.
#[track_caller]
pub(super) fn changed(review: &Review) -> &Object {
    review.object.as_ref().expect("an object")
}

/// YAML of what lies at a path.
pub(super) fn json(object: &Object, path: &[&str]) -> String {
    let value = object.fields.get(path[0]).and_then(|value| value.at(&path[1..]));
    value.map(fairlead_api::field::shown).unwrap_or_default()
}
