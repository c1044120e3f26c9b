//! What a manager applied the last time and no longer lists goes, unless somebody else owns it too.
//!
//! Works in the version in which the manager applied before, and looks at what others own in theirs.
//! Source: structured-merge-diff `merge/update.go` (`prune`, `addBackOwnedItems`, `addBackDanglingItems`).

use super::apply::Apply;
use super::conflicts::Error;
use super::entries::Entry;
use crate::gvk::GroupVersion;
use crate::object::{Map, Object};
use crate::structured_merge::{Set, Types, field_set, remove, with_named};

/// An object in some version.
#[derive(Clone)]
struct Seen {
    object: Object,
    types: Types,
}

impl Seen {
    fn version(&self) -> String {
        self.object.kind.group_version().to_string()
    }

    /// All its fields, and the named ones above them.
    fn fields(&self) -> Set<'_> {
        with_named(&self.types, &field_set(&self.types, &self.object.fields))
    }

    fn without(&self, fields: &Set<'_>) -> Seen {
        let fields = remove(&self.types, &self.object.fields, fields);
        Seen { object: Object { kind: self.object.kind.clone(), fields }, types: self.types.clone() }
    }

    /// The same in another version; `None` when that version is gone.
    fn at(&self, apply: &Apply<'_>, version: &str) -> Result<Option<Seen>, Error> {
        if self.version() == version {
            return Ok(Some(self.clone()));
        }
        let object = apply.canonical(self.object.clone())?;
        let converted = GroupVersion::parse(version).ok().and_then(|to| apply.rules.versions.convert(&object, &to));
        Ok(converted.map(|(object, types)| Seen { object, types }))
    }
}

/// The merged object, as its JSON shows it, without what `last` has and `own` has not; `others` are the other managers.
pub(super) fn prune(
    apply: &Apply<'_>,
    merged: Map,
    last: &Entry<'_>,
    others: &[Entry<'_>],
    own: &Entry<'_>,
) -> Result<Map, Error> {
    // The usual case: nothing is missing.
    if last.version == own.version && last.fields.is_within(&own.fields) {
        return Ok(merged);
    }
    let merged = Object { kind: apply.configuration.kind.clone(), fields: merged };
    let merged = Seen { object: merged, types: apply.rules.types.clone() };
    let Some(whole) = merged.at(apply, &last.version)? else { return Ok(merged.object.fields) };
    let last_fields = with_named(&whole.types, &last.fields);
    let mut pruned = whole.without(&last_fields);
    let owners = by_version(&last.version, others, own);
    for (version, owned) in &owners {
        let (Some(whole), Some(part)) = (whole.at(apply, version)?, pruned.at(apply, version)?) else { continue };
        let mut gone = whole.fields();
        gone.subtract(&part.fields());
        gone.subtract(&with_named(&whole.types, owned));
        pruned = whole.without(&gone);
    }
    // What belongs to nobody, or to somebody who only updated, is not this manager's to remove.
    let Some(pruned) = pruned.at(apply, &last.version)? else { return Ok(merged.object.fields) };
    let mut gone = whole.fields();
    gone.subtract(&pruned.fields());
    // Versions that do not know a field have lost it on the way, and say nothing of whose it is.
    if let [(_, owned), _, ..] = owners.as_slice() {
        gone.subtract(&with_named(&whole.types, owned));
    }
    let pruned = whole.without(&gone.intersection(&last_fields));
    let pruned = pruned.at(apply, &own.version)?;
    Ok(pruned.map_or(merged.object.fields, |pruned| pruned.object.fields))
}

/// What all managers own, by version; the first version first.
fn by_version<'a>(first: &'a str, others: &'a [Entry<'_>], own: &'a Entry<'_>) -> Vec<(&'a str, Set<'a>)> {
    let mut found: Vec<(&str, Vec<Set<'_>>)> = vec![(first, Vec::new())];
    for entry in others.iter().chain([own]) {
        let fields = entry.fields.clone();
        match found.iter_mut().find(|(version, _)| *version == entry.version) {
            Some((_, owned)) => owned.push(fields),
            None => found.push((&entry.version, vec![fields])),
        }
    }
    found.into_iter().map(|(version, owned)| (version, Set::union_of(owned))).collect()
}
