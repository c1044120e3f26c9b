//! The rules of a role that is made of others: theirs, in the order of their names, each once.

use std::sync::Arc;

use fairlead_api::object::{Map, Object, Value};
use fairlead_api::selector::Labels;

/// A role with new rules, in the two ways to write it.
#[derive(Debug, PartialEq)]
pub(super) struct Rules {
    /// The whole role.
    pub(super) whole: Object,
    /// Its rules only, and which role it must be.
    pub(super) applied: Object,
}

fn selectors(role: &Object) -> &[Value] {
    let rule = role.fields.get("aggregationRule");
    rule.and_then(|rule| rule.at(&["clusterRoleSelectors"])?.as_list()).unwrap_or_default()
}

pub(super) fn is_aggregated(role: &Object) -> bool {
    role.fields.get("aggregationRule").is_some()
}

/// `None` when the role is as it should be.
///
/// # Errors
/// When a selector is none.
pub(super) fn plan(role: &Object, roles: &[Arc<Object>]) -> Result<Option<Rules>, String> {
    if !is_aggregated(role) {
        return Ok(None);
    }
    let mut rules: Vec<Value> = Vec::new();
    for selector in selectors(role) {
        let selector = Labels::from_object(Some(selector))?;
        let parts = roles.iter().filter(|part| {
            let label = |key: &str| part.labels().find(|(name, _)| *name == key).map(|(_, value)| value);
            part.name() != role.name() && selector.matches(label)
        });
        for rule in parts.flat_map(|part| part.fields.list("rules")) {
            if !rules.contains(rule) {
                rules.push(rule.clone());
            }
        }
    }
    if role.fields.list("rules") == rules {
        return Ok(None);
    }
    let mut whole = role.clone();
    whole.fields.insert("rules", rules.clone());
    let mut applied = Object { kind: role.kind.clone(), fields: Map::new() };
    applied.set_name(role.name());
    applied.set_uid(role.uid());
    applied.fields.insert("rules", rules);
    Ok(Some(Rules { whole, applied }))
}

#[cfg(test)]
mod tests {
    use fairlead_api::body::{self, Form};
    use fairlead_api::json::Unknown;

    use super::*;

    fn role(text: &str) -> Arc<Object> {
        let text = format!("apiVersion: rbac.authorization.k8s.io/v1\nkind: ClusterRole\n{text}");
        Arc::new(body::decode(text.as_bytes(), Form::Yaml, None, Unknown::Report).unwrap().object)
    }

    #[test]
    fn a_role_gets_the_rules_of_its_parts_each_once() {
        let whole = role(
            "metadata: {name: admin, labels: {part: 'true'}}\n\
             aggregationRule: {clusterRoleSelectors: [{matchLabels: {part: 'true'}}, {matchLabels: {other: 'true'}}]}",
        );
        let pods = "{apiGroups: [''], resources: [pods], verbs: [get]}";
        let jobs = "{apiGroups: [batch], resources: [jobs], verbs: [get]}";
        let roles = [
            Arc::clone(&whole),
            role(&format!("metadata: {{name: b, labels: {{part: 'true'}}}}\nrules: [{pods}, {jobs}]")),
            role(&format!("metadata: {{name: c, labels: {{other: 'true'}}}}\nrules: [{jobs}]")),
            role(&format!("metadata: {{name: d}}\nrules: [{pods}, {pods}, {jobs}]")),
        ];
        let planned = plan(&whole, &roles).unwrap().unwrap();
        assert_eq!(planned.whole.fields.get("rules").unwrap().as_list().unwrap().len(), 2);
        assert_eq!(plan(&planned.whole, &roles), Ok(None));
        assert_eq!(plan(&roles[1], &roles), Ok(None));
    }
}
