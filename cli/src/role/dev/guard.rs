//! Removes a temporary directory when this process and its nodes have exited, however that came about.
//!
//! A shell reads a pipe whose writing ends those processes hold. It is in a process group of its own, out of reach of Ctrl-C.

use std::fs::Permissions;
use std::io::PipeWriter;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::Context as _;

const SCRIPT: &str = r#"trap '' HUP INT TERM; while read -r line; do :; done; rm -rf -- "$1""#;

/// Dropping it waits until every holder has exited and the directory is gone.
#[derive(Debug)]
pub(crate) struct Guard {
    shell: Child,
    pipe: Option<PipeWriter>,
}

impl Guard {
    /// Creates a private temporary directory, and guards it.
    pub(crate) fn temporary(prefix: &str) -> anyhow::Result<(PathBuf, Guard)> {
        let temporary = tempfile::Builder::new().prefix(prefix).permissions(Permissions::from_mode(0o700)).tempdir();
        let temporary = temporary.context("cannot create a temporary directory")?;
        let directory = temporary.path().canonicalize().context("cannot resolve the temporary directory")?;
        let guard = Guard::start(&directory)?;
        drop(temporary.keep());
        Ok((directory, guard))
    }

    fn start(directory: &Path) -> anyhow::Result<Guard> {
        let (reader, writer) = std::io::pipe().context("cannot create a pipe")?;
        let mut command = Command::new("/bin/sh");
        command.args(["-c", SCRIPT, "guard"]).arg(directory).stdin(reader).stdout(Stdio::null()).process_group(0);
        Ok(Guard { shell: command.spawn().context("cannot start /bin/sh")?, pipe: Some(writer) })
    }

    /// An output for a process that the removal must wait for.
    pub(super) fn hold(&self) -> std::io::Result<Stdio> {
        self.pipe.as_ref().map_or(Ok(Stdio::null()), |pipe| pipe.try_clone().map(Stdio::from))
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.pipe = None;
        if let Err(error) = self.shell.wait() {
            tracing::warn!(%error, "cannot wait for the removal of the temporary directory");
        }
    }
}
