//! An anonymous network namespace, held by a file descriptor.
//!
//! It has no name and no mount. The kernel removes it, with its interfaces and rules, when the descriptor is closed and the last
//! process in it has exited, however this process ends. Needs root, `unshare` and `nsenter`. Source: network_namespaces(7).

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::fs::MetadataExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::net::TcpSocket;
use tokio::sync::oneshot;

/// A network namespace other than this process's. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Namespace(Arc<File>);

impl Namespace {
    pub(super) fn create() -> io::Result<Namespace> {
        // The shell keeps the namespace until it is opened here.
        let mut shell =
            spawn(Command::new("unshare").args(["--net", "--", "/bin/sh", "-c", "echo; read -r _; exit 0"]))?;
        let started = shell.stdout.as_mut().expect("it is piped").read_exact(&mut [0]);
        let opened = started.and_then(|()| File::open(format!("/proc/{}/ns/net", shell.id())));
        finish(shell, "unshare")?;
        let file = opened?;
        if file.metadata()?.ino() == fs::metadata("/proc/self/ns/net")?.ino() {
            return Err(io::Error::other("unshare did not create a network namespace"));
        }
        Ok(Namespace(Arc::new(file)))
    }

    /// A path by which other processes can open the namespace while `self` exists.
    pub(super) fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }

    /// The start of a command line that runs in the namespace. The process keeps its pid.
    pub(super) fn wrapper(&self) -> [OsString; 3] {
        ["nsenter".into(), format!("--net={}", self.path()).into(), "--".into()]
    }

    /// Runs a program in the namespace with `input` on its standard input, and returns its standard output. Blocks.
    pub(super) fn run(&self, command: &[&str], input: &str) -> io::Result<String> {
        let [nsenter, options @ ..] = self.wrapper();
        let mut child = spawn(Command::new(nsenter).args(options).args(command))?;
        let written = child.stdin.as_mut().expect("it is piped").write_all(input.as_bytes());
        // The program's own message explains a broken pipe.
        let output = finish(child, &command.join(" "))?;
        written.map(|()| output)
    }

    /// A TCP socket that belongs to the namespace, whichever thread uses it.
    pub(super) async fn socket(&self) -> io::Result<TcpSocket> {
        let (file, (sender, receiver)) = (Arc::clone(&self.0), oneshot::channel());
        // Not on a pool, whose thread would stay in the namespace.
        std::thread::Builder::new().name("namespace".to_owned()).spawn(move || {
            let entered = move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network));
            drop(sender.send(entered.map_err(io::Error::from).and_then(|()| TcpSocket::new_v4())));
        })?;
        receiver.await.map_err(io::Error::other)?
    }
}

fn spawn(command: &mut Command) -> io::Result<Child> {
    let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    spawned.map_err(|error| io::Error::other(format!("cannot start {}: {error}", command.get_program().display())))
}

/// Closes the standard input of a child, waits for its exit, and returns its standard output.
fn finish(child: Child, name: &str) -> io::Result<String> {
    let output = child.wait_with_output()?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("`{name}` failed ({}): {}", output.status, message.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
