//! The perturbations of a subject, derived from what it did in the fault-free runs.

use std::collections::BTreeSet;
use std::fmt;

use crate::traffic::{Write, WriteClass, verb_name};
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
    /// Kill the subject once this write has taken effect.
    Crash(WriteClass, u64),
    /// At the end, restart the subject against a cache that stopped just before this write.
    Stale(WriteClass, u64),
    /// Hide the events of a resource from one step to another, then force a relist.
    Unobserved { resource: String, first: usize, last: usize },
    /// Deliver all events of a resource late.
    Lag(String),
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
        let mut write = |kind: &str, class: &WriteClass, nth: &u64| {
            let dot = if class.subresource.is_empty() { "" } else { "." };
            let WriteClass { step, verb, resource, subresource } = class;
            let resource = resource.split('.').next().unwrap_or_default();
            write!(f, "{kind}:{step}:{}:{resource}{dot}{subresource}:{nth}", verb_name(*verb))
        };
        match &self.fault {
            Fault::Crash(class, nth) => write("crash", class, nth),
            Fault::Stale(class, nth) => write("stale", class, nth),
            Fault::Unobserved { first, last, .. } if first == last => write!(f, "relist:{first}"),
            Fault::Unobserved { first, .. } => write!(f, "unobserved:{first}"),
            Fault::Lag(resource) => write!(f, "lag:{}", resource.split('.').next().unwrap_or_default()),
        }
    }
}

fn describe(workload: &Workload, write: &Write) -> String {
    let WriteClass { step, verb, subresource, .. } = &write.class;
    let part = if subresource.is_empty() { String::new() } else { format!("the {subresource} of ") };
    format!("its {} of {part}{} that follows {}", verb_name(*verb), write.key, workload.describe(*step))
}

/// Every perturbation that applies to both fault-free runs.
pub(crate) fn plan(workload: &Workload, first: &Trace, second: &Trace) -> Vec<Perturbation> {
    let in_second: BTreeSet<_> = second.writes.iter().map(|write| (&write.class, write.nth)).collect();
    let writes = || first.writes.iter().filter(|write| in_second.contains(&(&write.class, write.nth)));
    let mut plan = Vec::new();
    let mut add = |fault, description| plan.push(Perturbation { fault, description });

    for write in writes() {
        let when = describe(workload, write);
        add(
            Fault::Crash(write.class.clone(), write.nth),
            format!("The subject is killed right after {when}, and restarted."),
        );
    }

    // A repeated status write is corrected by the next one, and writes decided on one state need one trial.
    let mut states = BTreeSet::new();
    for write in writes().filter(|write| write.class.subresource != "status" && write.known_revision > 0) {
        if states.insert(write.known_revision) {
            let description = format!(
                "After the last step the subject is restarted against an apiserver whose cache lags. It still shows the \
                 state just before {}. Then the cache catches up.",
                describe(workload, write)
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
        let delay = (workload.settle / 2).as_millis();
        add(Fault::Lag(resource.clone()), format!("The subject gets every watch event of {resource} {delay} ms late."));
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
            class: WriteClass { step, verb, resource: "things.x.io".into(), subresource: subresource.into() },
            nth,
            key: Key::default(),
            has_precondition: false,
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
            "crash:1:create:things:1 crash:1:create:things:2 crash:3:update:things.status:1 stale:1:create:things:1 \
             relist:1 unobserved:1 relist:3 relist:4 lag:secrets"
        );
        assert!(plan[0].matches("crash") && plan[0].matches("crash:1:create:things:1") && !plan[0].matches("cr"));
    }
}
