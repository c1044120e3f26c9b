//! Turns records into sentences, and a finding into the chain of records that explains it.

use std::cell::OnceCell;
use std::collections::{BTreeSet, HashMap};

use fairlead_plane_history::{
    Change, Container, ContainerStep, ElectorStep, Event, EventType, Facts, FaultStep, InformerStep, Item, Object,
    ProcessStep, Request, Response, SANDBOX, Side, Verb, Version, Watch, WatchStep,
};

use crate::findings::Finding;
use crate::run::{Call, FaultSpan, Run, ms};
use crate::verdict::{Link, Violation};

/// The most causes and faults in one chain. The latest are kept.
const CAUSES_MAX: usize = 12;
const FAULTS_MAX: usize = 3;

pub(crate) struct Explainer<'a> {
    run: &'a Run<'a>,
    calls: OnceCell<HashMap<u64, &'a Call<'a>>>,
}

impl<'a> Explainer<'a> {
    pub(crate) fn new(run: &'a Run<'a>) -> Explainer<'a> {
        Explainer { run, calls: OnceCell::new() }
    }

    fn call(&self, id: u64) -> Option<&'a Call<'a>> {
        self.calls.get_or_init(|| self.run.calls.iter().map(|call| (call.request.id, call)).collect()).get(&id).copied()
    }

    fn event(&self, pos: usize) -> Option<&'a Event> {
        self.run.history.records.get(pos).map(|record| &record.event)
    }

    /// The request behind a record.
    fn request_of(&self, pos: usize) -> Option<&'a Call<'a>> {
        match self.event(pos)? {
            Event::Request(request) => self.call(request.id),
            Event::Response(response) => self.call(response.id),
            Event::Watch(watch) => self.call(watch.id),
            Event::Store(change) => {
                let key = crate::run::key_ref(&change.object.key);
                self.run.writer(self.run.epoch_at(pos).version_at(key, change.revision)?)
            }
            _ => None,
        }
    }

    /// Adds to a finding the request behind it, the events that its client was not given, recent faults and a restore.
    pub(crate) fn explain(&self, finding: Finding) -> Violation {
        // A cause that never happened has no record.
        let causes: BTreeSet<usize> = finding.causes.into_iter().filter(|&pos| self.event(pos).is_some()).collect();
        let mut chain: BTreeSet<usize> = causes.into_iter().rev().take(CAUSES_MAX).collect();
        let call = self.request_of(finding.pos);
        if let Some(call) = call {
            let withheld = self.withheld(&call.request.client, &chain, finding.pos);
            chain.extend(withheld);
            chain.insert(call.pos);
        }
        let run = self.run;
        let at = self.run.at(finding.pos);
        let recent = at.saturating_sub(ms(run.limits.catch_up_ms));
        let is_related = |fault: &FaultSpan<'_>| call.is_none_or(|call| run.may_disturb(fault, call));
        let faults = run.faults.iter().rev().filter(|fault| fault.overlaps(recent, at) && is_related(fault));
        chain.extend(faults.take(FAULTS_MAX).map(|fault| fault.pos));
        chain.extend(
            Some(run.epoch_at(finding.pos).start).filter(|&pos| matches!(self.event(pos), Some(Event::Restore(_)))),
        );
        chain.insert(finding.pos);
        let link = |pos| Some(Link { line: pos + 2, at: run.at(pos), text: self.sentence(pos, self.event(pos)?) });
        Violation {
            summary: finding.summary,
            line: finding.pos + 2,
            chain: chain.into_iter().filter_map(link).collect(),
        }
    }

    /// Where the proxy kept the changes in `chain` from a client.
    fn withheld(&self, client: &str, chain: &BTreeSet<usize>, before: usize) -> Vec<usize> {
        let revision = |&pos: &usize| match self.event(pos)? {
            Event::Store(change) => Some(change.revision),
            _ => None,
        };
        let revisions: BTreeSet<u64> = chain.iter().filter_map(revision).collect();
        let steps = self.run.calls.iter().filter(|call| call.request.client == client).flat_map(|call| &call.steps);
        let withheld = steps
            .filter(|step| step.side == Side::Server && step.pos < before)
            .filter(|step| matches!(step.step, WatchStep::Event(_, item) if revisions.contains(&item.rv)));
        withheld.map(|step| step.pos).take(CAUSES_MAX).collect()
    }

    fn sentence(&self, pos: usize, event: &Event) -> String {
        match event {
            Event::Phase(phase) => format!("The phase {phase:?} begins."),
            Event::Store(change) => self.change(pos, change),
            Event::Restore(restore) => format!(
                "The store is restored from a backup of revision {} and resumes at revision {}.",
                restore.revision, restore.resumes_at
            ),
            Event::Request(request) => format!("{} asks {} to {}.", request.client, request.server, asked(request)),
            Event::Response(response) => self.response(response),
            Event::Watch(watch) => self.watch(watch),
            Event::Informer(informer) => {
                let incarnation = self
                    .run
                    .informers
                    .iter()
                    .find(|it| it.start == pos || it.steps.binary_search_by_key(&pos, |it| it.0).is_ok());
                let (client, resource) =
                    incarnation.map_or(("a client", "objects"), |it| (it.client, &it.scope.resource));
                format!("The informer for {resource} in {client} {}.", informer_step(&informer.step))
            }
            Event::Elector(elector) => match &elector.step {
                ElectorStep::Acquired { identity, epoch } => {
                    format!("{} begins to lead as {identity} in epoch {epoch}.", elector.client)
                }
                ElectorStep::Lost => format!("{} notices that it no longer leads.", elector.client),
                ElectorStep::Releasing => format!("{} is about to release its Lease.", elector.client),
            },
            Event::Process(process) => format!("{} {}.", process.name, process_step(&process.step)),
            Event::Memory(memory) => format!("{} uses {} MiB.", memory.name, memory.bytes >> 20),
            Event::Container(it) => container(it),
            Event::Fault(fault) => match &fault.step {
                FaultStep::Start { kind, targets, .. } if targets.is_empty() => format!("The fault {kind} begins."),
                FaultStep::Start { kind, targets, .. } => format!("The fault {kind} begins on {}.", targets.join(", ")),
                FaultStep::Witness(witness) => format!("A fault has an effect: {witness}."),
                FaultStep::Healed => "A fault is healed.".to_owned(),
            },
            Event::Doubt(text) => format!("The harness reports: {text}."),
            Event::Failure(text) => format!("The workload reports: {text}."),
        }
    }

    fn change(&self, pos: usize, change: &Change) -> String {
        let revision = change.revision;
        let key = &change.object.key;
        let version = self.run.epoch_at(pos).version_at(crate::run::key_ref(key), revision);
        let by = version.and_then(|it| self.run.writer(it)).map(|call| format!(" by {}", call.request.client));
        let by = by.unwrap_or_default();
        match (change.deleted, version.is_some_and(|it| it.is_create())) {
            (true, _) => format!("Revision {revision}: {key} is removed{by}."),
            (false, true) => format!("Revision {revision}: {key} is created{by} ({}).", state(&change.object)),
            (false, false) => format!("Revision {revision}: {key} is updated{by} ({}).", state(&change.object)),
        }
    }

    fn parties(&self, id: u64) -> (&str, &str) {
        self.call(id).map_or(("a client", "an apiserver"), |call| (&call.request.client, &call.request.server))
    }

    fn passed(&self, id: u64, side: Side, what: &str) -> String {
        let (client, server) = self.parties(id);
        match side {
            Side::Both => format!("{server} sends {client} {what}."),
            Side::Server => format!("{server} sends {what}, which the proxy withholds from {client}."),
            Side::Client => format!("The proxy gives {client} {what}."),
        }
    }

    fn response(&self, response: &Response) -> String {
        let detail = match (&response.list, &response.object) {
            _ if response.code == 0 => return format!("{} gets no response.", self.parties(response.id).0),
            (Some(list), _) => format!(" with {} objects as of revision {}", list.items.len(), list.rv),
            (_, Some(object)) if response.is_success() => format!(" with {}", item(object)),
            _ if response.reason.is_empty() => String::new(),
            _ if response.message.is_empty() => format!(" {}", response.reason),
            _ => format!(" {} ({})", response.reason, response.message),
        };
        self.passed(response.id, response.side, &format!("the response {}{detail}", response.code))
    }

    fn watch(&self, watch: &Watch) -> String {
        let what = match &watch.step {
            WatchStep::Event(kind, object) => format!("the event {} {}", event_type(*kind), item(object)),
            WatchStep::Bookmark { rv, initial_events_end: true } => {
                format!("the end of the initial events at revision {rv}")
            }
            WatchStep::Bookmark { rv, .. } => format!("a bookmark at revision {rv}"),
            WatchStep::Error { code, reason } => format!("the error event {code} {reason}"),
            WatchStep::Undecodable => "an undecodable event".to_owned(),
            WatchStep::End => return format!("The watch of {} ends.", self.parties(watch.id).0),
        };
        self.passed(watch.id, watch.side, &what)
    }
}

pub(crate) fn event_type(kind: EventType) -> &'static str {
    match kind {
        EventType::Added => "ADDED",
        EventType::Modified => "MODIFIED",
        EventType::Deleted => "DELETED",
    }
}

pub(crate) fn item(item: &Item) -> String {
    let slash = if item.namespace.is_empty() { "" } else { "/" };
    format!("{}{slash}{} at revision {}", item.namespace, item.name, item.rv)
}

/// The start of a UID, which is enough to tell two apart.
pub(crate) fn short(uid: &str) -> String {
    uid.chars().take(8).collect()
}

/// What a request asks for, such as `delete pods/default/a`.
pub(crate) fn action(request: &Request) -> String {
    let verb = match request.verb {
        Verb::DeleteCollection => "delete all".to_owned(),
        verb => format!("{verb:?}").to_lowercase(),
    };
    let part = if request.subresource.is_empty() { String::new() } else { format!("the {} of ", request.subresource) };
    let key = &request.key;
    match key.name.is_empty() && !key.namespace.is_empty() {
        true => format!("{verb} {part}{} in {}", key.resource, key.namespace),
        false => format!("{verb} {part}{key}"),
    }
}

/// The action of a request with its options and preconditions.
fn asked(request: &Request) -> String {
    let details = [
        [&request.labels, &request.fields].into_iter().find(|it| !it.is_empty()).map(|it| format!("selecting {it}")),
        match request.version {
            Version::Latest if matches!(request.verb, Verb::Get | Verb::List) => Some("consistently".to_owned()),
            Version::Latest | Version::Continue => None,
            Version::Any => Some("at any revision".to_owned()),
            Version::AtLeast(rv) => Some(format!("from revision {rv}")),
            Version::Exact(rv) => Some(format!("at revision {rv}")),
        },
        Some(&request.node).filter(|it| !it.is_empty()).map(|node| format!("to {node}")),
        Some(&request.if_uid).filter(|it| !it.is_empty()).map(|uid| format!("if its UID is {}", short(uid))),
        request.if_rv.map(|rv| format!("if it is at revision {rv}")),
        request.fence.as_ref().map(|(_, epoch)| format!("in epoch {epoch}")),
    ];
    let details: Vec<String> = details.into_iter().flatten().collect();
    if details.is_empty() { action(request) } else { format!("{} ({})", action(request), details.join(", ")) }
}

fn state(object: &Object) -> String {
    let facts = match &object.facts {
        Facts::Lease(lease) if lease.holder.is_empty() => return format!("released, epoch {}", lease.transitions),
        Facts::Lease(lease) => return format!("held by {}, epoch {}", lease.holder, lease.transitions),
        Facts::Pod(pod) if pod.node.is_empty() => format!(", {:?}, no node", pod.phase),
        Facts::Pod(pod) => format!(", {:?} on {}{}", pod.phase, pod.node, if pod.ready { ", ready" } else { "" }),
        Facts::Node(node) => {
            let ready = node.ready.map_or("unknown", |ready| if ready { "ready" } else { "not ready" });
            node.taints.iter().fold(format!(", {ready}"), |all, taint| format!("{all}, {}:{}", taint.key, taint.effect))
        }
        Facts::ReplicaSet(it) => format!(", {} replicas wanted, {} ready", it.replicas, it.status.ready),
        Facts::Deployment(it) => format!(", {} replicas wanted, {} ready", it.replicas, it.status.ready),
        Facts::StatefulSet(it) => format!(", {} replicas wanted, {} ready", it.replicas, it.status.ready),
        Facts::DaemonSet(it) => format!(", {} pods wanted, {} ready", it.desired, it.status.ready),
        Facts::Job(job) => format!(", {} succeeded, {} failed", job.succeeded, job.failed),
        Facts::CronJob(_) | Facts::None => String::new(),
    };
    format!("UID {}{facts}{}", short(&object.uid), if object.deleted_at.is_some() { ", terminating" } else { "" })
}

fn informer_step(step: &InformerStep) -> String {
    match step {
        InformerStep::Start { .. } => "starts".to_owned(),
        InformerStep::Add(it) => format!("reports the addition of {}, UID {}", item(it), short(&it.uid)),
        InformerStep::Update(it) => format!("reports an update of {}, UID {}", item(it), short(&it.uid)),
        InformerStep::Delete(it) => format!("reports the deletion of {}, UID {}", item(it), short(&it.uid)),
        InformerStep::Synced(items) => format!("has synced, with {} objects", items.len()),
        InformerStep::Snapshot(items) => format!("has {} objects in its cache", items.len()),
        InformerStep::Stop => "stops".to_owned(),
    }
}

fn process_step(step: &ProcessStep) -> String {
    match step {
        ProcessStep::Start(_) => "is started".to_owned(),
        ProcessStep::Kill => "is killed".to_owned(),
        ProcessStep::Pause => "is paused".to_owned(),
        ProcessStep::Resume => "is resumed".to_owned(),
        ProcessStep::Terminate => "is asked to stop".to_owned(),
        ProcessStep::Exit { panic: Some(panic), .. } => format!("exits after a panic: {panic}"),
        ProcessStep::Exit { code: Some(code), .. } => format!("exits with status {code}"),
        ProcessStep::Exit { .. } => "is ended by a signal".to_owned(),
    }
}

fn container(it: &Container) -> String {
    let what = if it.name == SANDBOX { "the sandbox".to_owned() } else { format!("container {}", it.name) };
    let verb = match it.step {
        ContainerStep::Start => "starts",
        ContainerStep::Stop => "stops",
        ContainerStep::Lost => "is lost",
    };
    format!("On {}, {what} of {} (UID {}, attempt {}) {verb}.", it.node, it.pod, short(&it.uid), it.attempt)
}
