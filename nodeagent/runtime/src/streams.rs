//! Exec and attach. The agent reads and writes the process's pipes or terminal itself, so a slow client delays only its own streams.
//!
//! A client gets a command's output until its pipes end, which a child may keep open after the command has exited. Probes, hooks
//! and terminals end with their process.

use std::future::pending;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use fairlead_cri::{Error, Stdio, TerminalSize, v1};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::channel::Channel;
use crate::container::Container;
use crate::node::Node;
use crate::protocol::{Exec, Request, Response};
use crate::support::{Context, Result, failed};

const CHUNK: usize = 16 << 10;
/// Of each stream in `exec_sync`; the rest is discarded.
const MAX_COLLECTED: u64 = 16 << 20;
/// Output that ends with its process is copied after the exit until a pause this long, or up to this many bytes.
const LINGER: Duration = Duration::from_millis(500);
const MAX_AFTER_EXIT: usize = 2 << 20;
const END_OF_TRANSMISSION: u8 = 4;

type Input = Option<Box<dyn AsyncRead + Send + Unpin>>;
type Output = Option<Box<dyn AsyncWrite + Send + Unpin>>;

fn pipe() -> Result<(OwnedFd, OwnedFd)> {
    rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC).context("failed to create a pipe")
}

async fn copy_output(from: Option<&Channel>, mut to: Output, exited: &CancellationToken) -> Result<()> {
    let Some(from) = from else { return Ok(()) };
    let (mut buffer, mut after_exit) = (vec![0; CHUNK], 0);
    while after_exit < MAX_AFTER_EXIT {
        let count = tokio::select! {
            biased;
            count = from.read(&mut buffer) => count.context("failed to read the output")?,
            () = async { exited.cancelled().await; tokio::time::sleep(LINGER).await } => 0,
        };
        if count == 0 {
            break;
        }
        after_exit += if exited.is_cancelled() { count } else { 0 };
        if let Some(to) = &mut to {
            to.write_all(&buffer[..count]).await.context("failed to write to the client")?;
            to.flush().await.context("failed to write to the client")?;
        }
    }
    Ok(())
}

/// Copies until either side closes. A terminal cannot be half closed, so it may get the end-of-file character instead.
async fn copy_input(from: Input, to: Option<&Channel>, send_end_of_file: bool) {
    let (Some(mut from), Some(to)) = (from, to) else { return };
    let mut buffer = vec![0; CHUNK];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        if to.write_all(&buffer[..count]).await.is_err() {
            return;
        }
    }
    if send_end_of_file {
        drop(to.write_all(&[END_OF_TRANSMISSION]).await);
    }
}

async fn resize(sizes: Option<mpsc::Receiver<TerminalSize>>, terminal: Option<&Channel>) {
    let (Some(mut sizes), Some(terminal)) = (sizes, terminal) else { return };
    while let Some(size) = sizes.recv().await {
        let size = rustix::termios::Winsize { ws_row: size.height, ws_col: size.width, ws_xpixel: 0, ws_ypixel: 0 };
        if rustix::termios::tcsetwinsize(terminal.descriptor(), size).is_err() {
            return;
        }
    }
}

/// Feeds a process's stdin or terminal, closes `target` when the client has finished with it, and never returns.
async fn feed(
    stdin: Input,
    sizes: Option<mpsc::Receiver<TerminalSize>>,
    target: Option<Channel>,
    tty: bool,
    end_input: bool,
) -> Error {
    tokio::join!(resize(sizes.filter(|_| tty), target.as_ref()), copy_input(stdin, target.as_ref(), tty && end_input));
    drop(target);
    pending().await
}

impl Node {
    pub(crate) async fn exec(&self, container: &Container, command: &[String], stdio: Stdio) -> Result<i32> {
        let _permit = self.execs.try_acquire().context("too many commands are running in containers")?;
        let waits_for_children = !stdio.tty;
        self.run_command(container, command, stdio, waits_for_children).await
    }

    async fn run_command(
        &self,
        container: &Container,
        command: &[String],
        stdio: Stdio,
        waits_for_children: bool,
    ) -> Result<i32> {
        container.require_running()?;
        let pair = rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None);
        let (ours, theirs) = pair.context("failed to create a socket")?;
        let helper = Channel::new(ours)?;
        let request = Exec { bundle: container.bundle.clone(), command: command.to_vec(), tty: stdio.tty };
        let (mut input, mut stdout, mut stderr) = (None, None, None);
        if stdio.tty {
            helper.send(&request, &[]).await?;
        } else {
            let (first, second, third) = (pipe()?, pipe()?, pipe()?);
            helper.send(&request, &[first.0.as_fd(), second.1.as_fd(), third.1.as_fd()]).await?;
            (input, stdout, stderr) =
                (Some(Channel::new(first.1)?), Some(Channel::new(second.0)?), Some(Channel::new(third.0)?));
        }
        self.spawn_helper("exec", &container.record.status.id, theirs)?;
        if let (_, Some(terminal)) = helper.expect().await.context("failed to exec in container")? {
            input = Some(Channel::new(terminal.try_clone().context("failed to set up the terminal")?)?);
            stdout = Some(Channel::new(terminal)?);
        }
        let exited = CancellationToken::new();
        let exit = async {
            let (Response::Exited(code), _) = helper.expect().await? else {
                return failed("the shim sent no exit code");
            };
            exited.cancel();
            Ok(code)
        };
        let never = CancellationToken::new();
        let copy = |from, to: Output| {
            let end = if waits_for_children && to.is_some() { &never } else { &exited };
            copy_output(from, to, end)
        };
        let (stdout, stderr) = (copy(stdout.as_ref(), stdio.stdout), copy(stderr.as_ref(), stdio.stderr));
        tokio::select! {
            biased;
            error = feed(stdio.stdin, stdio.resize, input, stdio.tty, true) => Err(error),
            result = async { tokio::try_join!(exit, stdout, stderr) } => result.map(|(code, (), ())| code),
        }
    }

    pub(crate) async fn exec_sync(
        &self,
        container: &Container,
        command: &[String],
        timeout: Duration,
    ) -> Result<v1::ExecSyncResponse> {
        let _permit = self.sync_execs.try_acquire().context("too many probes and hooks are running in containers")?;
        let collect = |mut from: tokio::io::DuplexStream| async move {
            let mut bytes = Vec::new();
            (&mut from).take(MAX_COLLECTED).read_to_end(&mut bytes).await.context("failed to read the output")?;
            tokio::io::copy(&mut from, &mut tokio::io::sink()).await.context("failed to read the output")?;
            Ok(bytes)
        };
        let (stdout, stderr) = (tokio::io::duplex(CHUNK), tokio::io::duplex(CHUNK));
        let stdio = Stdio { stdout: Some(Box::new(stdout.0)), stderr: Some(Box::new(stderr.0)), ..Stdio::default() };
        let run = async {
            tokio::try_join!(self.run_command(container, command, stdio, false), collect(stdout.1), collect(stderr.1))
        };
        let result = if timeout.is_zero() { Ok(run.await) } else { tokio::time::timeout(timeout, run).await };
        let (exit_code, stdout, stderr) =
            result.map_err(|_| Error::Timeout(format!("command {command:?} timed out after {timeout:?}")))??;
        Ok(v1::ExecSyncResponse { stdout, stderr, exit_code })
    }
}

pub(crate) async fn attach(container: &Container, stdio: Stdio) -> Result<()> {
    container.require_running()?;
    let record = &container.record;
    let stdin = stdio.stdin.filter(|_| record.stdin);
    let ((stdout, stdout_writer), (stderr, stderr_writer)) = (pipe()?, pipe()?);
    let request = Request::Attach { id: record.status.id.clone(), stdin: stdin.is_some() };
    let (connection, (_, input)) =
        Channel::request(&container.sandbox.run_dir, &request, &[stdout_writer.as_fd(), stderr_writer.as_fd()]).await?;
    drop((stdout_writer, stderr_writer));
    let (stdout, stderr, never) = (Channel::new(stdout)?, Channel::new(stderr)?, CancellationToken::new());
    let output = async {
        tokio::try_join!(
            copy_output(Some(&stdout), stdio.stdout, &never),
            copy_output(Some(&stderr), stdio.stderr, &never)
        )?;
        // The shim says so if it has dropped this client.
        connection.receive().await.map(drop)
    };
    tokio::select! {
        biased;
        error = feed(stdin, stdio.resize, input.map(Channel::new).transpose()?, record.tty, record.stdin_once) => Err(error),
        result = output => result,
    }
}
