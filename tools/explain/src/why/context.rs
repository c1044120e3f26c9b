//! One pass of the rules over the facts: typed reads, Events, and the guard against cycles.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::object::Object;
use fairlead_typed::core_v1::{Event, Pod};
use fairlead_typed::{Instant, InstantExt as _, ResourceKind};

use super::{Fact, Facts, Query, Report, id, unknown};

/// The longest chain of objects.
const DEPTH_MAX: usize = 16;
/// The most objects that one pass examines.
const VISITS_MAX: usize = 500;

/// The result of reading one object.
pub(super) enum Lookup<T> {
    Found(T),
    Absent,
    Unreadable,
}

impl<T> Lookup<T> {
    pub(super) fn found(self) -> Option<T> {
        if let Lookup::Found(found) = self { Some(found) } else { None }
    }

    pub(super) fn is_absent(&self) -> bool {
        matches!(self, Lookup::Absent)
    }
}

pub(super) struct Context<'f> {
    pub(super) facts: &'f Facts,
    /// The first query without a result. Later ones may follow only from its absence.
    needed: OnceCell<Query>,
    notes: RefCell<BTreeSet<String>>,
    remarks: RefCell<BTreeSet<String>>,
    /// The first state that is intended, but may be what the user asks about.
    pub(super) intended: OnceCell<String>,
    /// Results that replace those of the facts, while a fix is tried.
    overlay: Option<&'f BTreeMap<Query, Fact>>,
    /// The UIDs of the objects that are being examined.
    path: RefCell<Vec<String>>,
    visits: std::cell::Cell<usize>,
}

pub(super) fn resource<K: ResourceKind>() -> String {
    format!("{}.{}.{}", K::KIND, K::VERSION, K::GROUP)
}

/// A term of a field selector.
pub(super) fn field(name: &str, value: &str) -> String {
    format!("{name}={}", value.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\="))
}

/// When an Event last occurred, in either API's fields.
pub fn last_seen(event: &Event) -> Option<Instant> {
    let series = event.series().and_then(|series| series.last_observed_time());
    series.or(event.last_timestamp()).or(event.event_time()).or(event.creation_timestamp())
}

/// For an Event with the object's name. The kubelet gives a node's name as its UID, and a static pod's hash.
pub(super) fn is_about(event: &Event, object: &Object) -> bool {
    let hash = fairlead_typed::metadata(object).annotations().get("kubernetes.io/config.mirror").unwrap_or_default();
    [object.uid(), object.name(), hash, ""].contains(&event.involved_object().uid())
}

/// When an object was last written, as far as its managed fields show.
pub(super) fn last_change(object: &Object) -> Option<Instant> {
    let times = fairlead_typed::metadata(object).managed_fields().iter().filter_map(|entry| entry.time());
    times.max().max(object.creation_timestamp())
}

impl<'f> Context<'f> {
    pub(super) fn new(facts: &'f Facts) -> Context<'f> {
        Context {
            facts,
            needed: OnceCell::new(),
            notes: RefCell::default(),
            remarks: RefCell::default(),
            intended: OnceCell::new(),
            overlay: None,
            path: RefCell::default(),
            visits: 0.into(),
        }
    }

    pub(super) fn finish(self, mut report: Report) -> Result<Report, Box<Query>> {
        report.notes.extend(self.notes.into_inner());
        report.remarks.extend(self.remarks.into_inner().into_iter().filter(|remark| !report.summary.contains(remark)));
        self.needed.into_inner().map_or_else(|| Ok(report.sanitized()), |query| Err(query.into()))
    }

    pub(super) fn with_overlay(self, overlay: &'f BTreeMap<Query, Fact>) -> Context<'f> {
        Context { overlay: Some(overlay), ..self }
    }

    pub(super) fn needs_more(&self) -> bool {
        self.needed.get().is_some()
    }

    /// Asks for the query that another pass lacks.
    pub(super) fn need_what(&self, other: &Context) {
        if let Some(query) = other.needed.get() {
            self.needed.get_or_init(|| query.clone());
        }
    }

    pub(super) fn remark(&self, text: String) {
        self.remarks.borrow_mut().insert(text);
    }

    pub(super) fn intend(&self, state: String) {
        self.intended.get_or_init(|| state.clone());
        self.remark(state);
    }

    /// Runs a further check, except in a survey. What it cannot read is noted, but leaves the verdict alone.
    pub(super) fn in_depth<T>(&self, check: impl FnOnce() -> Option<T>) -> Option<T> {
        if self.facts.is_survey { None } else { self.aside(check) }
    }

    /// Like [`Context::in_depth`], but also in a survey.
    pub(super) fn aside<T>(&self, check: impl FnOnce() -> Option<T>) -> Option<T> {
        let earlier = self.notes.take();
        let result = check();
        self.notes.replace(earlier).into_iter().for_each(|note| self.remark(format!("not checked: {note}")));
        result
    }

    /// Whether every read has succeeded.
    pub(super) fn is_complete(&self) -> bool {
        self.notes.borrow().is_empty()
    }

    pub(super) fn is_visiting(&self, object: &Object) -> bool {
        self.path.borrow().iter().any(|uid| uid == object.uid())
    }

    pub(super) fn visit(&self, object: &Object, rules: &dyn Fn() -> Option<Report>) -> Option<Report> {
        if self.is_visiting(object) {
            return Some(unknown(format!("{} depends on itself", id(object))));
        }
        self.visits.update(|visits| visits + 1);
        if self.path.borrow().len() >= DEPTH_MAX || self.visits.get() > VISITS_MAX {
            return Some(unknown(format!("stopped at {}: too many objects depend on each other", id(object))));
        }
        self.path.borrow_mut().push(object.uid().to_owned());
        let mut report = rules();
        for fix in report.iter_mut().flat_map(|report| &mut report.remedies) {
            fix.trial.subject.get_or_insert_with(|| object.clone());
        }
        self.path.borrow_mut().pop();
        report
    }

    fn fact(&self, query: Query) -> Option<&'f Fact> {
        let fact = self.overlay.and_then(|overlay| overlay.get(&query)).or(self.facts.results.get(&query));
        match fact {
            None => drop(self.needed.set(query)),
            Some(Fact::Unavailable(reason)) => drop(self.notes.borrow_mut().insert(reason.clone())),
            Some(_) => {}
        }
        fact
    }

    pub(super) fn objects(&self, query: Query) -> Option<&'f [Object]> {
        if let Fact::Objects(objects) = self.fact(query)? { Some(objects) } else { None }
    }

    pub(super) fn lines(&self, query: Query) -> &'f [String] {
        self.lines_if_any(query).unwrap_or_default()
    }

    pub(super) fn lines_if_any(&self, query: Query) -> Option<&'f [String]> {
        if let Fact::Lines(lines) = self.fact(query)? { Some(lines) } else { None }
    }

    pub(super) fn log(&self, pod: &Pod, container: &str, previous: bool) -> Vec<&'f str> {
        let [namespace, pod, container] = [pod.namespace(), pod.name(), container].map(str::to_owned);
        let lines = self.lines(Query::Log { namespace, pod, container, previous }).iter().map(String::as_str);
        // The kubelet sends its own failure as if it were the log.
        lines.filter(|line| !line.trim().is_empty() && !line.starts_with("unable to retrieve container logs")).collect()
    }

    pub(super) fn get_any(&self, resource: String, namespace: &str, name: &str) -> Lookup<&'f Object> {
        if matches!(name, "" | "." | "..") || name.contains(['/', '%']) {
            return Lookup::Absent;
        }
        match self.objects(Query::Get { resource, namespace: namespace.to_owned(), name: name.to_owned() }) {
            Some([object, ..]) => Lookup::Found(object),
            Some([]) => Lookup::Absent,
            None => Lookup::Unreadable,
        }
    }

    pub(super) fn get<K: ResourceKind>(&self, namespace: &str, name: &str) -> Lookup<&'f K> {
        match self.get_any(resource::<K>(), namespace, name) {
            Lookup::Found(object) => Lookup::Found(K::from_ref(object)),
            Lookup::Absent => Lookup::Absent,
            Lookup::Unreadable => Lookup::Unreadable,
        }
    }

    pub(super) fn list_any(
        &self,
        resource: String,
        namespace: &str,
        labels: &str,
        fields: &str,
    ) -> Option<&'f [Object]> {
        let [namespace, labels, fields] = [namespace, labels, fields].map(str::to_owned);
        self.objects(Query::List { resource, namespace, labels, fields })
    }

    /// `None` if the list cannot be read.
    pub(super) fn list<K: ResourceKind>(&self, namespace: &str, labels: &str, fields: &str) -> Option<Vec<&'f K>> {
        Some(self.list_any(resource::<K>(), namespace, labels, fields)?.iter().map(K::from_ref).collect())
    }

    pub(super) fn all<K: ResourceKind>(&self, namespace: &str) -> Option<Vec<&'f K>> {
        self.list(namespace, "", "")
    }

    pub(super) fn sample(&self, resource: String, namespace: &str) -> &'f [Object] {
        self.objects(Query::Sample { resource, namespace: namespace.to_owned() }).unwrap_or_default()
    }

    /// The unfinished pods of a node.
    pub(super) fn pods_on(&self, node: &str) -> Option<Vec<&'f Pod>> {
        self.list("", "", &(field("spec.nodeName", node) + ",status.phase!=Succeeded,status.phase!=Failed"))
    }

    /// The Events of all objects that have had this name, newest first.
    pub(super) fn events_named(&self, kind: &str, namespace: &str, name: &str) -> Vec<&'f Event> {
        let fields = format!("{},{}", field("involvedObject.kind", kind), field("involvedObject.name", name));
        let mut events = self.list::<Event>(namespace, "", &fields).unwrap_or_default();
        events.sort_by_key(|event| std::cmp::Reverse((last_seen(event), event.resource_version().parse::<u64>().ok())));
        events
    }

    /// An object's Events, newest first.
    pub(super) fn events(&self, object: &Object) -> Vec<&'f Event> {
        let mut events = self.events_named(&object.kind.kind, object.namespace(), object.name());
        events.retain(|event| is_about(event, object));
        events
    }

    /// The newest Event with one of these reasons.
    pub(super) fn event(&self, object: &Object, reasons: &[&str]) -> Option<&'f Event> {
        self.events(object).into_iter().find(|event| reasons.contains(&event.reason()))
    }

    /// The newest warnings, as evidence.
    pub(super) fn warnings(&self, object: &Object) -> Vec<String> {
        self.events(object)
            .into_iter()
            .filter(|event| event.type_() == "Warning")
            .take(3)
            .map(|event| self.cite(event))
            .collect()
    }

    pub(super) fn cite(&self, event: &Event) -> String {
        format!("Event {}, {} ago: {}", event.reason(), self.age(last_seen(event)), event.message())
    }

    pub(super) fn seconds_since(&self, time: Option<Instant>) -> u64 {
        time.map_or(0, |time| self.facts.now.since(time).as_secs())
    }

    pub(super) fn age(&self, time: Option<Instant>) -> String {
        match self.seconds_since(time) {
            seconds @ ..120 => format!("{seconds}s"),
            seconds @ ..7200 => format!("{}m", seconds / 60),
            seconds @ ..172_800 => format!("{}h", seconds / 3600),
            seconds => format!("{}d", seconds / 86_400),
        }
    }
}
