//! One replica of the program: its proxies, its process under a [keeper](crate::keeper), and its report.
//!
//! A replica that exits is started again, as a service manager would: exiting is a correct way to give up leadership.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _};
use std::net::SocketAddrV4;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use fairlead_chaos_tests::cluster::process::{Port, read_end};
use fairlead_chaos_tests::cluster::proxy::ClientProxies;
use rustix::process::{Pid, Signal};

use crate::history::{Event, PREFIX, Process, replica_name};
use crate::line::Parser;
use crate::processes::signal_descendants;
use crate::{Error, Settings, failed};

const RESTART_AFTER: Duration = Duration::from_millis(500);
/// Only a process that cannot be killed takes longer. Its keeper then stays behind, and waits for it.
const GONE_WITHIN: Duration = Duration::from_secs(20);
/// Of the report, in one poll.
const READ_BYTES_MAX: u64 = 4 << 20;
/// Of a replica's output, and of a process's report. A flood would fill the disk.
const FILE_BYTES_MAX: u64 = 64 << 20;
const TAIL_BYTES: u64 = 2048;
const TAIL_LINES: usize = 8;

/// Dropping it kills the replica's processes, and waits for that.
struct Keeper(Child);

impl Drop for Keeper {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let began = Instant::now();
        while matches!(self.0.try_wait(), Ok(None)) && began.elapsed() < GONE_WITHIN {
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

/// The report of one process.
struct ReportFile {
    path: PathBuf,
    file: File,
    read_bytes: u64,
    parser: Parser,
}

pub(crate) struct Replica {
    keeper: Option<Keeper>,
    report: Option<ReportFile>,
    restart_at: Option<Instant>,
    /// The last one that was started.
    pub(crate) process: Process,
    pub(crate) proxies: ClientProxies,
    ports: [Port; 2],
    out: PathBuf,
    own: PathBuf,
}

impl Replica {
    /// Its log and reports go into `out`, and its own directory into `scratch`.
    pub(crate) async fn new(
        index: usize,
        members: &[SocketAddrV4],
        out: &Path,
        scratch: &Path,
    ) -> Result<Replica, Error> {
        let own = scratch.join(replica_name(index));
        fs::create_dir_all(&own).map_err(failed(format!("create {}", own.display())))?;
        let port = || Port::reserve().map_err(failed("reserve a port"));
        Ok(Replica {
            keeper: None,
            report: None,
            restart_at: None,
            process: Process { replica: index, start: 0 },
            proxies: ClientProxies::start(members).await.map_err(failed("start a proxy"))?,
            ports: [port()?, port()?],
            out: out.to_owned(),
            own,
        })
    }

    fn log(&self) -> PathBuf {
        self.out.join(format!("{}.log", self.process))
    }

    /// The last lines of its output, each indented on a new line.
    pub(crate) fn log_tail(&self) -> String {
        let text = read_end(&self.log(), TAIL_BYTES).unwrap_or_default();
        let text = text.replace(|c: char| c.is_control() && c != '\n', " ");
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].iter().map(|line| format!("\n    {line}")).collect()
    }

    /// The keeper's, while the replica runs.
    pub(crate) fn pid(&self) -> Option<Pid> {
        self.keeper.as_ref().map(|keeper| Pid::from_child(&keeper.0))
    }

    pub(crate) fn start(&mut self, settings: &Settings) -> Result<Event, Error> {
        self.process.start += 1;
        self.restart_at = None;
        self.spawn(settings).map_err(failed(format!("start {}", self.process)))?;
        Ok(Event::Started(self.process))
    }

    fn spawn(&mut self, settings: &Settings) -> io::Result<()> {
        let path = self.out.join(format!("{}.{}.report", self.process, self.process.start));
        File::create(&path)?;
        let log = OpenOptions::new().create(true).append(true).open(self.log())?;
        let (program, arguments) = settings.keeper.split_first().ok_or(io::ErrorKind::NotFound)?;
        let mut command = Command::new(program);
        command.args(arguments).arg(&settings.subject);
        // They may name a store that is in use.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("ETCDCTL_")) {
            command.env_remove(name);
        }
        command
            .env("CHAOS_ENDPOINTS", self.proxies.urls().join(","))
            .env("CHAOS_PREFIX", PREFIX)
            .env("CHAOS_REPORT", &path)
            .env("CHAOS_REPLICA", self.process.to_string())
            .env("CHAOS_DIR", &self.own)
            .env("CHAOS_PORT", self.ports[0].address().port().to_string())
            .env("CHAOS_SECOND_PORT", self.ports[1].address().port().to_string());
        self.report = Some(ReportFile { file: File::open(&path)?, path, read_bytes: 0, parser: Parser::default() });
        command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log).process_group(0);
        self.keeper = Some(Keeper(command.spawn()?));
        Ok(())
    }

    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid() {
            signal_descendants(pid, signal);
        }
    }

    /// Kills the replica, which then stays down. The next poll returns its last lines.
    pub(crate) fn kill(&mut self) {
        (self.keeper, self.restart_at) = (None, None);
    }

    /// What has happened since the last call. Restarts the replica if that is due.
    pub(crate) fn poll(&mut self, settings: &Settings) -> Result<Vec<Event>, Error> {
        let status = self.keeper.as_mut().and_then(|keeper| keeper.0.try_wait().ok().flatten());
        self.check_sizes()?;
        let mut events = self.lines()?;
        if let Some(status) = status {
            // What a shell returns if it cannot execute, or cannot find, a command.
            if self.process.start == 1 && matches!(status.code(), Some(126 | 127)) {
                return Err(Error::Unstartable(format!("{status}{}", self.log_tail())));
            }
            (self.keeper, self.restart_at) = (None, Some(Instant::now() + RESTART_AFTER));
            events.push(Event::Exited(self.process, status.to_string()));
        } else if self.restart_at.is_some_and(|at| at <= Instant::now()) {
            events.push(self.start(settings)?);
        }
        Ok(events)
    }

    /// Passes once the replica is killed, so that the run can still be checked.
    fn check_sizes(&self) -> Result<(), Error> {
        let mut paths = self.report.iter().map(|report| report.path.clone()).chain([self.log()]);
        let is_large = |path: &PathBuf| fs::metadata(path).is_ok_and(|file| file.len() > FILE_BYTES_MAX);
        let Some(path) = paths.find(|path| self.keeper.is_some() && is_large(path)) else { return Ok(()) };
        let mebibytes = FILE_BYTES_MAX >> 20;
        Err(Error::Inconclusive(format!("{} wrote more than {mebibytes} MiB to {}", self.process, path.display())))
    }

    /// After an error, the report is not read again.
    fn lines(&mut self) -> Result<Vec<Event>, Error> {
        let Some(mut report) = self.report.take() else { return Ok(Vec::new()) };
        let bad = |why: String| Error::Inconclusive(format!("cannot read the report {}: {why}", report.path.display()));
        let mut bytes = Vec::new();
        (&report.file).take(READ_BYTES_MAX).read_to_end(&mut bytes).map_err(|error| bad(error.to_string()))?;
        report.read_bytes += bytes.len() as u64;
        if report.file.metadata().is_ok_and(|file| file.len() < report.read_bytes) {
            return Err(bad("it was truncated; the program has to append to it".to_owned()));
        }
        let lines = report.parser.feed(&bytes).map_err(|error| bad(error.to_string()))?;
        self.report = Some(report);
        Ok(lines.into_iter().map(|line| Event::Line(self.process, line)).collect())
    }
}
