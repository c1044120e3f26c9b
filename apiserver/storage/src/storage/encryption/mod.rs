//! Encryption at rest: objects are sealed before they lie in the store, as a real kube-apiserver does it and with the same file.
//!
//! ```text
//! k8s:enc:aesgcm:v1:key1:…          provider, name of the key, and what the cipher has made of the object
//! k8s:enc:kms:v2:name:…             key management service, and what it has to be told to open the object (see `kms`)
//! ```
//!
//! The first key of a resource's first provider seals, all of them open; what another key has sealed is written anew at the
//! object's next update, even one that changes nothing. The file may be read again while the apiserver runs.
//! Promises: what cannot be opened is an error of that one object. Without plain text (`identity`) among the providers, plain
//! text in the store is refused, since whoever can write there could have put it.
//! Does not: seal keys, which stay readable; rewrite anything by itself.
//! Source: apiserver `pkg/storage/value/transformer.go`, `pkg/server/options/encryptionconfig/config.go`.

mod at_hand;
mod cipher;
mod configuration;
mod kms;

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use fairlead_api::field;
use fairlead_api::gvk::GroupResource;
use fairlead_sync::RwLock;
use futures::StreamExt as _;
use futures::future::{join_all, ready};
use futures::stream;
use sha2::{Digest, Sha256};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::cipher::{Cipher, Method};
use self::configuration::{Configuration, Key as Entry, Kms, Provider, parsed};
use self::kms::{Around, Service};
use super::object::{Seal, SealId};
use super::{BoxError, Key};
use crate::file::BadFile;
use crate::metrics;

pub use self::at_hand::AtHand;

/// Seeds that a key management service turns back at a time, for one resource.
const QUESTIONS_MAX: usize = 8;
/// What all sealed bytes begin with.
pub(super) const PREFIX: &[u8] = b"k8s:enc:";

/// A key of the file.
#[derive(Debug)]
struct NamedKey {
    /// The name with its colon, as it stands before what the key has sealed.
    label: Vec<u8>,
    cipher: Cipher,
    id: SealId,
}

impl NamedKey {
    fn new(method: Method, entry: &Entry) -> Option<NamedKey> {
        let secret = entry.secret();
        let digest =
            Sha256::new().chain_update(method.prefix()).chain_update(&entry.name).chain_update(&secret).finalize();
        let id = digest.first_chunk().map(|bytes| SealId::of(u64::from_le_bytes(*bytes)))?;
        Some(NamedKey { label: format!("{}:", entry.name).into_bytes(), cipher: Cipher::new(method, &secret)?, id })
    }
}

/// A way to read, and if it is the first, to write.
#[derive(Debug)]
enum Way {
    Plain,
    Keyed(Method, Vec<NamedKey>),
    Service(Arc<Service>),
}

/// All ways for some resources.
#[derive(Debug)]
struct Ways(Vec<Way>);

/// What seals.
enum Writer<'w> {
    Plain,
    Key(Method, &'w NamedKey),
    Service(&'w Service),
}

impl Ways {
    fn new(providers: &[&Provider], services: &[Arc<Service>]) -> Ways {
        let way = |provider: &&Provider| match (provider.keys(), &provider.kms) {
            (Some((method, keys)), _) => {
                Some(Way::Keyed(method, keys.iter().filter_map(|key| NamedKey::new(method, key)).collect()))
            }
            (None, None) => Some(Way::Plain),
            (None, Some(kms)) => services.iter().find(|each| each.settings() == kms).cloned().map(Way::Service),
        };
        Ways(providers.iter().filter_map(way).collect())
    }

    fn writer(&self) -> Writer<'_> {
        match self.0.first() {
            Some(Way::Keyed(method, keys)) => keys.first().map_or(Writer::Plain, |key| Writer::Key(*method, key)),
            Some(Way::Service(service)) => Writer::Service(service),
            Some(Way::Plain) | None => Writer::Plain,
        }
    }

    fn services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.0.iter().filter_map(|way| match way {
            Way::Service(service) => Some(service),
            _ => None,
        })
    }

    fn open(&self, place: &[u8], stored: &Bytes) -> Result<(Bytes, SealId), String> {
        let mut errors = Vec::new();
        for way in &self.0 {
            match way {
                Way::Plain if stored.starts_with(PREFIX) => {}
                Way::Plain => return Ok((stored.clone(), SealId::PLAIN)),
                Way::Service(service) => match service.open(place, stored) {
                    Some(Ok(opened)) => return Ok(opened),
                    opened => errors.extend(opened.and_then(Result::err)),
                },
                Way::Keyed(method, keys) => {
                    let Some(rest) = stored.strip_prefix(method.prefix()) else { continue };
                    let mut is_known = false;
                    for (key, sealed) in keys.iter().filter_map(|key| Some((key, rest.strip_prefix(&*key.label)?))) {
                        is_known = true;
                        // Keys of one name may follow each other, so that a failure says nothing about the next.
                        match key.cipher.open(place, sealed) {
                            Ok(plain) => return Ok((plain.into(), key.id)),
                            Err(error) => errors.push(error.to_string()),
                        }
                    }
                    if !is_known {
                        let name = if *method == Method::Secretbox { "Secretbox" } else { "AES" };
                        errors.push(format!("no matching key was found for the provided {name} transformer"));
                    }
                }
            }
        }
        Err(if errors.is_empty() { "no matching prefix found".to_owned() } else { field::join(errors) })
    }
}

/// What a file says. It names few resources: looking at all costs less than making a key.
#[derive(Debug, Default)]
struct Rules {
    ways: Vec<((String, String), Ways)>,
    services: Vec<Arc<Service>>,
}

/// The services of a file; those that were there before are kept, so that nobody has to wait for them.
fn services(file: &Configuration, before: &Rules, around: &Arc<Around>) -> Vec<Arc<Service>> {
    let all = file.resources.iter().flat_map(|each| &each.providers).filter_map(|provider| provider.kms.as_ref());
    let service = |settings: &Kms| match before.services.iter().find(|each| each.settings() == settings) {
        Some(same) => Arc::clone(same),
        None => Arc::new(Service::new(settings.clone(), Arc::clone(around)).expect("its endpoint was looked at")),
    };
    all.map(service).collect()
}

impl Rules {
    fn read(text: &[u8], before: &Rules, around: &Arc<Around>) -> Result<Rules, BadFile> {
        let mut rules: HashMap<_, Vec<&Provider>> = HashMap::new();
        let configuration = Configuration::read(text)?;
        let services = services(&configuration, before, around);
        for each in &configuration.resources {
            for resource in &each.resources {
                let (group, name) = parsed(resource);
                // Named again, its providers come behind the earlier ones.
                rules.entry((group.to_owned(), name.to_owned())).or_default().extend(&each.providers);
            }
        }
        let ways = rules.into_iter().map(|(resource, ways)| (resource, Ways::new(&ways, &services))).collect();
        Ok(Rules { ways, services })
    }

    fn writer(&self, resource: &GroupResource) -> Writer<'_> {
        self.of(resource).map_or(Writer::Plain, Ways::writer)
    }

    /// How a resource is sealed: by its name, its group, or as all are.
    fn of(&self, resource: &GroupResource) -> Option<&Ways> {
        let find = |group: &str, name: &str| {
            let found = self.ways.iter().find(|(of, _)| of.0 == group && of.1 == name);
            found.map(|(_, ways)| ways)
        };
        find(&resource.group, &resource.resource).or_else(|| find(&resource.group, "*")).or_else(|| find("*", "*"))
    }
}

/// The encryption that is in force.
#[derive(Debug)]
pub struct Encryption {
    rules: RwLock<Arc<Rules>>,
    around: Arc<Around>,
    /// Told when there is another file.
    files: watch::Sender<()>,
}

impl Encryption {
    /// As a file says, in YAML or JSON.
    ///
    /// # Errors
    /// What is wrong with it.
    ///
    /// # Panics
    /// Outside a Tokio runtime, if the file names a key management service.
    pub fn read(text: &[u8], metrics: &metrics::Keys) -> Result<Encryption, BadFile> {
        let around = Arc::new(Around { metrics: metrics.clone(), ..Around::default() });
        let rules = Rules::read(text, &Rules::default(), &around)?;
        Ok(Encryption { rules: RwLock::new(Arc::new(rules)), around, files: watch::Sender::default() })
    }

    /// Keeps up with all key management services, until `end`.
    #[fairlead_task::compiled_once]
    pub async fn follow(&self, end: CancellationToken) {
        let mut files = self.files.subscribe();
        loop {
            files.mark_unchanged();
            let rules = self.rules();
            let services = join_all(rules.services.iter().map(|service| service.follow()));
            tokio::select! {
                biased;
                () = end.cancelled() => return,
                _ = files.changed() => {}
                // None of them ever ends.
                _ = services, if !rules.services.is_empty() => {}
            }
        }
    }

    /// Whether there are key management services.
    pub fn has_services(&self) -> bool {
        !self.rules().services.is_empty()
    }

    /// Whether all key management services are well.
    ///
    /// # Errors
    /// What is wrong with them.
    pub fn health(&self) -> Result<(), String> {
        let wrong: Vec<String> = self.rules().services.iter().filter_map(|service| service.health().err()).collect();
        if wrong.is_empty() { Ok(()) } else { Err(field::join(wrong)) }
    }

    /// From now on as another file says.
    ///
    /// # Errors
    /// What is wrong with it; all stays as it was.
    pub fn replace(&self, text: &[u8]) -> Result<(), BadFile> {
        let rules = Arc::new(Rules::read(text, &self.rules(), &self.around)?);
        *self.rules.write() = rules;
        self.files.send_replace(());
        self.around.changes.send_replace(());
        Ok(())
    }

    /// What seals the objects of a resource, now and after each change.
    pub fn of(self: &Arc<Encryption>, resource: &GroupResource) -> Arc<dyn Seal> {
        Arc::new(OfResource { encryption: Arc::clone(self), resource: resource.clone() })
    }

    fn rules(&self) -> Arc<Rules> {
        Arc::clone(&self.rules.read())
    }
}

#[derive(Debug)]
struct OfResource {
    encryption: Arc<Encryption>,
    resource: GroupResource,
}

#[async_trait]
impl Seal for OfResource {
    fn open(&self, key: &Key, stored: &Bytes) -> Result<(Bytes, SealId), BoxError> {
        match self.encryption.rules().of(&self.resource) {
            None => super::object::plain(stored),
            Some(ways) => Ok(ways.open(key.as_str().as_bytes(), stored)?),
        }
    }

    fn close(&self, key: &Key, plain: Bytes) -> Result<Bytes, BoxError> {
        let (rules, place) = (self.encryption.rules(), key.as_str().as_bytes());
        match rules.writer(&self.resource) {
            Writer::Plain => Ok(plain),
            Writer::Key(method, by) => {
                let mut sealed = [method.prefix(), by.label.as_slice()].concat();
                by.cipher.seal(place, &plain, &rand::random(), &mut sealed);
                Ok(sealed.into())
            }
            Writer::Service(service) => Ok(service.close(place, &plain)?),
        }
    }

    async fn ready(&self) {
        let rules = self.encryption.rules();
        if let Writer::Service(service) = rules.writer(&self.resource) {
            service.ready().await;
        }
    }

    fn is_locked(&self, stored: &Bytes) -> bool {
        let rules = self.encryption.rules();
        let mut services = rules.of(&self.resource).into_iter().flat_map(Ways::services);
        services.any(|service| service.lacks(stored).is_some())
    }

    async fn unlock(&self, stored: &[Bytes]) {
        let rules = self.encryption.rules();
        for service in rules.of(&self.resource).into_iter().flat_map(Ways::services) {
            // Many objects share a seed.
            let locked: HashMap<_, _> = stored.iter().filter_map(|value| service.lacks(value)).collect();
            let questions = stream::iter(locked).map(|(name, head)| service.look_up(name, head));
            questions.buffer_unordered(QUESTIONS_MAX).for_each(|_| ready(())).await;
        }
    }

    async fn check_providers(&self) -> Result<(), BoxError> {
        let rules = self.encryption.rules();
        let services: Vec<_> = rules.of(&self.resource).into_iter().flat_map(Ways::services).collect();
        for service in services {
            service.check().await?;
        }
        Ok(())
    }

    fn current(&self) -> SealId {
        match self.encryption.rules().writer(&self.resource) {
            Writer::Plain => SealId::PLAIN,
            Writer::Key(_, key) => key.id,
            Writer::Service(service) => service.current().unwrap_or_default(),
        }
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.encryption.around.changes.subscribe()
    }
}

#[cfg(test)]
mod encryption_test;
