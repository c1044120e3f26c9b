//! F-40: a member's wall clock jumps; its monotonic clock does not.
//!
//! By libfaketime, which members of a run with clock faults are started with; each reads its offset from a file of its own.
//! A program that does not use the C library's clock (any Go program) is not reached, and the fault says so.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, io};

use fairlead_files::{DEFAULT_MODE, Durability};

use super::{Error, Fault, Ground, witnessed};
use crate::history::Figures;

/// Where Debian, Fedora and Arch put it.
const LIBRARIES: [&str; 4] = [
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib64/faketime/libfaketimeMT.so.1",
    "/usr/lib/faketime/libfaketimeMT.so.1",
];

/// A process takes its time to start.
const SECONDS_OFF_MAX: u64 = 5;

/// The library, where there is one.
pub(crate) fn library() -> Option<&'static Path> {
    LIBRARIES.iter().map(Path::new).find(|library| library.is_file())
}

/// The environment of a process whose clock is set in `file`. `None` without the library.
pub fn environment(file: &Path) -> Option<Vec<(String, String)>> {
    let variables = [
        ("LD_PRELOAD", library()?.display().to_string()),
        ("FAKETIME_TIMESTAMP_FILE", file.display().to_string()),
        ("FAKETIME_NO_CACHE", "1".to_owned()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
    ];
    Some(variables.map(|(name, value)| (name.to_owned(), value)).into())
}

/// How far the clock that a member reads is from ours, seconds.
fn moved_by(file: &Path) -> io::Result<i64> {
    let mut date = Command::new("date");
    date.arg("+%s")
        .env("LD_PRELOAD", library().unwrap_or(Path::new("")))
        .env("FAKETIME_TIMESTAMP_FILE", file)
        .env("FAKETIME_NO_CACHE", "1");
    let told = String::from_utf8_lossy(&date.output()?.stdout).trim().parse::<i64>().map_err(io::Error::other)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_err(io::Error::other)?.as_secs();
    Ok(told - i64::try_from(now).map_err(io::Error::other)?)
}

pub(super) struct ClockJump {
    seconds: i64,
    files: Vec<PathBuf>,
}

impl ClockJump {
    pub(super) fn new(seconds: i64) -> ClockJump {
        ClockJump { seconds, files: Vec::new() }
    }

    fn set(&self, seconds: i64) -> Result<(), Error> {
        for file in &self.files {
            let failed = |source| Error::Io { what: format!("set the clock file {}", file.display()), source };
            // libfaketime exits the member if it finds a new file still empty.
            let staged = file.with_extension("staged");
            fairlead_files::replace(
                file,
                &staged,
                format!("{seconds:+}").as_bytes(),
                DEFAULT_MODE,
                Durability::Unsynced,
            )
            .map_err(failed)?;
        }
        Ok(())
    }
}

/// Whether a process has the library in its memory.
fn reached(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/maps")).is_ok_and(|maps| maps.contains("libfaketime"))
}

#[tonic::async_trait]
impl Fault for ClockJump {
    async fn apply(&mut self, ground: &Ground, on: &[String]) -> Result<Figures, Error> {
        let unavailable = |why: String| Err(Error::Unavailable { fault: "a clock jump", why });
        if library().is_none() {
            return unavailable("there is no libfaketime".to_owned());
        }
        for name in on {
            let member = ground.cluster.member(name)?;
            if !member.pid().is_some_and(reached) {
                return unavailable(format!(
                    "{name} does not use the C library's clock, or the run has no clock faults"
                ));
            }
            self.files.push(ground.cluster.dir().join(format!("{name}.clock")));
        }
        self.set(self.seconds)?;
        Ok(Figures::from([("seconds".to_owned(), self.seconds)]))
    }

    /// By another process that reads the clock through the same library and file.
    async fn witness(&mut self, _: &Ground) -> Result<Figures, Error> {
        for file in &self.files {
            let moved = moved_by(file).map_err(|source| Error::Io { what: "read a clock".to_owned(), source })?;
            if moved.abs_diff(self.seconds) > SECONDS_OFF_MAX {
                return Err(Error::NoEffect(format!("a clock was moved by {moved} s, not by {}", self.seconds)));
            }
        }
        witnessed([("changed", self.files.len() as u64)], "no clock was changed")
    }

    async fn heal(&mut self, _: &Ground) -> Result<Figures, Error> {
        self.set(0)?;
        Ok(Figures::new())
    }
}
