//! Creates a pod's user namespace, with the namespaces that it owns. A helper process does that, because the shim must stay
//! root on the node.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::process::{Child, Stdio};

use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{Uid, seteuid};

use crate::support::{Context, Result};
use crate::user_namespace::UserNamespace;

/// The helper. It writes a line when it is in the new namespaces, empty or with the error, and exits at the end of its input.
pub(super) fn hold(args: &[OsString]) -> Result<()> {
    let others = CloneFlags::from_bits_truncate(args.first().and_then(|bits| bits.to_str()?.parse().ok()).unwrap_or(0));
    unshare(CloneFlags::CLONE_NEWUSER | others).context("unshare failed; see the sysctl user.max_user_namespaces")?;
    io::stderr()
        .write_all(b"\n")
        .and_then(|()| io::stdin().read_to_end(&mut Vec::new()))
        .map(drop)
        .context("failed to wait for the shim")
}

fn take_over(helper: &mut Child, users: &UserNamespace, others: CloneFlags) -> io::Result<()> {
    let mut report = String::new();
    io::BufRead::read_line(&mut io::BufReader::new(helper.stderr.take().expect("it is piped")), &mut report)?;
    if report != "\n" {
        return Err(io::Error::other(report.trim().to_owned()));
    }
    let process = Path::new("/proc").join(helper.id().to_string());
    for map in ["uid_map", "gid_map"] {
        fs::write(process.join(map), format!("0 {} {}", users.root, users.length))?;
    }
    for (name, kind) in [
        ("ns/net", CloneFlags::CLONE_NEWNET),
        ("ns/uts", CloneFlags::CLONE_NEWUTS),
        ("ns/ipc", CloneFlags::CLONE_NEWIPC),
    ] {
        if others.contains(kind) {
            setns(File::open(process.join(name))?, kind)?;
        }
    }
    File::create(&users.path)?;
    Ok(rustix::mount::mount_bind(process.join("ns/user"), &users.path)?)
}

/// Mounts a new user namespace at its path, and moves this process into new `others` that belong to it.
pub(super) fn create(users: &UserNamespace, others: CloneFlags, leading_args: &[OsString]) -> io::Result<()> {
    let mut command = super::command("/proc/self/exe".as_ref(), leading_args, "users");
    let mut helper = command.arg(others.bits().to_string()).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let result = take_over(&mut helper, users, others);
    helper.wait().and(result)
}

/// Sets a sysctl of a namespace that `users` owns.
pub(super) fn set_sysctl(users: &UserNamespace, path: &Path, value: &str) -> io::Result<()> {
    if path.ends_with("ping_group_range") {
        let on_node =
            |id: &str| id.parse().map_or(id.to_owned(), |id: u32| (users.root + id.min(users.length - 1)).to_string());
        return fs::write(path, value.split_whitespace().map(on_node).collect::<Vec<_>>().join(" "));
    }
    match fs::write(path, value) {
        // Newer kernels let only the namespace's own root set those of IPC.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            seteuid(Uid::from_raw(users.root))?;
            let written = fs::write(path, value);
            seteuid(Uid::from_raw(0))?;
            written
        }
        written => written,
    }
}
