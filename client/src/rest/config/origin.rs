//! Reads a kubeconfig's user again, for renewed tokens, and writes refreshed ones back.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::yaml;
use serde_json::Value;
use tokio::sync::Mutex;

use super::{Entry, Kubeconfig, TokenSource};
use crate::rest::error::BoxError;

const TOKEN_AGE_MAX: Duration = Duration::from_secs(60);
const LOCK_TRIES_MAX: usize = 40;
const LOCK_INTERVAL: Duration = Duration::from_millis(50);

/// Where a user's credentials came from.
#[derive(Clone)]
pub(crate) struct Origin {
    cluster: Entry,
    user: Arc<Mutex<Entry>>,
}

impl Origin {
    pub(super) fn new(cluster: &Entry, user: &Entry) -> Origin {
        Origin { cluster: cluster.clone(), user: Arc::new(Mutex::new(user.clone())) }
    }

    /// The user as its file has it now. It stays the same while the file cannot be read, as during a write, and if the
    /// cluster's name has gone to another server, whose credentials must not be sent to ours.
    pub(crate) async fn user(&self) -> Entry {
        let (cluster, old) = (self.cluster.clone(), self.user.lock().await.clone());
        let read = fairlead_task::spawn_blocking(move || {
            // A pipe cannot be read twice.
            let read = |entry: &Entry| Kubeconfig::read(entry.file.is_file().then(|| entry.file.clone())).ok();
            let user = read(&old)?.users.into_iter().find(|each| each.name == old.name);
            let now = read(&cluster)?.clusters.into_iter().find(|each| each.name == cluster.name)?;
            user.filter(|_| now.text("server") == cluster.text("server"))
        });
        let (new, mut user) = (read.await.ok().flatten(), self.user.lock().await);
        if let Some(new) = new {
            *user = new;
        }
        user.clone()
    }
}

#[async_trait]
impl TokenSource for Origin {
    async fn token(&self) -> Result<(String, Duration), BoxError> {
        let user = self.user().await;
        Ok((user.text("token").ok_or("the kubeconfig's user no longer has a token")?.to_owned(), TOKEN_AGE_MAX))
    }
}

impl Entry {
    /// A user's `auth-provider.config`.
    pub(crate) fn provider_settings(self) -> Entry {
        let fields = self.fields.map("auth-provider").and_then(|provider| provider.map("config"));
        Entry { fields: fields.cloned().unwrap_or_default(), ..self }
    }

    /// Replaces the tokens of these provider settings in their file, under kubectl's lock. Blocks.
    pub(crate) fn save_tokens(&self, id_token: &str, refresh_token: &str) -> Result<(), BoxError> {
        let save = || -> Result<(), BoxError> {
            let _lock = Lock::take(&self.file)?;
            let mut all: Value = serde_json::from_slice(&yaml::to_json(&fs::read(&self.file)?)?.json)?;
            let mut users = all.get_mut("users").and_then(Value::as_array_mut).into_iter().flatten();
            let user = users.find(|user| user["name"] == self.name);
            let settings = user.and_then(|user| user.pointer_mut("/user/auth-provider/config"));
            // Otherwise somebody has logged in or out meanwhile.
            if let Some(settings) = settings.filter(|now| now["refresh-token"].as_str() == self.text("refresh-token")) {
                (settings["id-token"], settings["refresh-token"]) = (id_token.into(), refresh_token.into());
                replace(&self.file.canonicalize()?, &yaml::from_json(&all.to_string()))?;
            }
            Ok(())
        };
        save().map_err(|error| format!("cannot save the refreshed tokens in {}: {error}", self.file.display()).into())
    }
}

/// Keeps the owner and the mode. A full disk or a crash leaves the old content.
fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let old = fs::metadata(path)?;
    let new = fairlead_files::stage(path, content, old.mode())?;
    let is_owned = fchown(&new, Some(old.uid()), Some(old.gid())).is_ok();
    // Another user's file, or one that is mounted into a container, can only be written in place.
    if is_owned && new.persist(path).is_ok() { Ok(()) } else { fs::write(path, content) }
}

struct Lock(PathBuf);

impl Lock {
    fn take(file: &Path) -> io::Result<Lock> {
        let mut path = file.to_owned();
        path.as_mut_os_string().push(".lock");
        for _ in 0..LOCK_TRIES_MAX {
            match File::create_new(&path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => std::thread::sleep(LOCK_INTERVAL),
                created => return created.map(|_| Lock(path)),
            }
        }
        Err(io::Error::other(format!("{} exists", path.display())))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // The next writer reports a lock that is left.
        let _ = fs::remove_file(&self.0);
    }
}
