//! Replays label and field selectors on object summaries.

use fairlead_plane_history::{Facts, Object, PodPhase, Request, SIDE_LABEL, Scope, WIDGETS};

enum Subject<'h> {
    Label(&'h str),
    Name,
    Namespace,
    Node,
    Phase,
}

struct Term<'h> {
    subject: Subject<'h>,
    /// `None` tests for existence.
    values: Option<Vec<&'h str>>,
    is_negated: bool,
}

pub(crate) struct Selector<'h> {
    pub(crate) resource: &'h str,
    pub(crate) namespace: &'h str,
    terms: Vec<Term<'h>>,
}

impl<'h> Selector<'h> {
    /// `None` if the request selects by something that summaries lack.
    pub(crate) fn of_request(request: &'h Request) -> Option<Selector<'h>> {
        let key = &request.key;
        let mut selector = Selector::parse(&key.resource, &key.namespace, &request.labels, &request.fields)?;
        if !key.name.is_empty() {
            selector.terms.push(Term { subject: Subject::Name, values: Some(vec![&key.name]), is_negated: false });
        }
        Some(selector)
    }

    pub(crate) fn of_scope(scope: &'h Scope) -> Option<Selector<'h>> {
        Selector::parse(&scope.resource, &scope.namespace, &scope.labels, &scope.fields)
    }

    fn parse(resource: &'h str, namespace: &'h str, labels: &'h str, fields: &'h str) -> Option<Selector<'h>> {
        let field = |name: &str| match (resource, name) {
            (_, "metadata.name") => Some(Subject::Name),
            (_, "metadata.namespace") => Some(Subject::Namespace),
            ("pods", "spec.nodeName") => Some(Subject::Node),
            ("pods", "status.phase") => Some(Subject::Phase),
            (WIDGETS, _) if name.starts_with("spec.") => Some(Subject::Label(SIDE_LABEL)),
            _ => None,
        };
        let labels = split(labels).map(|text| term(text, |name| Some(Subject::Label(name))));
        let terms = labels.chain(split(fields).map(|text| term(text, field))).collect::<Option<_>>()?;
        Some(Selector { resource, namespace, terms })
    }

    /// Whether it selects an object of its resource.
    pub(crate) fn matches(&self, object: &Object) -> bool {
        (self.namespace.is_empty() || self.namespace == object.key.namespace)
            && self.terms.iter().all(|term| {
                let value = match (&term.subject, &object.facts) {
                    (Subject::Label(name), _) => object.labels.get(*name).map(String::as_str),
                    (Subject::Name, _) => Some(object.key.name.as_str()),
                    (Subject::Namespace, _) => Some(object.key.namespace.as_str()),
                    (Subject::Node, Facts::Pod(pod)) => Some(pod.node.as_str()),
                    (Subject::Phase, Facts::Pod(pod)) => Some(phase_name(pod.phase)),
                    _ => None,
                };
                value.is_some_and(|value| term.values.as_ref().is_none_or(|all| all.contains(&value)))
                    != term.is_negated
            })
    }
}

fn phase_name(phase: PodPhase) -> &'static str {
    match phase {
        PodPhase::Pending => "Pending",
        PodPhase::Running => "Running",
        PodPhase::Succeeded => "Succeeded",
        PodPhase::Failed => "Failed",
        PodPhase::Unknown => "Unknown",
    }
}

/// Splits at the commas outside parentheses.
fn split(text: &str) -> impl Iterator<Item = &str> {
    let mut is_inside = false;
    let at_comma = move |c| {
        is_inside = c == '(' || is_inside && c != ')';
        c == ',' && !is_inside
    };
    text.split(at_comma).map(str::trim).filter(|term| !term.is_empty())
}

fn term<'h>(text: &'h str, subject: impl Fn(&'h str) -> Option<Subject<'h>>) -> Option<Term<'h>> {
    if text.contains(['<', '>', '\\']) {
        return None;
    }
    for (operator, is_negated) in [("!=", true), ("==", false), ("=", false), (" notin", true), (" in", false)] {
        if let Some((name, values)) = text.split_once(operator) {
            let values = values.trim().trim_start_matches('(').trim_end_matches(')').split(',').map(str::trim);
            return Some(Term { subject: subject(name.trim())?, values: Some(values.collect()), is_negated });
        }
    }
    Some(Term {
        subject: subject(text.trim_start_matches('!').trim())?,
        values: None,
        is_negated: text.starts_with('!'),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::{Edit, pod};

    #[test]
    fn selectors_match_as_the_apiserver_does() {
        let object = pod("a").on("n1").label("app", "web");
        let matches = |labels, fields| Selector::parse("pods", "", labels, fields).map(|it| it.matches(&object));
        for labels in ["", "app", "app=web", "app==web,!tier", "app in (db, web),tier notin (a,b)", "tier!=a"] {
            assert_eq!(matches(labels, ""), Some(true), "{labels}");
        }
        for labels in ["!app", "app=db", "app notin (db,web)", "tier in (a)", "app,tier"] {
            assert_eq!(matches(labels, ""), Some(false), "{labels}");
        }
        assert_eq!(matches("", "spec.nodeName=n1,status.phase!=Failed"), Some(true));
        assert_eq!(matches("", "spec.nodeName="), Some(false));
        assert_eq!((matches("", "status.podIP=1"), matches("size>1", "")), (None, None));
    }
}
