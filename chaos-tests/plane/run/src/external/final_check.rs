//! Ends the load of a run: sends each kind of request, awaits an event on each kind of watch, and awaits an election.
//!
//! The load picks its requests at random, and a run may be shorter than any time bound. This check begins after the last fault,
//! and repeats what fails for longer than the catch-up time. So every kind has had time to fail, however short the run is.

use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_chaos_tests::external::{Probe, Subject as _};
use fairlead_client::rest::{self, AsOf, Client, DeleteOptions, Event, ListOptions, Selection, WatchOptions};
use fairlead_errors::chain;
use fairlead_plane_check::FINAL_CHECK;
use fairlead_plane_history::lock;
use fairlead_typed::Kind as _;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::ConfigMap;
use tokio::time::{Instant, sleep, timeout};

use super::context::Context;
use super::observer::{list_at, revision_of};

const RETRY_AFTER: Duration = Duration::from_millis(500);
const POLL_EVERY: Duration = Duration::from_millis(100);
/// The longest term of the load's electors, their Lease's duration and some retries.
const ELECTION_TIME: Duration = Duration::from_secs(15);
const LABEL: &str = "chaos.fairlead.io/client";

/// What a list or a watch specifies.
#[derive(Clone, Copy, PartialEq)]
enum Read {
    Latest,
    Any,
    Since,
    Selected,
}

#[derive(Clone, Copy)]
enum Step {
    Create,
    Generate,
    Get,
    Update,
    Patch,
    Delete,
    List(Read),
    ListExact,
    ListPages,
    Watch(Read),
    Stream,
}

/// Each with its name in the reports. A step uses only kinds that have succeeded before it.
const STEPS: [(&str, Probe, Step); 21] = [
    ("create configmaps", Probe::Write, Step::Create),
    ("create configmaps (generateName)", Probe::Write, Step::Generate),
    ("get configmaps", Probe::Write, Step::Get),
    ("update configmaps", Probe::Write, Step::Update),
    ("patch configmaps", Probe::Write, Step::Patch),
    ("delete configmaps", Probe::Write, Step::Delete),
    ("list configmaps", Probe::Write, Step::List(Read::Latest)),
    ("list configmaps (resourceVersion=0)", Probe::Write, Step::List(Read::Any)),
    ("list configmaps (NotOlderThan)", Probe::Write, Step::List(Read::Since)),
    ("list configmaps (labelSelector)", Probe::Write, Step::List(Read::Selected)),
    ("list configmaps (Exact)", Probe::Write, Step::ListExact),
    ("list configmaps (continue)", Probe::Write, Step::ListPages),
    ("watch configmaps (resourceVersion=N)", Probe::Write, Step::Watch(Read::Since)),
    ("watch configmaps", Probe::Write, Step::Watch(Read::Latest)),
    ("watch configmaps (resourceVersion=0)", Probe::Write, Step::Watch(Read::Any)),
    ("watch configmaps (labelSelector)", Probe::Write, Step::Watch(Read::Selected)),
    ("watch configmaps (sendInitialEvents)", Probe::Write, Step::Stream),
    ("create leases", Probe::Renewal, Step::Create),
    ("get leases", Probe::Renewal, Step::Get),
    ("update leases", Probe::Renewal, Step::Update),
    ("watch leases", Probe::Renewal, Step::Watch(Read::Since)),
];

struct Requests<'a> {
    context: &'a Context,
    client: Client,
    /// The ConfigMap that is updated and deleted.
    generated: String,
}

/// An error says what has not succeeded in time.
pub(super) async fn run(context: &Context) -> Result<(), String> {
    let client = context.recorded(FINAL_CHECK).map_err(|error| error.to_string())?;
    let requests = Requests { context, client, generated: String::new() };
    tokio::try_join!(requests.send_each(), election(context)).map(drop)
}

async fn election(context: &Context) -> Result<(), String> {
    let (led_epoch, patience) = (|| lock(&context.seen).led_epoch, context.schedule.recovery_timeout + ELECTION_TIME);
    let (before, deadline) = (led_epoch(), Instant::now() + patience);
    // Once the load has reached its limit of requests, no leader ends its term.
    while led_epoch() <= if context.now() < context.schedule.load_max() { before } else { 0 } {
        if Instant::now() > deadline {
            return Err(format!("at the end of the load, no new leader was elected and wrote within {patience:?}"));
        }
        sleep(POLL_EVERY).await;
    }
    Ok(())
}

fn selection(read: Read) -> Selection {
    let labels = if read == Read::Selected { format!("{LABEL}={FINAL_CHECK}") } else { String::new() };
    Selection { labels, ..Selection::default() }
}

impl Requests<'_> {
    async fn send_each(mut self) -> Result<(), String> {
        // One and a half times the catch-up time.
        let patience = self.context.schedule.recovery_timeout * 3 / 4;
        for (name, kind, step) in STEPS {
            let deadline = Instant::now() + patience;
            loop {
                let cause = match timeout(patience, self.attempt(kind, step)).await {
                    Ok(Ok(())) => break,
                    Ok(Err(error)) => chain(&*error),
                    Err(_) => "no response or event came".to_owned(),
                };
                if Instant::now() >= deadline {
                    return Err(format!(
                        "at the end of the load, no request to {name} succeeded in {patience:?}: {cause}"
                    ));
                }
                sleep(RETRY_AFTER).await;
            }
        }
        Ok(())
    }

    async fn attempt(&mut self, kind: Probe, step: Step) -> Result<(), rest::BoxError> {
        let (context, api) = (self.context, &self.context.api(&self.client, kind));
        let namespace = &context.namespace;
        match step {
            Step::Create => {
                let mut map = ConfigMap::named(namespace, FINAL_CHECK);
                map.meta_mut().set_labels([(LABEL, FINAL_CHECK.to_owned())]);
                let lease = Lease::named(namespace, FINAL_CHECK);
                let object: &Object = if kind == Probe::Write { &map } else { &lease };
                // An earlier attempt may have taken effect.
                api.create(object)
                    .await
                    .map(drop)
                    .or_else(|it| if it.is_already_exists() { Ok(()) } else { Err(it) })?;
            }
            Step::Generate => {
                let mut map = ConfigMap::named(namespace, "");
                map.meta_mut().set_generate_name(format!("{FINAL_CHECK}-"));
                api.create(&map).await?.name().clone_into(&mut self.generated);
            }
            Step::Get => drop(api.get(FINAL_CHECK).await?),
            Step::Update => {
                _ = self.update(kind, if kind == Probe::Write { &self.generated } else { FINAL_CHECK }).await?
            }
            Step::Patch => _ = self.change(kind).await?,
            Step::Delete => match api.delete(&self.generated, &DeleteOptions::default()).await {
                Err(error) if !error.is_not_found() => return Err(error.into()),
                _ => {}
            },
            Step::List(read) => {
                let as_of = match read {
                    Read::Any => AsOf::Any,
                    Read::Since => AsOf::NotOlderThan(self.change(kind).await?.to_string()),
                    Read::Latest | Read::Selected => AsOf::Now,
                };
                api.list(&ListOptions { selection: selection(read), as_of, ..ListOptions::default() }).await?;
            }
            Step::ListExact => drop(list_at(api, namespace, self.change(kind).await?).await?),
            Step::ListPages => {
                let first = ListOptions { limit: 1, ..ListOptions::default() };
                let continued = api.list(&first).await?.continued;
                if continued.is_empty() {
                    return Err("a list with limit=1 has no continue token".into());
                }
                api.list(&ListOptions { continued, ..first }).await?;
            }
            Step::Watch(read) => {
                let after = match read {
                    Read::Latest => String::new(),
                    Read::Any => "0".to_owned(),
                    Read::Since | Read::Selected => self.change(kind).await?.to_string(),
                };
                let options = WatchOptions { selection: selection(read), after, ..WatchOptions::default() };
                self.await_change(kind, api.watch(&options).await?, false).await?;
            }
            Step::Stream => {
                match api.watch(&WatchOptions { initial: Some(AsOf::Now), ..WatchOptions::default() }).await {
                    // Upstream's feature gate is off.
                    Err(error)
                        if context.is_foreign && error.status().is_some_and(|it| matches!(it.code, 400 | 422)) => {}
                    opened => self.await_change(kind, opened?, true).await?,
                }
            }
        }
        Ok(())
    }

    async fn update(&self, kind: Probe, name: &str) -> Result<u64, rest::Error> {
        let api = self.context.api(&self.client, kind);
        let object = self.context.annotated(api.get(name).await?);
        Ok(revision_of(&api.update(&object).await?))
    }

    /// Changes this client's ConfigMap or Lease, and returns the revision.
    async fn change(&self, kind: Probe) -> Result<u64, rest::Error> {
        match kind {
            Probe::Write => self.context.patch(&self.client, kind, FINAL_CHECK, None).await,
            _ => self.update(kind, FINAL_CHECK).await,
        }
    }

    /// Makes a change, and reads the watch until it has got that far.
    async fn await_change(
        &self,
        kind: Probe,
        mut events: rest::Events,
        mut is_initial: bool,
    ) -> Result<(), rest::BoxError> {
        let (revision, mut reached) = (self.change(kind).await?, 0);
        while is_initial || reached < revision {
            match events.next().await.ok_or("the watch ended before its event")?? {
                Event::Added(it) | Event::Modified(it) | Event::Deleted(it) => reached = reached.max(revision_of(&it)),
                Event::Bookmark { initial_end, .. } => is_initial &= !initial_end,
            }
        }
        Ok(())
    }
}
