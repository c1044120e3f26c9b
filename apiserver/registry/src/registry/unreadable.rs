//! Deletes an object that cannot be read, without admission, finalizers or a grace period.
//!
//! Guarantees: the user has [`VERB`], and the revision that is deleted is one that the store has returned and that failed to decrypt
//! or decode. No webhook takes part. Unlike upstream, an object is not taken for unreadable while a KMS provider is unhealthy.
//! Source: apiserver 1.37 `pkg/endpoints/handlers/delete.go`, `pkg/registry/generic/registry/corrupt_obj_deleter.go`.

use std::sync::Arc;

use fairlead_api::status::{Details, Status};
use fairlead_api::text::quote;

use super::errors::Fault;
use super::store::Store;
use super::terms::{Place, Terms};
use crate::authz::{Attributes, Decision, ResourceTarget, Target};
use crate::storage::{At, Error, Key, Revision, Storage as _, Swapped, Write};

/// Needed in addition to `delete`.
const VERB: &str = "unsafe-delete-ignore-read-errors";
/// Marks every attempt in the audit log.
const AUDIT_ANNOTATION: &str = "apiserver.k8s.io/unsafe-delete-ignore-read-error";

impl Store {
    /// Serves a DELETE with `ignoreStoreReadErrorWithClusterBreakingPotential`, and returns its response.
    ///
    /// # Errors
    /// 403 without the verb, 404, 409 if the object is readable, and 503 while a KMS provider is unhealthy.
    #[fairlead_task::compiled_once]
    pub async fn delete_unreadable(&self, place: &Place, terms: &Terms) -> Result<Status, Status> {
        terms.call.annotate(AUDIT_ANNOTATION, "");
        authorize(place, terms).await?;
        let removed = self.remove_unreadable(place, terms).await;
        removed.map_err(|fault| self.about(place, "delete").explain(fault))?;
        let details = Details { name: place.name.clone(), kind: place.kind.kind.to_string(), ..Details::default() };
        Ok(Status { code: 200, ..Status::success(Some(details)) })
    }

    async fn remove_unreadable(&self, place: &Place, terms: &Terms) -> Result<(), Fault> {
        let key = self.key(place)?;
        loop {
            let mut revision = self.unreadable_revision(place, &key).await?;
            if let Some(seal) = self.0.storage.codec().seal() {
                seal.check_providers().await.map_err(|error| {
                    Status::service_unavailable(format!("cannot tell whether the object is unreadable: {error}"))
                })?;
                // The provider may have only just returned.
                revision = self.unreadable_revision(place, &key).await?;
            }
            if terms.dry_run {
                return Ok(());
            }
            self.before_removal(place, terms, revision).await?;
            if let Swapped::Done(_) = self.writing(place, terms).swap(&key, Some(revision), Write::Delete).await? {
                tracing::warn!(%key, %revision, user = %terms.user.name, "deleted an unreadable object");
                return Ok(());
            }
        }
    }

    /// The object's current revision, if that is unreadable.
    async fn unreadable_revision(&self, place: &Place, key: &Key) -> Result<Revision, Fault> {
        // An exact read bypasses the cache, which keeps an object whose encryption key has been removed.
        let now = self.0.storage.revision().await?;
        let object = match self.0.storage.get(key, At::Exact(now)).await {
            Err(Error::Undecodable(unreadable)) => return Ok(unreadable.revision),
            read => read?.object.ok_or_else(|| Error::NotFound { key: key.clone() })?,
        };
        if self.0.codec.decode(&object.encoded).is_err() {
            return Ok(object.revision);
        }
        let why = format!(
            "StorageError: invalid object, Code: 4, Key: {key}, ResourceVersion: 0, AdditionalErrorMsg: unsafe deletion is not \
             allowed because the object is decodable from storage"
        );
        Err(Status::conflict(&place.resource, &place.name, &why).into())
    }
}

async fn authorize(place: &Place, terms: &Terms) -> Result<(), Status> {
    let Some(authorizer) = &terms.gate.authorizer else {
        return Err(Status::internal("no authorizer provided, unable to authorize unsafe delete"));
    };
    let target = Target::Resource(ResourceTarget {
        group: place.resource.group.clone(),
        version: place.version.clone(),
        resource: place.resource.resource.clone(),
        namespace: place.namespace.clone(),
        name: place.name.clone(),
        ..ResourceTarget::default()
    });
    let asked = Attributes { user: Arc::clone(&terms.user), verb: VERB.into(), target };
    let why = match authorizer.authorize(&asked).await {
        Decision::Allow(_) => return Ok(()),
        Decision::Deny(why) | Decision::NoOpinion(why) => format!("not permitted to do {}, reason: {why}", quote(VERB)),
        Decision::Failed { why, .. } => format!("error while checking permission for {}, {why}", quote(VERB)),
    };
    Err(Status::forbidden(&place.resource, &place.name, &why))
}
