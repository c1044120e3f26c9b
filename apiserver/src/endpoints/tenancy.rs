//! Keeps the objects of a deleted namespace from the users of a new one with the same name.
//!
//! Rights are granted by the name, but the history of that name includes the earlier namespace's.

use std::num::NonZeroUsize;
use std::sync::Arc;

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::status::Status;

use super::Ask;
use crate::authz::{Decision, Target};
use crate::registry::store::{Listing, Store};
use crate::registry::terms::Place;
use crate::storage::{At, ContinueToken, Revision};

static NAMESPACES: GroupResource = GroupResource::of("", "namespaces");

/// A read within one namespace, or of that namespace itself.
struct Tenancy<'a>(&'a Ask);

/// A revision before the present namespace was created.
struct Before {
    present: Arc<Object>,
    /// Whether an earlier namespace had the name then.
    is_in_earlier: bool,
}

fn revision_of(object: &Object) -> u64 {
    object.resource_version().parse().unwrap_or(u64::MAX)
}

impl Tenancy<'_> {
    async fn namespace(&self, at: At) -> Result<Option<Arc<Object>>, Status> {
        self.0.api.stores.read(&NAMESPACES, "", &self.0.info.namespace, at).await
    }

    /// `None` if the present namespace existed at `revision`, or if the user may read all namespaces.
    async fn before(&self, revision: Revision) -> Result<Option<Before>, Status> {
        let is_older = |it: &Object| revision_of(it) <= revision.get();
        // One that is being deleted may already have a successor.
        let cached = self.namespace(At::Any).await.ok().flatten().filter(|it| it.deletion_timestamp().is_none());
        if cached.is_some_and(|it| is_older(&it)) || self.may_read_all().await {
            return Ok(None);
        }
        let Some(present) = self.namespace(At::MostRecent).await?.filter(|it| !is_older(it)) else { return Ok(None) };
        Ok(match self.namespace(At::Exact(revision)).await? {
            Some(then) if then.uid() == present.uid() => None,
            then => Some(Before { present, is_in_earlier: then.is_some() }),
        })
    }

    /// The last revision without `present`, which did not exist at `absent`. Objects do not show it, so this bisects the history.
    async fn last_without(&self, present: &Object, absent: Revision) -> Result<Revision, Status> {
        let (mut absent, mut exists) = (absent.get(), revision_of(present));
        // Most namespaces are never changed.
        let mut probe = exists - 1;
        while probe > absent {
            match self.namespace(At::Exact(Revision::new(probe))).await? {
                Some(then) if then.uid() == present.uid() => exists = probe,
                _ => absent = probe,
            }
            probe = absent.midpoint(exists);
        }
        Ok(Revision::new(absent))
    }

    async fn watch_start(&self, store: &Store, place: &Place, asked: Revision) -> Result<Revision, Status> {
        let Some(before) = self.before(asked).await? else { return Ok(asked) };
        if before.is_in_earlier {
            return Err(self.expired(asked));
        }
        let start = self.last_without(&before.present, asked).await?;
        // Objects can outlive their namespace, and the client would miss what has happened to them in between.
        if place.resource != NAMESPACES {
            let all = Place { name: String::new(), ..place.clone() };
            for revision in [asked, start] {
                let first = Listing { limit: Some(NonZeroUsize::MIN), ..Listing::all(At::Exact(revision)) };
                if !store.list(&all, first).await?.objects.is_empty() {
                    return Err(self.expired(asked));
                }
            }
        }
        Ok(start)
    }

    fn expired(&self, revision: Revision) -> Status {
        let name = &self.0.info.namespace;
        Status::expired(format!("too old resource version: {revision} is from before the namespace {name} was created"))
    }

    async fn may_read_all(&self) -> bool {
        let Some(authorizer) = &self.0.api.gate.authorizer else { return true };
        let mut attributes = self.0.info.attributes(Arc::clone(&self.0.user));
        if let Target::Resource(target) = &mut attributes.target {
            target.namespace.clear();
        }
        matches!(authorizer.authorize(&attributes).await, Decision::Allow(_))
    }
}

/// The revision after which a watch that resumes at `asked` is served, so that it meets no change of an earlier namespace.
///
/// It fails with 410 if the client may hold objects of one. No selector has a say in that, and no such change is ever read,
/// because an error or a delay would show that an object has matched.
pub(super) async fn watch_start(ask: &Ask, store: &Store, place: &Place, asked: Revision) -> Result<Revision, Status> {
    if ask.info.namespace.is_empty() {
        Ok(asked)
    } else {
        Box::pin(Tenancy(ask).watch_start(store, place, asked)).await
    }
}

/// Fails with 410 if a list names a revision before the present namespace. A client can write any into a continue token.
pub(super) async fn check_listing(ask: &Ask, store: &Store, place: &Place, listing: &Listing) -> Result<(), Status> {
    let revision = match (&listing.continue_token, listing.at) {
        // Storage rejects a malformed one.
        (Some(token), _) => ContinueToken::decode(token, &store.scope(place)?).ok().and_then(|it| it.revision),
        (None, At::Exact(revision)) => Some(revision),
        (None, _) => None,
    };
    let Some(revision) = revision.filter(|_| !ask.info.namespace.is_empty()) else { return Ok(()) };
    let tenancy = Tenancy(ask);
    match Box::pin(tenancy.before(revision)).await? {
        Some(_) => Err(tenancy.expired(revision)),
        None => Ok(()),
    }
}
