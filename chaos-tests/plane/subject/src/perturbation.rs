//! The perturbations of a subject, derived from what it did in the fault-free runs.

use std::collections::BTreeSet;
use std::fmt;

use crate::traffic::{RequestClass, Write, verb_name};
use crate::trial::Trace;
use crate::workload::Workload;

/// One fault to try. It is displayed as its name, such as `crash:1:create:pods:2`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Perturbation {
    pub(crate) fault: Fault,
    description: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Disturb the nth request of a class.
    Request(RequestFault, RequestClass, u64),
    /// At the end, restart the subject against caches that stopped just before this write.
    Stale(RequestClass, u64),
    /// Hide the events of a resource from one step to another, then force a relist.
    Unobserved { resource: String, first: usize, last: usize },
    /// Deliver the events of a resource only when everything else has settled.
    Lag(String),
}

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestFault {
    Crash,
    Conflict,
    Throttle,
    Error,
    Lost,
}

impl RequestFault {
    fn name(self) -> &'static str {
        match self {
            RequestFault::Crash => "crash",
            RequestFault::Conflict => "conflict",
            RequestFault::Throttle => "throttle",
            RequestFault::Error => "error",
            RequestFault::Lost => "lost",
        }
    }

    /// The rest of a sentence about the request.
    pub(crate) fn consequence(self) -> &'static str {
        match self {
            RequestFault::Crash => "takes effect, and the subject is killed before the response and restarted",
            RequestFault::Conflict => "gets 409, because another client changes the object's metadata",
            RequestFault::Throttle => "gets 429",
            RequestFault::Error => "gets 500",
            RequestFault::Lost => "takes effect, but gets 504",
        }
    }
}

impl Fault {
    /// Aims at the last write of its class, if a run had only `count` of them. A controller merges writes by chance.
    pub(crate) fn limit_to(&mut self, count: u64) -> bool {
        let (Fault::Request(_, _, nth) | Fault::Stale(_, nth)) = self else { return false };
        let is_beyond = (1..*nth).contains(&count);
        if is_beyond {
            *nth = count;
        }
        is_beyond
    }
}

impl Perturbation {
    /// What is done to the subject, as a sentence.
    pub fn description(&self) -> &str {
        &self.description
    }

    /// Whether its name is `pattern`, or starts with `pattern` and a colon.
    pub fn matches(&self, pattern: &str) -> bool {
        self.to_string().strip_prefix(pattern).is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
    }
}

impl fmt::Display for Perturbation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut write = |kind: &str, class: &RequestClass, nth: &u64| {
            let dot = if class.subresource.is_empty() { "" } else { "." };
            let RequestClass { step, verb, resource, subresource } = class;
            let resource = resource.split('.').next().unwrap_or_default();
            write!(f, "{kind}:{step}:{}:{resource}{dot}{subresource}:{nth}", verb_name(*verb))
        };
        match &self.fault {
            Fault::Request(fault, class, nth) => write(fault.name(), class, nth),
            Fault::Stale(class, nth) => write("stale", class, nth),
            Fault::Unobserved { first, last, .. } if first == last => write!(f, "relist:{first}"),
            Fault::Unobserved { first, .. } => write!(f, "unobserved:{first}"),
            Fault::Lag(resource) => write!(f, "lag:{}", resource.split('.').next().unwrap_or_default()),
        }
    }
}

fn describe(workload: &Workload, class: &RequestClass, target: &dyn fmt::Display) -> String {
    let RequestClass { step, verb, subresource, .. } = class;
    let part = if subresource.is_empty() { String::new() } else { format!("the {subresource} of ") };
    format!("{} of {part}{target} that follows {}", verb_name(*verb), workload.describe(*step))
}

fn request_faults(workload: &Workload, writes: &[&Write], reads: &[&RequestClass]) -> Vec<Perturbation> {
    let perturbation = |fault: RequestFault, class: &RequestClass, nth, target: &dyn fmt::Display| Perturbation {
        fault: Fault::Request(fault, class.clone(), nth),
        description: format!("The subject's {} {}.", describe(workload, class, target), fault.consequence()),
    };
    let mut plan = Vec::new();
    for fault in
        [RequestFault::Crash, RequestFault::Lost, RequestFault::Conflict, RequestFault::Throttle, RequestFault::Error]
    {
        let mut kinds = BTreeSet::new();
        let chosen = writes.iter().filter(|Write { class, has_version_precondition, .. }| match fault {
            RequestFault::Conflict => *has_version_precondition,
            // Few controllers treat it differently from a 500, so once for each kind of write is enough.
            RequestFault::Throttle => kinds.insert((class.verb, class.resource.clone(), class.subresource.clone())),
            _ => true,
        });
        plan.extend(chosen.map(|write| perturbation(fault, &write.class, write.nth, &write.key)));
    }
    plan.extend(reads.iter().map(|class| perturbation(RequestFault::Error, class, 1, &class.resource)));
    plan
}

/// Every perturbation that applies to both fault-free runs.
pub(crate) fn plan(workload: &Workload, first: &Trace, second: &Trace) -> Vec<Perturbation> {
    let in_second: BTreeSet<_> = second.writes.iter().map(|write| (&write.class, write.nth)).collect();
    let writes = || first.writes.iter().filter(|it| it.has_effect && in_second.contains(&(&it.class, it.nth)));
    let reads = Vec::from_iter(first.reads.intersection(&second.reads));
    let mut plan = request_faults(workload, &Vec::from_iter(writes()), &reads);
    let mut add = |fault, description| plan.push(Perturbation { fault, description });

    // A repeated status write is corrected by the next one, and like writes decided on one state need one trial.
    let mut states = BTreeSet::new();
    for write in writes().filter(|write| write.class.subresource != "status" && write.known_revision > 0) {
        if states.insert((&write.class, write.known_revision)) {
            let description = format!(
                "After the last step the subject is restarted with caches that show the state just before its {}. Then \
                 they catch up.",
                describe(workload, &write.class, &write.key)
            );
            add(Fault::Stale(write.class.clone(), write.nth), description);
        }
    }

    let events: BTreeSet<_> = first.events.intersection(&second.events).collect();
    for (step, resource) in first.resources.iter().filter(|(step, name)| events.contains(&(**step, (*name).clone()))) {
        let (step, this) = (*step, workload.describe(*step));
        let hide = |last| Fault::Unobserved { resource: resource.clone(), first: step, last };
        let relist = "It then ends with 410 Gone, so the subject lists again";
        add(hide(step), format!("The subject's watch of {resource} misses {this}. {relist}."));
        // A deletion that waits for a finalizer cannot be undone by the next step.
        let selection = workload.steps[step - 1].selection();
        if let Some((next, _)) =
            workload.next_change(step).filter(|(_, next)| next.selection().is_same_object(&selection))
            && !first.pending_deletions.contains(&step)
        {
            let both = format!("both {this} and {}", workload.describe(next));
            add(
                hide(next),
                format!(
                    "The subject's watch of {resource} misses {both}. {relist} and never sees the state between them."
                ),
            );
        }
    }

    let watched: BTreeSet<_> = events.iter().filter(|(step, _)| *step > 0).map(|(_, resource)| resource).collect();
    for resource in watched {
        let description = format!("The subject gets the events of {resource} only when everything else has settled.");
        add(Fault::Lag(resource.clone()), description);
    }
    plan
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use fairlead_plane_history::{Key, Verb};

    use super::*;

    fn trace(status_writes: u64) -> Trace {
        let write = |step, verb, subresource: &str, nth, known_revision| Write {
            class: RequestClass { step, verb, resource: "things.x.io".into(), subresource: subresource.into() },
            nth,
            key: Key::default(),
            has_version_precondition: verb == Verb::Update,
            has_effect: true,
            at: tokio::time::Instant::now(),
            revision: 0,
            known_revision,
        };
        let mut writes = vec![write(1, Verb::Create, "", 1, 5), write(1, Verb::Create, "", 2, 5)];
        writes.extend((1..=status_writes).map(|nth| write(3, Verb::Update, "status", nth, 9 + nth)));
        let changes = [1, 3, 4].map(|step| (step, "secrets".to_owned()));
        Trace {
            writes,
            events: changes.clone().into(),
            resources: changes.into(),
            pending_deletions: [3].into(),
            ..Trace::default()
        }
    }

    #[test]
    fn the_plan_has_what_both_runs_did() {
        let apply = "{apply: {apiVersion: v1, kind: Secret, metadata: {name: a}}}";
        let text = format!("steps: [{apply}, {{wait: {{kind: Pod}}}}, {{delete: {{kind: Secret, name: a}}}}, {apply}]");
        let plan = plan(&Workload::parse(&text, Path::new("")).unwrap(), &trace(2), &trace(1));
        let names: Vec<String> = plan.iter().map(ToString::to_string).collect();
        assert_eq!(
            names.join(" "),
            "crash:1:create:things:1 crash:1:create:things:2 crash:3:update:things.status:1 \
             lost:1:create:things:1 lost:1:create:things:2 lost:3:update:things.status:1 \
             conflict:3:update:things.status:1 throttle:1:create:things:1 throttle:3:update:things.status:1 \
             error:1:create:things:1 error:1:create:things:2 error:3:update:things.status:1 stale:1:create:things:1 \
             relist:1 unobserved:1 relist:3 relist:4 lag:secrets"
        );
        assert!(plan[0].matches("crash") && plan[0].matches("crash:1:create:things:1") && !plan[0].matches("cr"));
    }
}
