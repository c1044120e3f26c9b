//! All objects of a namespace or a cluster. Each kind is listed once, and the rules' queries are answered from those lists.

use std::collections::BTreeSet;

use fairlead_api::object::Object;
use fairlead_api::selector::{Fields, Labels, attributes};
use fairlead_typed::metadata;

use super::{Fact, Facts, Finding, Query, Reference, Report, Verdict, unknown};

/// In the order of a report, which has the likely causes of others' trouble first.
const OF_CLUSTER: [&str; 2] = ["Node.v1.", "APIService.v1.apiregistration.k8s.io"];
const OF_NAMESPACE: [&str; 13] = [
    "Deployment.v1.apps",
    "StatefulSet.v1.apps",
    "DaemonSet.v1.apps",
    "ReplicaSet.v1.apps",
    "ReplicationController.v1.",
    "CronJob.v1.batch",
    "Job.v1.batch",
    "Pod.v1.",
    "PersistentVolumeClaim.v1.",
    "Service.v1.",
    "Ingress.v1.networking.k8s.io",
    "HorizontalPodAutoscaler.v2.autoscaling",
    "PodDisruptionBudget.v1.policy",
];
const NAMESPACES: &str = "Namespace.v1.";
const EVENTS: &str = "Event.v1.";
/// What the rules read for most healthy objects.
const SUPPORTING: [&str; 3] = [EVENTS, "EndpointSlice.v1.discovery.k8s.io", "NetworkPolicy.v1.networking.k8s.io"];
pub(super) const WARNINGS: &str = "type=Warning";

/// The progress of a report on many objects.
#[derive(Debug)]
pub struct Survey {
    namespace: String,
    objects: Option<Vec<Object>>,
    /// One for each object so far.
    reports: Vec<Report>,
    notes: BTreeSet<String>,
}

/// What answers a question about one object may be an intended state when nobody has asked.
fn unasked(object: &Object, report: Report) -> Report {
    let verdict = match (&*object.kind.kind, &*report.reason) {
        ("Service" | "Ingress", "ScaledToZero") | ("PodDisruptionBudget", "BudgetBlocks") => Verdict::Suspect,
        ("PersistentVolumeClaim", "WaitForFirstConsumer") => Verdict::Unchecked,
        _ => report.verdict,
    };
    Report { verdict, ..report }
}

impl Survey {
    /// An empty `namespace` means the cluster.
    pub fn new(namespace: &str) -> Survey {
        Survey { namespace: namespace.to_owned(), objects: None, reports: Vec::new(), notes: BTreeSet::new() }
    }

    /// Goes on where the last call stopped. The report is that of the worst object, with all others as findings.
    ///
    /// # Errors
    /// The next query, if the facts do not suffice.
    pub fn advance(&mut self, facts: &mut Facts) -> Result<Report, Box<Query>> {
        facts.is_survey = true;
        if self.objects.is_none() {
            self.objects = Some(self.list(facts)?);
        }
        let objects = self.objects.as_deref().unwrap_or_default();
        while let Some(object) = objects.get(self.reports.len()) {
            let report = self.explain(facts, object, false)?;
            self.notes.extend(report.notes.iter().cloned());
            self.reports.push(report);
        }
        let mut unwell: Vec<_> = objects.iter().zip(&self.reports).collect();
        unwell.retain(|(_, report)| {
            !matches!(report.verdict, Verdict::Healthy | Verdict::Unchecked) && !super::health::is_unread(report)
        });
        unwell.sort_by_key(|(_, report)| report.verdict.rank());
        let scope =
            if self.namespace.is_empty() { "the cluster".into() } else { format!("namespace {}", self.namespace) };
        let mut report = match unwell.first() {
            Some((object, _)) => {
                let report = self.explain(facts, object, true)?;
                let id = super::id(object);
                if report.summary.contains(&id) {
                    report
                } else {
                    Report { summary: format!("{id}: {}", report.summary), ..report }
                }
            }
            None if self.notes.is_empty() => {
                let summary = match objects.len() {
                    1 => format!("1 object of {scope} was checked"),
                    count => format!("{count} objects of {scope} were checked"),
                };
                Report::new(Verdict::Healthy, "Healthy", summary)
            }
            None if objects.is_empty() => unknown(format!("no object of {scope} could be read")),
            None => unknown(format!("nothing is wrong with {scope} in what could be read")),
        };
        let finding = |(object, report): &(&Object, &Report)| Finding {
            object: Reference::of(object),
            report: (*report).clone(),
        };
        report.findings = unwell.iter().map(finding).collect();
        report.is_survey = true;
        report.notes = self.notes.iter().cloned().collect();
        report.remarks.push("not checked: custom resources, RBAC, and the logs and configuration of Ready pods".into());
        Ok(report.sanitized())
    }

    fn whole(&self, resource: &str) -> Query {
        let fields = if resource == EVENTS { WARNINGS } else { "" };
        let [resource, namespace, labels, fields] = [resource, &self.namespace, "", fields].map(str::to_owned);
        Query::List { resource, namespace, labels, fields }
    }

    fn list(&mut self, facts: &Facts) -> Result<Vec<Object>, Box<Query>> {
        let wide = OF_CLUSTER.into_iter().chain([NAMESPACES]).filter(|_| self.namespace.is_empty());
        let mut objects: Vec<&Object> = Vec::new();
        for resource in wide.chain(OF_NAMESPACE).chain(SUPPORTING) {
            match facts.results.get(&self.whole(resource)).ok_or_else(|| self.whole(resource))? {
                _ if SUPPORTING.contains(&resource) => {}
                Fact::Objects(all) => {
                    objects.extend(all.iter().filter(|it| resource != NAMESPACES || it.deletion_timestamp().is_some()));
                }
                Fact::Unavailable(reason) => drop(self.notes.insert(reason.clone())),
                Fact::Lines(_) => {}
            }
        }
        // A workload stands for what it controls, except for what it has let go and is overdue.
        let is_workload = |it: &&&Object| matches!(&*it.kind.group, "apps" | "batch");
        let workloads: BTreeSet<&str> = objects.iter().filter(is_workload).map(|it| it.uid()).collect();
        objects.retain(|object| {
            object.deletion_timestamp().is_some_and(|time| time < facts.now)
                || metadata(object).controller().is_none_or(|owner| !workloads.contains(owner.uid()))
        });
        Ok(objects.into_iter().cloned().collect())
    }

    fn explain(&self, facts: &mut Facts, object: &Object, with_fixes: bool) -> Result<Report, Box<Query>> {
        loop {
            let result = if with_fixes { facts.explain(object) } else { facts.diagnose(object) };
            let Err(query) = result else { return result.map(|report| unasked(object, report)) };
            let Some(objects) = self.answer(facts, &query) else { return Err(query) };
            facts.insert(*query, Fact::Objects(objects));
        }
    }

    /// `None` unless a list is known to hold all that the query asks for.
    fn answer(&self, facts: &Facts, query: &Query) -> Option<Vec<Object>> {
        let (resource, namespace, name, labels, fields) = match query {
            Query::Get { resource, namespace, name } => (resource, namespace, Some(name), "", ""),
            Query::List { resource, namespace, labels, fields } => (resource, namespace, None, &**labels, &**fields),
            _ => return None,
        };
        let is_covered = (self.namespace.is_empty() || *namespace == self.namespace)
            && (resource != EVENTS || fields.ends_with(WARNINGS));
        let Fact::Objects(all) = facts.results.get(&self.whole(resource)).filter(|_| is_covered)? else { return None };
        let (labels, fields) = (Labels::parse(labels).ok()?, Fields::parse(fields).ok()?);
        let matches = |object: &&Object| {
            let value = |label: &str| match attributes::of(&object.kind).iter().find(|each| each.label == label) {
                Some(attribute) => attributes::value(attribute, &object.fields),
                // The rules use no other field of the metadata.
                None => object.name().into(),
            };
            (namespace.is_empty() || object.namespace() == namespace)
                && name.is_none_or(|name| name == object.name())
                && labels.matches(|key| metadata(object).labels().get(key))
                && fields.terms().iter().all(|term| (value(&term.field) == term.value) == term.equal)
        };
        Some(all.iter().filter(matches).cloned().collect())
    }
}
