//! Requests that hold a resource or a store across a change of its CRD.

use std::time::Duration;

use bytes::Bytes;
use fairlead_api::gvk::GroupVersion;
use fairlead_api::schema::Registry;
use fairlead_api::schema::resources::Storage as Stored;
use fairlead_api::user::User;
use fairlead_kinds::Part;
use tokio::time::timeout;

use super::*;
use crate::call::Call;
use crate::registry::model::Builtin;
use crate::registry::store::Store;
use crate::registry::terms::{Place, Terms};
use crate::registry::{Stores, Uncached};
use crate::storage::memory::Memory;
use crate::storage::{Storage as _, WatchFrom, WatchOptions, Write};

const FOOS: GroupResource = GroupResource::of("a.b", "foos");

fn foos(version: &'static str, stored: &'static str) -> Resource {
    let (group_version, stored) = (GroupVersion::of("a.b", version), GroupVersion::of("a.b", stored));
    Resource {
        kind: group_version.kind("Foo"),
        group_version,
        name: "foos".to_owned(),
        singular: "foo".to_owned(),
        namespaced: false,
        verbs: Vec::new(),
        short_names: Vec::new(),
        categories: Vec::new(),
        subresources: Vec::new(),
        storage: Some(Stored { prefix: "a.b/foos".to_owned(), version: stored, hash: String::new() }),
    }
}

fn define(stores: &Stores, served: &[&'static str], stored: &'static str) {
    let model = Arc::new(Builtin::new(&FOOS, &foos(stored, stored).kind));
    stores.define(&FOOS, served.iter().map(|version| foos(version, stored)).collect(), model);
}

/// With `v1` and `v2` served, and `v1` stored.
fn stores() -> Arc<Stores> {
    let stores = Stores::new(Arc::new(Memory::default()), Registry::builtin());
    define(&stores, &["v1", "v2"], "v1");
    stores
}

#[tokio::test]
async fn a_resource_from_before_a_change_opens_the_store_of_the_new_storage_version() {
    let (stores, held) = (stores(), foos("v1", "v1"));
    define(&stores, &["v1", "v2"], "v2");
    for resource in [held, foos("v2", "v2")] {
        assert_eq!(stores.of(&resource).unwrap().kind(), &foos("v2", "v2").kind);
    }
}

#[tokio::test]
async fn a_resource_from_before_a_deletion_opens_no_store() {
    let stores = stores();
    stores.forget(&FOOS);
    assert!(stores.of(&foos("v1", "v1")).is_none());
    assert!(stores.caches().is_empty());
}

async fn put(store: &Store, place: &Place) -> Result<(), Error> {
    let call = Arc::new(Call::new(String::new(), Arc::default()));
    let terms = Terms::new(Arc::new(User::default()), Part::Main, "".into(), Arc::default(), call);
    let value = Bytes::from_static(br#"{"apiVersion":"a.b/v1","kind":"Foo","metadata":{"name":"a"}}"#);
    let (key, writing) = (store.key(place).unwrap(), store.writing(place, &terms));
    writing.swap(&key, None, Write::Put { value, ttl: None }).await.map(drop)
}

type Edit = fn(&Stores);

#[tokio::test]
async fn an_earlier_store_writes_only_while_its_versions_are_stored_and_served() {
    let cases: [(&str, Edit, bool); 6] = [
        ("another schema", |stores| define(stores, &["v1", "v2"], "v1"), true),
        ("a further version", |stores| define(stores, &["v1", "v2", "v3"], "v1"), true),
        ("another storage version", |stores| define(stores, &["v1", "v2"], "v2"), false),
        ("a version less", |stores| define(stores, &["v1"], "v1"), false),
        (
            "another schema, then another storage version",
            |stores| ["v1", "v2"].into_iter().for_each(|stored| define(stores, &["v1", "v2"], stored)),
            false,
        ),
        (
            "deleted and created again",
            |stores| {
                stores.forget(&FOOS);
                define(stores, &["v1", "v2"], "v1");
            },
            false,
        ),
    ];
    for (name, edit, is_written) in cases {
        let stores = stores();
        let (earlier, place) = stores.find(&FOOS, "", "a").unwrap();
        edit(&stores);
        let outcome = put(&earlier, &place).await;
        assert!(matches!((&outcome, is_written), (Ok(()), true) | (Err(Error::NotReady { .. }), false)), "{name}");
        let (current, _) = stores.find(&FOOS, "", "a").unwrap();
        assert_eq!(current.count().await.unwrap(), usize::from(is_written), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_without_a_cache_ends_with_its_store_and_shows_no_later_event() {
    let edits: [Edit; 2] = [|stores| define(stores, &["v1", "v2"], "v1"), |stores| stores.forget(&FOOS)];
    for edit in edits {
        let stores = stores();
        stores.bypass_cache(Uncached::All);
        let (earlier, place) = stores.find(&FOOS, "", "a").unwrap();
        let options = || WatchOptions::new(earlier.scope(&place).unwrap(), WatchFrom::MostRecent);
        let mut watch = earlier.watch(&place, options()).await.unwrap();
        edit(&stores);
        if let Ok((current, _)) = stores.find(&FOOS, "", "a") {
            put(&current, &place).await.unwrap();
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        assert!(matches!(timeout(Duration::from_secs(1), watch.next()).await, Ok(Err(Error::Ended))));
        assert!(earlier.watch(&place, options()).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_delivers_its_initial_state_before_a_change_ends_it() {
    for is_cached in [true, false] {
        let stores = stores();
        if !is_cached {
            stores.bypass_cache(Uncached::All);
        }
        let (earlier, place) = stores.find(&FOOS, "", "a").unwrap();
        put(&earlier, &place).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        let options = WatchOptions::new(earlier.scope(&place).unwrap(), WatchFrom::MostRecent);
        let mut watch = earlier.watch(&place, options).await.unwrap();
        define(&stores, &["v1", "v2"], "v1");
        assert!(matches!(watch.next().await, Ok(Event::Added(_))), "cached: {is_cached}");
        assert!(matches!(watch.next().await, Err(Error::Ended)), "cached: {is_cached}");
    }
}
