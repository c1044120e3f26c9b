//! Providers of which the key never comes here: a key management service turns our keys, and turns them back.
//!
//! ```text
//! follow: status, each minute ─▶ another key? ─▶ a new seed, turned ─▶ Writing: every write until the next one, no call in between
//! open: what turned our seed back before? ─ no ─▶ look_up: one call for all objects that share it
//! ```
//! Promises: a service that is away stops no reader whose keys are known, and no writer for three minutes; after that nothing is
//! written, since its key may have been replaced for a reason.
//! Source: apiserver `pkg/server/options/encryptionconfig/config.go`, `pkg/storage/value/encrypt/envelope/kmsv2`.

mod envelope;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fairlead_client::kms::{BadEndpoint, DecryptRequest, EncryptRequest, Error, Plugin, StatusResponse};
use fairlead_proto::kms::{DekSourceType, EncryptedObject};
use fairlead_sync::Mutex;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use self::envelope::Source;
use super::super::object::SealId;
use super::configuration::Kms;
use crate::expiring::{Expiring, Key};
use crate::metrics;
use crate::world::{Real, uid};

const PREFIX: &str = "k8s:enc:kms:v2:";
/// How often a service is asked how it is.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// The same while it is not well.
const LOOK_AGAIN: Duration = Duration::from_secs(10);
/// How long is written with a seed after the service was last well.
const WRITES_MAX: Duration = Duration::from_secs(3 * 60);
/// How long it is remembered what turned a seed back, and how many of them.
const OPENED_FOR: Duration = Duration::from_secs(24 * 60 * 60);
const OPENED_MAX: usize = 8_192;
/// How long a service is spared a question that it could not answer.
const SPARED_FOR: Duration = Duration::from_secs(3);
/// Seeds that could not be turned back and are tried again when the service is well.
const LOCKED_MAX: usize = 100;

/// What is written with.
struct Writing {
    source: Arc<Source>,
    /// All that lies beside an object's data.
    head: EncryptedObject,
    id: SealId,
    until: Instant,
}

/// A provider.
pub(super) struct Service {
    settings: Kms,
    prefix: Vec<u8>,
    plugin: Plugin,
    writing: watch::Sender<Option<Arc<Writing>>>,
    opened: Expiring<Arc<Source>>,
    /// Recent errors of Decrypt. They are kept apart, so that a late one never replaces a seed that another call has got.
    failed: Expiring<String>,
    /// Seeds that could not be turned back.
    locked: Mutex<Vec<EncryptedObject>>,
    /// What is wrong with it; at first that nobody has asked.
    health: Mutex<Result<(), String>>,
    around: Arc<Around>,
}

/// What all services share.
#[derive(Debug, Default)]
pub(super) struct Around {
    /// Told when something may open that did not before.
    pub(super) changes: watch::Sender<()>,
    pub(super) metrics: metrics::Keys,
}

impl fmt::Debug for Service {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Service").field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// Objects are sealed alike if the service turned their seeds with the same key.
fn seal_id(prefix: &[u8], object: &EncryptedObject) -> SealId {
    let ty = object.encrypted_dek_source_type.to_le_bytes();
    let digest = Sha256::new().chain_update(prefix).chain_update(ty).chain_update(&object.key_id).finalize();
    SealId::of(u64::from_le_bytes(*digest.first_chunk().expect("a digest is longer")))
}

impl Service {
    /// As a file describes it. It is asked when somebody [follows](Service::follow) it.
    pub(super) fn new(settings: Kms, around: Arc<Around>) -> Result<Service, BadEndpoint> {
        Ok(Service {
            prefix: format!("{PREFIX}{}:", settings.name).into_bytes(),
            plugin: Plugin::at(&settings.endpoint, settings.timeout)?,
            settings,
            writing: watch::Sender::default(),
            opened: Expiring::new(OPENED_MAX),
            failed: Expiring::new(OPENED_MAX),
            locked: Mutex::default(),
            health: Mutex::new(Err("no status check has completed yet".to_owned())),
            around,
        })
    }

    pub(super) fn settings(&self) -> &Kms {
        &self.settings
    }

    /// Measures a call.
    async fn ask<T>(&self, method: &str, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let begun = Instant::now();
        let answer = call.await;
        let (method, code) =
            (format!("/v2.KeyManagementService/{method}"), answer.as_ref().err().map(|error| &*error.code));
        let labels = [self.settings.name.as_str(), &method, code.unwrap_or("OK")];
        self.around.metrics.seconds.with_label_values(&labels).observe(begun.elapsed().as_secs_f64());
        answer
    }

    /// What is wrong with it.
    pub(super) fn health(&self) -> Result<(), String> {
        self.health.lock().clone()
    }

    /// Asks for its status now. If it is healthy, the seeds that it failed to decrypt are asked for again when they are next needed.
    pub(super) async fn check(&self) -> Result<(), String> {
        let why = match self.ask("Status", self.plugin.status()).await {
            Ok(status) if status.healthz == "ok" => {
                self.failed.clear();
                return Ok(());
            }
            Ok(status) => status.healthz,
            Err(error) => error.to_string(),
        };
        Err(format!("KMS provider {} is unhealthy: {why}", self.settings.name))
    }

    /// Keeps up with it, for ever.
    pub(super) async fn follow(&self) {
        loop {
            let looked = self.look().await;
            let name = &self.settings.name;
            let was = std::mem::replace(&mut *self.health.lock(), looked.clone());
            match &looked {
                Ok(()) if was.is_err() => tracing::info!(name, "KMS provider is healthy"),
                Ok(()) => {}
                Err(error) => tracing::warn!(name, error, "KMS provider is unhealthy"),
            }
            if looked.is_ok() {
                self.try_again().await;
            }
            sleep(if looked.is_ok() { LOOK_EVERY } else { LOOK_AGAIN }).await;
        }
    }

    /// Asks how it is, and has a new seed turned if its key is another one.
    async fn look(&self) -> Result<(), String> {
        let not_well = |why: String| format!("kmsv2 Provider {} is not healthy, error: {why}", self.settings.name);
        // Before the question, so that the time is what is promised at most.
        let until = Instant::now() + WRITES_MAX;
        let StatusResponse { version, healthz, key_id } =
            self.ask("Status", self.plugin.status()).await.map_err(|error| {
                format!(
                    "failed to perform status section of the healthz check for KMS Provider {}, error: {error}",
                    self.settings.name
                )
            })?;
        let mut wrong = Vec::new();
        if healthz != "ok" {
            wrong.push(format!("got unexpected healthz status: {healthz}"));
        }
        if !matches!(version.as_str(), "v2" | "v2beta1") {
            wrong.push(format!("expected KMSv2 API version v2, got {version}"));
        }
        match envelope::check_key_id(&key_id) {
            Err(why) => {
                let error = if key_id.is_empty() { "empty" } else { "too_long" };
                self.around.metrics.invalid_ids.with_label_values(&[self.settings.name.as_str(), error]).inc();
                wrong.push(format!("got invalid KMSv2 KeyID: {why}"));
            }
            Ok(()) => wrong.extend(self.keep_writing(&key_id, until).await.err()),
        }
        if wrong.is_empty() { Ok(()) } else { Err(not_well(wrong.join(", "))) }
    }

    /// Writes on with the seed of now if it was turned with this key, else with a new one.
    async fn keep_writing(&self, key_id: &str, until: Instant) -> Result<(), String> {
        let now = self.writing.borrow().clone();
        let next = match now.filter(|writing| writing.head.key_id == key_id) {
            Some(same) => Writing { source: Arc::clone(&same.source), head: same.head.clone(), id: same.id, until },
            None => self.begin_writing(key_id, until).await?,
        };
        self.writing.send_replace(Some(Arc::new(next)));
        Ok(())
    }

    async fn begin_writing(&self, key_id: &str, until: Instant) -> Result<Writing, String> {
        let seed: [u8; 32] = rand::random();
        let request = EncryptRequest { plaintext: Bytes::copy_from_slice(&seed), uid: uid(&Real) };
        let turned = self
            .ask("Encrypt", self.plugin.encrypt(request))
            .await
            .map_err(|error| format!("failed to encrypt DEK, error: {error}"))?;
        let head = EncryptedObject {
            key_id: turned.key_id,
            encrypted_dek_source: turned.ciphertext,
            annotations: turned.annotations,
            encrypted_dek_source_type: DekSourceType::HkdfSha256XnonceAesGcmSeed.into(),
            ..EncryptedObject::default()
        };
        envelope::check(&head)?;
        if head.key_id != key_id {
            return Err("the key IDs of the KMS provider's Status and Encrypt responses differ".to_owned());
        }
        let source = Arc::new(Source::Seed(seed.to_vec()));
        self.opened.put(envelope::name(&head), Arc::clone(&source), OPENED_FOR);
        tracing::info!(name = self.settings.name, "the KMS provider's key ID changed; encrypting with a new seed");
        Ok(Writing { source, id: seal_id(&self.prefix, &head), head, until })
    }

    /// Returns when there is something to write with, or it has taken too long.
    pub(super) async fn ready(&self) {
        if self.writing.borrow().is_some() {
            return;
        }
        let mut writing = self.writing.subscribe();
        // What is wrong is told by whoever seals.
        let _ = timeout(self.settings.timeout, writing.wait_for(Option::is_some)).await;
    }

    /// The key that objects are sealed with now.
    pub(super) fn current(&self) -> Option<SealId> {
        self.writing.borrow().as_ref().map(|writing| writing.id)
    }

    /// An object as it is to lie in the store.
    ///
    /// # Errors
    /// That the service has not been well for too long.
    pub(super) fn close(&self, place: &[u8], plain: &[u8]) -> Result<Bytes, String> {
        let writing = self.writing.borrow().clone();
        let Some(writing) = writing.filter(|writing| Instant::now() < writing.until) else {
            return Err(self.health().err().unwrap_or_else(|| {
                "the encryption seed expired because the KMS provider has been unhealthy".to_owned()
            }));
        };
        let data = writing.source.seal(place, plain, rand::random(), &rand::random());
        let object = EncryptedObject { encrypted_data: data.into(), ..writing.head.clone() };
        let mut sealed = Vec::with_capacity(self.prefix.len() + object.encoded_len());
        sealed.extend_from_slice(&self.prefix);
        object.encode(&mut sealed).expect("a vector grows");
        Ok(sealed.into())
    }

    fn read(&self, stored: &Bytes) -> Option<Result<EncryptedObject, String>> {
        stored.starts_with(&self.prefix).then(|| envelope::read(stored.slice(self.prefix.len()..)))
    }

    /// An object that this provider has sealed; `None` for others.
    pub(super) fn open(&self, place: &[u8], stored: &Bytes) -> Option<Result<(Bytes, SealId), String>> {
        let object = match self.read(stored)? {
            Ok(object) => object,
            Err(why) => return Some(Err(why)),
        };
        let source = self.looked_up(&envelope::name(&object)).unwrap_or_else(|| {
            Err("the object's data encryption key has not been decrypted by the KMS provider".to_owned())
        });
        let opened = source.and_then(|source| {
            let plain = source.open(place, &object.encrypted_data).map_err(|error| error.to_string())?;
            Ok((Bytes::from(plain), seal_id(&self.prefix, &object)))
        });
        Some(opened)
    }

    /// What has to be turned back before an object can be opened; `None` if nothing has.
    pub(super) fn lacks(&self, stored: &Bytes) -> Option<(Key, EncryptedObject)> {
        let object = self.read(stored)?.ok()?;
        let name = envelope::name(&object);
        let head = EncryptedObject { encrypted_data: Bytes::new(), ..object };
        self.looked_up(&name).is_none().then_some((name, head))
    }

    /// A decrypted seed, or the recent error of Decrypt.
    fn looked_up(&self, name: &Key) -> Option<Result<Arc<Source>, String>> {
        self.opened.get(name).map(Ok).or_else(|| self.failed.get(name).map(Err))
    }

    /// Has a seed turned back; says whether that went well.
    pub(super) async fn look_up(&self, name: Key, head: EncryptedObject) -> bool {
        let request = DecryptRequest {
            ciphertext: head.encrypted_dek_source.clone(),
            uid: uid(&Real),
            key_id: head.key_id.clone(),
            annotations: head.annotations.clone(),
        };
        let plain = self
            .ask("Decrypt", self.plugin.decrypt(request))
            .await
            .map_err(|error| format!("failed to decrypt DEK, error: {error}"));
        let source = plain.and_then(|plain| Source::new(&plain, head.encrypted_dek_source_type()));
        let is_good = source.is_ok();
        if let Err(error) = &source {
            tracing::warn!(
                name = self.settings.name,
                error,
                "KMS provider failed to decrypt a data encryption key; objects that use it are unreadable"
            );
            let mut locked = self.locked.lock();
            if locked.len() < LOCKED_MAX && !locked.contains(&head) {
                locked.push(head);
            }
        }
        match source {
            Ok(source) => self.opened.put(name, Arc::new(source), OPENED_FOR),
            Err(error) => self.failed.put(name, error, SPARED_FOR),
        }
        is_good
    }

    /// Asks again for what could not be turned back, and tells everybody if something has come of it.
    async fn try_again(&self) {
        let locked = std::mem::take(&mut *self.locked.lock());
        let mut has_opened = false;
        for head in locked {
            has_opened |= self.look_up(envelope::name(&head), head).await;
        }
        if has_opened {
            self.around.changes.send_replace(());
        }
    }
}

#[cfg(test)]
mod kms_test;
