//! `fairlead uninstall`: finds, stops and deletes this machine's server or agent.
//!
//! It deletes only files that it recognizes, and nothing while a volume is mounted among them. It can be repeated after a failure.

mod owned;

use std::path::{Path, PathBuf};

use crate::admin::print;
use crate::config::file::Settings;
use crate::config::resolved::{self, NodeDirs, ROOT_DIR, Resolved, unit_paths};
use crate::error::{During as _, Error, Result};
use crate::kubeconfig_copy;
use crate::options::{AGENT_DIR, SERVER_DIR};
use crate::state::{DataDir, STATE};
use crate::token::Role;
use owned::Files;

const CONFIGURATION: &str = "/etc/fairlead";

/// The flags of `fairlead uninstall`.
#[derive(Debug, clap::Args)]
pub struct UninstallOptions {
    /// Do it. Without this the command only lists what it would delete.
    #[arg(long)]
    yes: bool,
    /// Data directory [default: the configured or default ones, or that of the last start].
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Root directory of a node agent, beside those that the server or agent has used.
    #[arg(long, value_name = "DIR", default_value = ROOT_DIR)]
    root_dir: PathBuf,
}

/// What a server or an agent has on this machine.
#[derive(Debug)]
pub struct Installation {
    data: Vec<DataDir>,
    nodes: Vec<NodeDirs>,
}

/// `None` if no server or agent has been set up there.
fn open(path: &Path) -> Result<Option<DataDir>> {
    if !path.join(STATE).try_exists().during(format_args!("read {}", path.display()))? {
        return Ok(None);
    }
    let data = DataDir::unlocked(path, Role::Server)?;
    match data.read_json::<serde_json::Value>(STATE)? {
        Some(state) if state["role"] == "server" || state["role"] == "agent" => Ok(Some(data)),
        _ => Err(data.error("is not that of a server or an agent")),
    }
}

/// The data directories that the units may use, each once.
fn installed() -> Result<Vec<DataDir>> {
    let mut paths =
        Settings::data_dir(None)?.map_or_else(|| vec![SERVER_DIR.into(), AGENT_DIR.into()], |path| vec![path]);
    paths.extend(unit_paths("--data-dir")?);
    let mut all: Vec<_> = paths.iter().filter_map(|path| open(path).transpose()).collect::<Result<_>>()?;
    all.sort_by_key(|data| data.file(""));
    all.dedup_by_key(|data| data.file(""));
    Ok(all)
}

/// The units and the pods are the machine's, so `given` must be its only data directory.
fn select(given: &Path, installed: &[DataDir]) -> Result<DataDir> {
    let missing = || Error::permanent(format_args!("{} has no {STATE}, so it is no data directory", given.display()));
    let data = open(given)?.ok_or_else(missing)?;
    match installed.iter().find(|other| other.file("") != data.file("")) {
        Some(other) => Err(other.error(format_args!(
            "would lose its units and pods too, so nothing was changed; uninstall it first, or delete {} yourself",
            given.display()
        ))),
        None => Ok(data),
    }
}

/// A default directory is ours by its name, unless it is a link. Any other may be shared, like the root of a disk.
fn check_exclusive(files: &Files) -> Result<()> {
    let is_default = [SERVER_DIR, AGENT_DIR, ROOT_DIR].map(Path::new).contains(&&*files.top) && !files.top.is_symlink();
    match files.foreign.first().and_then(|path| path.file_name()) {
        Some(name) if !is_default => Err(Error::permanent(format_args!(
            "{} also holds {}, so nothing was changed; move that away, or run `fairlead reset` and delete the files yourself",
            files.top.display(),
            name.display()
        ))),
        _ => Ok(()),
    }
}

fn report(files: &Files, [delete, keep]: [&str; 2]) {
    if files.has_own() {
        let part = if files.kept.is_empty() { "" } else { "Fairlead's files in " };
        print(format_args!("{delete} {part}{}", files.top.display()));
        files.kept.iter().for_each(|path| print(format_args!("{keep} {}", path.display())));
    }
}

impl Installation {
    /// Changes nothing.
    ///
    /// # Errors
    /// Without `--yes`, or if a given directory is not a server's or an agent's alone.
    pub fn find(options: &UninstallOptions) -> Result<Installation> {
        let (resolved, installed) = (Resolved::load()?, installed()?);
        let data = match (&options.data_dir, &resolved.data_dir) {
            (Some(given), _) => vec![select(given, &installed)?],
            (None, Some(last)) if installed.is_empty() => Vec::from_iter(open(last)?),
            _ => installed,
        };
        let installation = Installation { data, nodes: resolved.nodes(&options.root_dir)? };
        let files = installation.files()?;
        files.iter().try_for_each(check_exclusive)?;
        if installation.data.is_empty() {
            print("Found no data directory. One in another place stays, with its keys, unless --data-dir names it.");
        }
        let stays = |path: &&PathBuf| path.exists() && installation.data.iter().all(|data| data.path() != *path);
        for path in resolved.data_dir.iter().chain(&resolved.wal_dir).filter(stays) {
            print(format_args!("The last start also used {}, which stays.", path.display()));
        }
        if !options.yes {
            files.iter().for_each(|files| report(files, ["Would delete", "Would keep"]));
            return Err(Error::permanent(
                "this deletes the cluster's keys, an embedded store, its backups and the data of local claims; add --yes to do it",
            ));
        }
        Ok(installation)
    }

    /// In the order of their deletion: what tells of other files goes after those.
    fn files(&self) -> Result<Vec<Files>> {
        let find = |top: &Path, patterns| Files::find(top, patterns).during(format_args!("read {}", top.display()));
        let mut all = Vec::new();
        for node in &self.nodes {
            all.extend(Files::of_logs(node).during(format_args!("read {}", node.pod_logs.display()))?);
            all.push(find(&node.root, owned::ROOT)?);
        }
        for data in &self.data {
            all.extend(kubeconfig_copy::unchanged(data).map(|path| Files::of_file(&path)));
            all.push(find(data.path(), owned::DATA)?);
        }
        // One of these directories may be in another.
        let tops: Vec<_> = all.iter().filter_map(|files| files.top.canonicalize().ok()).collect();
        for list in all.iter_mut().flat_map(|files| [&mut files.kept, &mut files.foreign]) {
            list.retain(|path| !path.canonicalize().is_ok_and(|path| tops.contains(&path)));
        }
        all.push(Files::of_file(&Path::new(resolved::DIRECTORY).join(resolved::FILE)));
        Ok(all)
    }

    /// The root directories of all node agents that have run, the newest first.
    pub fn root_dirs(&self) -> impl Iterator<Item = &Path> {
        self.nodes.iter().map(|node| node.root.as_path())
    }

    /// Stops and disables the systemd units, and locks the data directories.
    ///
    /// # Errors
    /// If a unit cannot be stopped, or a server or an agent runs outside systemd.
    pub fn stop(&self) -> Result<()> {
        let systemctl = |arguments: &[&str]| {
            std::process::Command::new("systemctl").args(arguments).output().during("run systemctl")
        };
        for unit in ["fairlead-server", "fairlead-agent", "fairlead-pods"] {
            if !Path::new("/run/systemd/system").exists() || !systemctl(&["cat", unit])?.status.success() {
                continue;
            }
            for verb in ["disable", "stop"] {
                let output = systemctl(&[verb, unit])?;
                if !output.status.success() {
                    return Err(Error::permanent(format_args!(
                        "cannot {verb} {unit}: {}",
                        String::from_utf8_lossy(&output.stderr).trim()
                    )));
                }
            }
        }
        self.data
            .iter()
            .try_for_each(DataDir::lock)
            .map_err(|error| Error::permanent(format_args!("{error}; stop it first")))
    }

    /// Deletes the files. The pods must have been removed.
    ///
    /// # Errors
    /// If something is still mounted below a directory, or a file cannot be deleted.
    pub fn delete(self) -> Result<()> {
        let mounts = std::fs::read("/proc/self/mounts").during("read /proc/self/mounts")?;
        let all = self.files()?;
        let resolved: Vec<_> = all.iter().filter_map(|files| files.top.canonicalize().ok()).collect();
        if let Some(mount) = mount_below(&String::from_utf8_lossy(&mounts), &resolved) {
            return Err(Error::permanent(format_args!(
                "{} is still mounted, so no file was deleted; unmount it",
                mount.display()
            )));
        }
        for files in &all {
            files.delete().during(format_args!("delete {}", files.top.display()))?;
            report(files, ["Deleted", "Kept"]);
        }
        if Path::new(CONFIGURATION).read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            print(format_args!("Kept your files in {CONFIGURATION}, which may hold tokens and passwords."));
        }
        print("The program is still installed; remove its package or file.");
        Ok(())
    }
}

fn mount_below(mounts: &str, directories: &[PathBuf]) -> Option<PathBuf> {
    let unescaped =
        |text: &str| text.replace(r"\040", " ").replace(r"\011", "\t").replace(r"\012", "\n").replace(r"\134", r"\");
    let mut points = mounts.lines().filter_map(|line| Some(PathBuf::from(unescaped(line.split(' ').nth(1)?))));
    points.find(|point| directories.iter().any(|directory| point.starts_with(directory) && point != directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_or_root_directory_with_other_files_is_rejected() {
        for (patterns, own) in [(owned::DATA, STATE), (owned::ROOT, "runtime")] {
            let temporary = tempfile::TempDir::new().unwrap();
            let check = || check_exclusive(&Files::find(temporary.path(), patterns).unwrap());
            for name in [own, "lost+found", "photos"] {
                check().unwrap();
                std::fs::create_dir(temporary.path().join(name)).unwrap();
            }
            assert!(check().unwrap_err().to_string().contains("also holds photos"));
        }
    }

    #[test]
    fn a_data_directory_beside_the_installed_one_is_rejected() {
        let directories = [(); 2].map(|()| tempfile::TempDir::new().unwrap());
        let all = directories.each_ref().map(|it| DataDir::open(it.path(), Role::Server).unwrap());
        all[0].write_json(STATE, &serde_json::json!({"role": "server"})).unwrap();
        select(directories[0].path(), &all[..1]).unwrap();
        assert!(select(directories[0].path(), &all).unwrap_err().to_string().contains("nothing was changed"));
    }

    #[test]
    fn only_a_mount_inside_a_directory_prevents_its_deletion() {
        for (point, prevents) in [("/", false), (r"/a\040b", false), (r"/a\040bc/d", false), (r"/a\040b/c", true)] {
            assert_eq!(
                mount_below(&format!("disk {point} ext4 rw 0 0"), &["/a b/".into()]).is_some(),
                prevents,
                "{point}"
            );
        }
    }
}
