//! Sealed objects: the whole suite of storage, keys that change, and what does not open.

use async_trait::async_trait;

use tokio_util::sync::CancellationToken;

use super::*;
use crate::cacher::{self, Cacher};
use crate::storage::backend::Range;
use crate::storage::conformance::{Fixture, ThingCodec, assert_conforms, thing};
use crate::storage::memory::Memory;
use crate::storage::update::{Intent, Preconditions, create, guaranteed_update};
use crate::storage::{
    At, Attributes, Backend, Codec, Collection, Direct, Error, ListOptions, Revision, Scope, Storage, Swapped, Write,
};

const ONE: &str = "{name: one, secret: MDEyMzQ1Njc4OWFiY2RlZg==}";
const TWO: &str = "{name: two, secret: ZmVkY2JhOTg3NjU0MzIxMA==}";

/// Objects of the suite, sealed.
#[derive(Debug)]
pub(super) struct Sealed(pub(super) Arc<dyn Seal>);

impl Codec for Sealed {
    fn attributes(&self, stored: &[u8]) -> Result<Attributes, BoxError> {
        ThingCodec.attributes(stored)
    }

    fn splice(&self, object: &Bytes, revision: Revision) -> Result<Bytes, BoxError> {
        ThingCodec.splice(object, revision)
    }

    fn seal(&self) -> Option<&dyn Seal> {
        Some(&*self.0)
    }
}

pub(super) fn file(resources: &str, providers: &str) -> String {
    format!(
        "{{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, \
         resources: [{{resources: [{resources}], providers: [{providers}]}}]}}"
    )
}

struct World {
    encryption: Arc<Encryption>,
    memory: Memory,
    storage: Arc<dyn Storage>,
    key: Key,
}

impl World {
    fn new(providers: &str) -> World {
        let encryption =
            Arc::new(Encryption::read(file("things", providers).as_bytes(), &metrics::Keys::default()).unwrap());
        let (memory, seal) = (Memory::default(), encryption.of(&GroupResource::of("", "things")));
        let storage = Arc::new(Direct::new(Arc::new(memory.clone()), Arc::new(Sealed(seal))));
        let key = Collection::new("/registry", "things").object(Some("ns"), "a").unwrap();
        World { encryption, memory, storage, key }
    }

    /// What the store has.
    async fn raw(&self) -> Bytes {
        let scope = Scope::Object(self.key.clone());
        let ranged =
            self.memory.range(Range { scope: &scope, start: None, limit: None, revision: None }).await.unwrap();
        ranged.records[0].value.clone()
    }

    async fn put_raw(&self, value: Bytes) {
        let current = self.memory.swap(&self.key, Some(Revision::new(u64::MAX)), Write::Delete).await.unwrap();
        let Swapped::Lost(current) = current else { panic!("no such revision") };
        let expected = current.map(|record| record.revision);
        self.memory.swap(&self.key, expected, Write::Put { value, ttl: None }).await.unwrap();
    }

    /// An update that changes nothing; whether it wrote.
    async fn touch(&self) -> bool {
        let keep = |_: Option<&Arc<crate::storage::Object>>| {
            Ok::<_, Error>(Intent::Put { value: thing("ns", "a", "", 1), ttl: None })
        };
        guaranteed_update(&*self.storage, &self.key, &Preconditions::default(), keep).await.unwrap().is_written
    }

    async fn read(&self) -> Result<(), String> {
        self.storage.get(&self.key, At::MostRecent).await.map(drop).map_err(|error| error.to_string())
    }
}

#[async_trait]
impl Fixture for World {
    async fn open(&self, _: &Collection) -> Arc<dyn Storage> {
        Arc::clone(&self.storage)
    }
}

#[tokio::test(start_paused = true)]
async fn sealed_storage_conforms() {
    for providers in [format!("aesgcm: {{keys: [{ONE}]}}"), format!("aescbc: {{keys: [{ONE}]}}")] {
        assert_conforms(&World::new(&format!("{{{providers}}}"))).await;
    }
}

#[tokio::test]
async fn what_an_older_key_has_sealed_is_written_anew_by_the_next_update() {
    let world = World::new("{identity: {}}");
    create(&*world.storage, &world.key, thing("ns", "a", "", 1), None).await.unwrap();
    assert!(world.raw().await.starts_with(b"{") && !world.touch().await);
    for (providers, expected) in [
        (format!("{{aesgcm: {{keys: [{ONE}]}}}}, {{identity: {{}}}}"), "k8s:enc:aesgcm:v1:one:"),
        (format!("{{aesgcm: {{keys: [{TWO}, {ONE}]}}}}"), "k8s:enc:aesgcm:v1:two:"),
        (format!("{{aescbc: {{keys: [{TWO}]}}}}, {{aesgcm: {{keys: [{TWO}]}}}}"), "k8s:enc:aescbc:v1:two:"),
        (format!("{{identity: {{}}}}, {{aescbc: {{keys: [{TWO}]}}}}"), "{"),
    ] {
        let before = world.raw().await;
        world.encryption.replace(file("things", &providers).as_bytes()).unwrap();
        assert_eq!((world.read().await, world.raw().await), (Ok(()), before), "reading writes nothing");
        assert!(world.touch().await, "{providers}");
        assert!(world.raw().await.starts_with(expected.as_bytes()), "{providers}");
        assert!(!world.touch().await, "and once is enough: {providers}");
    }
}

#[tokio::test]
async fn what_does_not_open_is_that_objects_error() {
    let world = World::new(&format!("{{aesgcm: {{keys: [{ONE}]}}}}"));
    create(&*world.storage, &world.key, thing("ns", "a", "", 1), None).await.unwrap();
    let (good, mut forged) = (world.raw().await, world.raw().await.to_vec());
    let last = forged.len() - 1;
    forged[last] ^= 1;
    for (raw, expected) in [
        (forged.into(), "message authentication failed"),
        (Bytes::from_static(b"k8s:enc:aesgcm:v1:other:0123456789012345678901234567890"), "no matching key was found"),
        (Bytes::from_static(b"k8s:enc:kms:v2:a:b"), "no matching prefix found"),
        (thing("ns", "a", "", 1), "no matching prefix found"),
        (Bytes::from_static(b"k8s:enc:aesgcm:v1:one:"), "shorter than the required size"),
    ] {
        world.put_raw(raw).await;
        let said = world.read().await.unwrap_err();
        assert!(said.contains(expected), "{said}");
    }
    // Where it lies in the store is part of it.
    let other = Collection::new("/registry", "things").object(Some("ns"), "b").unwrap();
    world.memory.swap(&other, None, Write::Put { value: good, ttl: None }).await.unwrap();
    let list = ListOptions::new(Scope::Object(other), At::MostRecent);
    assert!(matches!(world.storage.list(&list).await, Err(Error::Undecodable(_))));
    // Nor does plain storage take sealed bytes for an object.
    let plain = Direct::new(Arc::new(world.memory.clone()), Arc::new(ThingCodec));
    let said = plain.get(&world.key, At::MostRecent).await.unwrap_err().to_string();
    assert!(said.contains("identity transformer tried to read encrypted data"), "{said}");
}

#[test]
fn resources_are_found_by_name_then_group_then_all() {
    let one = |resources: &str, name: &str| {
        let key = format!("{{name: {name}, secret: MDEyMzQ1Njc4OWFiY2RlZg==}}");
        format!("{{resources: [{resources}], providers: [{{aescbc: {{keys: [{key}]}}}}]}}")
    };
    let all =
        [one("secrets", "a"), one("deployments.apps", "b"), one("'*.apps'", "c"), one("'*.'", "d"), one("'*.*'", "e")];
    let text = format!(
        "{{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, resources: [{}]}}",
        all.join(", ")
    );
    let encryption = Arc::new(Encryption::read(text.as_bytes(), &metrics::Keys::default()).unwrap());
    for (group, name, expected) in [
        ("", "secrets", "a"),
        ("", "configmaps", "d"),
        ("apps", "deployments", "b"),
        ("apps", "daemonsets", "c"),
        ("example.com", "foos", "e"),
    ] {
        let seal = encryption.of(&GroupResource::of(group, name));
        let sealed = seal.close(&Key::new("/k"), Bytes::from_static(b"{}")).unwrap();
        let expected = format!("k8s:enc:aescbc:v1:{expected}:");
        assert!(sealed.starts_with(expected.as_bytes()), "{group} {name}");
    }
}

#[test]
fn bad_files_are_refused_with_upstreams_words() {
    let long = "{name: a, secret: MDEyMzQ1Njc4OWFiY2RlZjAx}";
    for (resources, providers, expected) in [
        (
            "secrets",
            "{}",
            "resources[0].providers[0]: Invalid value: \"<omitted>\": provider does not contain any of the expected",
        ),
        ("secrets", "{identity: {}, aescbc: {keys: []}}", "more than one provider specified in a single element"),
        (
            "secrets",
            "{aescbc: {keys: []}}",
            "resources[0].providers[0].aescbc.keys: Required value: at least one keys is required",
        ),
        (
            "secrets",
            "{aesgcm: {keys: [{name: a}]}}",
            "keys[0].secret: Required value: secret is a mandatory field for a key",
        ),
        (
            "secrets",
            "{aesgcm: {keys: [{name: a, secret: '?'}]}}",
            "Invalid value: \"REDACTED\": secrets must be base64 encoded",
        ),
        (
            "secrets",
            &format!("{{secretbox: {{keys: [{long}]}}}}"),
            "secret is not of the expected length, got 18, expected one of [32]",
        ),
        (
            "secrets",
            "{kms: {name: a, endpoint: 'unix:///x'}}",
            "providers[0].kms.apiVersion: Forbidden: KMSv1 is deprecated",
        ),
        (
            "secrets",
            "{kms: {apiVersion: v2, name: 'a:b', endpoint: 'unix:///x'}}",
            "kms.name: Invalid value: \"a:b\": invalid KMS provider name a:b, must not contain ':'",
        ),
        (
            "secrets",
            "{kms: {apiVersion: v2, name: a, endpoint: 'tcp://x'}}",
            "unsupported scheme \"tcp\" for KMS provider, only unix is supported",
        ),
        (
            "secrets",
            "{kms: {apiVersion: v2, name: a, endpoint: 'unix:///x', timeout: 0s}}",
            "kms.timeout: Invalid value: \"0s\": timeout should be a positive value",
        ),
        (
            "secrets",
            "{kms: {apiVersion: v2, name: a, endpoint: 'unix:///x', cachesize: 9}}",
            "cachesize is not supported in v2",
        ),
        (
            "secrets",
            "{kms: {apiVersion: v2, name: a, endpoint: 'unix:///x'}}, {kms: {apiVersion: v2, name: a, endpoint: 'unix:///y'}}",
            "duplicate KMS provider name a, names must be unique",
        ),
        (
            "",
            "{identity: {}}",
            "resources[0].resources: Required value: at least one resources[0].resources is required",
        ),
        ("secrets", "", "at least one resources[0].providers is required"),
        ("secrets, '*.'", "{identity: {}}", "using overlapping resources such as 'secrets' and '*.'"),
        ("secrets, secrets", "{identity: {}}", "the same resource cannot be specified multiple times"),
        (
            "Secrets",
            "{identity: {}}",
            "resources[0].resources[0]: Invalid value: \"Secrets\": resource name should not contain",
        ),
        ("'*'", "{identity: {}}", "use '*.' to encrypt all the resources from core API group"),
        ("events.events.k8s.io", "{identity: {}}", "Use 'events' instead in the config file"),
        ("'secrets.*'", "{identity: {}}", "encrypting the same resource across groups is not supported"),
        (
            "secrets",
            "{aescbc: {keys: [MDEyMzQ1Njc4OWFiY2RlZg==]}}",
            "invalid type: string <omitted>, expected struct Key",
        ),
        ("secrets", "{rot13: {}}", "strict decoding error: unknown field `rot13`"),
    ] {
        let said =
            Encryption::read(file(resources, providers).as_bytes(), &metrics::Keys::default()).unwrap_err().to_string();
        assert!(said.contains(expected), "{resources} {providers}: {said}");
        assert!(!said.contains("MDEy"), "a secret is never shown: {said}");
    }
    let masked = "{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, resources: [\
        {resources: ['*.apps'], providers: [{identity: {}}]}, {resources: [deployments.apps], providers: [{identity: {}}]}]}";
    let said = Encryption::read(masked.as_bytes(), &metrics::Keys::default()).unwrap_err().to_string();
    assert!(said.contains("resource \"deployments.apps\" is masked by earlier rule \"*.apps\""), "{said}");
}

#[tokio::test(start_paused = true)]
async fn a_cache_opens_what_it_could_not_once_the_key_is_there() {
    let keys = |keys: &str| file("things", &format!("{{aesgcm: {{keys: [{keys}]}}}}"));
    let world = World::new(&format!("{{aesgcm: {{keys: [{TWO}]}}}}"));
    create(&*world.storage, &world.key, thing("ns", "a", "", 1), None).await.unwrap();
    world.encryption.replace(keys(ONE).as_bytes()).unwrap();
    let (seal, things) =
        (world.encryption.of(&GroupResource::of("", "things")), Collection::new("/registry", "things"));
    let backend = Arc::new(world.memory.clone());
    let (cache, feed) = Cacher::new(backend, Arc::new(Sealed(seal)), things.clone(), cacher::Config::default());
    let feed = fairlead_task::spawn(feed.run(CancellationToken::new()));
    let list = ListOptions::new(things.everything(), At::Any);
    assert!(matches!(cache.list(&list).await, Err(Error::Undecodable(_))));
    world.encryption.replace(keys(&format!("{ONE}, {TWO}")).as_bytes()).unwrap();
    // The clock is paused: this ends when the cache has nothing left to do.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert!(cache.list(&list).await.is_ok());
    feed.abort();
}
