//! Takes over the shims that an earlier agent started.
//!
//! A pod is given up only when its shim's process is known to be gone. Failing to reach the shim proves nothing.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::time::{sleep, timeout};

use crate::channel::Channel;
use crate::node::Node;
use crate::protocol::{self, Request};
use crate::sandbox::{RETRY_DELAY, Sandbox, has_exited};
use crate::support::{Context, Result};

/// How long the agent's start waits for a shim to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const SEARCH_DELAY: Duration = Duration::from_secs(1);

/// The pidfd of the sandbox's shim, or `None` if it has exited.
fn find_shim(sandbox: &Sandbox) -> io::Result<Option<OwnedFd>> {
    let number = sandbox.record.lock().shim_pid;
    let Some(pid) = number.try_into().ok().and_then(Pid::from_raw) else { return Ok(None) };
    let process = match pidfd_open(pid, PidfdFlags::empty()) {
        // The last two mean that a thread has the number now.
        Err(Errno::SRCH | Errno::INVAL | Errno::NOENT) => return Ok(None),
        opened => opened?,
    };
    let arguments = fs::read(format!("/proc/{number}/cmdline"));
    if has_exited(&process) {
        return Ok(None);
    }
    // Otherwise another process has got the PID.
    Ok(arguments?.ends_with(format!("\0serve\0{}\0", sandbox.id).as_bytes()).then_some(process))
}

fn subscribe(sandbox: &Sandbox) -> Result<Channel> {
    let socket = protocol::connect(&sandbox.run_dir).context("failed to connect to the pod's shim")?;
    protocol::send(&socket, &Request::Watch, &[]).context("failed to write to the shim")?;
    Channel::new(socket)
}

impl Node {
    /// Takes over the shim of a sandbox from disk, or records that it has gone.
    pub(crate) async fn adopt(self: &Arc<Self>, sandbox: &Arc<Sandbox>) {
        let found = loop {
            match find_shim(sandbox) {
                Ok(found) => break found,
                Err(error) => {
                    tracing::warn!(%error, sandbox = sandbox.id, "failed to look up the pod's shim; retrying")
                }
            }
            sleep(SEARCH_DELAY).await;
        };
        let Some(process) = found.map(Arc::new) else { return self.clean_up_shim(sandbox).await };
        *sandbox.shim.lock() = Some(process.clone());
        let (node, own) = (self.clone(), sandbox.clone());
        let connecting = async move { node.reconnect(&own, &process).await };
        let connecting = fairlead_task::spawn(self.closed.clone().run_until_cancelled_owned(connecting));
        if timeout(RESPONSE_TIMEOUT, connecting).await.is_err() {
            tracing::warn!(sandbox = sandbox.id, "the pod's shim does not respond; using the statuses on disk");
        }
    }

    /// Tries to connect for as long as the shim runs.
    async fn reconnect(self: &Arc<Self>, sandbox: &Arc<Sandbox>, process: &OwnedFd) {
        while !has_exited(process) {
            match subscribe(sandbox) {
                Ok(channel) => {
                    self.watch(sandbox, channel);
                    return self.refresh(sandbox).await;
                }
                Err(error) => tracing::debug!(%error, sandbox = sandbox.id, "retrying"),
            }
            for container in self.containers_of(sandbox) {
                self.advance(&container, container.saved_status());
            }
            sleep(RETRY_DELAY).await;
        }
        self.clean_up_shim(sandbox).await;
    }
}
