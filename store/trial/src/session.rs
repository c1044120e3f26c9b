//! A trial's life cycle: check, ask, join or resume, observe, leave, and delete the data.
//!
//! Guarantee: between joining and leaving there is no early return. Whatever ends the observation, even a panic, the member is
//! removed while the follower still runs.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use fairlead_errors::chain;
use fairlead_store::base::config::Url;
use fairlead_store::base::net::{Connector, Listener, tls};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::applier::Applier;
use crate::cluster::Etcd;
use crate::deadman::Deadman;
use crate::directory::{Directory, Record};
use crate::follower::{self, Follower, Inbox};
use crate::observe::Observer;
use crate::peer::client::Dialer;
use crate::peer::server::{self, Routes, Slot};
use crate::shared::{FREE_BYTES_MIN, Shared, blocking};
use crate::{Console, Error, Report, Settings, membership, preflight};

/// How long the process may be paused outside a transfer.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// How long the trial goes on without a leader that it can respond to. etcd's cluster version cannot change meanwhile.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// How long the trial listens before it joins. etcd dials a missing member ten times a second.
const LISTEN_FIRST: Duration = Duration::from_secs(1);

type Task = AbortOnDropHandle<()>;

fn spawn(task: impl Future<Output = ()> + Send + 'static) -> Task {
    AbortOnDropHandle::new(fairlead_task::spawn(task))
}

struct Session<'a> {
    settings: &'a Settings,
    console: &'a dyn Console,
    etcd: Etcd<'a>,
    dialer: Dialer,
    directory: Arc<Directory>,
    slot: Arc<Slot>,
}

/// Runs a trial to its end, or resumes the one in the data directory. Do not drop the future: that leaves the member behind.
///
/// # Errors
/// If the trial did not begin. Everything later is in the report.
pub fn run<'a>(settings: &'a Settings, console: &'a dyn Console) -> BoxFuture<'a, Result<Report, Error>> {
    Box::pin(async move {
        let directory = Arc::new(Directory::open(&settings.data_dir).map_err(|error| unusable(settings, &error))?);
        let recorded = directory.record().map_err(|error| unusable(settings, &error))?;
        if let Some(record) = &recorded {
            console.show(&format!("{} has a trial that did not finish.", settings.data_dir.display()));
            show_removal(settings, console, record);
        }
        // The member of an unfinished trial may exist.
        let failed = if recorded.is_some() { Error::Unknown } else { Error::Refused };
        let (slot, refused) =
            (Arc::<Slot>::default(), |error: &(dyn std::error::Error + 'static)| failed(chain(error)));
        let connector = Connector::new(&settings.peer_tls, &settings.advertise_peer_urls).map_err(|it| refused(&it))?;
        let listener =
            Listener::bind("--listen-peer-urls", &settings.listen_peer_urls, false).map_err(|it| refused(&it))?;
        let tls = settings.listen_peer_urls.iter().any(Url::is_tls).then(|| {
            tls::Server::new(&settings.peer_tls, tls::Side::Peer, &settings.data_dir, &[]).map_err(|it| refused(&it))
        });
        let _serving = spawn(server::serve(listener, tls.transpose()?, Arc::clone(&slot)).map_err(|it| refused(&it))?);
        let session =
            Session { settings, console, etcd: Etcd::new(settings), dialer: Dialer(connector), directory, slot };

        let resumed = match recorded {
            Some(record) => session.resume(record).await?,
            None => None,
        };
        let record = match resumed {
            Some(record) => record,
            None => session.plan().await?,
        };
        let deadman = Deadman::arm(PAUSE_MAX).map_err(|it| Error::Refused(format!("cannot create a timer: {it}")))?;
        let _renewing = spawn(deadman.hold().map(|error| tracing::error!(%error, "cannot renew the timer")));
        let (id, record) = match record.member {
            Some(id) => (id, record),
            None => session.join(record).await?,
        };
        Ok(session.take_part(id, record).await)
    })
}

fn unusable(settings: &Settings, error: &std::io::Error) -> Error {
    Error::Refused(format!("cannot use --data-dir {}: {error}", settings.data_dir.display()))
}

fn show_removal(settings: &Settings, console: &dyn Console, record: &Record) {
    let command = membership::removal_command(settings, record);
    console.show(&format!("If this process or its machine fails, remove the member with:\n  {command}"));
}

impl Session<'_> {
    /// The record with its member's ID, or `None` if no member was added.
    async fn resume(&self, mut record: Record) -> Result<Option<Record>, Error> {
        if !self.settings.advertise_peer_urls.iter().map(Url::to_string).eq(record.peer_urls.iter().cloned()) {
            return Err(Error::Unknown(format!(
                "that trial needs --initial-advertise-peer-urls {}",
                record.peer_urls.join(",")
            )));
        }
        self.etcd.learn(&record);
        if record.member.is_some() {
            // No response is no obstacle: the cluster may be waiting for this member's vote.
            let listed = timeout(Duration::from_secs(1), self.etcd.list_at(&self.settings.endpoints[0])).await;
            return match listed {
                Ok(Ok((other, ..))) if other != record.cluster => Err(Error::Unknown(format!(
                    "that trial has joined cluster {:x}, but --endpoints belong to cluster {other:x}",
                    record.cluster
                ))),
                _ => Ok(Some(record)),
            };
        }
        let unknown = |error| Error::Unknown(format!("cannot find out whether its member was added: {error}"));
        record.member = membership::added(&record, &self.etcd.list(record.cluster).await.map_err(unknown)?.0);
        match record.member {
            Some(_) => self.directory.save(&record).map(|()| Some(record)),
            None => self.directory.clear().map(|()| None),
        }
        .map_err(|error| unusable(self.settings, &error))
    }

    /// Checks the cluster, and asks the user.
    async fn plan(&self) -> Result<Record, Error> {
        let planning = async {
            let checking = preflight::check(self.settings, &self.etcd, &self.dialer, &self.directory);
            let plan = futures::future::join(checking, sleep(LISTEN_FIRST)).await.0?;
            // It would take the trial's version for its member's, and could lower its cluster version.
            if self.slot.is_called() {
                return Err(
                    "another etcd cluster has a member with this peer URL, such as an earlier trial; remove that \
                            member, or use another URL"
                        .to_owned(),
                );
            }
            self.console.show(&plan.description);
            show_removal(self.settings, self.console, &plan.record);
            match self.console.confirm().await {
                true => Ok(plan.record),
                false => Err("nothing was changed; to join without being asked, add --yes".to_owned()),
            }
        };
        let planned = self.console.interrupted().run_until_cancelled(planning).await;
        planned.unwrap_or_else(|| Err("interrupted; nothing was changed".to_owned())).map_err(Error::Refused)
    }

    async fn join(&self, mut record: Record) -> Result<(u64, Record), Error> {
        let joined = async {
            let (directory, intent) = (Arc::clone(&self.directory), record.clone());
            let prepared = async {
                self.directory.prepare()?;
                follower::create_log(Arc::clone(&directory)).await?;
                blocking(move || directory.save(&intent)).await
            };
            prepared.await.map_err(|error| unusable(self.settings, &error))?;
            membership::join(&self.etcd, &record).await
        };
        let id = match joined.await {
            Err(Error::Refused(reason)) => {
                self.directory.clear().map_err(|error| unusable(self.settings, &error))?;
                return Err(Error::Refused(reason));
            }
            joined => joined?,
        };
        record.member = Some(id);
        self.console.show(&format!("Joined as learner {id:x}."));
        show_removal(self.settings, self.console, &record);
        Ok((id, record))
    }

    async fn take_part(&self, id: u64, record: Record) -> Report {
        let shared = Arc::new(Shared::new(id, record, Arc::clone(&self.directory)));
        let (inbox, received) = Inbox::new();
        let mut tasks = Vec::new();
        let mut observer = Observer::new(self.settings, self.console, &self.etcd, &shared);
        // Without its ID on disk, or without its log, the member must not respond. It can still be removed.
        let opening = Arc::clone(&shared);
        let opened = blocking(move || {
            let record = opening.lock().record.clone();
            if opening.directory.record()?.as_ref() != Some(&record) {
                opening.directory.save(&record)?;
            }
            Follower::open(opening)
        });
        let applier = match opened.await {
            Ok(follower) => {
                let applier = Applier::new(Arc::clone(&shared), follower.log.clone());
                tasks.extend([spawn(follower.run(received)), spawn(applier.clone().run())]);
                Some(applier)
            }
            Err(error) => {
                drop(received);
                shared.stop(format!("cannot open the trial's log: {error}"));
                None
            }
        };
        self.slot.routes.get_or_init(|| Routes::new(Arc::clone(&shared), inbox.clone()));
        tasks.extend([spawn(self.dialer.clone().run(Arc::clone(&shared), inbox)), spawn(guard(Arc::clone(&shared)))]);

        if let Some(applier) = &applier {
            tokio::select! {
                biased;
                () = shared.stopping.cancelled() => {}
                () = self.console.interrupted().cancelled() => shared.stop("it was interrupted"),
                () = self.found_absent(&shared) => {
                    shared.stop("something has removed the trial's member, or the cluster was founded again");
                }
                ended = AssertUnwindSafe(observer.observe(applier)).catch_unwind() => match ended {
                    Ok(Ok(())) => {}
                    Ok(Err(reason)) => shared.stop(reason),
                    Err(_) => shared.stop("the comparison has panicked"),
                },
            }
        }
        let stop_reason = shared.lock().stop_reason.clone();
        shared.stopping.cancel();
        let reason = stop_reason.as_ref().map(|reason| format!(", because {reason}")).unwrap_or_default();
        self.console.show(&format!("Removing member {id:x}{reason}."));
        let is_removed = membership::leave(&self.etcd, &self.dialer, &shared, self.console).await;
        drop(tasks);

        let mut report = observer.report(applier.as_ref(), stop_reason);
        if let Some(applier) = applier {
            applier.close().await;
        }
        report.has_left_member = !is_removed;
        if !is_removed {
            let command = membership::removal_command(self.settings, &shared.lock().record);
            report.doubt(format!("member {id:x} is still in the cluster; run the same command again, or: {command}"));
        } else if let Err(error) = self.delete_data().await {
            report.doubt(format!(
                "the member is removed, but {} still has etcd's data: {error}",
                self.settings.data_dir.display()
            ));
        }
        report
    }

    /// Returns only if the cluster's members are listed without the trial's. A cluster that was founded again with the same ID
    /// never calls that member, and does not know it as a removed one either.
    async fn found_absent(&self, shared: &Shared) {
        let listed = self.etcd.list(shared.cluster).await;
        if !listed.is_ok_and(|(members, _)| members.iter().all(|member| member.id != shared.id)) {
            std::future::pending::<()>().await;
        }
    }

    /// A conversion that is still running can create a file while its directory is deleted.
    async fn delete_data(&self) -> std::io::Result<()> {
        let directory = Arc::clone(&self.directory);
        blocking(move || directory.clear().or_else(|_| directory.clear())).await
    }
}

/// Stops the trial when it has lost the leader, or the disk is nearly full.
async fn guard(shared: Arc<Shared>) {
    let contact = async {
        while shared.lock().contact.elapsed() < SILENCE_MAX {
            sleep(Duration::from_secs(1)).await;
        }
        let advice = "the members must reach --initial-advertise-peer-urls and accept its certificate";
        shared.stop(format!("it could not respond to a leader for {} s; {advice}", SILENCE_MAX.as_secs()));
    };
    let space = async {
        loop {
            let shared = Arc::clone(&shared);
            let is_full = blocking(move || {
                let is_full = shared.directory.free_bytes()? < FREE_BYTES_MIN;
                if is_full {
                    shared.note_full_disk();
                }
                Ok(is_full)
            });
            match is_full.await {
                Ok(false) => sleep(Duration::from_millis(250)).await,
                result => return result,
            }
        }
    };
    let space = space.map(|result| {
        if let Err(error) = result {
            shared.stop(format!("cannot read the free space of --data-dir: {error}"));
        }
    });
    tokio::join!(contact, space);
}
