//! `fairlead uninstall`: finds, stops and deletes this machine's server or agent.
//!
//! It deletes only directories that it recognizes, and nothing while a volume is mounted in one. It can be repeated after a failure.

use std::path::{Path, PathBuf};

use crate::admin::print;
use crate::config_file::{DEFAULT_FILE, Settings};
use crate::error::{During as _, Error, Result};
use crate::options::{AGENT_DIR, SERVER_DIR};
use crate::state::{DataDir, STATE};
use crate::token::Role;

/// In the root directory of our node agent, and not in that of another distribution's kubelet.
const RUNTIME: &str = "runtime";
const ROOT_DIR: &str = "/var/lib/kubelet";
const LOGS: [&str; 2] = ["/var/log/pods", "/var/log/containers"];
const SERVER_ENV: &str = "/etc/fairlead/server.env";
const AGENT_ENV: &str = "/etc/fairlead/agent.env";
const CONFIGURATION: [&str; 6] = [
    SERVER_ENV,
    AGENT_ENV,
    "/etc/fairlead/pods.env",
    "/etc/fairlead/registries.yaml",
    "/etc/fairlead/config.yaml.d",
    DEFAULT_FILE,
];

/// What a data directory holds. A name that ends with `*` is a prefix.
const OWN: &str = "state.json cluster.json agent-id server-token agent-token admin.kubeconfig* store store.env store.old-* \
                   store.new-* backups journal logs manifests pki volumes .tmp* lost+found";

/// The flags of `fairlead uninstall`.
#[derive(Debug, clap::Args)]
pub struct UninstallOptions {
    /// Do it. Without this the command only lists what it would delete.
    #[arg(long)]
    yes: bool,
    /// Data directory [default: that of the configuration file, or those of `fairlead server` and `fairlead agent`].
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Root directory of the node agent.
    #[arg(long, value_name = "DIR", default_value = ROOT_DIR)]
    root_dir: PathBuf,
}

/// What a server or an agent has on this machine.
#[derive(Debug)]
pub struct Installation {
    data: Vec<DataDir>,
    root_dir: Option<PathBuf>,
    /// In the order of their deletion.
    paths: Vec<PathBuf>,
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

/// The last `--data-dir` in a unit's environment file. A path that is relative, or quoted on its own, is not recognized.
fn unit_data_dir(text: &str) -> Option<PathBuf> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with(['#', ';']));
    let text = lines.collect::<Vec<_>>().join(" ");
    let value = text.rsplit_once("--data-dir")?.1.strip_prefix(['=', ' '])?.split_whitespace().next()?;
    value.starts_with('/').then(|| value.trim_end_matches(['"', '\'']).into())
}

/// The data directories that the units may use, each once.
fn installed() -> Result<Vec<DataDir>> {
    let mut paths =
        Settings::data_dir(None)?.map_or_else(|| vec![SERVER_DIR.into(), AGENT_DIR.into()], |path| vec![path]);
    for file in [SERVER_ENV, AGENT_ENV] {
        match std::fs::read_to_string(file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            text => paths.extend(unit_data_dir(&text.during(format_args!("read {file}"))?)),
        }
    }
    let mut all: Vec<_> = paths.iter().filter_map(|path| open(path).transpose()).collect::<Result<_>>()?;
    all.sort_by_key(|data| data.file(""));
    all.dedup_by_key(|data| data.file(""));
    Ok(all)
}

/// The units, the pods and the configuration are the machine's, so `given` must be its only data directory.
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

/// A server also starts in a directory that it shares, such as the root of a disk.
fn check_exclusive(data: &DataDir, root_dir: Option<&Path>) -> Result<()> {
    let entries = data.file("").read_dir().and_then(|entries| entries.collect::<std::io::Result<Vec<_>>>());
    for entry in entries.during(format_args!("read {}", data.file("").display()))? {
        let name = entry.file_name().to_string_lossy().into_owned();
        let matches = |own: &str| own.strip_suffix('*').map_or(name == own, |prefix| name.starts_with(prefix));
        if !OWN.split(' ').any(matches) && root_dir != Some(entry.path().as_path()) {
            return Err(data.error(format_args!(
                "also holds {name}, so nothing was changed; move that away, or run `fairlead reset` and delete the files yourself"
            )));
        }
    }
    Ok(())
}

impl Installation {
    /// Changes nothing.
    ///
    /// # Errors
    /// Without `--yes`, or if a given directory is not a server's or an agent's alone.
    pub fn find(options: &UninstallOptions) -> Result<Installation> {
        let data = match &options.data_dir {
            Some(given) => vec![select(given, &installed()?)?],
            None => installed()?,
        };
        let root_dir = options.root_dir.canonicalize().ok().filter(|root| root.join(RUNTIME).is_dir());
        for data in data.iter().filter(|data| ![SERVER_DIR, AGENT_DIR].map(PathBuf::from).contains(&data.file(""))) {
            check_exclusive(data, root_dir.as_deref())?;
        }
        if data.is_empty() {
            print("Found no data directory. One in another place stays, with its keys, unless --data-dir names it.");
        }
        let mut paths = Vec::new();
        if let Some(root) = &root_dir {
            // Beside another root directory, the logs may be those of another kubelet.
            paths.extend(LOGS.into_iter().filter(|_| options.root_dir == Path::new(ROOT_DIR)).map(PathBuf::from));
            paths.push(root.clone());
        }
        paths.extend(data.iter().map(|data| data.file("")).chain(CONFIGURATION.map(PathBuf::from)));
        paths.retain(|path| path.symlink_metadata().is_ok());
        if !options.yes {
            paths.iter().for_each(|path| print(format_args!("Would delete {}", path.display())));
            return Err(Error::permanent(
                "this deletes the cluster's keys, an embedded store, its backups and the data of local claims; add --yes to do it",
            ));
        }
        Ok(Installation { data, root_dir, paths })
    }

    /// The node agent's root directory, if it has one.
    pub fn root_dir(&self) -> Option<&Path> {
        self.root_dir.as_deref()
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
        let resolved: Vec<_> = self.paths.iter().filter_map(|path| path.canonicalize().ok()).collect();
        if let Some(mount) = mount_below(&String::from_utf8_lossy(&mounts), &resolved) {
            return Err(Error::permanent(format_args!(
                "{} is still mounted, so no file was deleted; unmount it",
                mount.display()
            )));
        }
        for path in &self.paths {
            remove(path).during(format_args!("delete {}", path.display()))?;
            print(format_args!("Deleted {}", path.display()));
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

/// What a directory is recognized by goes last. A directory that is a mount point stays, empty.
fn remove(path: &Path) -> std::io::Result<()> {
    if !path.symlink_metadata()?.is_dir() {
        return std::fs::remove_file(path);
    }
    let mut entries = path.read_dir()?.collect::<std::io::Result<Vec<_>>>()?;
    entries.sort_by_key(|entry| entry.file_name() == STATE || entry.file_name() == RUNTIME);
    for entry in entries {
        if entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())
        } else {
            std::fs::remove_file(entry.path())
        }?;
    }
    match std::fs::remove_dir(path) {
        Err(error) if error.kind() == std::io::ErrorKind::ResourceBusy => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_directory_with_other_files_is_rejected() {
        let temporary = tempfile::TempDir::new().unwrap();
        let data = DataDir::open(temporary.path(), Role::Server).unwrap();
        for name in [STATE, "store.new-1", "admin.kubeconfig.old", "storefront"] {
            check_exclusive(&data, None).unwrap();
            data.write(name, "").unwrap();
        }
        assert!(check_exclusive(&data, None).unwrap_err().to_string().contains("also holds storefront"));
        check_exclusive(&data, Some(&data.file("storefront"))).unwrap();
    }

    #[test]
    fn a_units_data_directory_is_found() {
        for (text, expected) in [
            ("FAIRLEAD_ARGS=--data-dir=/a --disable-agent", Some("/a")),
            ("FAIRLEAD_ARGS=\"--data-dir /a\"\n#FAIRLEAD_ARGS=--data-dir=/b", Some("/a")),
            ("FAIRLEAD_ARGS=--data-dir '/a b'", None),
            ("FAIRLEAD_ARGS=--disable-agent", None),
        ] {
            assert_eq!(unit_data_dir(text), expected.map(PathBuf::from), "{text}");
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
