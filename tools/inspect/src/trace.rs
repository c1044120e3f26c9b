//! Reads the entries of a trace, waits for a change to take effect, and exports a trace by OTLP.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use fairlead_client::typed::Api;
use fairlead_explain::entry;
use fairlead_explain::trace::{Awaited, Trace, origin};
use fairlead_journal::{Entry, Page, Query, is_routine};
use fairlead_otlp::Exporter;
use fairlead_otlp::Span;
use fairlead_typed::core_v1::Pod;
use tokio::time::{Instant, sleep};

use crate::{Error, Session, Target, journal};

const SECOND: u64 = 1_000_000;
/// How long after a change its effects are looked for.
const WINDOW: u64 = 3_600 * SECOND;
/// How far another apiserver's clock may be behind.
const CLOCK_SKEW_MAX: u64 = 2 * SECOND;
/// The window is shortened until it has no more entries than this.
const ENTRIES_MAX: u64 = 10_000;
const POLL_INTERVAL: Duration = Duration::from_millis(300);
const UNFINISHED_NOTES_MAX: usize = 3;

async fn read(session: &Session, query: &Query) -> Result<Page, Error> {
    journal::read(session, query).await?.ok_or_else(|| Error::Invalid(journal::ABSENT.to_owned()))
}

/// The trace of an object's change at `revision`, or of the latest that was no mere report on it.
///
/// # Errors
/// If the journal cannot be read, or has no such change.
#[fairlead_task::compiled_once]
pub async fn object(session: &Session, target: &Target, revision: Option<u64>) -> Result<Trace, Error> {
    let page = read(session, &journal::query_for(target)).await?;
    let latest = origin(&page.entries).ok_or_else(|| journal::unrecorded(target, &page))?;
    let root = match revision {
        None => latest,
        Some(revision) => {
            page.entries.iter().find(|each| each.revision == revision && revision != 0).ok_or_else(|| {
                Error::Invalid(format!("{} has no recorded change at revision {revision}", entry::object(latest)))
            })?
        }
    };
    of_writes(session, std::slice::from_ref(root)).await
}

/// The trace that starts with these writes.
///
/// # Errors
/// If the journal cannot be read.
#[fairlead_task::compiled_once]
pub async fn of_writes(session: &Session, roots: &[Entry]) -> Result<Trace, Error> {
    let mut trace = build(session, roots, true).await?;
    let unfinished = unfinished(session, &trace).await;
    trace.notes.extend(unfinished);
    let runs: BTreeSet<_> = roots.iter().map(|root| (&root.client, &root.session)).collect();
    if runs.len() > 1 {
        trace.notes.push(format!("{} clients wrote as this user while the command ran; all are shown", runs.len()));
    }
    Ok(trace)
}

async fn build(session: &Session, roots: &[Entry], with_steps: bool) -> Result<Trace, Error> {
    let Some(first) = roots.iter().min_by_key(|root| root.position) else { return Ok(Trace::default()) };
    let mut query = Query::default();
    if roots.iter().all(|root| root.namespace == first.namespace) {
        (query.namespace, query.cluster_scoped) = (first.namespace.clone(), true);
    }
    if is_routine(&first.resource) {
        (query.resource, query.name) = (first.resource.clone(), first.name.clone());
    }
    query.limit = ENTRIES_MAX;
    let mut window = WINDOW;
    let mut page = loop {
        query.since = first.position.saturating_sub(CLOCK_SKEW_MAX.min(window / 4));
        query.before = first.position.saturating_add(window);
        match read(session, &query).await? {
            page if page.next == 0 || window < SECOND / 10 => break page,
            page => window = window.min(page.now.saturating_sub(first.position)) / 4,
        }
    };
    if with_steps {
        // Steps are most of an entry, so they are read only for the time that the trace takes.
        let (gaps, outline) = (std::mem::take(&mut page.gaps), Trace::new(roots, page));
        let last = outline.writes.iter().map(|write| write.entry.position).max().unwrap_or(first.position);
        (query.before, query.steps) = (last.saturating_add(1), true);
        page = read(session, &query).await?;
        page.gaps = gaps;
    }
    let mut trace = Trace::new(roots, page);
    if window < WINDOW {
        trace
            .notes
            .push(format!("gap: there are too many writes; only the first {} are traced", entry::duration(window)));
    }
    Ok(trace)
}

/// A note for each of the first few objects that the change still waits for.
async fn unfinished(session: &Session, trace: &Trace) -> Vec<String> {
    let mut notes = Vec::new();
    for (entry, awaited) in trace.unfinished() {
        // The journal does not hold a pod's phase.
        let pods = Api::<Pod>::new(&session.client).within(&entry.namespace);
        if awaited == Awaited::Ready
            && pods.get(&entry.name).await.is_ok_and(|pod| pod.is_none_or(|pod| pod.is_finished()))
        {
            continue;
        }
        if notes.len() == UNFINISHED_NOTES_MAX {
            notes.push("unfinished: and more".to_owned());
            break;
        }
        notes.push(format!(
            "unfinished: {} {} at the end of the trace; see `fairlead why`",
            entry::object(entry),
            awaited.unmet()
        ));
    }
    notes
}

/// Waits until nothing is awaited, and nothing has followed from `roots` for `quiet`. That may never happen.
///
/// # Errors
/// If the journal cannot be read.
#[fairlead_task::compiled_once]
pub async fn settled(session: &Session, roots: &[Entry], quiet: Duration) -> Result<(), Error> {
    let (mut writes, mut changed, mut pause) = (0, Instant::now(), POLL_INTERVAL);
    loop {
        sleep(pause).await;
        let (began, trace) = (Instant::now(), build(session, roots, false).await?);
        if std::mem::replace(&mut writes, trace.writes.len()) != writes {
            changed = Instant::now();
        } else if began - changed >= quiet && unfinished(session, &trace).await.is_empty() {
            return Ok(());
        }
        pause = POLL_INTERVAL.max(began.elapsed() * 3);
    }
}

/// A moment in the journal, before a command runs.
#[derive(Clone, Debug)]
pub struct Mark {
    user: String,
    revision: u64,
    since: u64,
}

impl Mark {
    /// The present.
    ///
    /// # Errors
    /// If the journal or the store's revision cannot be read.
    #[fairlead_task::compiled_once]
    pub async fn now(session: &Session) -> Result<Mark, Error> {
        let mut query = Query::default();
        query.since = u64::MAX;
        match read(session, &query).await? {
            Page { revision: 0, .. } => Err(Error::Invalid("the apiserver cannot reach the store".to_owned())),
            Page { revision, now, user, .. } => Ok(Mark { user, revision, since: now.saturating_sub(CLOCK_SKEW_MAX) }),
        }
    }

    /// The writes of the session's user since then, and the gaps. With `only_kubectl`, those of other programs are left out.
    ///
    /// # Errors
    /// If the journal cannot be read, or has too many of the user's entries since then.
    #[fairlead_task::compiled_once]
    pub async fn own_writes(self, session: &Session, only_kubectl: bool) -> Result<Page, Error> {
        let mut query = Query::default();
        (query.since, query.user) = (self.since, self.user);
        let mut page = read(session, &query).await?;
        if page.next != 0 {
            return Err(Error::Invalid("this user made too many writes meanwhile; trace a KIND/NAME".to_owned()));
        }
        page.entries.retain(|entry| {
            let is_direct = entry.cause.is_none() && (!only_kubectl || entry.client.starts_with("kubectl"));
            is_direct && entry.revision > self.revision
        });
        Ok(page)
    }
}

/// Sends a span for each write and hop, with each component as a service. Returns the trace's id, which the same change keeps.
///
/// # Errors
/// If the collector does not accept the spans.
#[fairlead_task::compiled_once]
pub async fn export(trace: &Trace, exporter: &mut Exporter) -> Result<String, Error> {
    let (mut hasher, first) = (DefaultHasher::new(), trace.writes.first());
    first.map(|first| (&first.entry.uid, first.entry.revision)).hash(&mut hasher);
    let id = u128::from(hasher.finish()) << 64 | u128::from(trace.start);
    let whole = Span::new(
        id,
        1,
        0,
        first.map(|first| first.title()).unwrap_or_default(),
        (trace.start, trace.start + trace.duration),
    );
    let (mut services, span_id) = (BTreeMap::from([("cluster", vec![whole])]), |at: usize| (at as u64 + 1) << 32);
    for (at, write) in trace.writes.iter().enumerate() {
        let mut span =
            Span::new(id, span_id(at), write.parent.map_or(1, span_id), write.title(), (write.start, write.end));
        span.numbers.push(("fairlead.revision", write.entry.revision.cast_signed()));
        span.attributes = vec![
            ("k8s.namespace.name", write.entry.namespace.clone()),
            ("user.name", write.entry.user.clone()),
            ("audit-id", write.entry.audit_id.clone()),
            ("fairlead.critical", write.is_critical.to_string()),
        ];
        for (number, hop) in (1..).zip(&write.hops) {
            let part = Span::new(id, span.id + number, span.id, hop.label(), (hop.start, hop.end));
            services.entry(&hop.component).or_default().push(part);
        }
        services.entry("cluster").or_default().push(span);
    }
    for (service, spans) in &services {
        exporter.export(service, "", spans).await.map_err(Error::Invalid)?;
    }
    Ok(format!("{id:032x}"))
}
