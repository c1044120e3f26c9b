//! Where this machine's server or agent keeps its files, whichever flags, variables and files have said so.
//!
//! Each start saves that in one fixed place. An older release did not, so the configuration and the units' files are read too.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use fairlead_pki::files;
use serde::{Deserialize, Serialize};

use super::extra::Extra;
use super::file::Settings;
use crate::error::{During as _, Error, Result};
use crate::flags;
use crate::options::SERVER_DIR;
use crate::state::{CLUSTER, DataDir};
use crate::token::Role;

pub(crate) const DIRECTORY: &str = "/var/lib/fairlead";
pub(crate) const FILE: &str = "resolved.json";
pub(crate) const ROOT_DIR: &str = "/var/lib/kubelet";
pub(crate) const POD_LOGS: &str = "/var/log/pods";
pub(crate) const UNIT_FILES: [&str; 3] =
    ["/etc/fairlead/server.env", "/etc/fairlead/agent.env", "/etc/fairlead/pods.env"];
/// In the root directory of our node agent, and not in that of another distribution's kubelet.
pub(crate) const ROOT_MARKS: [&str; 2] = ["runtime", "nodeagent.lock"];
const NODES_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeDirs {
    pub(crate) root: PathBuf,
    pub(crate) pod_logs: PathBuf,
}

impl NodeDirs {
    pub(crate) fn of_root(root: PathBuf) -> NodeDirs {
        NodeDirs { root, pod_logs: POD_LOGS.into() }
    }

    /// A directory that cannot be read counts, so that its error is reported.
    fn is_used(&self) -> bool {
        let exists = |mark: &&str| self.root.join(mark).try_exists().unwrap_or_else(|_| self.root.is_dir());
        ROOT_MARKS.iter().all(exists)
    }
}

/// The content of [`FILE`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Resolved {
    pub(crate) data_dir: Option<PathBuf>,
    /// The store's `--wal-dir`.
    pub(crate) wal_dir: Option<PathBuf>,
    /// The newest first. Pods may still run from the earlier ones.
    nodes: Vec<NodeDirs>,
}

/// The last path after `flag` in a unit's environment file. One that is relative, or quoted on its own, is not recognized.
fn unit_path(text: &str, flag: &str) -> Option<PathBuf> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with(['#', ';']));
    let text = lines.collect::<Vec<_>>().join(" ");
    let value = text.rsplit_once(flag)?.1.strip_prefix(['=', ' '])?.split_whitespace().next()?;
    value.starts_with('/').then(|| value.trim_end_matches(['"', '\'']).into())
}

pub(crate) fn unit_paths(flag: &str) -> Result<Vec<PathBuf>> {
    let texts = UNIT_FILES.iter().map(|file| Ok(files::read(Path::new(file))?)).collect::<Result<Vec<_>>>()?;
    Ok(texts.iter().flatten().filter_map(|text| unit_path(text, flag)).collect())
}

/// Only root installs a server or an agent on a machine.
pub(super) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

impl Resolved {
    pub(crate) fn load() -> Result<Resolved> {
        if !is_root() || !Path::new(DIRECTORY).try_exists().during(format_args!("read {DIRECTORY}"))? {
            return Ok(Resolved::default());
        }
        Ok(DataDir::unlocked(Path::new(DIRECTORY), Role::Server)?.read_json(FILE)?.unwrap_or_default())
    }

    /// `node` is the node agent's command line. A failure does not stop the start: the place may be read-only.
    pub(crate) fn save(data: &DataDir, store: &Extra, node: Option<Vec<OsString>>) {
        let save = || {
            let mut nodes = Resolved::load().unwrap_or_default().nodes;
            nodes.retain(NodeDirs::is_used);
            if let Some(config) = node.map(flags::parse_node).transpose()? {
                let pods = config.pod_settings();
                nodes.retain(|earlier| earlier.root != pods.root_dir);
                nodes.insert(0, NodeDirs { root: pods.root_dir.clone(), pod_logs: pods.pod_logs_dir.clone() });
                nodes.truncate(NODES_MAX);
            }
            let wal_dir = store.value("wal-dir").and_then(|path| std::path::absolute(path).ok());
            std::fs::create_dir_all(DIRECTORY).during(format_args!("create {DIRECTORY}"))?;
            let resolved = Resolved { data_dir: Some(data.path().to_owned()), wal_dir, nodes };
            DataDir::unlocked(Path::new(DIRECTORY), Role::Server)?.write_json(FILE, &resolved)
        };
        if is_root()
            && let Err(error) = save()
        {
            tracing::warn!(%error, "cannot save this machine's directories; name them to uninstall, reset and stop-pods");
        }
    }

    /// The directories of the embedded runtime's node agents, each once. `last` is tried after the saved and configured ones.
    pub(crate) fn nodes(&self, last: &Path) -> Result<Vec<NodeDirs>> {
        let mut all = self.nodes.clone();
        if all.is_empty() && is_root() {
            let configured = Settings::load(None)?.node_flags().value("root-dir").map(PathBuf::from);
            all.extend(configured.into_iter().chain(unit_paths("root-dir")?).map(NodeDirs::of_root));
        }
        all.push(NodeDirs::of_root(last.to_owned()));
        let mut seen = std::collections::BTreeSet::new();
        all.retain(|node| node.is_used() && seen.insert(node.root.canonicalize().ok()));
        Ok(all)
    }

    /// The data directory of the last start, if that was a server's.
    pub(crate) fn server_dir(self) -> Option<PathBuf> {
        self.data_dir.filter(|path| [CLUSTER, "store.env"].iter().any(|name| path.join(name).exists()))
    }
}

/// The data directory for a restore that names none.
pub(super) fn restored_dir() -> Result<Option<PathBuf>> {
    let of_unit = if is_root() { files::read(Path::new(UNIT_FILES[0]))? } else { None };
    if let Some(path) = of_unit.and_then(|text| unit_path(&text, "--data-dir")) {
        return Ok(Some(path));
    }
    let default = Path::new(SERVER_DIR).canonicalize().ok().filter(|path| path.join(CLUSTER).exists());
    match (Resolved::load()?.server_dir(), default) {
        (Some(last), Some(default)) if last != default => Err(Error::permanent(format_args!(
            "both {} and {SERVER_DIR} are a server's; choose one with --data-dir",
            last.display()
        ))),
        (last, _) => Ok(last),
    }
}

/// The root directories in which this machine's server or agent has run pods, the newest first, and the default one if it has any.
///
/// # Errors
/// If the saved or the configured directories cannot be read.
pub fn node_root_dirs() -> Result<Vec<PathBuf>> {
    Ok(Resolved::load()?.nodes(Path::new(ROOT_DIR))?.into_iter().map(|node| node.root).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_units_data_directory_is_found() {
        for (text, expected) in [
            ("FAIRLEAD_ARGS=--data-dir=/a --disable-agent", Some("/a")),
            ("FAIRLEAD_ARGS=\"--data-dir /a\"\n#FAIRLEAD_ARGS=--data-dir=/b", Some("/a")),
            ("FAIRLEAD_ARGS=--data-dir '/a b'", None),
            ("FAIRLEAD_ARGS=--disable-agent", None),
        ] {
            assert_eq!(unit_path(text, "--data-dir"), expected.map(PathBuf::from), "{text}");
        }
    }
}
