//! The watch cache by tables: objects are letters, their values numbers.

use std::sync::Arc;

use bytes::Bytes;

use super::*;
use crate::storage::{At, Attributes, Collection, ContinueToken, Everything, ListOptions, Memo, Object, SealId};

const BOUNDS: Bounds = Bounds { events_max: 100, bytes_max: 1 << 20 };

fn key(name: &str) -> Key {
    Collection::new("/registry", "things").object(Some("ns"), name).unwrap()
}

fn everything() -> Scope {
    Collection::new("/registry", "things").everything()
}

fn object(name: &str, revision: u64) -> Decoded {
    let (key, revision) = (key(name), Revision::new(revision));
    let (encoded, attributes, memo) = (Bytes::from_static(b"{}"), Attributes::default(), Memo::default());
    Ok(Arc::new(Object { key, revision, encoded, attributes, seal: SealId::PLAIN, memo }))
}

fn put(name: &str, revision: u64) -> Incoming {
    let current = Some(object(name, revision));
    Incoming { key: key(name), revision: Revision::new(revision), current }
}

fn delete(name: &str, revision: u64) -> Incoming {
    Incoming { current: None, ..put(name, revision) }
}

/// Listed at 10 with a and b.
fn listed() -> WatchCache {
    let mut cache = WatchCache::new(BOUNDS);
    let objects = [("a", 3), ("b", 8)].map(|(name, revision)| (key(name), object(name, revision)));
    cache.replace(objects.into(), Revision::new(10));
    cache
}

fn state(cache: &WatchCache) -> String {
    let name = |key: &Key| key.as_str().rsplit('/').next().unwrap_or_default().to_owned();
    cache.keys().map(|(key, revision)| format!("{}@{revision}", name(key))).collect::<Vec<_>>().join(" ")
}

fn after(cache: &WatchCache, revision: u64) -> Option<Vec<u64>> {
    let changes = cache.after(Revision::new(revision), &everything())?;
    Some(changes.iter().map(|change| change.revision.get()).collect())
}

#[test]
fn changes_after_the_list_move_the_state_and_know_what_was_before() {
    let mut cache = listed();
    let changes = cache.apply(vec![put("a", 11), put("c", 12), delete("b", 12), delete("c", 14)]);
    assert_eq!((state(&cache).as_str(), cache.revision().get()), ("a@11", 14));
    let before = |at: usize| match &changes[at].previous {
        Some(Ok(object)) => object.revision.get(),
        _ => 0,
    };
    assert_eq!((0..4).map(before).collect::<Vec<_>>(), [3, 0, 8, 12]);
    assert_eq!(after(&cache, 10), Some(vec![11, 12, 12, 14]));
    assert_eq!(after(&cache, 12), Some(vec![14]));
}

#[test]
fn what_is_told_again_changes_nothing() {
    let mut cache = listed();
    cache.apply(vec![put("a", 12), put("c", 12)]);
    assert!(cache.apply(vec![put("a", 12), put("c", 12)]).is_empty());
    assert_eq!(after(&cache, 10), Some(vec![12, 12]));
    assert_eq!(cache.apply(vec![put("c", 12), put("c", 13)]).len(), 1);
}

#[test]
fn bytes_follow_the_objects() {
    let mut cache = listed();
    let one = cache.bytes() / 2;
    cache.apply(vec![put("a", 11), put("a", 12), put("c", 13)]);
    assert_eq!((cache.len(), cache.bytes()), (3, 3 * one));
    cache.apply(vec![delete("a", 14), delete("nobody", 15), delete("b", 16), delete("c", 17)]);
    assert_eq!((cache.len(), cache.bytes()), (0, 0));
    assert_eq!(cache.revision().get(), 17);
}

#[test]
fn a_scope_is_listed_in_key_order_and_nothing_beside_it() {
    let collection = Collection::new("/registry", "things");
    let mut cache = WatchCache::new(BOUNDS);
    let objects = [("b", "x"), ("a", "y"), ("ab", "z"), ("a", "x")].map(|(namespace, name)| {
        (collection.object(Some(namespace), name).unwrap(), object(&format!("{namespace}.{name}"), 1))
    });
    cache.replace(objects.into(), Revision::new(2));
    let names = |scope: &Scope| {
        let name = |object: Decoded| object.unwrap().key.as_str().rsplit('/').next().unwrap().to_owned();
        cache.list(scope, None).into_iter().map(name).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(names(&collection.everything()), "a.x a.y ab.z b.x");
    assert_eq!(names(&collection.namespace("a").unwrap()), "a.x a.y");
    assert_eq!(names(&Scope::Object(collection.object(Some("ab"), "z").unwrap())), "ab.z");
}

#[test]
fn only_lost_changes_cost_a_list() {
    let compacted = |revision| Some(Revision::new(revision));
    let watch = |revision| Recovery::Watch(Revision::new(revision));
    // (changes up to, compacted) → what to do
    for (upto, at, expected) in [
        (0, compacted(10), watch(11)),
        (0, compacted(12), Recovery::List),
        (15, compacted(12), watch(16)),
        (15, compacted(15), watch(16)),
        (15, compacted(16), Recovery::List),
        (15, None, Recovery::List),
    ] {
        let mut cache = listed();
        if upto > 0 {
            cache.apply(vec![put("a", upto)]);
        }
        assert_eq!(cache.recover(at), expected, "up to {upto}, compacted {at:?}");
    }
}

#[test]
fn a_node_s_list_follows_bindings_deletions_and_a_new_list() {
    let bound = |name, revision, node: &str| {
        let mut object = Arc::into_inner(object(name, revision).unwrap()).unwrap();
        object.attributes.fields = [("spec.nodeName".into(), node.into())].into();
        Incoming { current: Some(Ok(Arc::new(object))), ..put(name, revision) }
    };
    let revisions = |cache: &WatchCache, node| -> Vec<u64> {
        cache.list(&everything(), Some(node)).iter().flatten().map(|object| object.revision.get()).collect()
    };
    let mut cache = listed();
    cache.apply(vec![bound("c", 11, "one"), bound("a", 12, "one"), bound("d", 13, "two"), bound("c", 14, "one")]);
    assert_eq!((revisions(&cache, "one"), revisions(&cache, "two")), (vec![12, 14], vec![13]));
    assert!(cache.list(&Collection::new("/registry", "others").everything(), Some("one")).is_empty());
    cache.apply(vec![delete("d", 15), bound("a", 16, "two")]);
    assert_eq!((revisions(&cache, "one"), revisions(&cache, "two")), (vec![14], vec![16]));
    cache.replace([(key("c"), bound("c", 5, "two").current.unwrap())].into(), Revision::new(5));
    assert_eq!((revisions(&cache, "one"), revisions(&cache, "two")), (vec![], vec![5]));
}

#[test]
fn later_pages_show_and_count_the_old_state_whatever_has_changed_since() {
    const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
    let old = [("a", 1), ("b", 2), ("d", 3), ("e", 4)];
    for (case, limit) in (0..3_u32.pow(6)).flat_map(|case| [(case, 1), (case, 2), (case, 5)]) {
        let mut cache = WatchCache::new(BOUNDS);
        cache.replace(old.map(|(name, at)| (key(name), object(name, at))).into(), Revision::new(10));
        for (digit, name) in (0..).zip(NAMES) {
            match case / 3_u32.pow(digit) % 3 {
                0 => continue,
                1 => cache.apply(vec![put(name, 11 + u64::from(digit))]),
                _ => cache.apply(vec![delete(name, 11 + u64::from(digit))]),
            };
        }
        let options = ListOptions {
            scope: everything(),
            at: At::MostRecent,
            predicate: Arc::new(Everything),
            limit: std::num::NonZero::new(limit),
            continue_token: None,
        };
        let token = ContinueToken::after(key("a").as_str(), Some(Revision::new(10)));
        let page = cache.later_page(&options, &token).unwrap().into_list(&options, &Default::default()).unwrap();
        let revisions: Vec<u64> = page.objects.iter().map(|object| object.revision.get()).collect();
        assert_eq!(
            (&revisions[..], page.remaining),
            (&[2, 3, 4][..limit.min(3)], 3_usize.checked_sub(limit)),
            "{case}"
        );
    }
}
