//! Conversions that somebody else makes: the webhooks of custom resources.
//!
//! ```text
//! work ─▶ wants an object in another version ─▶ known? ─▶ goes on
//!   ▲                                             │ no
//!   ╰─────── runs again ◀── all that were missing are asked for, in one question a version
//! ```
//! What decides about objects is synchronous and does nothing to the world, so that it can run again; it asks [`find`] by way
//! of its [`Model`].
//! Promises: within a write nothing is asked for twice, and what was converted is known as what it was. Kinds without webhooks
//! pay nothing.
//! Does not: look at metadata beyond name, namespace, labels and annotations, since conversions have no say in the rest.
//! Source: apiextensions-apiserver `pkg/apiserver/conversion/webhook_converter.go` (`restoreObjectMeta`).

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::{Arc, MutexGuard};

use async_trait::async_trait;
use fairlead_api::gvk::GroupVersion;
use fairlead_api::json;
use fairlead_api::object::{Object, Value};
use fairlead_api::status::Status;
use fairlead_sync::Mutex;
use sha2::{Digest, Sha256};

use super::model::Model;

/// How often work may run: an object has few versions, and its managers have written in few.
const ROUNDS_MAX: usize = 16;
/// Metadata that a conversion sees, and may change from the third on.
const SEEN: [&str; 4] = ["name", "namespace", "labels", "annotations"];

/// Makes conversions.
#[async_trait]
pub trait Converter: fmt::Debug + Send + Sync {
    /// These objects in another version, as many and in their order.
    ///
    /// # Errors
    /// The status that the client gets.
    async fn convert(&self, objects: &[Object], to: &GroupVersion) -> Result<Vec<Object>, Status>;
}

/// A hash of what a conversion sees, and where it leads.
type Key = [u8; 32];

#[derive(Debug, Default)]
struct Known {
    made: HashMap<Key, Object>,
    missing: Vec<(Object, GroupVersion)>,
    /// Those that are missing, since work may want one twice.
    wanted: HashSet<Key>,
}

#[derive(Clone, Debug, Default)]
struct Conversions(Arc<Mutex<Known>>);

tokio::task_local! {
    /// Those of a write.
    static WRITE: Conversions;
    /// Those of work that can run again.
    static WORK: Conversions;
}

fn key(object: &Object, to: &GroupVersion) -> Key {
    let mut seen = object.clone();
    seen.metadata_mut().retain(|name, _| SEEN.contains(&name));
    let mut digest = Sha256::new();
    digest.update(to.to_string());
    digest.update([0]);
    digest.update(json::encode(&seen, None));
    digest.finalize().into()
}

/// A converted object with the metadata of the one that it was made from, but for labels and annotations.
pub(super) fn restored(converted: &Object, original: &Object) -> Object {
    let (mut object, mut metadata) = (converted.clone(), original.metadata().cloned().unwrap_or_default());
    for name in &SEEN[2..] {
        match converted.metadata().and_then(|metadata| metadata.get(name)) {
            Some(value) => metadata.insert(*name, value.clone()),
            None => metadata.remove(name),
        };
    }
    object.fields.insert("metadata", Value::Map(metadata));
    object
}

/// An object in another version, if that is known; if not, it will be when the work runs again.
pub(crate) fn find(object: &Object, to: &GroupVersion) -> Option<Object> {
    let find = |known: &Conversions| {
        let (mut known, key) = (known.lock(), key(object, to));
        let made = known.made.get(&key).map(|made| restored(made, object));
        if made.is_none() && known.wanted.insert(key) {
            known.missing.push((object.clone(), to.clone()));
        }
        made
    };
    WORK.try_with(find).ok().flatten()
}

/// Keeps what is known for as long as a write takes.
pub async fn within_write<F: Future>(model: &dyn Model, write: F) -> F::Output {
    match model.converter() {
        Some(_) => WRITE.scope(Conversions::default(), write).await,
        None => write.await,
    }
}

/// Runs work until it has all conversions that it wants.
///
/// # Errors
/// Those of the work and of the converter.
pub async fn run<T>(model: &dyn Model, mut work: impl FnMut() -> Result<T, Status>) -> Result<T, Status> {
    let Some(converter) = model.converter() else { return work() };
    let known = WRITE.try_with(Conversions::clone).unwrap_or_default();
    for _ in 0..ROUNDS_MAX {
        let missing = {
            let result = WORK.sync_scope(known.clone(), &mut work);
            let missing = known.missing();
            if missing.is_empty() {
                return result;
            }
            missing
        };
        known.learn(converter, missing).await?;
    }
    Err(Status::internal("the request needs too many webhook conversions of this object"))
}

impl Conversions {
    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock()
    }

    /// What has to be asked for, which is thereby taken.
    fn missing(&self) -> Vec<(Object, GroupVersion)> {
        let mut known = self.lock();
        known.wanted.clear();
        std::mem::take(&mut known.missing)
    }

    async fn learn(&self, converter: &dyn Converter, mut missing: Vec<(Object, GroupVersion)>) -> Result<(), Status> {
        while let Some(to) = missing.first().map(|(_, to)| to.clone()) {
            let (wanted, others): (Vec<_>, Vec<_>) = missing.into_iter().partition(|(_, each)| *each == to);
            missing = others;
            let objects: Vec<Object> = wanted.into_iter().map(|(object, _)| object).collect();
            let converted = converter.convert(&objects, &to).await?;
            let mut known = self.lock();
            for (object, converted) in objects.into_iter().zip(converted) {
                let (there, back) = (key(&object, &to), object.kind.group_version());
                let converted = restored(&converted, &object);
                known.made.insert(key(&converted, &back), object);
                known.made.insert(there, converted);
            }
        }
        Ok(())
    }
}
