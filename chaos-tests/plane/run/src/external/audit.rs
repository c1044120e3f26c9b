//! Compares the changes that the observer's watch has delivered with lists at exact revisions, and finds those that it skipped.
//!
//! Without this, an event that all watches lack would look like a write that the store has lost. A difference is taken for a
//! skipped event only if the list at the revision before agrees, and one change explains it. The checkers report other wrong lists.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use fairlead_api::object::Object;
use fairlead_client::rest;
use fairlead_plane_history::lock;
use futures::future::BoxFuture;

use super::observer::revision_of;

/// A list at an exact revision.
pub(super) type ListAt<'a> = &'a (dyn Fn(u64) -> BoxFuture<'a, Result<Vec<Object>, rest::Error>> + Sync);

/// A change that the watch did not deliver.
pub(super) struct Skipped {
    pub(super) revision: u64,
    pub(super) name: String,
    /// `None` for a deletion.
    pub(super) object: Option<Object>,
}

/// The revision and the UID of each object, by name.
type Objects = BTreeMap<String, (u64, String)>;

/// The changes of one resource, up to the point where they have been compared.
#[derive(Default)]
pub(super) struct Audit {
    /// The changes up to this revision have been compared, or can no longer be.
    revision: u64,
    objects: Objects,
    /// The later changes, by revision and name, each with the object's UID unless it is a deletion.
    later: BTreeMap<(u64, String), Option<String>>,
}

fn apply(objects: &mut Objects, (revision, name): &(u64, String), uid: Option<&String>) {
    match uid {
        Some(uid) => objects.insert(name.clone(), (*revision, uid.clone())),
        None => objects.remove(name),
    };
}

impl Audit {
    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn note(&mut self, revision: u64, name: &str, new: Option<&Object>) {
        self.later.insert((revision, name.to_owned()), new.map(|object| object.uid().to_owned()));
    }

    pub(super) fn has_changed_after(&self, revision: u64, name: &str) -> bool {
        self.later.keys().any(|it| it.0 > revision && it.1 == name)
    }

    /// Ends the comparison of the changes up to a revision.
    pub(super) fn advance(&mut self, revision: u64) {
        self.objects = self.at(revision);
        self.later.retain(|it, _| it.0 > revision);
        self.revision = self.revision.max(revision);
    }

    fn at(&self, revision: u64) -> Objects {
        let mut objects = self.objects.clone();
        for (change, uid) in self.later.iter().take_while(|(change, _)| change.0 <= revision) {
            apply(&mut objects, change, uid.as_ref());
        }
        objects
    }

    fn has_change_at(&self, revision: u64) -> bool {
        self.later.range((revision, String::new())..).next().is_some_and(|(change, _)| change.0 == revision)
    }

    /// The next revision to list at. A later change can hide a skipped one, so that is the first revision that only the load has
    /// seen, or the last before an object is replaced without a deletion.
    fn next_to_list(&self, seen: &BTreeSet<u64>, last: u64) -> u64 {
        let unknown = seen.range(self.revision + 1..).find(|&&revision| !self.has_change_at(revision));
        let mut objects = self.objects.clone();
        let replaced = self.later.iter().find(|&(change, uid)| {
            let is_replaced = objects.get(&change.1).zip(uid.as_ref()).is_some_and(|(old, uid)| old.1 != *uid);
            apply(&mut objects, change, uid.as_ref());
            is_replaced && change.0 - 1 > self.revision
        });
        unknown.copied().into_iter().chain(replaced.map(|(change, _)| change.0 - 1)).fold(last, u64::min)
    }

    /// The names whose state in a list differs from the one that the delivered changes lead to.
    fn differences(&self, revision: u64, listed: &[Object]) -> Vec<String> {
        let mut objects = self.at(revision);
        let differing = listed.iter().filter(|it| objects.remove(it.name()).is_none_or(|old| old.0 != revision_of(it)));
        let mut names: Vec<_> = differing.map(|it| it.name().to_owned()).collect();
        names.extend(objects.into_keys());
        names
    }

    /// The one change at this revision that explains the list.
    fn explain(&self, revision: u64, listed: Vec<Object>) -> Option<Skipped> {
        let [name] = <[String; 1]>::try_from(self.differences(revision, &listed)).ok()?;
        let object = listed.into_iter().find(|it| it.name() == name);
        let is_explained =
            !self.has_change_at(revision) && object.as_ref().is_none_or(|it| revision_of(it) == revision);
        is_explained.then_some(Skipped { revision, name, object })
    }
}

/// Compares the changes up to `last`, and returns at the first one that was skipped. The caller notes that and calls again.
///
/// `seen` has the revisions that the load has seen. After an error the comparison can be tried again.
pub(super) async fn find_skipped(
    audit: &Mutex<Audit>,
    seen: &BTreeSet<u64>,
    last: u64,
    list_at: ListAt<'_>,
) -> Result<Option<Skipped>, rest::Error> {
    let agrees = |revision, listed: &[Object]| lock(audit).differences(revision, listed).is_empty();
    loop {
        let (start, mut wrong) = {
            let audit = lock(audit);
            (audit.revision, audit.next_to_list(seen, last))
        };
        if start >= last {
            return Ok(None);
        }
        let mut listed = list_at(wrong).await?;
        if agrees(wrong, &listed) {
            lock(audit).advance(wrong);
            continue;
        }
        // The first guess is right for a revision that the load has seen.
        let (mut right, mut guess) = (start, wrong - 1);
        while right + 1 < wrong {
            let earlier = list_at(guess).await?;
            if agrees(guess, &earlier) {
                right = guess;
            } else {
                (wrong, listed) = (guess, earlier);
            }
            guess = right.midpoint(wrong);
        }
        let is_first = right > start || agrees(start, &list_at(start).await?);
        let mut audit = lock(audit);
        let skipped = audit.explain(wrong, listed).filter(|_| is_first);
        audit.advance(if skipped.is_some() { right } else { last });
        return Ok(skipped);
    }
}

#[cfg(test)]
mod tests {
    use fairlead_typed::Kind as _;
    use fairlead_typed::core_v1::ConfigMap;
    use futures::FutureExt as _;

    use super::*;

    /// The revision, the name, and the UID unless it is a deletion. Other resources have the revisions in between.
    const STORE: [(u64, &str, Option<&str>); 8] = [
        (1, "a", Some("1")),
        (3, "a", Some("1")),
        (4, "b", Some("2")),
        (6, "a", Some("1")),
        (9, "b", None),
        (13, "b", Some("3")),
        (14, "a", None),
        (20, "b", Some("3")),
    ];

    fn object(&(revision, name, uid): &(u64, &str, Option<&str>)) -> Option<Object> {
        let mut map = ConfigMap::named("ns", name);
        map.meta_mut().set_uid(uid?);
        map.meta_mut().set_resource_version(revision.to_string());
        Some(map.into_object())
    }

    /// The revisions that are found if the watch skips some, and the lists lack an object.
    async fn found(skipped: &[u64], unlisted: &str) -> Vec<u64> {
        let mut audit = Audit::default();
        for change in STORE.iter().filter(|it| !skipped.contains(&it.0)) {
            audit.note(change.0, change.1, object(change).as_ref());
        }
        audit.advance(1);
        let list_at = |revision| {
            let changes = STORE.iter().filter(|it| it.0 <= revision && it.1 != unlisted);
            let objects: BTreeMap<_, _> = changes.map(|it| (it.1, object(it))).collect();
            std::future::ready(Ok(objects.into_values().flatten().collect())).boxed()
        };
        // The response to a delete has no revision.
        let seen = STORE.iter().filter(|it| it.2.is_some()).map(|it| it.0).collect();
        let (audit, mut found) = (Mutex::new(audit), Vec::new());
        while let Some(it) = find_skipped(&audit, &seen, 20, &list_at).await.unwrap() {
            lock(&audit).note(it.revision, &it.name, it.object.as_ref());
            found.push(it.revision);
        }
        found
    }

    #[tokio::test]
    async fn every_set_of_skipped_changes_is_found() {
        for set in 0..1 << 7 {
            let skipped: Vec<_> = (0..7).filter(|bit| set >> bit & 1 == 1).map(|bit| STORE[bit + 1].0).collect();
            assert_eq!(found(&skipped, "").await, skipped);
        }
    }

    #[tokio::test]
    async fn wrong_lists_are_not_taken_for_skipped_changes() {
        assert_eq!([found(&[], "a").await, found(&[], "b").await], [[0; 0]; 2]);
    }
}
