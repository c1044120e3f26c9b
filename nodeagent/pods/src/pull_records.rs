//! Remembers which credentials pulled each image, so that a pod without them cannot use the node's copy.
//!
//! An image that the agent has not pulled is preloaded, and open to all pods. A pull with credentials is therefore noted on disk
//! before it starts: if it is cancelled or the agent dies, its image does not pass for a preloaded one.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use fairlead_cri::{Error, Runtime, v1};
use fairlead_files::{Durability, PRIVATE};
use fairlead_volume::blocking;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard};

use crate::settings::Settings;

pub(crate) const FILE: &str = "image-pulls.json";
/// Two for each secret. The oldest are dropped, and their pods pull again.
const GRANTS_MAX: usize = 200;
/// Interrupted pulls that have produced no image so far.
const INTERRUPTED_MAX: usize = 100;

/// Registry credentials from a pull secret.
pub(crate) struct Credential {
    pub(crate) secret_uid: String,
    pub(crate) auth: v1::AuthConfig,
}

impl Credential {
    /// A pull counts for the same secret after a rotation, and for a copy of the credentials in another secret.
    fn grants(&self, image_id: &str) -> [String; 2] {
        let v1::AuthConfig { username, password, identity_token, .. } = &self.auth;
        let digest = Sha256::digest(serde_json::json!([image_id, username, password, identity_token]).to_string());
        [format!("secret:{}", self.secret_uid), format!("sha256:{}", BASE64_STANDARD_NO_PAD.encode(digest))]
    }
}

/// Which pods may use an image without pulling it.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Access {
    Open,
    Restricted(Vec<String>),
}

impl Access {
    pub(crate) fn allows(&self, image_id: &str, credentials: &[Credential]) -> bool {
        let Access::Restricted(grants) = self else { return true };
        credentials.iter().flat_map(|each| each.grants(image_id)).any(|grant| grants.contains(&grant))
    }

    fn grant(&mut self, image_id: &str, credential: Option<&Credential>) {
        let (Access::Restricted(grants), Some(credential)) = (&mut *self, credential) else {
            return *self = Access::Open;
        };
        let new = credential.grants(image_id);
        grants.retain(|grant| !new.contains(grant));
        grants.extend(new);
        grants.drain(..grants.len().saturating_sub(GRANTS_MAX));
    }
}

/// A pull with credentials whose image is not recorded yet.
#[derive(Debug, Deserialize, Serialize)]
struct Unfinished {
    name: String,
    /// Alive while this process runs the pull.
    #[serde(skip)]
    running: Weak<()>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
struct Records {
    /// By image ID.
    images: BTreeMap<String, Access>,
    unfinished: Vec<Unfinished>,
}

impl Records {
    fn restrict_if_new(&mut self, image_id: String) -> &mut Access {
        self.images.entry(image_id).or_insert(Access::Restricted(Vec::new()))
    }
}

/// A pull that has begun. Dropping it marks the pull as interrupted.
pub(crate) struct Pull(Arc<()>);

#[derive(Debug)]
pub(crate) struct PullRecords {
    /// A fake node has no file.
    path: Option<PathBuf>,
    runtime: Arc<dyn Runtime>,
    /// Read on first use.
    records: Mutex<Option<Records>>,
    /// Held by the thread that writes the file, which may outlive its task.
    writing: Arc<Mutex<()>>,
}

fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o750).create(fairlead_files::parent(path))?;
    fairlead_files::replace(path, &path.with_extension("new"), bytes, PRIVATE, Durability::Synced)
}

impl PullRecords {
    pub(crate) fn new(settings: &Settings, runtime: Arc<dyn Runtime>) -> PullRecords {
        let path = (!settings.fake).then(|| settings.root_dir.join(FILE));
        PullRecords { path, runtime, records: Mutex::default(), writing: Arc::default() }
    }

    async fn load(&self) -> Result<Records, Error> {
        let Some(path) = &self.path else { return Ok(Records::default()) };
        let bytes = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Records::default()),
            read => read.map_err(|error| Error::Failed(format!("cannot read {}: {error}", path.display())))?,
        };
        match serde_json::from_slice(&bytes) {
            Ok(records) => return Ok(records),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "invalid pull records; images are pulled again")
            }
        }
        let mut records = Records::default();
        for image in self.runtime.list_images().await? {
            records.restrict_if_new(image.id);
        }
        Ok(records)
    }

    async fn lock(&self) -> Result<MappedMutexGuard<'_, Records>, Error> {
        let mut records = self.records.lock().await;
        if records.is_none() {
            *records = Some(self.load().await?);
        }
        Ok(MutexGuard::map(records, Option::get_or_insert_default))
    }

    async fn save(&self, records: &Records) -> Result<(), Error> {
        let Some(path) = self.path.clone() else { return Ok(()) };
        let failed = format!("cannot write {}", path.display());
        let (bytes, turn) = (serde_json::to_vec(records), self.writing.clone().lock_owned().await);
        let written = blocking(move || {
            let _turn = turn;
            replace_file(&path, &bytes?)
        });
        written.await.map_err(|error| Error::Failed(format!("{failed}: {error}")))
    }

    /// Restricts the images that unfinished pulls have produced.
    async fn restrict_unfinished(&self, records: &mut Records) -> Result<(), Error> {
        let names: Vec<String> = records.unfinished.iter().map(|pull| pull.name.clone()).collect();
        for name in names {
            if let Some(image) = self.runtime.image_status(&name).await? {
                records.restrict_if_new(image.id);
            }
        }
        Ok(())
    }

    pub(crate) async fn access(&self, image: &v1::Image) -> Result<Access, Error> {
        if image.pinned {
            return Ok(Access::Open);
        }
        let mut records = self.lock().await?;
        if !records.images.contains_key(&image.id) {
            self.restrict_unfinished(&mut records).await?;
        }
        Ok(records.images.get(&image.id).cloned().unwrap_or(Access::Open))
    }

    /// To be called before a pull.
    pub(crate) async fn begin(&self, name: &str, has_credentials: bool) -> Result<Pull, Error> {
        let (mut records, pull) = (self.lock().await?, Pull(Arc::default()));
        if !has_credentials && records.unfinished.is_empty() {
            return Ok(pull);
        }
        // Listed first, so that an image that another pull adds meanwhile is not taken for a preloaded one.
        let present = self.runtime.list_images().await?;
        records.images.retain(|id, _| present.iter().any(|image| image.id == *id));
        self.restrict_unfinished(&mut records).await?;
        for image in present {
            records.images.entry(image.id).or_insert(Access::Open);
        }
        let mut excess = records.unfinished.len().saturating_sub(INTERRUPTED_MAX);
        records.unfinished.retain(|other| {
            let is_dropped = other.running.strong_count() == 0 && excess > 0;
            excess -= usize::from(is_dropped);
            !is_dropped
        });
        if has_credentials {
            records.unfinished.push(Unfinished { name: name.into(), running: Arc::downgrade(&pull.0) });
        }
        self.save(&records).await.map(|()| pull)
    }

    /// To be called after a pull: with the image's ID and the credential that was accepted, or with `None` if it failed.
    pub(crate) async fn finish(
        &self,
        pull: Pull,
        name: &str,
        pulled: Option<(&str, Option<&Credential>)>,
    ) -> Result<(), Error> {
        let mut records = self.lock().await?;
        let is_noted = records.unfinished.iter().any(|other| other.name == name);
        match pulled {
            Some((id, None)) if !is_noted && records.images.get(id).is_none_or(|it| *it == Access::Open) => {
                return Ok(());
            }
            Some((id, credential)) => records.restrict_if_new(id.into()).grant(id, credential),
            None if is_noted => self.restrict_unfinished(&mut records).await?,
            None => return Ok(()),
        }
        drop(pull);
        records.unfinished.retain(|other| other.name != name || other.running.strong_count() > 0);
        self.save(&records).await
    }
}
