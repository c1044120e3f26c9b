//! The agent's sessions with the hub: heartbeats, and the Works that they confirm.
//!
//! A session is an unbroken chain of heartbeats, with a list of the Works after its first. Heartbeats are numbered, and the member
//! stores the last number. A Work counts only after a heartbeat that began after its arrival has found the hub's number intact.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::{Map, Object};
use fairlead_client::cache::{Change, Reflector};
use fairlead_client::clock;
use fairlead_client::rest::{self, Client, Event, Patch, Selection, found};
use fairlead_client::token_refresh;
use fairlead_client::typed::{Api, resource};
use fairlead_federation_api::{MEMBER, encode};
use fairlead_sync::Mutex;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::{InstantExt as _, Kind as _};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{Agent, Confirmed, Handle, Link, serve};
use crate::kinds::{HELD, Order, SEQUENCE, Work, WorkSpec, WorkStatus, member_namespace, status};
use crate::membership::{self, STATE, SYSTEM, cluster_id, has_code};
use crate::{Error, Token, planted};

/// Changes that wait for a heartbeat. The watch then waits too.
const CHANGES_MAX: usize = 256;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(600);

fn sequence(lease: &Lease) -> u64 {
    lease.annotation(SEQUENCE).and_then(|number| number.parse().ok()).unwrap_or(0)
}

pub(crate) fn next_heartbeat(lease: &mut Lease, at_least: u64, duration: Duration) {
    let number = sequence(lease).max(at_least).saturating_add(1);
    lease.meta_mut().annotations_mut().insert(SEQUENCE, number.to_string());
    lease.spec_mut().set_renew_time(clock::now());
    lease.spec_mut().set_lease_duration_seconds(duration.as_secs().cast_signed());
}

pub(crate) async fn send_status(
    works: &rest::Api,
    name: &str,
    uid: &str,
    status: &WorkStatus,
) -> Result<(), rest::Error> {
    let mut patch = Map::from_iter([("status", encode(status))]);
    patch.map_entry("metadata").insert("uid", uid);
    found(works.subresource("status").patch(name, &Patch::Merge(patch)).await).map(drop)
}

/// The member's Lease on the hub, and the record of its last number in the member.
struct Heartbeat<'a> {
    agent: &'a Agent,
    hub: Api<Lease>,
    lease: Lease,
    record: Lease,
    sent: Instant,
}

impl<'a> Heartbeat<'a> {
    /// Sends the first. The record is read before the Lease, so only a restore can leave the Lease behind.
    async fn open(agent: &'a Agent, hub: &Client, member: &str) -> Result<Heartbeat<'a>, Error> {
        let mut record = Lease::named(SYSTEM, STATE);
        // A member that cannot store the number sends no heartbeat.
        record.spec_mut().set_acquire_time(clock::now());
        let record = membership::apply(agent.client(), &record).await?;
        let hub = Api::<Lease>::new(&hub.with_own_rate()).within(&member_namespace(member));
        let (mut lease, id) = (Lease::from_object(hub.untyped().get(MEMBER).await?), cluster_id(agent.client()).await?);
        if lease.spec().holder_identity().is_some_and(|holder| holder != id) {
            return Err(Error::Invalid(format!("another cluster has joined as {member}")));
        }
        lease.spec_mut().set_holder_identity(id);
        if sequence(&lease) < sequence(&record) && !planted::is(planted::RESTORE_IGNORED) {
            lease.meta_mut().annotations_mut().insert(HELD, "the hub was restored");
        }
        let mut heartbeat = Heartbeat { agent, hub, lease, record, sent: Instant::now() };
        heartbeat.send().await?;
        Ok(heartbeat)
    }

    fn due(&self) -> Instant {
        self.sent + self.agent.settings.lease / 8
    }

    /// Returns the new end of the permit. It fails unless the hub responds while the previous permit lasts.
    async fn send(&mut self) -> Result<fairlead_api::time::Instant, Error> {
        let duration = self.agent.settings.lease;
        let (sent, time) = (Instant::now(), clock::now());
        let deadline = (self.sent + duration / 2).min(sent + duration / 4);
        let number = sequence(&self.record);
        next_heartbeat(&mut self.lease, number, duration);
        let write = async {
            self.lease = self.hub.update(&self.lease).await?;
            self.record.meta_mut().annotations_mut().insert(SEQUENCE, sequence(&self.lease).to_string());
            self.record = Api::new(&self.agent.client().with_own_rate()).update(&self.record).await?;
            Ok::<_, Error>(())
        };
        // After a pause, the response and the timeout are both ready.
        timeout_at(deadline, write).await.ok().filter(|_| Instant::now() < deadline).ok_or_else(timed_out)??;
        self.sent = sent;
        Ok(time.plus(if planted::is(planted::PERMIT_OUTLIVES_LEASE) { duration * 4 } else { duration / 2 }))
    }
}

fn timed_out() -> Error {
    Error::Invalid("a heartbeat has timed out".into())
}

fn confirmed(work: &Object) -> Arc<Confirmed> {
    let (uid, generation) = (work.uid().into(), work.generation());
    Arc::new(Confirmed { uid, generation, spec: WorkSpec::of(work), reported: Mutex::new(status(work)) })
}

impl Agent {
    /// Runs one session after the other, each with the next of the hub's servers.
    pub(super) async fn stay_connected(&self) -> Infallible {
        let mut turn = 0usize;
        loop {
            let Err(error) = Box::pin(self.session(turn)).await;
            self.link.send_replace(None);
            match &error {
                Error::Request(error) if has_code(error, 401) => tracing::error!(
                    "the credentials are rejected: they have expired, or this member was removed; join with a new token"
                ),
                error => tracing::warn!(
                    error = fairlead_errors::chain(error),
                    "the session with the hub has ended; retrying"
                ),
            }
            turn = turn.wrapping_add(1);
            sleep(self.client().chance().between(Duration::from_millis(500), Duration::from_secs(1))).await;
        }
    }

    async fn session(&self, turn: usize) -> Result<Infallible, Error> {
        let credentials = self.credentials()?;
        let (hub, member) = (self.metrics.connect(credentials.config(turn))?, credentials.member());
        self.metrics.families.connected.with_label_values(&[member]).set(0);
        let opening = Heartbeat::open(self, &hub, member);
        let mut heartbeat =
            timeout_at(Instant::now() + self.settings.lease / 4, opening).await.map_err(|_| timed_out())??;
        // The request changes the Lease, which ends the session before. The next heartbeat carries the confirmation.
        if let Some(key) = heartbeat.lease.annotation(token_refresh::REQUESTED).map(str::to_owned) {
            if key == credentials.key {
                heartbeat.lease.meta_mut().annotations_mut().insert(token_refresh::CONFIRMED, key);
            } else {
                match membership::renew(self.client(), &hub, &credentials, &key).await {
                    Ok(()) => return Err(Error::Invalid("the hub has issued new credentials".into())),
                    Err(error) => {
                        tracing::warn!(error = fairlead_errors::chain(&error), "cannot renew the credentials")
                    }
                }
            }
        }
        let works = &hub.api(&resource::<Work>()).within(&member_namespace(member));
        if heartbeat.lease.annotation(HELD).is_some() {
            tracing::warn!("the hub was restored from a backup; taking no orders until `fairlead federation resume`");
            // That command changes the Lease, so the next heartbeat conflicts.
            let held = async {
                loop {
                    sleep_until(heartbeat.due()).await;
                    heartbeat.send().await?;
                }
            };
            return tokio::select! {
                ended = held => ended,
                never = self.report_capacity(&hub, member, Some(works)) => Ok(never),
            };
        }
        tracing::info!(member, "connected to the hub");
        let (sender, changes) = mpsc::channel(CHANGES_MAX);
        let watch = async {
            let mut reflector = Reflector::new(works.clone(), Selection::default());
            loop {
                drop(sender.send(reflector.next().await).await);
            }
        };
        let report: Handle<'_> = &|name| Box::pin(self.report(works, name));
        tokio::select! {
            ended = self.confirm(heartbeat, changes, &hub, member) => ended,
            never = watch => Ok(never),
            never = serve(&self.to_report, "report a status", report) => Ok(never),
            never = self.report_capacity(&hub, member, None) => Ok(never),
            never = Box::pin(self.share_services()) => Ok(never),
            never = self.keep_credentials(&hub, &credentials) => Ok(never),
        }
    }

    async fn keep_credentials(&self, hub: &Client, first: &Token) -> Infallible {
        loop {
            let current = self.credentials().unwrap_or_else(|_| first.clone());
            if let Err(error) = membership::renew(self.client(), hub, &current, &current.key).await {
                tracing::warn!(error = fairlead_errors::chain(&error), "cannot renew the credentials");
            }
            sleep(RENEWAL_INTERVAL).await;
        }
    }

    fn is_news(&self, change: &Change) -> bool {
        match change {
            Change::Event(Event::Added(work) | Event::Modified(work)) => self
                .order(work.name())
                .is_none_or(|known| (&*known.uid, known.generation) != (work.uid(), work.generation())),
            Change::Event(Event::Bookmark { .. }) => false,
            _ => true,
        }
    }

    async fn confirm(
        &self,
        mut heartbeat: Heartbeat<'_>,
        mut changes: mpsc::Receiver<Change>,
        hub: &Client,
        member: &str,
    ) -> Result<Infallible, Error> {
        let mut listed = None;
        loop {
            let mut batch = Vec::new();
            drop(timeout_at(heartbeat.due(), changes.recv_many(&mut batch, CHANGES_MAX)).await);
            if Instant::now() < heartbeat.due() && !batch.iter().any(|change| self.is_news(change)) {
                continue;
            }
            let permit = heartbeat.send().await?;
            for change in batch.into_iter().filter(|change| self.is_news(change)) {
                match change {
                    Change::Replaced(works) => {
                        listed = Some(Instant::now());
                        self.replace_orders(&works);
                    }
                    Change::Event(Event::Added(work) | Event::Modified(work)) => {
                        self.orders.lock().insert(work.name().into(), confirmed(&work));
                        self.to_apply.add(work.name().into());
                    }
                    Change::Event(Event::Deleted(work)) => {
                        self.orders.lock().remove(work.name());
                        self.to_apply.add(work.name().into());
                    }
                    Change::Event(_) => {}
                }
            }
            self.metrics.families.connected.with_label_values(&[member]).set(listed.is_some().into());
            self.link.send_replace(listed.map(|since| Link { hub: hub.clone(), member: member.into(), since, permit }));
        }
    }

    fn replace_orders(&self, works: &[Object]) {
        let mut new: BTreeMap<_, _> = works.iter().map(|work| (work.name().to_owned(), confirmed(work))).collect();
        let mut orders = self.orders.lock();
        for (name, old) in orders.iter().filter(|_| planted::is(planted::ABSENCE_DELETES)) {
            let spec = WorkSpec { order: Order::Delete, ..old.spec.clone() };
            let order = Confirmed { uid: String::new(), generation: 0, spec, reported: Mutex::default() };
            new.entry(name.clone()).or_insert(Arc::new(order));
        }
        orders.keys().chain(new.keys()).for_each(|name| self.to_apply.add(name.clone()));
        *orders = new;
    }

    async fn report(&self, works: &rest::Api, name: String) -> Result<(), rest::Error> {
        let Some((order, status)) = self.outcomes.lock().get(&name).cloned() else { return Ok(()) };
        // An outcome from an earlier session may be for another order with the same generation, on a hub that was restored.
        let is_current = self.link.borrow().is_some() && self.order(&name).is_some_and(|it| Arc::ptr_eq(&it, &order));
        if is_current && *order.reported.lock() != status {
            // Until the response, the hub may have either.
            *order.reported.lock() = WorkStatus::default();
            send_status(works, &name, &order.uid, &status).await?;
            *order.reported.lock() = status;
        }
        Ok(())
    }
}
