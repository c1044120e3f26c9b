//! Measures what each process holds: memory, descriptors, threads, async tasks and disk.

use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_chaos_tests::cluster::process::Supervised;
use fairlead_chaos_tests::traffic::cpu::status_field;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::growth::Sample;
use crate::Cluster;
use crate::cluster::until;
use crate::target::Kind;

/// Precedes the number in the line that a component logs at SIGUSR2.
const TASKS_MARK: &str = "async tasks alive: ";
const TASKS_WITHIN: Duration = Duration::from_secs(3);
/// A member's log varies between three and five segments of 8 MiB, over many minutes. Only growth beyond that is a leak.
const LOG_BYTES: u64 = 40 << 20;

/// Each process, with the directory of its data. Its log and the fake runtime's journal belong to the harness.
pub(super) fn processes(cluster: &Cluster) -> Vec<(&Supervised, PathBuf)> {
    let members = cluster.store().members().iter().map(|member| (&**member, member.data_dir().to_owned()));
    let components = cluster.components().iter().map(|component| {
        let suffix = if component.kind == Kind::Apiserver { ".changes" } else { "" };
        (component.process(), cluster.dir().join(format!("{}{suffix}", component.name())))
    });
    members.chain(components).collect()
}

/// The sizes of all files and directories below a directory. Those that vanish meanwhile count as empty.
fn disk_bytes(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let size = |entry: fs::DirEntry| {
        entry.metadata().map_or(0, |it| it.len() + if it.is_dir() { disk_bytes(&entry.path()) } else { 0 })
    };
    entries.map(size).sum::<u64>().max(if directory.ends_with("member/log") { LOG_BYTES } else { 0 })
}

/// `None` if the program does not report its tasks.
async fn tasks(pid: u32, log: &Path) -> Option<u64> {
    // The signal would kill a program that does not catch it.
    let caught = u64::from_str_radix(&status_field(pid, "SigCgt").ok()?, 16).ok()?;
    if caught & (1 << (Signal::SIGUSR2 as u32 - 1)) == 0 {
        return None;
    }
    let (mut log, mut added) = (File::open(log).ok()?, Vec::new());
    log.seek(SeekFrom::End(0)).ok()?;
    kill(Pid::from_raw(pid.cast_signed()), Signal::SIGUSR2).ok()?;
    let mut read = || {
        log.read_to_end(&mut added).ok()?;
        let text = String::from_utf8_lossy(&added);
        text.split_once(TASKS_MARK)?.1.split_once(|c: char| !c.is_ascii_digit())?.0.parse::<u64>().ok()
    };
    until(TASKS_WITHIN, || read().is_some()).await;
    read()
}

/// Samples a process. `files` has its log and the directory of its data.
pub(super) async fn sample(seconds: u64, pid: u32, files: Option<(&Path, &Path)>) -> Sample {
    let number = |field| status_field(pid, field).ok()?.trim_end_matches(" kB").parse::<u64>().ok();
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).ok().map(|entries| entries.count() as u64);
    let (tasks, disk) = match files {
        Some((log, data)) => (tasks(pid, log).await, Some(disk_bytes(data) >> 10)),
        None => (None, None),
    };
    // The program's own pages come and go with the page cache.
    let memory = number("RssAnon").map(|resident| resident + number("VmSwap").unwrap_or(0));
    Sample { seconds, pid, values: [memory, descriptors, number("Threads"), tasks, disk] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_sample_has_every_resource_of_a_process() {
        let (data, log) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
        fs::create_dir(data.path().join("nested")).unwrap();
        fs::write(data.path().join("nested/file"), vec![0; 100 << 10]).unwrap();
        let script = format!("trap 'echo {TASKS_MARK}17' USR2; echo; read a; read b");
        let mut command = std::process::Command::new("sh");
        command.args(["-c", &script]).stdin(std::process::Stdio::piped()).stdout(log.reopen().unwrap());
        let mut child = command.spawn().unwrap();
        assert!(until(Duration::from_secs(30), || log.path().metadata().unwrap().len() > 0).await);
        let values = sample(0, child.id(), Some((log.path(), data.path()))).await.values.map(Option::unwrap);
        child.wait().unwrap();
        assert!(matches!(values, [(1..), (3..), 1, 17, 100..150]), "{values:?}");
    }
}
