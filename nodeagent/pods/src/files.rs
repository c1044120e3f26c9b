//! A pod's files on the node: logs and their rotation, termination messages, the saved status of a static pod, and cgroups.

use std::fs;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_api::json::{self, Unknown};
use fairlead_api::object::Value;
use fairlead_api::time::Precision;
use fairlead_files::{DEFAULT_MODE, Durability};
use fairlead_typed::Struct as _;
use fairlead_typed::core_v1::{Pod, PodStatus};
use fairlead_volume::remove_tree;

use crate::config::resources::pod_cgroup;
use crate::settings::{DEFAULT_POD_LOGS, Settings};
use crate::shared::Shared;

const ROTATION_PERIOD: Duration = Duration::from_secs(10);
const MESSAGE_MAX: u64 = 4096;
const LOG_TAIL_LINES: usize = 80;
const LOG_TAIL_BYTES: usize = 2048;
/// Where log collectors look.
const LOG_LINKS: &str = "/var/log/containers";
const CGROUPS: &str = "/sys/fs/cgroup";

/// The names and paths in a directory, sorted; none if it cannot be read.
pub(crate) fn entries(directory: &Path) -> Vec<(String, PathBuf)> {
    let found = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut entries: Vec<_> =
        found.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path())).collect();
    entries.sort();
    entries
}

/// The UIDs of the pods that have a directory: UUIDs, or the hashes of static pods. Anything else there is someone else's.
pub(crate) fn pod_uids(settings: &Settings) -> Vec<String> {
    let is_uid = |name: &str| {
        let digits = name.replace('-', "");
        digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    let all = entries(&settings.root_dir.join("pods")).into_iter();
    all.filter(|(name, path)| is_uid(name) && !path.is_symlink()).map(|(name, _)| name).collect()
}

/// Relative to the pod's log directory.
pub(crate) fn log_name(container: &str, attempt: u32) -> String {
    format!("{container}/{attempt}.log")
}

pub(crate) fn message_path(pod_directory: &Path, container: &str, attempt: u32) -> PathBuf {
    pod_directory.join(format!("containers/{container}/{attempt}"))
}

fn read_end(path: &Path, limit: u64) -> io::Result<String> {
    let mut file = fs::File::open(path)?;
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(limit)))?;
    let mut bytes = Vec::new();
    file.take(limit).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The end of the output in a log of CRI's format.
pub(crate) fn log_tail(log: &str) -> String {
    let record = |line: &str| match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
        [_, "stdout" | "stderr", tag, text] => Some(format!("{text}{}", if tag.starts_with('P') { "" } else { "\n" })),
        _ => None,
    };
    let records: Vec<String> = log.split('\n').filter_map(record).collect();
    let text = records[records.len().saturating_sub(LOG_TAIL_LINES)..].concat();
    text[text.ceil_char_boundary(text.len().saturating_sub(LOG_TAIL_BYTES))..].into()
}

/// What a container wrote to its termination log, or else the end of `log`.
pub(crate) fn termination_message(path: &Path, log: Option<&Path>) -> String {
    let message = read_end(path, MESSAGE_MAX).unwrap_or_default();
    match log {
        Some(log) if message.is_empty() => log_tail(&read_end(log, 1 << 16).unwrap_or_default()),
        _ => message,
    }
}

/// The rotated files of a log, oldest first.
fn rotated(log: &Path) -> Vec<PathBuf> {
    let prefix = format!("{}.", log.file_name().unwrap_or_default().to_string_lossy());
    let is_stamp = |text: &str| text.trim_end_matches(".gz").split('-').map(str::len).eq([8, 6]);
    entries(log.parent().unwrap_or(log))
        .into_iter()
        .filter(|(name, _)| name.strip_prefix(&prefix).is_some_and(is_stamp))
        .map(|(_, path)| path)
        .collect()
}

/// The name for a log's next rotated file. Readers and the deletion of old files go by the order of these names, so it follows
/// the last one even if the clock was set back.
pub(crate) fn next_rotated(log: &Path, now: &str) -> PathBuf {
    let number = |text: &str| text.replace(|each: char| !each.is_ascii_digit(), "").parse::<u64>().unwrap_or(0);
    let last = rotated(log).pop().map_or(0, |last| {
        number(last.to_string_lossy().trim_end_matches(".gz").rsplit('.').next().unwrap_or_default())
    });
    let stamp = number(now).max(last + 1);
    log.with_extension(format!("log.{:08}-{:06}", stamp / 1_000_000, stamp % 1_000_000))
}

/// Removes the files of a container instance. What stays is removed with the pod.
pub(crate) fn remove_instance(log: &Path, message: &Path) {
    rotated(log).iter().map(PathBuf::as_path).chain([log, message]).for_each(|path| drop(fs::remove_file(path)));
}

pub(crate) fn link_log(settings: &Settings, pod: &Pod, container: &str, id: &str, attempt: u32) {
    if settings.fake || settings.pod_logs_dir != Path::new(DEFAULT_POD_LOGS) {
        return;
    }
    let link = Path::new(LOG_LINKS).join(format!("{}_{}_{container}-{id}.log", pod.name(), pod.namespace()));
    let log = settings.pod_log_directory(pod).join(log_name(container, attempt));
    if let Err(error) = fs::create_dir_all(LOG_LINKS).and_then(|()| std::os::unix::fs::symlink(log, &link)) {
        tracing::warn!(path = %link.display(), %error, "cannot link a container's log");
    }
}

/// A runtime reopens a log only in a directory that exists. The new file begins with a report of what went into the deleted one.
async fn recreate(shared: &Shared, id: &str, log: &Path) -> io::Result<()> {
    let missing: Vec<_> = log.ancestors().skip(1).take_while(|directory| !directory.exists()).collect();
    missing.first().map_or(Ok(()), fs::create_dir_all)?;
    let report = fairlead_cri::log_gap(&shared.clock.now().format(Precision::Seconds), "the log file was deleted");
    let created = fs::File::options().append(true).create_new(true).mode(0o640).open(log);
    let is_created = created.map(|mut file| drop(file.write_all(report.as_bytes()))).is_ok();
    let result = shared.runtime.reopen_container_log(id).await;
    if result.is_err() {
        // Without a file, the next round tries again. The pod may have been removed meanwhile.
        drop(is_created.then(|| fs::remove_file(log)));
        missing.iter().for_each(|directory| drop(fs::remove_dir(directory)));
    }
    result.map_err(io::Error::other)
}

async fn rotate(shared: &Shared, id: &str, log: &Path) -> io::Result<()> {
    match fs::metadata(log) {
        Ok(metadata) if metadata.len() >= shared.settings.container_log_max_size => {}
        Ok(_) => return Ok(()),
        // An earlier process died between renaming and reopening, or something else has removed the file.
        Err(_) => return recreate(shared, id, log).await,
    }
    let renamed = next_rotated(log, &shared.clock.now().format(Precision::Seconds));
    fs::rename(log, &renamed)?;
    if let Err(error) = shared.runtime.reopen_container_log(id).await {
        return fs::rename(&renamed, log).and(Err(io::Error::other(error)));
    }
    let all = rotated(log);
    for surplus in &all[..(all.len() + 1).saturating_sub(shared.settings.container_log_max_files.max(1))] {
        shared.drain_log(surplus).await;
        fs::remove_file(surplus)?;
    }
    Ok(())
}

/// Rotates logs, and removes the links of those that are gone, for ever.
pub(crate) async fn maintain_logs(shared: &Shared) {
    if shared.settings.fake {
        return;
    }
    loop {
        tokio::time::sleep(ROTATION_PERIOD).await;
        for slot in shared.slots() {
            let running: Vec<_> =
                slot.view.borrow().containers.iter().filter(|view| view.is_running).cloned().collect();
            for view in running {
                if let Err(error) = rotate(shared, &view.id, &view.log).await {
                    tracing::warn!(path = %view.log.display(), %error, "cannot rotate a container's log");
                }
            }
        }
        if shared.settings.pod_logs_dir == Path::new(DEFAULT_POD_LOGS) {
            let dangling = entries(Path::new(LOG_LINKS)).into_iter().filter(|(_, link)| {
                link.read_link()
                    .is_ok_and(|log| log.starts_with(DEFAULT_POD_LOGS) && matches!(log.try_exists(), Ok(false)))
            });
            dangling.for_each(|(_, link)| drop(fs::remove_file(link)));
        }
    }
}

/// A static pod's status is kept on the node, since its mirror may be out of reach at the next start.
pub(crate) fn save_status(pod_directory: &Path, status: &PodStatus) -> io::Result<()> {
    let bytes = json::to_vec(&Value::Map(status.as_map().clone()));
    let staged = pod_directory.join("status.new");
    fs::DirBuilder::new().recursive(true).mode(0o750).create(pod_directory)?;
    fairlead_files::replace(&pod_directory.join("status.json"), &staged, &bytes, DEFAULT_MODE, Durability::Unsynced)
}

pub(crate) fn load_status(pod_directory: &Path) -> Option<PodStatus> {
    let decoded = json::decode_free(&fs::read(pod_directory.join("status.json")).ok()?, Unknown::Ignore).ok()?;
    Some(PodStatus::from_map(&decoded.fields).clone())
}

/// A cgroup is removed with `rmdir` alone, children first.
fn remove_cgroup(path: &Path) {
    entries(path).iter().filter(|(_, child)| child.is_dir()).for_each(|(_, child)| remove_cgroup(child));
    if let Err(error) = fs::remove_dir(path) {
        tracing::warn!(path = %path.display(), %error, "cannot remove a pod's cgroup");
    }
}

/// Removes what a stopped pod no longer needs: its volumes and cgroups.
pub(crate) fn release(settings: &Settings, uid: &str) -> io::Result<()> {
    for cgroup in ["Guaranteed", "Burstable", "BestEffort"].iter().filter_map(|class| pod_cgroup(settings, class, uid))
    {
        let hierarchies = entries(Path::new(CGROUPS)).into_iter().map(|(_, path)| path).chain([CGROUPS.into()]);
        let paths = hierarchies.map(|hierarchy| hierarchy.join(cgroup.trim_start_matches('/')));
        paths.filter(|path| path.is_dir()).for_each(|path| remove_cgroup(&path));
    }
    fairlead_volume::tear_down(&settings.pod_directory(uid))
}

/// Found by the UID alone, since an orphan's name may be unknown.
pub(crate) fn log_directories(settings: &Settings, uid: &str) -> Vec<PathBuf> {
    let suffix = format!("_{uid}");
    let all = entries(&settings.pod_logs_dir).into_iter();
    all.filter(|(name, _)| name.ends_with(&suffix)).map(|(_, path)| path).collect()
}

/// Removes a pod's logs and its directory. The directory goes last: it is how a later process finds what is left.
pub(crate) fn remove_pod(settings: &Settings, uid: &str) -> io::Result<()> {
    log_directories(settings, uid).iter().try_for_each(|path| remove_tree(path))?;
    remove_tree(&settings.pod_directory(uid))
}
