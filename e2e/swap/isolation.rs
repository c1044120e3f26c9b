//! Runs a test again in its own network, mount, process and host name namespaces.
//!
//! The network leads nowhere, and every process and mount goes away with the test. Only cgroups and files are left to remove.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::ensure;

const MIX: &str = "FAIRLEAD_SWAP_MIX";
const DIRECTORY: &str = "FAIRLEAD_SWAP_DIRECTORY";
const UNSHARE: &str = "--net --uts --mount --pid --fork --mount-proc --kill-child --propagation private";
const PROGRAMS: [&str; 8] = ["containerd", "ctr", "runc", "busybox", "unshare", "ip", "curl", "openssl"];
/// A cgroup can be removed only once its last process is gone.
const REMOVE_CGROUPS: &str = r#"shopt -s nullglob
for _ in $(seq 600); do
    groups=(/sys/fs/cgroup/*/"$0"/ /sys/fs/cgroup/"$0"*/)
    groups=$(ls -d "${groups[@]}" /dev/null | grep -v /dev/null) || exit 0
    find $groups -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.1
done
exit 1"#;

/// Why no cluster can run on this machine.
pub(crate) fn obstacle() -> Option<String> {
    let succeeds = |command: &mut Command| command.output().is_ok_and(|output| output.status.success());
    let mut missing: Vec<_> = PROGRAMS.into_iter().filter(|name| !succeeds(Command::new("which").arg(name))).collect();
    if !Path::new("/usr/lib/cni/bridge").exists() {
        missing.push("/usr/lib/cni/bridge");
    }
    if !missing.is_empty() {
        let packages = "containerd, runc, busybox-static, containernetworking-plugins, iproute2, curl, openssl";
        return Some(format!("no {} (Debian: {packages})", missing.join(", ")));
    }
    let isolates = succeeds(Command::new("unshare").args(UNSHARE.split(' ')).arg("true"));
    (!isolates).then(|| "a node needs root, with the right to create namespaces".to_owned())
}

/// The mix and the cluster's directory, in the process that [`run`] has started.
pub(crate) fn inside() -> Option<(String, PathBuf)> {
    Some((std::env::var(MIX).ok()?, std::env::var_os(DIRECTORY)?.into()))
}

/// The name of the cgroup that holds the pods of the cluster in this directory.
pub(crate) fn cgroup(directory: &Path) -> String {
    directory.file_name().unwrap().to_string_lossy().into_owned()
}

/// Runs one test of this program on a mix, prints its output, and returns whether it passed.
pub(crate) fn run(test: &str, mix: &str) -> anyhow::Result<bool> {
    // A cluster keeps a small machine busy, so they take turns, also across test processes.
    let turn = std::fs::File::create(Path::new(env!("CARGO_TARGET_TMPDIR")).join("swap.lock"))?;
    turn.lock()?;
    let directory = tempfile::Builder::new().prefix("fairlead-swap-").tempdir()?;
    let (log, cgroup) = (directory.path().join("test.log"), cgroup(directory.path()));
    let output = std::fs::File::create(&log)?;
    let status = Command::new("unshare")
        .args(UNSHARE.split(' '))
        .args(["bash", "../e2e/swap/isolate.sh", &cgroup])
        .arg(std::env::current_exe()?)
        .args(["--exact", test, "--nocapture"])
        .env(MIX, mix)
        .env(DIRECTORY, directory.path())
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        .status()?;
    let output = std::fs::read_to_string(log)?;
    // The inner summary would be counted as a test of its own.
    let is_summary = |line: &&str| line.starts_with("test ") || line.starts_with("running ");
    output.lines().filter(|line| !is_summary(line)).for_each(|line| println!("  {line}"));
    let removed = Command::new("bash").args(["-c", REMOVE_CGROUPS, &cgroup]).status()?;
    if std::env::var_os("FAIRLEAD_KEEP").is_some() {
        println!("logs are in {}", directory.keep().display());
    }
    ensure!(removed.success(), "cannot remove the cgroup {cgroup}");
    Ok(status.success() && output.contains(" 1 passed;"))
}
