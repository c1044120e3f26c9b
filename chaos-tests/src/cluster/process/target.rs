//! What is under test: our binary or a real etcd.

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Error;

/// A program that takes etcd's flags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// Fairlead, run as `fairlead store`.
    Fairlead(PathBuf),
    /// A real etcd.
    Etcd(PathBuf),
}

impl Target {
    /// Our binary: `FAIRLEAD_BIN`, or beside the running executable (where `cargo build` puts it). The store's own binary
    /// finds itself.
    ///
    /// # Errors
    /// When there is none.
    pub fn fairlead() -> Result<Target, Error> {
        let mut candidates: Vec<PathBuf> = env::var_os("FAIRLEAD_BIN").map(PathBuf::from).into_iter().collect();
        if candidates.is_empty() {
            let running = env::current_exe().unwrap_or_default();
            if crate::program::is_store() {
                return Ok(Target::Fairlead(running));
            }
            // A binary runs from `target/<profile>`, a test from `target/<profile>/build/<package>/<hash>/out`.
            let build = running.ancestors().nth(4).filter(|folder| folder.ends_with("build"));
            candidates
                .extend([Some(&*running), build].into_iter().flatten().map(|path| path.with_file_name("fairlead")));
        }
        find("fairlead", "FAIRLEAD_BIN", candidates).map(Target::Fairlead)
    }

    /// A real etcd: `FAIRLEAD_ETCD_BIN`, or the first `etcd` in `PATH` that is not ours.
    ///
    /// # Errors
    /// When there is none.
    pub fn etcd() -> Result<Target, Error> {
        let mut candidates: Vec<PathBuf> = env::var_os("FAIRLEAD_ETCD_BIN").map(PathBuf::from).into_iter().collect();
        if candidates.is_empty() {
            candidates = fairlead_files::programs_on_path("etcd");
            let real = candidates.iter().find(|candidate| !is_our_etcd(candidate));
            let looked = vec!["PATH, where Fairlead's own etcd does not count".to_owned()];
            let missing = Error::ProgramMissing { program: "etcd", variable: "FAIRLEAD_ETCD_BIN", looked };
            return real.cloned().map(Target::Etcd).ok_or(missing);
        }
        find("etcd", "FAIRLEAD_ETCD_BIN", candidates).map(Target::Etcd)
    }

    /// A short name for messages and folders.
    pub fn name(&self) -> &'static str {
        match self {
            Target::Fairlead(_) => "fairlead",
            Target::Etcd(_) => "etcd",
        }
    }

    /// The executable.
    pub fn program(&self) -> &Path {
        match self {
            Target::Fairlead(path) | Target::Etcd(path) => path,
        }
    }

    /// The start of a command line, behind a wrapper that ends by executing it; etcd's flags follow. No `ETCD_*` of ours
    /// reaches it.
    pub(crate) fn command(&self, wrapper: &[OsString]) -> Command {
        let mut words = wrapper.iter().map(OsString::as_os_str).chain([self.program().as_os_str()]);
        let mut command = Command::new(words.next().expect("the program at least"));
        command.args(words);
        for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("ETCD_")) {
            command.env_remove(name);
        }
        if let Target::Fairlead(_) = self {
            command.arg("store");
        }
        command
    }
}

/// Whether the program is our store and has its commands, which a wrapper script or an older `etcd` link may lack.
pub(crate) fn is_our_etcd(path: &Path) -> bool {
    [&["--version"][..], &["store", "--version"]].into_iter().all(|args| {
        let output = Command::new(path).args(args).output();
        output.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).contains("Git SHA: fairlead-"))
    })
}

fn find(program: &'static str, variable: &'static str, candidates: Vec<PathBuf>) -> Result<PathBuf, Error> {
    match candidates.iter().find(|candidate| candidate.is_file()) {
        Some(found) => Ok(found.clone()),
        None => {
            let looked = candidates.iter().map(|candidate| candidate.display().to_string()).collect();
            Err(Error::ProgramMissing { program, variable, looked })
        }
    }
}
