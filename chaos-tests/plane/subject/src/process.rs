//! The subject's process group, which never outlives this process.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use fairlead_chaos_tests::cluster::process::read_end;
use rustix::process::{Pid, Signal, kill_process_group};

/// Runs the command in `$1`, beside a shell that kills the whole group when its standard input closes.
const WRAPPER: &str = r#"exec 3<&0 </dev/null; (read -r _ <&3; kill -9 0) & exec /bin/sh -c "$1" 3<&-"#;
const TAIL_BYTES: u64 = 4_096;
const TAIL_LINES: usize = 10;

/// A running subject. Dropping it kills the subject and all its children.
pub(crate) struct Process(Child);

impl Process {
    /// Starts a shell command, with its output appended to `log`.
    pub(crate) fn start(command: &str, variables: &[(&str, OsString)], log: &Path) -> io::Result<Process> {
        let log = OpenOptions::new().create(true).append(true).open(log)?;
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", WRAPPER, "subject", command]);
        // Clients prefer the cluster that they run in, if there is one.
        shell
            .env_remove("KUBERNETES_SERVICE_HOST")
            .env_remove("KUBERNETES_SERVICE_PORT")
            .envs(variables.iter().cloned());
        shell.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log).process_group(0).spawn().map(Process)
    }

    /// The subject's processes.
    pub(crate) fn members(&self) -> Vec<u32> {
        crate::threads::group(Pid::from_child(&self.0))
    }

    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok().flatten()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The guarding shell keeps the group's id in use. If the signal fails, closing the pipe has the same effect.
        kill_process_group(Pid::from_child(&self.0), Signal::KILL).ok();
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

/// The last lines of a log, each indented on a new line.
pub(crate) fn tail(log: &Path) -> String {
    let text = read_end(log, TAIL_BYTES).unwrap_or_default().replace(|c: char| c.is_control() && c != '\n', " ");
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(TAIL_LINES)..].iter().map(|line| format!("\n    {line}")).collect()
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Read as _;

    use super::*;

    /// Starts a subject with a child that holds a named pipe open, and returns once all holders are gone.
    fn children_end_with(end: impl FnOnce(Process) -> Option<Process>) {
        let directory = tempfile::tempdir().unwrap();
        let pipe = directory.path().join("pipe");
        assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let command = r#"(echo started; sleep 120; echo survived) > "$KUBECONFIG" & wait"#;
        let process =
            Process::start(command, &[("KUBECONFIG", pipe.clone().into())], &directory.path().join("log")).unwrap();
        let (mut reader, mut rest) = (File::open(&pipe).unwrap(), String::new());
        reader.read_exact(&mut [0; 8]).unwrap();
        let _kept = end(process);
        reader.read_to_string(&mut rest).unwrap();
        assert_eq!(rest, "");
    }

    #[test]
    fn children_are_killed_with_the_subject() {
        children_end_with(|_| None);
    }

    #[test]
    fn the_subject_is_killed_if_the_harness_dies() {
        children_end_with(|mut process| {
            process.0.stdin.take();
            Some(process)
        });
    }
}
