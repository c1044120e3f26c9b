//! The writes of one reconcile, and the wait until the caches contain them.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_sync::Mutex;
use fairlead_typed::ResourceKind;

use super::merge_patch;
use crate::cache::{self, Key};
use crate::chance::Backoff;
use crate::planted::{self, Bug};
use crate::rest::{self, Client, DeleteOptions, Error, Patch};
use crate::typed::Api;

/// How often a write is repeated after a 5xx response. Such a write may have happened, but a broken webhook fails the same way.
const SERVER_ERRORS_MAX: u32 = 2;

/// The longest `generateName` that is used, so that a name fits into a label.
const PREFIX_BYTES_MAX: usize = 58;

/// A cache that a controller reads.
pub(super) struct Cache {
    pub(super) informer: cache::Informer,
    /// Whether it has all objects of its resource.
    pub(super) is_complete: bool,
}

/// What a cache shows once it contains a write.
enum Expectation {
    Revision(u64),
    Terminating { key: Key, uid: String },
    Gone { key: Key, uid: String },
}

struct Pending {
    informer: cache::Informer,
    /// A restore of the store after the write may have undone it.
    restores: u64,
    expectation: Expectation,
}

enum Write<'a> {
    Create,
    Update,
    Patch(&'a Patch),
    Delete(&'a DeleteOptions),
}

/// Performs the writes of one reconcile. Every method fails as the one of [`rest::Api`] does, unless it says otherwise.
pub struct Writer {
    client: Client,
    caches: Arc<[Cache]>,
    pending: Mutex<Vec<Pending>>,
}

impl std::fmt::Debug for Writer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writer").field("client", &self.client).finish_non_exhaustive()
    }
}

impl Writer {
    pub(super) fn new(client: Client, caches: Arc<[Cache]>) -> Writer {
        Writer { client, caches, pending: Mutex::default() }
    }

    /// The controller's client, for live reads. Writes made with it directly are not waited for.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Reads an object from the server, not from a cache. Do this before a decision that cannot be undone.
    pub async fn read<K: ResourceKind>(&self, namespace: &str, name: &str) -> Result<Option<K>, Error> {
        Api::new(&self.client).within(namespace).get(name).await
    }

    /// Creates an object. A name from `generateName` is chosen here, so that the request can be repeated safely.
    pub async fn create<K: ResourceKind>(&self, object: &K) -> Result<K, Error> {
        if !object.name().is_empty() {
            return self.write("", object, Write::Create).await;
        }
        let mut named = object.clone();
        let mut collisions = 0;
        loop {
            named.set_name(&self.generate_name(object.generate_name()));
            match self.write("", &named, Write::Create).await {
                Err(error) if error.is_already_exists() && collisions < 8 => collisions += 1,
                result => return result,
            }
        }
    }

    fn generate_name(&self, prefix: &str) -> String {
        const LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
        let letter = |_| char::from(LETTERS[(self.client.chance().fraction() * LETTERS.len() as f64) as usize]);
        prefix.chars().take(PREFIX_BYTES_MAX).chain((0..5).map(letter)).collect()
    }

    /// Replaces an object, unless it has changed since it was read.
    pub async fn update<K: ResourceKind>(&self, object: &K) -> Result<K, Error> {
        self.update_subresource("", object).await
    }

    /// Like [`Writer::update`], for the status.
    pub async fn update_status<K: ResourceKind>(&self, object: &K) -> Result<K, Error> {
        self.update_subresource("status", object).await
    }

    /// Like [`Writer::update`], for a subresource such as `approval`.
    pub async fn update_subresource<K: ResourceKind>(&self, subresource: &'static str, object: &K) -> Result<K, Error> {
        self.write(subresource, object, Write::Update).await
    }

    /// Patches an object from `old` to `new`, unless it has changed since it was read. Sends nothing if the two are equal.
    pub async fn patch<K: ResourceKind>(&self, old: &K, new: &K) -> Result<K, Error> {
        self.patch_difference("", old, new).await
    }

    /// Like [`Writer::patch`], for the status.
    pub async fn patch_status<K: ResourceKind>(&self, old: &K, new: &K) -> Result<K, Error> {
        self.patch_difference("status", old, new).await
    }

    async fn patch_difference<K: ResourceKind>(&self, subresource: &'static str, old: &K, new: &K) -> Result<K, Error> {
        let mut patch = K::default();
        patch.fields = merge_patch::between(&old.fields, &new.fields);
        if patch.fields.is_empty() {
            return Ok(old.clone());
        }
        patch.set_resource_version(old.resource_version());
        self.patch_with(subresource, old, Patch::Merge(patch.into_object().fields)).await
    }

    /// Sends any patch, whatever the object's resource version. Merge and strategic patches get its UID as a precondition.
    pub async fn patch_with<K: ResourceKind>(
        &self,
        subresource: &'static str,
        object: &K,
        mut patch: Patch,
    ) -> Result<K, Error> {
        if let Patch::Merge(fields) | Patch::Strategic(fields) = &mut patch {
            fields.map_entry("metadata").insert("uid", object.uid());
        }
        self.write(subresource, object, Write::Patch(&patch)).await
    }

    /// Deletes the object with this UID. It is no error if that is gone already.
    pub async fn delete<K: ResourceKind>(&self, object: &K) -> Result<(), Error> {
        self.delete_with(object, DeleteOptions::default()).await
    }

    /// Like [`Writer::delete`], with a grace period, a propagation policy or a resource version as precondition.
    pub async fn delete_with<K: ResourceKind>(&self, object: &K, options: DeleteOptions) -> Result<(), Error> {
        let uid = if planted::is(Bug::DeleteWithoutUid) { "" } else { object.uid() };
        let options = DeleteOptions { uid: uid.to_owned(), ..options };
        self.write("", object, Write::Delete(&options)).await.map(drop)
    }

    async fn write<K: ResourceKind>(
        &self,
        subresource: &'static str,
        object: &K,
        write: Write<'_>,
    ) -> Result<K, Error> {
        let api = Api::<K>::new(&self.client);
        self.write_untyped(api.untyped().within(object.namespace()), subresource, object, write)
            .await
            .map(K::from_object)
    }

    #[fairlead_task::compiled_once]
    async fn write_untyped(
        &self,
        api: rest::Api,
        subresource: &'static str,
        object: &Object,
        write: Write<'_>,
    ) -> Result<Object, Error> {
        Error::check_decoded(object)?;
        let key = Key::of(object);
        let affected = self.caches.iter().filter(|cache| {
            cache.informer.api().resource() == api.resource()
                && (cache.is_complete || cache.informer.lister().get(&key).is_some())
        });
        let affected: Vec<_> =
            affected.map(|cache| (&cache.informer, cache.informer.progress().borrow().restores)).collect();
        let expect = |expectation: &dyn Fn() -> Expectation| {
            let pending = affected.iter().map(|(informer, restores)| Pending {
                informer: (*informer).clone(),
                restores: *restores,
                expectation: expectation(),
            });
            self.pending.lock().extend(pending);
        };
        let revision_of =
            |written: &Object| Expectation::Revision(written.resource_version().parse().unwrap_or_default());
        let gone = || Expectation::Gone { key: key.clone(), uid: object.uid().to_owned() };

        let (result, was_uncertain) = self.send(&api.subresource(subresource), object, &write).await;
        match (&write, result) {
            (Write::Delete(_), Ok(_)) => {
                expect(&|| Expectation::Terminating { key: key.clone(), uid: object.uid().to_owned() });
                Ok(object.clone())
            }
            // With only the UID as precondition, a conflict means that the name has a new owner.
            (Write::Delete(options), Err(error))
                if error.is_not_found() || (error.is_conflict() && options.resource_version.is_empty()) =>
            {
                // A webhook can respond in the same way, and then the object would be waited for forever.
                let live = self.read_until_known(&api, object.name()).await?;
                if let Some(live) = live.filter(|live| live.uid() == object.uid()) {
                    expect(&|| revision_of(&live));
                    return Err(error);
                }
                expect(&gone);
                Ok(object.clone())
            }
            (_, Ok(written)) => {
                expect(&|| revision_of(&written));
                // The response to a write that removes the last finalizer may have the previous resource version.
                if written.deletion_timestamp().is_some() && is_released(&written) {
                    expect(&gone);
                }
                Ok(written)
            }
            (_, Err(error)) if was_uncertain => {
                let Some(live) = self.read_until_known(&api, object.name()).await? else {
                    expect(&gone);
                    return Err(error);
                };
                expect(&|| revision_of(&live));
                let is_ours = matches!(write, Write::Create) && !object.generate_name().is_empty();
                if is_ours { Ok(live) } else { Err(error) }
            }
            (_, Err(error)) => Err(error),
        }
    }

    /// Sends a write until there is a response. Also returns whether an attempt had an unknown outcome.
    async fn send(&self, api: &rest::Api, object: &Object, write: &Write<'_>) -> (Result<Object, Error>, bool) {
        let mut backoff = self.backoff();
        let mut is_uncertain = false;
        let mut server_errors = 0;
        loop {
            let result = match write {
                Write::Create => api.create(object).await,
                Write::Update => api.update(object).await,
                Write::Patch(patch) => api.patch(object.name(), patch).await,
                Write::Delete(options) => api.delete_unread(object.name(), options).await.map(|()| object.clone()),
            };
            match &result {
                Err(Error::Unanswered { .. }) => {}
                Err(Error::Unreachable { .. }) if is_uncertain => {}
                Err(Error::Unreadable { .. }) => return (result, true),
                Err(error) if is_server_error(error) && server_errors < SERVER_ERRORS_MAX => server_errors += 1,
                _ => return (result, is_uncertain),
            }
            is_uncertain = true;
            tokio::time::sleep(backoff.failed()).await;
        }
    }

    async fn read_until_known(&self, api: &rest::Api, name: &str) -> Result<Option<Object>, Error> {
        let mut backoff = self.backoff();
        loop {
            let result = match api.get(name).await {
                Ok(object) => return Ok(Some(object)),
                Err(error) if error.is_not_found() => return Ok(None),
                Err(error) if is_transient(&error) => Err(error),
                // A controller's role may allow it to list a resource, but not to get it.
                Err(_) => {
                    let fields = format!("metadata.name={name}");
                    let selection = rest::Selection { fields, ..rest::Selection::default() };
                    api.list(&rest::ListOptions { selection, ..Default::default() }).await
                }
            };
            if !result.as_ref().is_err_and(is_transient) {
                return result.map(|mut list| list.items.pop());
            }
            tokio::time::sleep(backoff.failed()).await;
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(Duration::from_millis(100), Duration::from_secs(5), Duration::MAX, self.client.chance().clone())
    }

    pub(super) fn has_written(&self) -> bool {
        !self.pending.lock().is_empty()
    }

    /// Waits until the caches contain every write.
    #[fairlead_task::compiled_once]
    pub(super) async fn cached(self) {
        let pending = self.pending.into_inner();
        for Pending { informer, restores, expectation } in pending {
            let mut changes = informer.progress();
            let cached = |key: &Key, uid: &str| informer.lister().get(key).filter(|object| object.uid() == uid);
            loop {
                let progress = *changes.borrow_and_update();
                let is_met = match &expectation {
                    Expectation::Revision(revision) => progress.revision >= *revision,
                    Expectation::Gone { key, uid } => cached(key, uid).is_none(),
                    Expectation::Terminating { key, uid } => {
                        cached(key, uid).is_none_or(|object| object.deletion_timestamp().is_some())
                    }
                };
                if is_met || progress.restores != restores || changes.changed().await.is_err() {
                    break;
                }
            }
        }
    }
}

fn is_server_error(error: &Error) -> bool {
    error.status().is_some_and(|status| status.code >= 500)
}

fn is_transient(error: &Error) -> bool {
    matches!(error, Error::Unanswered { .. } | Error::Unreachable { .. })
        || error.status().is_some_and(|status| status.code == 429 || status.code >= 500)
}

/// Whether nothing keeps a terminating object from being removed.
fn is_released(object: &Object) -> bool {
    object.finalizers().next().is_none()
        && object.deletion_grace_period_seconds().unwrap_or(0) == 0
        && object.kind.kind != "Namespace"
}
