//! One apiserver's journal: what it records of a request, where it keeps it, and the task that flushes it.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_api::user::{MASTERS, User};
use fairlead_apiserver_base::recorder::{Recorder, Summary, Written};
use fairlead_apiserver_base::timeline::{self, Timeline};
use fairlead_journal::{Page, Query, is_routine};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Method};
use tokio_util::sync::CancellationToken;

use crate::files::{Files, create_directory};
use crate::log::{Limits, Log};
use crate::segment::Draft;
use crate::{micros, now, summary};

/// A killed apiserver loses the entries of at most this time.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
const ID_BYTES: usize = 16;

/// The `--journal-*` and `--peer-advertise-*` flags.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// Where the journal is stored. Without a directory it is lost when the process exits.
    pub directory: Option<PathBuf>,
    /// The limit on disk. An eighth of it is the limit in memory. 0 turns the journal off.
    pub bytes_max: u64,
    /// Older entries are removed.
    pub age_max: Duration,
    /// The address at which other apiservers reach this one, if it is not the one that it serves on.
    pub peer_ip: Option<IpAddr>,
    /// The port at which other apiservers reach this one, if it is not the one that it serves on.
    pub peer_port: Option<u16>,
}

impl Default for Options {
    fn default() -> Options {
        let age_max = Duration::from_secs(7 * 24 * 3600);
        Options { directory: None, bytes_max: 64 << 20, age_max, peer_ip: None, peer_port: None }
    }
}

/// The writes of this apiserver.
#[derive(Debug)]
pub struct Journal {
    /// Stays with the directory, or else with the host and the address.
    pub(crate) id: String,
    pub(crate) address: SocketAddr,
    pub(crate) age_max: Duration,
    changes: Log,
    /// Leases and Events, which would displace all other entries.
    routine: Log,
    /// The directory's lock, if there is a directory.
    lock: Option<File>,
}

impl Journal {
    /// Opens the journal of the apiserver at `address` on `host`. If its directory cannot be used, that is logged and the
    /// journal stays in memory: it must not keep an apiserver from starting.
    pub fn open(options: &Options, host: &str, address: SocketAddr) -> Journal {
        let address =
            SocketAddr::new(options.peer_ip.unwrap_or(address.ip()), options.peer_port.unwrap_or(address.port()));
        let limits = [3, 1].map(|quarters| Limits::new(options.bytes_max / 4 * quarters, micros(options.age_max)));
        let [changes, routine] = limits.map(|limits| Log::in_memory(limits, now()));
        let id = format!("{host}-{address}");
        let mut journal = Journal { id, address, age_max: options.age_max, changes, routine, lock: None };
        if let Some(directory) = &options.directory
            && let Err(error) = journal.use_directory(directory, limits)
        {
            let directory = directory.display();
            tracing::error!(%directory, %error, "cannot use --journal-dir; the change journal will not survive a restart");
        }
        journal
    }

    fn use_directory(&mut self, directory: &Path, [changes, routine]: [Limits; 2]) -> io::Result<()> {
        create_directory(directory)?;
        let file = File::options().read(true).write(true).create(true).truncate(false).open(directory.join("id"))?;
        file.try_lock()
            .map_err(|error| io::Error::other(format!("cannot lock it; does another apiserver use it? {error}")))?;
        let mut id = Vec::new();
        (&file).take(ID_BYTES as u64).read_to_end(&mut id)?;
        if id.len() < ID_BYTES || !id.iter().all(u8::is_ascii_hexdigit) {
            id = format!("{:016x}", rand::random::<u64>()).into_bytes();
            file.write_all_at(&id, 0)?;
        }
        let open = |name, limits| Log::open(Files(directory.join(name)), limits, now());
        (self.changes, self.routine) = (open("changes", changes)?, open("routine", routine)?);
        (self.id, self.lock) = (String::from_utf8_lossy(&id).into_owned(), Some(file));
        Ok(())
    }

    fn log(&self, resource: &str) -> &Log {
        if is_routine(resource) { &self.routine } else { &self.changes }
    }

    pub(crate) fn read(&self, query: &Query) -> Page {
        self.log(&query.resource).read(query, &self.address.to_string())
    }

    async fn flush(self: &Arc<Self>, is_last: bool) -> io::Result<()> {
        let journal = Arc::clone(self);
        let flush = move || journal.changes.flush(now(), is_last).and(journal.routine.flush(now(), is_last));
        if self.lock.is_some() { fairlead_task::spawn_blocking(flush).await? } else { flush() }
    }

    /// Flushes and applies the limits until `end`.
    #[fairlead_task::compiled_once]
    pub async fn run(self: Arc<Self>, end: CancellationToken) {
        let mut is_failing = false;
        while end.run_until_cancelled(tokio::time::sleep(FLUSH_INTERVAL)).await.is_some() {
            let result = self.flush(false).await;
            match (&result, std::mem::replace(&mut is_failing, result.is_err())) {
                (Err(error), false) => {
                    tracing::warn!(%error, "cannot write the change journal; keeping new entries in memory")
                }
                (Ok(()), true) => tracing::info!("writing the change journal again"),
                _ => {}
            }
        }
    }

    /// Stores the last entries and releases the directory. Call it after [`Journal::run`] and the last write.
    #[fairlead_task::compiled_once]
    pub async fn close(self: Arc<Self>) {
        if let Err(error) = self.flush(true).await.and(self.lock.as_ref().map_or(Ok(()), File::unlock)) {
            tracing::warn!(%error, "cannot write the last entries of the change journal");
        }
    }
}

/// Whether a user's causes are facts, rather than claims.
fn is_trusted(user: &User) -> bool {
    let is_trusted_group =
        |group: &String| matches!(&**group, MASTERS | "system:nodes" | "system:serviceaccounts:kube-system");
    matches!(&*user.name, "system:kube-controller-manager" | "system:kube-scheduler")
        || user.groups.iter().any(is_trusted_group)
}

impl Recorder for Journal {
    fn summarize(&self, old: Option<&Object>, new: &Object) -> Summary {
        summary::summarize(old, new)
    }

    fn record(&self, written: &Written<'_>) {
        let resource = match &*written.kind.group {
            "" => Cow::Borrowed(written.resource),
            "coordination.k8s.io" if written.resource == "leases" => Cow::Borrowed("leases.coordination.k8s.io"),
            group => Cow::Owned([written.resource, ".", group].concat()),
        };
        let append = |timeline: &mut Timeline| {
            let (is_trusted, time) = (is_trusted(written.user), now());
            self.log(&resource).append(&Draft { written, resource: &resource, timeline, is_trusted, time });
            timeline.steps_recorded = timeline.steps.len();
        };
        // The apiserver's own writes are not those of the request during which it makes them.
        if written.call.id.is_empty() || timeline::with(append).is_none() {
            append(&mut Timeline::default());
        }
    }
}

/// Whether a path is that of a Lease or an Event.
fn is_routine_path(path: &str) -> bool {
    path.starts_with("/apis/coordination.k8s.io/v1/")
        || path.starts_with("/apis/events.k8s.io/")
        || path.strip_prefix("/api/v1/namespaces/").is_some_and(|rest| rest.split('/').nth(1) == Some("events"))
}

/// The timeline of a request that has just arrived. Leases and Events are in no trace, so they get no steps.
pub fn timeline(method: &Method, path: &str, headers: &HeaderMap) -> Timeline {
    let mut timeline = Timeline::default();
    let is_apply =
        || headers.get(CONTENT_TYPE).is_some_and(|media| media.as_bytes().starts_with(b"application/apply-patch"));
    timeline.verb = match *method {
        Method::POST => "create",
        Method::PUT => "update",
        Method::PATCH if is_apply() => "apply",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => return timeline,
    };
    for (name, value) in headers {
        let field = match name.as_str() {
            "user-agent" => &mut timeline.agent,
            "kubectl-session" => &mut timeline.session,
            "kubectl-command" => &mut timeline.command,
            fairlead_cause::HEADER => &mut timeline.cause,
            _ => continue,
        };
        field.get_or_insert_with(|| value.clone());
    }
    if !is_routine_path(path) {
        (timeline.has_steps, timeline.steps) = (true, Vec::with_capacity(48));
    }
    timeline
}
