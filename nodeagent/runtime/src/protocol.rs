//! What the agent and the shim exchange: JSON messages with file descriptors over a sequenced-packet socket, and two files.
//!
//! A shim may be older than the agent, so fields and variants are only ever added.

use std::collections::BTreeMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use libcontainer::oci_spec::runtime::LinuxSeccomp;
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketAddrUnix, SocketFlags, SocketType};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cgroup::Cgroup;
use crate::user_namespace::UserNamespace;

const MAX_MESSAGE: usize = 128 << 10;
const MAX_DESCRIPTORS: usize = 3;
/// The most connections that a shim accepts at a time.
pub(crate) const MAX_CONNECTIONS: usize = 256;
/// In a container's bundle: its [`Launch`].
pub(crate) const LAUNCH_FILE: &str = "launch.json";
/// In a container's bundle: the mount point of its root.
pub(crate) const ROOTFS: &str = "rootfs";
/// In a container: where libcontainer mounts the volumes, by number.
pub(crate) const STAGED_VOLUMES: &str = "/dev/.volumes";
/// In a sandbox's run directory.
pub(crate) const SOCKET: &str = "shim.sock";

/// The first message on a connection.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Setup(Setup),
    /// Answered by [`Response::Changed`] at once, and whenever a container starts or exits.
    Watch,
    Start {
        id: String,
        bundle: PathBuf,
    },
    Status {
        id: String,
    },
    Signal {
        id: String,
        signal: i32,
    },
    ReopenLog {
        id: String,
    },
    /// Comes with pipes for stdout and stderr. The response has the container's terminal or stdin, if there is one.
    Attach {
        id: String,
        stdin: bool,
    },
    Forget {
        id: String,
    },
    Shutdown,
}

/// The pod's namespaces.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) own_network: bool,
    pub(crate) own_ipc: bool,
    pub(crate) hostname: String,
    /// By path below `/proc/sys`.
    pub(crate) sysctls: BTreeMap<String, String>,
    /// The cgroup of the pause process, if the containers share a PID namespace.
    pub(crate) pause: Option<Cgroup>,
    pub(crate) users: Option<UserNamespace>,
}

/// The message to an exec helper. Without a terminal it comes with stdin, stdout and stderr.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Exec {
    pub(crate) bundle: PathBuf,
    pub(crate) command: Vec<String>,
    pub(crate) tty: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Done,
    Failed(String),
    Ready { pause: u32 },
    Changed,
    Status(Status),
    Exited(i32),
}

/// What has happened to a container. All zero: it was not started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    pub(crate) pid: i32,
    pub(crate) started_at: i64,
    pub(crate) finished_at: i64,
    pub(crate) exit_code: i32,
    pub(crate) reason: String,
    pub(crate) message: String,
}

impl Status {
    pub(crate) fn has_exited(&self) -> bool {
        self.finished_at != 0
    }

    pub(crate) fn is_running(&self) -> bool {
        self.started_at != 0 && !self.has_exited()
    }

    pub(crate) fn start_error(message: String) -> Self {
        Self {
            finished_at: crate::support::now(),
            exit_code: 128,
            reason: "StartError".into(),
            message,
            ..Self::default()
        }
    }

    /// Best effort: on a full disk, the status lives as long as the process that holds it.
    pub(crate) fn save(&self, path: &Path) {
        if let Ok(bytes) = serde_json::to_vec(self) {
            drop(crate::support::replace_file(path, &bytes));
        }
    }

    pub(crate) fn load(path: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(path).ok()?).ok()
    }
}

/// The part of a container that the shim sets up itself; the rest is in the bundle's `config.json`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Launch {
    pub(crate) process: Process,
    pub(crate) cgroup: Cgroup,
    pub(crate) log_path: Option<PathBuf>,
    pub(crate) status_path: PathBuf,
    pub(crate) tty: bool,
    pub(crate) stdin: bool,
    pub(crate) stdin_once: bool,
    pub(crate) stop_signal: Option<i32>,
}

/// The last steps before a program runs in a container.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Process {
    pub(crate) command: Vec<String>,
    pub(crate) env: BTreeMap<String, String>,
    /// The exact values of those in `env` that are not UTF-8.
    #[serde(default)]
    pub(crate) binary_env: BTreeMap<String, Vec<u8>>,
    pub(crate) working_dir: PathBuf,
    pub(crate) capabilities: Vec<String>,
    pub(crate) seccomp: Option<LinuxSeccomp>,
    pub(crate) no_new_privileges: bool,
    pub(crate) oom_score_adj: i64,
    /// In the order of their numbers in [`STAGED_VOLUMES`].
    pub(crate) volumes: Vec<Volume>,
    pub(crate) readonly_root: bool,
    #[serde(default)]
    pub(crate) privileged: bool,
    pub(crate) users: Option<UserNamespace>,
}

/// Where a staged volume belongs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Volume {
    pub(crate) target: PathBuf,
    /// The `mount` flags that restrict its propagation. They are not options of the mount in the bundle, because a running shim of
    /// version 0.6.0 would ignore those.
    pub(crate) propagation: Option<u64>,
    /// Whether it gets the ID mapping of the pod's user namespace.
    #[serde(default)]
    pub(crate) is_mapped: bool,
}

pub(crate) fn send(socket: impl AsFd, message: &impl Serialize, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    let bytes = serde_json::to_vec(message)?;
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut control = net::SendAncillaryBuffer::new(&mut space);
    if bytes.len() > MAX_MESSAGE
        || !(descriptors.is_empty() || control.push(net::SendAncillaryMessage::ScmRights(descriptors)))
    {
        return Err(io::Error::other(format!("the request is larger than {MAX_MESSAGE} bytes")));
    }
    net::sendmsg(socket, &[IoSlice::new(&bytes)], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Reads into `buffer`, and returns the count with the descriptors that came along.
pub(crate) fn receive_bytes(socket: impl AsFd, buffer: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut control = net::RecvAncillaryBuffer::new(&mut space);
    let received = net::recvmsg(socket, &mut [IoSliceMut::new(buffer)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let mut descriptors = Vec::new();
    for message in control.drain() {
        if let net::RecvAncillaryMessage::ScmRights(rights) = message {
            descriptors.extend(rights);
        }
    }
    Ok((received.bytes, descriptors))
}

/// A closed connection is [`io::ErrorKind::UnexpectedEof`].
pub(crate) fn receive<T: DeserializeOwned>(socket: impl AsFd) -> io::Result<(T, Vec<OwnedFd>)> {
    let (_, length) = net::recv(&socket, &mut [0u8; 1], RecvFlags::PEEK | RecvFlags::TRUNC)?;
    if length == 0 {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed"));
    }
    let mut bytes = vec![0; length.min(MAX_MESSAGE)];
    let (_, descriptors) = receive_bytes(socket, &mut bytes)?;
    Ok((serde_json::from_slice(&bytes)?, descriptors))
}

/// Calls `operation` with a new socket and a short address for `name`, however long the path of `directory` is.
fn with_address(
    directory: &Path,
    name: &str,
    kind: SocketType,
    operation: fn(&OwnedFd, &SocketAddrUnix) -> rustix::io::Result<()>,
) -> io::Result<OwnedFd> {
    let directory = std::fs::File::open(directory)?;
    let socket = net::socket_with(AddressFamily::UNIX, kind, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?;
    operation(&socket, &SocketAddrUnix::new(format!("/proc/self/fd/{}/{name}", directory.as_raw_fd()))?)?;
    Ok(socket)
}

pub(crate) fn listen(directory: &Path, name: &str, kind: SocketType) -> io::Result<OwnedFd> {
    with_address(directory, name, kind, |socket, address| {
        net::bind(socket, address).and_then(|()| net::listen(socket, 1024))
    })
}

pub(crate) fn connect(directory: &Path) -> io::Result<OwnedFd> {
    with_address(directory, SOCKET, SocketType::SEQPACKET, |socket, address| net::connect(socket, address))
}
