//! Objects whose keys a service turns, over its real protocol: two apiservers, another key, and a service that is away.

use fairlead_api::gvk::GroupResource;
use fairlead_client::fake::kms::Plugin as Fake;
use tempfile::TempDir;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::super::encryption_test::{Sealed, file};
use super::super::{AtHand, Encryption};
use super::*;
use crate::cacher::{self, Cacher};
use crate::storage::backend::Range;
use crate::storage::conformance::thing;
use crate::storage::memory::Memory;
use crate::storage::update::{Intent, Preconditions, create, guaranteed_update};
use crate::storage::{At, Backend as _, Collection, Direct, Error, Key as Place, Scope, Storage as _};

/// A service, and a store with one object.
struct World {
    fake: Fake,
    memory: Memory,
    key: Place,
    folder: TempDir,
    _end: DropGuard,
}

/// One of the apiservers.
struct Apiserver {
    encryption: Arc<Encryption>,
    storage: Direct,
}

impl World {
    async fn new() -> World {
        let (fake, folder, end) = (Fake::new("one"), tempfile::tempdir().unwrap(), CancellationToken::new());
        fairlead_task::spawn(fake.serve(&folder.path().join("kms.sock"), end.clone()).unwrap());
        let key = Collection::new("/registry", "things").object(Some("ns"), "a").unwrap();
        World { fake, memory: Memory::default(), key, folder, _end: end.drop_guard() }
    }

    fn apiserver(&self) -> Apiserver {
        self.apiserver_at("kms.sock")
    }

    fn configuration(&self, socket: &str) -> String {
        let endpoint = format!("unix://{}/{socket}", self.folder.path().display());
        file("things", &format!("{{kms: {{apiVersion: v2, name: k, endpoint: '{endpoint}', timeout: 10s}}}}"))
    }

    fn apiserver_at(&self, socket: &str) -> Apiserver {
        let encryption = Encryption::read(self.configuration(socket).as_bytes(), &metrics::Keys::default());
        let encryption = Arc::new(encryption.unwrap());
        let seal = encryption.of(&GroupResource::of("", "things"));
        let backend = AtHand::new(Arc::new(self.memory.clone()), Arc::clone(&seal));
        let storage = Direct::new(Arc::new(backend), Arc::new(Sealed(seal)));
        Apiserver { encryption, storage }
    }

    async fn raw(&self) -> Bytes {
        let scope = Scope::Object(self.key.clone());
        let range = Range { scope: &scope, start: None, limit: None, revision: None };
        self.memory.range(range).await.unwrap().records[0].value.clone()
    }
}

impl Apiserver {
    fn service(&self) -> Arc<Service> {
        Arc::clone(&self.encryption.rules().services[0])
    }

    async fn read(&self, key: &Place) -> Result<(), String> {
        self.storage.get(key, At::MostRecent).await.map(drop).map_err(|error| error.to_string())
    }

    /// An update that changes nothing; whether it wrote.
    async fn touch(&self, key: &Place) -> bool {
        let keep = |_: Option<&Arc<crate::storage::Object>>| {
            Ok::<_, Error>(Intent::Put { value: thing("ns", "a", "", 1), ttl: None })
        };
        guaranteed_update(&self.storage, key, &Preconditions::default(), keep).await.unwrap().is_written
    }
}

#[tokio::test]
async fn what_one_apiserver_seals_another_opens_and_the_service_is_asked_once() {
    let world = World::new().await;
    let (one, other) = (world.apiserver(), world.apiserver());
    one.service().look().await.unwrap();
    create(&one.storage, &world.key, thing("ns", "a", "", 1), None).await.unwrap();
    let raw = world.raw().await;
    assert!(raw.starts_with(b"k8s:enc:kms:v2:k:") && !raw.windows(4).any(|part| part == b"name"), "{raw:?}");
    assert_eq!((one.read(&world.key).await, world.fake.decrypted()), (Ok(()), 0));
    for _ in 0..2 {
        assert_eq!((other.read(&world.key).await, world.fake.decrypted()), (Ok(()), 1));
    }
}

#[tokio::test]
async fn objects_are_written_anew_when_the_service_has_another_key() {
    let world = World::new().await;
    let apiserver = world.apiserver();
    let service = apiserver.service();
    service.look().await.unwrap();
    create(&apiserver.storage, &world.key, thing("ns", "a", "", 1), None).await.unwrap();
    service.look().await.unwrap();
    assert!(!apiserver.touch(&world.key).await, "the key is the same");
    world.fake.rotate("two");
    service.look().await.unwrap();
    assert_eq!(apiserver.read(&world.key).await, Ok(()));
    assert!(apiserver.touch(&world.key).await && !apiserver.touch(&world.key).await);
    assert_eq!(service.read(&world.raw().await).unwrap().unwrap().key_id, "two");
}

#[tokio::test]
async fn a_service_that_is_away_stops_writers_after_a_while_and_no_reader_who_knows_the_key() {
    let world = World::new().await;
    let apiserver = world.apiserver();
    let service = apiserver.service();
    service.look().await.unwrap();
    create(&apiserver.storage, &world.key, thing("ns", "a", "", 1), None).await.unwrap();
    world.fake.set_health("no disk");
    let said = service.look().await.unwrap_err();
    assert_eq!(said, "kmsv2 Provider k is not healthy, error: got unexpected healthz status: no disk");
    world.fake.set_broken(true);
    assert!(service.look().await.unwrap_err().contains("code = Internal desc = it is broken"));
    let place = world.key.as_str().as_bytes();
    assert!(service.close(place, b"{}").is_ok());
    tokio::time::pause();
    tokio::time::advance(WRITES_MAX).await;
    assert!(service.close(place, b"{}").is_err());
    assert!(service.open(place, &world.raw().await).unwrap().is_ok());
}

#[tokio::test]
async fn what_could_not_be_opened_is_tried_again_when_the_service_is_back() {
    let world = World::new().await;
    let (one, other) = (world.apiserver(), world.apiserver());
    one.service().look().await.unwrap();
    create(&one.storage, &world.key, thing("ns", "a", "", 1), None).await.unwrap();
    world.fake.set_broken(true);
    let said = other.read(&world.key).await.unwrap_err();
    assert!(said.contains("failed to decrypt DEK, error: rpc error: code = Internal desc = it is broken"), "{said}");
    let changes = other.encryption.around.changes.subscribe();
    other.service().try_again().await;
    assert!(!changes.has_changed().unwrap(), "nobody lists again for nothing");
    world.fake.set_broken(false);
    other.service().try_again().await;
    assert!(changes.has_changed().unwrap(), "caches hear of it");
    assert_eq!(other.read(&world.key).await, Ok(()));
}

#[tokio::test]
async fn whoever_writes_first_waits_until_there_is_a_key() {
    let world = World::new().await;
    let apiserver = world.apiserver();
    assert!(apiserver.encryption.health().unwrap_err().contains("no status check"));
    let (encryption, end) = (Arc::clone(&apiserver.encryption), CancellationToken::new());
    let following = fairlead_task::spawn({
        let end = end.clone();
        async move { encryption.follow(end).await }
    });
    create(&apiserver.storage, &world.key, thing("ns", "a", "", 1), None).await.unwrap();
    end.cancel();
    following.await.unwrap();
}

#[tokio::test]
async fn a_failed_decrypt_does_not_replace_the_seed_that_a_concurrent_one_has_got() {
    let world = World::new().await;
    let (one, other) = (world.apiserver(), world.apiserver());
    one.service().look().await.unwrap();
    create(&one.storage, &world.key, thing("ns", "a", "", 1), None).await.unwrap();
    let (name, head) = other.service().lacks(&world.raw().await).unwrap();
    assert!(other.service().look_up(name, head.clone()).await);
    world.fake.set_broken(true);
    assert!(!other.service().look_up(name, head).await);
    assert_eq!(other.read(&world.key).await, Ok(()));
}

#[tokio::test]
async fn a_cache_opens_an_event_whose_decrypt_was_in_flight_during_a_reload() {
    let world = World::new().await;
    let silent = tokio::net::UnixListener::bind(world.folder.path().join("silent.sock")).unwrap();
    let (writer, reader) = (world.apiserver(), world.apiserver_at("silent.sock"));
    let things = Collection::new("/registry", "things");
    let (cacher, feed) = Cacher::over(reader.storage.clone(), things, cacher::Config::default());
    fairlead_task::spawn(feed.run(CancellationToken::new()));
    while !cacher.is_ready() {
        tokio::task::yield_now().await;
    }
    writer.service().look().await.unwrap();
    let created = create(&writer.storage, &world.key, thing("ns", "a", "", 1), None).await.unwrap();
    let decrypting = silent.accept().await.unwrap();
    reader.encryption.replace(world.configuration("kms.sock").as_bytes()).unwrap();
    drop((decrypting, silent));
    while cacher.stats().revision < created.revision {
        tokio::task::yield_now().await;
    }
    assert!(cacher.get(&world.key, At::Any).await.unwrap().object.is_some());
}
