//! A program to measure: a role of Fairlead, or any other executable.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::error::{During as _, Result, require};

/// A path, and the role if the file is Fairlead.
#[derive(Clone, Debug)]
pub struct Program {
    path: PathBuf,
    role: Option<&'static str>,
}

impl Program {
    /// An executable that takes its flags directly.
    pub fn plain(path: impl Into<PathBuf>) -> Program {
        Program { path: path.into(), role: None }
    }

    /// A subcommand of the build of Fairlead at `path`.
    pub fn fairlead(path: &Path, role: &'static str) -> Program {
        Program { path: path.to_owned(), role: Some(role) }
    }

    /// The start of its command line.
    pub fn words(&self) -> impl Iterator<Item = OsString> {
        [self.path.clone().into()].into_iter().chain(self.role.map(OsString::from))
    }

    /// The first line of `--version`.
    pub fn version(&self) -> Result<String> {
        let output = Command::new(&self.path).arg("--version").stdin(Stdio::null()).output();
        let output = output.during(format_args!("run {}", self.path.display()))?;
        require(output.status.success(), format_args!("{} --version failed: {}", self.path.display(), output.status))?;
        Ok(String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or_default().trim().to_owned())
    }
}

/// The absolute path of a given build of Fairlead, or of the running one.
pub fn fairlead_path(given: Option<&Path>) -> Result<PathBuf> {
    match given {
        Some(path) => std::path::absolute(path).during(format_args!("resolve {path:?}")),
        None => std::env::current_exe().during("find the running executable"),
    }
}
