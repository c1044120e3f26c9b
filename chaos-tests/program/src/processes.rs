//! The descendants of processes, as the kernel reports them. Source: proc_pid_stat(5).

use std::collections::HashMap;
use std::fs;
use std::io::Read as _;

use rustix::process::{Pid, Signal, kill_process};

/// The state and the parent in a `stat` file.
fn stat(path: &str) -> Option<(char, i32)> {
    let mut bytes = [0; 128];
    let length = fs::File::open(path).and_then(|mut file| file.read(&mut bytes)).ok()?;
    let text = String::from_utf8_lossy(&bytes[..length]);
    let mut fields = text.rsplit_once(") ")?.1.split(' ');
    Some((fields.next()?.chars().next()?, fields.next()?.parse().ok()?))
}

fn ids(directory: &str) -> impl Iterator<Item = i32> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// The processes below `roots`, parents first.
pub(crate) fn descendants(roots: &[Pid]) -> Vec<Pid> {
    let mut children: HashMap<i32, Vec<Pid>> = HashMap::new();
    for id in ids("/proc") {
        if let Some((_, parent)) = stat(&format!("/proc/{id}/stat")) {
            children.entry(parent).or_default().extend(Pid::from_raw(id));
        }
    }
    let (mut found, mut next) = (roots.to_vec(), 0);
    while let Some(parent) = found.get(next).copied() {
        found.extend(children.remove(&parent.as_raw_pid()).unwrap_or_default());
        next += 1;
    }
    found.split_off(roots.len())
}

/// Signals the processes below `root`, and those that they have started meanwhile.
pub(crate) fn signal_descendants(root: Pid, signal: Signal) {
    const ROUNDS_MAX: usize = 8;
    let mut signalled = Vec::new();
    for _ in 0..ROUNDS_MAX {
        let mut new = descendants(&[root]);
        new.retain(|pid| !signalled.contains(pid));
        if new.is_empty() {
            return;
        }
        for pid in new {
            // It may have exited.
            kill_process(pid, signal).ok();
            signalled.push(pid);
        }
    }
}

/// Whether a thread of the process runs, or waits for a CPU or a disk.
pub(crate) fn is_busy(pid: Pid) -> bool {
    let pid = pid.as_raw_pid();
    ids(&format!("/proc/{pid}/task"))
        .any(|id| matches!(stat(&format!("/proc/{pid}/task/{id}/stat")), Some(('R' | 'D', _))))
}
