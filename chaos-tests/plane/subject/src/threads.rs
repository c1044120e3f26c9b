//! What the kernel reports about the threads of processes. Source: proc_pid_stat(5).

use std::fs;
use std::io::Read as _;

use rustix::process::Pid;

/// The fields of a `stat` file after the command's name: state, parent, process group and some more.
fn stat(path: &str) -> Option<String> {
    let mut bytes = [0; 128];
    let length = fs::File::open(path).and_then(|mut file| file.read(&mut bytes)).ok()?;
    Some(String::from_utf8_lossy(&bytes[..length]).rsplit_once(") ")?.1.to_owned())
}

fn ids(directory: &str) -> impl Iterator<Item = u32> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn states(pid: u32) -> impl Iterator<Item = char> {
    ids(&format!("/proc/{pid}/task")).filter_map(move |id| stat(&format!("/proc/{pid}/task/{id}/stat"))?.chars().next())
}

/// Whether a thread of the process runs, or waits for a CPU or a disk.
pub(crate) fn is_busy(pid: u32) -> bool {
    states(pid).any(|state| matches!(state, 'R' | 'D'))
}

/// Whether a thread of the process has not exited, so that its sockets may still be open.
pub(crate) fn is_alive(pid: u32) -> bool {
    states(pid).any(|state| !matches!(state, 'Z' | 'X'))
}

/// The processes of a process group.
pub(crate) fn group(leader: Pid) -> Vec<u32> {
    let leader = leader.as_raw_nonzero().to_string();
    let is_member =
        |pid: &u32| stat(&format!("/proc/{pid}/stat")).is_some_and(|it| it.split(' ').nth(2) == Some(&leader));
    ids("/proc").filter(is_member).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::CommandExt as _;
    use std::process::Command;

    use rustix::process::{WaitId, WaitIdOptions, waitid};

    use super::*;

    #[test]
    fn a_spinning_process_is_busy_until_it_is_killed() {
        let mut child = Command::new("sh").args(["-c", "while :; do :; done"]).process_group(0).spawn().unwrap();
        let seen = (group(Pid::from_child(&child)), is_busy(child.id()), is_alive(child.id()));
        child.kill().unwrap();
        waitid(WaitId::Pid(Pid::from_child(&child)), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT).unwrap();
        assert_eq!(seen, (vec![child.id()], true, true));
        assert!(!is_busy(child.id()) && !is_alive(child.id()));
        child.wait().unwrap();
    }
}
