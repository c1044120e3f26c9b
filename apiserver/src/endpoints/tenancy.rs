//! Keeps the objects of a deleted namespace from the users of a new one with the same name.
//!
//! Rights are granted by the name, but the history of that name includes the earlier namespace's.

use std::sync::Arc;

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::status::Status;
use fairlead_api::user::User;

use super::Ask;
use crate::api::Parts;
use crate::authz::{Decision, Target};
use crate::registry::store::{Listing, Store};
use crate::registry::terms::Place;
use crate::request::Info;
use crate::storage::{At, ContinueToken, Revision};

static NAMESPACES: GroupResource = GroupResource::of("", "namespaces");

/// A read within one namespace, or of that namespace itself.
pub(super) struct Tenancy {
    api: Arc<Parts>,
    info: Arc<Info>,
    user: Arc<User>,
}

/// Which namespace had the name at a revision.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holder {
    /// Or any, if the user may read all namespaces.
    Present,
    Earlier,
    None,
}

impl Tenancy {
    pub(super) fn of(ask: &Ask) -> Option<Tenancy> {
        let tenancy =
            || Tenancy { api: Arc::clone(&ask.api), info: Arc::clone(&ask.info), user: Arc::clone(&ask.user) };
        (!ask.info.namespace.is_empty()).then(tenancy)
    }

    /// Fails with 410 if the present namespace did not exist at `revision`, unless the user may read all namespaces.
    async fn check(&self, revision: Revision) -> Result<(), Status> {
        if self.holder(revision).await? == Holder::Present { Ok(()) } else { Err(self.expired(revision)) }
    }

    /// Whether a watch from `revision` begins in the present namespace. It fails with 410 if it begins in an earlier one.
    ///
    /// That is decided before any event, because a 410 at the first would show that an object has matched the selector.
    pub(super) async fn begins_in_present(&self, revision: Revision) -> Result<bool, Status> {
        self.is_present(revision, Holder::Earlier).await
    }

    /// Whether a change is of the present namespace, for a watch that has begun while there was none.
    ///
    /// Those of an earlier one are to be left out, since the client has never had its objects. It may have one that has outlived
    /// its namespace, so a change of that fails with 410.
    pub(super) async fn is_present_change(&self, revision: Revision) -> Result<bool, Status> {
        self.is_present(revision, Holder::None).await
    }

    async fn is_present(&self, revision: Revision, refused: Holder) -> Result<bool, Status> {
        let holder = self.holder(revision).await?;
        if holder == refused { Err(self.expired(revision)) } else { Ok(holder == Holder::Present) }
    }

    async fn holder(&self, revision: Revision) -> Result<Holder, Status> {
        let namespace = |at| self.api.stores.read(&NAMESPACES, "", &self.info.namespace, at);
        let is_older = |it: &Object| it.resource_version().parse().is_ok_and(|version: u64| version <= revision.get());
        // One that is being deleted may already have a successor.
        let cached = namespace(At::Any).await.ok().flatten().filter(|it| it.deletion_timestamp().is_none());
        if cached.is_some_and(|it| is_older(&it)) || self.may_read_all().await {
            return Ok(Holder::Present);
        }
        let Some(present) = namespace(At::MostRecent).await?.filter(|it| !is_older(it)) else {
            return Ok(Holder::Present);
        };
        Ok(match namespace(At::Exact(revision)).await? {
            Some(then) if then.uid() == present.uid() => Holder::Present,
            Some(_) => Holder::Earlier,
            None => Holder::None,
        })
    }

    fn expired(&self, revision: Revision) -> Status {
        let name = &self.info.namespace;
        Status::expired(format!("too old resource version: {revision} is from before the namespace {name} was created"))
    }

    async fn may_read_all(&self) -> bool {
        let Some(authorizer) = &self.api.gate.authorizer else { return true };
        let mut attributes = self.info.attributes(Arc::clone(&self.user));
        if let Target::Resource(target) = &mut attributes.target {
            target.namespace.clear();
        }
        matches!(authorizer.authorize(&attributes).await, Decision::Allow(_))
    }
}

/// [`Tenancy::check`] for a list that names its revision. A client can write any into a continue token.
pub(super) async fn check_listing(ask: &Ask, store: &Store, place: &Place, listing: &Listing) -> Result<(), Status> {
    let revision = match (&listing.continue_token, listing.at) {
        // Storage rejects a malformed one.
        (Some(token), _) => ContinueToken::decode(token, &store.scope(place)?).ok().and_then(|it| it.revision),
        (None, At::Exact(revision)) => Some(revision),
        (None, _) => None,
    };
    match revision.and_then(|revision| Some((revision, Tenancy::of(ask)?))) {
        Some((revision, tenancy)) => Box::pin(tenancy.check(revision)).await,
        None => Ok(()),
    }
}
