//! Adoption and release of dependents by selector.

use fairlead_typed::ResourceKind;

use super::{Error, Writer};
use crate::rest::found;
use crate::typed::{Cached, Lister};

/// The objects that `owner` controls, after it has adopted matching orphans and released dependents that no longer match.
///
/// A terminating owner adopts and releases nothing. Before adopting, the owner is read from the server: the garbage collector
/// would delete an object whose new owner is already gone.
///
/// # Errors
/// If a request fails, the owner was deleted meanwhile, or a dependent other than a pod cannot be decoded.
pub async fn claim<O: ResourceKind, K: ResourceKind>(
    writer: &Writer,
    owner: &O,
    lister: &Lister<K>,
    matches: impl Fn(&K) -> bool,
) -> Result<Vec<Cached<K>>, Error> {
    claim_with(writer, owner, lister, matches, |orphan| orphan).await
}

/// Like [`claim`], but the write that adopts an orphan also makes the change of `prepare`.
///
/// # Errors
/// As [`claim`].
pub async fn claim_with<O: ResourceKind, K: ResourceKind>(
    writer: &Writer,
    owner: &O,
    lister: &Lister<K>,
    matches: impl Fn(&K) -> bool,
    prepare: fn(K) -> K,
) -> Result<Vec<Cached<K>>, Error> {
    // Orphans first: one that is adopted between the two reads is then seen twice, which fails its patch, and not missed.
    let mut orphans = lister.orphans(owner.namespace());
    let (mut owned, strays): (Vec<_>, Vec<_>) = lister.controlled_by(owner).into_iter().partition(|each| matches(each));
    // A pod only has to be counted. Other dependents are recognized by their template, and would be created a second time.
    if K::KIND != "Pod"
        && let Some(placeholder) = owned.iter().find(|each| each.decode_error().is_some())
    {
        return Err(Error::undecodable(placeholder));
    }
    if owner.is_terminating() {
        return Ok(owned);
    }
    for stray in strays {
        let mut released = stray.to_mut();
        released.meta_mut().owner_references_mut().retain(|reference| reference.uid() != owner.uid());
        found(writer.patch(&*stray, &released).await)?;
    }
    orphans.retain(|orphan| !orphan.is_terminating() && matches(orphan));
    if orphans.is_empty() {
        return Ok(owned);
    }
    let live = writer.read::<O>(owner.namespace(), owner.name()).await?;
    if live.is_none_or(|live| live.uid() != owner.uid() || live.is_terminating()) {
        return Err(Error::Other(format!("cannot adopt: {} {} was deleted", O::KIND, owner.name())));
    }
    for orphan in orphans {
        let mut adopted = prepare(orphan.to_mut());
        adopted.meta_mut().owner_references_mut().retain(|reference| reference.uid() != owner.uid());
        adopted.meta_mut().owner_references_mut().push(owner.controller_reference());
        owned.extend(found(writer.patch(&*orphan, &adopted).await)?.map(Cached::from));
    }
    Ok(owned)
}
