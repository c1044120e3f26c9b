//! Adds the cluster to a user's kubeconfig file for the time of a run.
//!
//! Guarantees: the file is replaced atomically and is private; other clusters, users and contexts stay; a file that is not a
//! kubeconfig is rejected. If nothing else changed the file meanwhile, its earlier bytes come back at the end.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use fairlead_files::PRIVATE;
use serde_json::{Value, json};

use crate::role::process::complain;

const LISTS: [&str; 3] = ["clusters", "users", "contexts"];
const CURRENT: &str = "current-context";

/// A kubeconfig file, which may be missing or empty.
struct File {
    /// With links resolved, so that a link stays a link.
    path: PathBuf,
    bytes: Option<Vec<u8>>,
    config: Value,
}

impl File {
    fn read(path: &Path) -> anyhow::Result<File> {
        let (path, bytes) = match std::fs::metadata(path) {
            Ok(metadata) if metadata.is_file() => (path.canonicalize()?, Some(std::fs::read(path)?)),
            Ok(_) => bail!("it is not a regular file"),
            Err(error) if error.kind() == ErrorKind::NotFound => (std::path::absolute(path)?, None),
            Err(error) => return Err(error.into()),
        };
        const UNRELATED: &str = "it exists and is not a kubeconfig; name another file";
        let config = match bytes.as_deref().filter(|bytes| !bytes.trim_ascii().is_empty()) {
            None => json!({"apiVersion": "v1", "kind": "Config"}),
            Some(text) => serde_json::from_slice(&fairlead_api::yaml::to_json(text).context(UNRELATED)?.json)?,
        };
        let has_lists = LISTS.iter().all(|list| config[list].is_null() || config[list].is_array());
        ensure!(config["kind"] == "Config" && has_lists, UNRELATED);
        Ok(File { path, bytes, config })
    }

    fn create_directory(&self) -> std::io::Result<()> {
        std::fs::create_dir_all(fairlead_files::parent(&self.path))
    }

    fn replace(&self, bytes: Option<&[u8]>) -> anyhow::Result<()> {
        let Some(bytes) = bytes else { return Ok(std::fs::remove_file(&self.path)?) };
        self.create_directory()?;
        Ok(fairlead_files::replace_shared(&self.path, bytes, PRIVATE)?)
    }
}

fn entries<'a>(config: &'a Value, list: &str) -> &'a [Value] {
    config[list].as_array().map_or(&[], Vec::as_slice)
}

/// `config` without the entries that have the names of `ours`.
fn without(config: &Value, ours: &Value) -> Value {
    let mut rest = config.clone();
    for list in LISTS {
        let others = entries(config, list)
            .iter()
            .filter(|entry| entries(ours, list).iter().all(|own| own["name"] != entry["name"]));
        rest[list] = others.cloned().collect();
    }
    rest
}

fn yaml(config: &Value) -> Vec<u8> {
    fairlead_api::yaml::from_json(&config.to_string())
}

fn cannot_use(path: &Path) -> String {
    format!("--kubeconfig: cannot use {}", path.display())
}

/// Fails if [`Installed::new`] would.
pub(super) fn check(path: &Path) -> anyhow::Result<()> {
    let try_writing = |file: File| {
        file.create_directory()?;
        Ok(fairlead_files::stage(&file.path, &[], PRIVATE)?)
    };
    File::read(path).and_then(try_writing).map(drop).with_context(|| cannot_use(path))
}

/// Writes the kubeconfigs of several clusters into one, each as `fairlead-NAME`. The first is current.
pub(super) fn combine(sources: &[(String, PathBuf)], path: &Path) -> anyhow::Result<()> {
    let mut all = json!({"apiVersion": "v1", "kind": "Config"});
    for (name, source) in sources.iter().rev() {
        let (name, mut config) = (format!("fairlead-{name}"), File::read(source)?.config);
        config["contexts"][0]["context"] = json!({"cluster": name, "user": name});
        for list in LISTS {
            config[list][0]["name"] = name.as_str().into();
            all[list] = [entries(&config, list), entries(&all, list)].concat().into();
        }
        all[CURRENT] = name.into();
    }
    File::read(path)?.replace(Some(&yaml(&all)))
}

/// Dropping it takes the cluster out of the file.
pub(super) struct Installed {
    before: File,
    ours: Value,
    written: Vec<u8>,
}

impl Installed {
    /// Adds the cluster, the user and the context of the kubeconfig `source` to `path`, and makes the context current.
    pub(super) fn new(path: &Path, source: &Path) -> anyhow::Result<Installed> {
        let install = || {
            let (before, ours) = (File::read(path)?, File::read(source)?.config);
            let mut merged = without(&before.config, &ours);
            for list in LISTS {
                merged[list] = [entries(&merged, list), entries(&ours, list)].concat().into();
            }
            merged[CURRENT] = ours[CURRENT].clone();
            let written = yaml(&merged);
            before.replace(Some(&written))?;
            anyhow::Ok(Installed { before, ours, written })
        };
        install().with_context(|| cannot_use(path))
    }

    fn remove(&self) -> anyhow::Result<()> {
        let (now, before) = (File::read(&self.before.path)?, &self.before.config);
        // Another run has taken the name over, or the entry was removed by hand.
        if !entries(&now.config, "clusters").contains(&self.ours["clusters"][0]) {
            return Ok(());
        }
        let was_stale =
            entries(before, "clusters").iter().any(|entry| entry["name"] == self.ours["clusters"][0]["name"]);
        if now.bytes.as_ref() == Some(&self.written) && !was_stale {
            return now.replace(self.before.bytes.as_deref());
        }
        let mut rest = without(&now.config, &self.ours);
        if entries(&self.ours, "contexts").iter().any(|own| own["name"] == rest[CURRENT]) {
            rest[CURRENT] = before[CURRENT].as_str().filter(|name| self.ours[CURRENT] != *name).unwrap_or("").into();
        }
        let has_others = LISTS.iter().any(|list| !entries(&rest, list).is_empty());
        now.replace(has_others.then(|| yaml(&rest)).as_deref())
    }
}

impl Drop for Installed {
    fn drop(&mut self) {
        if let Err(error) = self.remove() {
            complain(format_args!("cannot remove the cluster from {}: {error:#}", self.before.path.display()));
        }
    }
}
