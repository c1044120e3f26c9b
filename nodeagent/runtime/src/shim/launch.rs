//! Starts a process in a container through libcontainer.
//!
//! libcontainer 0.9 sets up namespaces, mounts, device rules and the user. The last steps are ours, because it applies no
//! seccomp filter to an exec'd process, writes the OOM score to its caller, and leaves SIGPIPE ignored.

use std::collections::HashMap;
use std::convert::Infallible;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, LazyLock};

use fairlead_cri::Error;
use libcontainer::container::builder::ContainerBuilder;
use libcontainer::oci_spec::runtime::Spec;
use libcontainer::syscall::syscall::{SyscallType, create_syscall};
use libcontainer::workload::{Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError};
use nix::errno::Errno;
use nix::libc;
use nix::mount::MsFlags;
use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{Gid, Uid, setfsgid, setfsuid};
use rustix::fs::MemfdFlags;
use rustix::net::SocketType;
use serde_json::json;

use super::paths;
use crate::cgroup::Cgroup;
use crate::protocol::{self, LAUNCH_FILE, Launch, Process};
use crate::support::{Context, Result, failed};

/// libcontainer's name for the container. Each has a state directory of its own.
const NAME: &str = "state";
/// What an exec reads of that directory.
const STATE_FILES: [&str; 2] = ["state.json", "youki_config.json"];
const CONSOLE: &str = "console.sock";

/// Where libcontainer and its children log. The first line has the cause, which the returned error lacks.
static DETAILS: LazyLock<Option<Arc<File>>> = LazyLock::new(|| {
    let file = Arc::new(File::from(rustix::fs::memfd_create("errors", MemfdFlags::CLOEXEC).ok()?));
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::ERROR)
        .without_time()
        .with_level(false)
        .with_target(false);
    subscriber.with_ansi(false).with_writer(file.clone()).try_init().ok()?;
    Some(file)
});

pub(super) fn read_launch(bundle: &Path) -> Result<Launch> {
    serde_json::from_slice(&fs::read(bundle.join(LAUNCH_FILE)).context("failed to read the bundle")?)
        .context("invalid bundle")
}

/// A process's standard streams.
pub(super) enum Streams {
    Terminal,
    Pipes { stdin: Option<OwnedFd>, stdout: OwnedFd, stderr: OwnedFd },
}

/// A process that has begun to run its program.
pub(super) struct Started {
    pub(super) pid: i32,
    pub(super) terminal: Option<OwnedFd>,
}

/// Starts a container's first process, as a child of this one.
pub(super) fn container(bundle: &Path, cgroup: &Cgroup, process: Process, streams: Streams) -> Result<Started> {
    let privileged = process.privileged;
    start(bundle, process, streams, true, |builder| {
        let (mut container, _) = builder
            .as_init(bundle)
            .with_systemd(false)
            .with_detach(true)
            .build()
            .context("failed to create the container")?;
        if !privileged {
            cgroup.deny_console()?;
        }
        container.start().context("failed to start the container")?;
        container.pid().map_or_else(|| failed("the container has no process"), |pid| Ok(pid.as_raw()))
    })
}

/// Starts another process in a container. libcontainer leaves sockets behind, so it gets a copy of its state in `scratch`.
pub(super) fn exec(bundle: &Path, scratch: &Path, process: Process, streams: Streams) -> Result<Started> {
    let operation = "failed to prepare the process";
    fs::create_dir_all(scratch.join(NAME)).context(operation)?;
    for file in STATE_FILES {
        fs::copy(bundle.join(NAME).join(file), scratch.join(NAME).join(file)).context(operation)?;
    }
    let spec = Spec::load(bundle.join("config.json")).context(operation)?;
    let mut identity = spec.process().clone();
    if let Some(identity) = &mut identity {
        identity.set_terminal(Some(matches!(streams, Streams::Terminal)));
    }
    let path = scratch.join("process.json");
    fs::write(&path, serde_json::to_vec(&identity).context(operation)?).context(operation)?;
    // The process inherits it. A running container may have replaced its `/proc`, so nothing is written there.
    set_oom_score(&process)?;
    start(scratch, process, streams, false, |builder| {
        let tenant = builder.as_tenant().with_process(Some(path)).with_detach(true);
        let (pid, _) = tenant.build().context("failed to enter the container")?;
        Ok(pid.as_raw())
    })
}

fn start(
    directory: &Path,
    process: Process,
    streams: Streams,
    is_first: bool,
    run: impl FnOnce(ContainerBuilder) -> Result<i32>,
) -> Result<Started> {
    let operation = "failed to prepare the process";
    if let Some(mut file) = DETAILS.as_deref() {
        file.set_len(0).and_then(|()| file.rewind()).context(operation)?;
    }
    let (mut errors, report) = io::pipe().context(operation)?;
    let builder =
        ContainerBuilder::new(NAME.into(), SyscallType::default()).with_root_path(directory).context(operation)?;
    let users = process.users.as_ref().map(|users| users.open().map(Arc::new)).transpose()?;
    let builder = builder.with_executor(LastSteps { process, users, is_first, report: Arc::new(report) });
    let (builder, console) = match streams {
        Streams::Terminal => {
            let console = protocol::listen(directory, CONSOLE, SocketType::STREAM).context(operation)?;
            (builder.with_console_socket(Some(directory.join(CONSOLE))), Some(console))
        }
        Streams::Pipes { stdin: Some(stdin), stdout, stderr } => {
            (builder.with_stdin(stdin).with_stdout(stdout).with_stderr(stderr), None)
        }
        Streams::Pipes { stdin: None, stdout, stderr } => (builder.with_stdout(stdout).with_stderr(stderr), None),
    };
    join_new_keyring().context("failed to create a session keyring")?;
    let pid = run(builder).map_err(with_details)?;
    // The pipe closes when the program replaces the process.
    let mut message = String::new();
    errors.read_to_string(&mut message).context(operation)?;
    if !message.is_empty() {
        return failed(format!("unable to start container process: {message}"));
    }
    let terminal =
        console.map(|console| receive_terminal(&console)).transpose().context("failed to receive the terminal")?;
    Ok(Started { pid, terminal })
}

/// Gives this thread, and so the next process, an empty session keyring. Any user can read the keys in the one that it inherits.
///
/// It is made as root, because another user may own only 200 keys.
fn join_new_keyring() -> nix::Result<()> {
    const JOIN_SESSION_KEYRING: libc::c_long = 1;
    // SAFETY: the call takes no memory of ours, since a null name asks for an anonymous keyring.
    #[allow(unsafe_code)]
    let result = unsafe { libc::syscall(libc::SYS_keyctl, JOIN_SESSION_KEYRING, std::ptr::null::<libc::c_char>()) };
    match Errno::result(result) {
        // The kernel has no keyrings, or a seccomp filter that the container inherits denies them.
        Ok(_) | Err(Errno::ENOSYS | Errno::EPERM) => Ok(()),
        Err(error) => Err(error),
    }
}

fn receive_terminal(console: &OwnedFd) -> io::Result<OwnedFd> {
    let connection = rustix::net::accept_with(console, rustix::net::SocketFlags::CLOEXEC)?;
    protocol::receive_bytes(connection, &mut [0; 64])?.1.pop().ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

fn with_details(error: Error) -> Error {
    let mut buffer = [0; 1024];
    let count = DETAILS.as_ref().and_then(|file| file.read_at(&mut buffer, 0).ok()).unwrap_or(0);
    match String::from_utf8_lossy(&buffer[..count]).lines().next() {
        Some(line) => Error::Failed(format!("{error}: {}", line.trim())),
        None => error,
    }
}

/// Runs inside the container, as its user, while the process still has all capabilities.
#[derive(Clone)]
struct LastSteps {
    process: Process,
    /// The pod's user namespace.
    users: Option<Arc<File>>,
    /// Whether it is the container's first process.
    is_first: bool,
    report: Arc<io::PipeWriter>,
}

impl Executor for LastSteps {
    fn exec(&self, _: &Spec) -> std::result::Result<(), ExecutorError> {
        let Err(error) = self.prepare().and_then(|()| run_program(&self.process));
        drop((&*self.report).write_all(error.to_string().as_bytes()));
        std::process::exit(128)
    }

    fn validate(&self, _: &Spec) -> std::result::Result<(), ExecutorValidationError> {
        Ok(())
    }

    fn setup_envs(&self, _: HashMap<String, String>) -> std::result::Result<(), ExecutorSetEnvsError> {
        Ok(())
    }
}

impl LastSteps {
    fn prepare(&self) -> Result<()> {
        if self.is_first {
            set_oom_score(&self.process)?;
        }
        let Some(users) = self.users.as_deref() else { return prepare_files(&self.process, None) };
        let enter = || setns(users, CloneFlags::CLONE_NEWUSER).context("failed to enter the pod's user namespace");
        if self.is_first {
            prepare_files(&self.process, Some(users))?;
            enter()?;
            // The copy belongs to the pod's user namespace, and the kernel locks the mounts in it.
            return unshare(CloneFlags::CLONE_NEWNS).context("failed to create the mount namespace");
        }
        // The container may have changed its mounts, so no path is used with the node's capabilities.
        own_streams();
        enter().and_then(|()| enter_working_directory(&self.process))
    }
}

fn set_oom_score(process: &Process) -> Result<()> {
    match fs::write("/proc/self/oom_score_adj", process.oom_score_adj.to_string()) {
        // Lowering the score needs CAP_SYS_RESOURCE, which the node itself may lack.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        result => result.context("failed to set the OOM score"),
    }
}

fn enter_working_directory(process: &Process) -> Result<()> {
    paths::enter_directory(&process.working_dir).context(format!("chdir to cwd ({:?})", process.working_dir))
}

fn prepare_files(process: &Process, users: Option<&File>) -> Result<()> {
    // What is created here belongs to the container's root, as with other runtimes.
    let root = process.users.as_ref().map_or(0, |users| users.root);
    let (uid, gid) = (setfsuid(Uid::from_raw(root)), setfsgid(Gid::from_raw(root)));
    paths::place_volumes(&process.volumes, users)?;
    enter_working_directory(process)?;
    if process.readonly_root {
        crate::mount::change(Path::new("/"), MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY)?;
    }
    own_streams();
    setfsgid(gid);
    setfsuid(uid);
    Ok(())
}

fn run_program(process: &Process) -> Result<Infallible> {
    let Some((program, arguments)) = process.command.split_first() else { return failed("no command specified") };
    reset_signals()?;
    // `fairlead server`, `agent` and `dev` turn them off for their own processes. If this call fails, so has theirs.
    rustix::thread::disable_transparent_huge_pages(false).ok();
    let mut command = Command::new(program);
    command.args(arguments).env_clear().envs(&process.env);
    command.envs(process.binary_env.iter().map(|(name, value)| (name, OsStr::from_bytes(value))));
    confine(process)?;
    let error = command.exec();
    match error.kind() {
        io::ErrorKind::NotFound if !program.contains('/') => {
            failed(format!("exec: {program:?}: executable file not found in $PATH"))
        }
        io::ErrorKind::NotFound => failed(format!("exec: {program:?}: no such file or directory")),
        _ => failed(format!("exec: {program:?}: {error}")),
    }
}

/// Signals that are blocked or ignored stay so across `exec`, and an agent started by `nohup` or with `&` ignores some.
fn reset_signals() -> Result<()> {
    use nix::sys::signal::{SigHandler, SigSet, Signal, signal};
    for each in Signal::iterator().filter(|each| !matches!(each, Signal::SIGKILL | Signal::SIGSTOP)) {
        // SAFETY: no handler is installed, and the previous one is not used.
        #[allow(unsafe_code)]
        unsafe { signal(each, SigHandler::SigDfl) }.context("failed to reset signals")?;
    }
    SigSet::empty().thread_set_mask().context("failed to unblock signals")
}

/// Lets a user other than root open `/dev/stdout` and the like.
fn own_streams() {
    for stream in [rustix::stdio::stdin(), rustix::stdio::stdout(), rustix::stdio::stderr()] {
        let is_pipe =
            rustix::fs::fstat(stream).is_ok_and(|stat| rustix::fs::FileType::from_raw_mode(stat.st_mode).is_fifo());
        if is_pipe || rustix::termios::isatty(stream) {
            drop(std::os::unix::fs::fchown(stream, Some(rustix::process::getuid().as_raw()), None));
        }
    }
}

fn confine(process: &Process) -> Result<()> {
    let filter = || process.seccomp.as_ref().map_or(Ok(()), super::seccomp::load);
    let set = &process.capabilities;
    let sets = json!({"bounding": set, "effective": set, "permitted": set, "inheritable": [], "ambient": []});
    let sets = serde_json::from_value(sets).context("invalid capabilities")?;
    let drop_capabilities = || {
        libcontainer::capabilities::drop_privileges(&sets, create_syscall().as_ref())
            .context("failed to drop capabilities")
    };
    // Without no_new_privs, loading a filter needs CAP_SYS_ADMIN.
    if process.no_new_privileges {
        drop_capabilities().and_then(|()| filter())
    } else {
        filter().and_then(|()| drop_capabilities())
    }
}
