//! The CEL expressions of webhooks and admission policies, for whoever compiles them: validation here reads no CEL.
//!
//! Promises: every expression that upstream compiles when such an object is written, in upstream's order, with the path that a
//! complaint about it has. Blank ones are left out, and those that are too long: validation has spoken of them.
//! Source: k8s.io/kubernetes `pkg/apis/admissionregistration/validation/validation.go`.

use fairlead_api::field::Path;
use fairlead_api::object::Object;

use super::policy::AUDIT_EXPRESSION_BYTES_MAX;
use crate::check::Cursor;

/// What an expression must come to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Returns {
    /// A truth value.
    Truth,
    /// Text.
    Text,
    /// Text, or null for no annotation.
    TextOrNull,
    /// A list of JSON patches.
    Patches,
    /// An object to be applied.
    Configuration,
    /// Anything: it is a variable of those that follow.
    Any,
}

/// An expression and what it may speak of, besides the request and its objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expression {
    /// Where it stands.
    pub path: Path,
    /// What it says.
    pub text: String,
    /// What it must come to.
    pub returns: Returns,
    /// Under which name later ones find it, if it is a variable.
    pub variable: Option<String>,
    /// Whether there is `params`.
    pub has_params: bool,
    /// Whether there is `authorizer`.
    pub has_authorizer: bool,
    /// Whether there are `variables`.
    pub has_variables: bool,
}

struct Found {
    all: Vec<Expression>,
    has_params: bool,
}

impl Found {
    fn see(&mut self, expression: &Cursor<'_>, returns: Returns) {
        if expression.text().trim().is_empty() {
            return;
        }
        self.all.push(Expression {
            path: expression.path().clone(),
            text: expression.text().to_owned(),
            returns,
            variable: None,
            has_params: self.has_params,
            has_authorizer: returns != Returns::Text,
            has_variables: true,
        });
    }

    /// Conditions are judged before there are variables.
    fn conditions(&mut self, conditions: &Cursor<'_>) {
        let first = self.all.len();
        conditions.items().for_each(|condition| self.see(&condition.get("expression"), Returns::Truth));
        self.all[first..].iter_mut().for_each(|each| each.has_variables = false);
    }
}

/// The expressions of a webhook configuration or an admission policy; none of any other object.
pub fn expressions(object: &Object) -> Vec<Expression> {
    let mut found = Found { all: Vec::new(), has_params: false };
    if object.kind.group != "admissionregistration.k8s.io" {
        return found.all;
    }
    for webhook in Cursor::field(object, "webhooks").items() {
        found.conditions(&webhook.get("matchConditions"));
    }
    let spec = Cursor::field(object, "spec");
    found.has_params = spec.get("paramKind").is_present();
    found.conditions(&spec.get("matchConditions"));
    for variable in spec.get("variables").items() {
        let before = found.all.len();
        found.see(&variable.get("expression"), Returns::Any);
        let name = variable.get("name").text().to_owned();
        found.all[before..].iter_mut().for_each(|each| each.variable = Some(name.clone()));
    }
    for validation in spec.get("validations").items() {
        found.see(&validation.get("expression"), Returns::Truth);
        found.see(&validation.get("messageExpression"), Returns::Text);
    }
    for annotation in spec.get("auditAnnotations").items() {
        let value = annotation.get("valueExpression");
        if value.text().trim().len() <= AUDIT_EXPRESSION_BYTES_MAX {
            found.see(&value, Returns::TextOrNull);
        }
    }
    for mutation in spec.get("mutations").items() {
        found.see(&mutation.get("jsonPatch").get("expression"), Returns::Patches);
        found.see(&mutation.get("applyConfiguration").get("expression"), Returns::Configuration);
    }
    found.all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::tables::decoded;

    #[test]
    fn all_are_found_where_they_stand() {
        let policy = decoded(
            "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, spec: {paramKind: {kind: K},
              matchConditions: [{name: m, expression: a}], variables: [{name: v, expression: b}],
              validations: [{expression: c, messageExpression: d}, {expression: ' '}],
              auditAnnotations: [{key: k, valueExpression: e}]}}",
        );
        let found = expressions(&policy);
        let told: Vec<_> = found.iter().map(|each| (each.path.to_string(), each.text.as_str(), each.returns)).collect();
        assert_eq!(
            told,
            [
                ("spec.matchConditions[0].expression".to_owned(), "a", Returns::Truth),
                ("spec.variables[0].expression".to_owned(), "b", Returns::Any),
                ("spec.validations[0].expression".to_owned(), "c", Returns::Truth),
                ("spec.validations[0].messageExpression".to_owned(), "d", Returns::Text),
                ("spec.auditAnnotations[0].valueExpression".to_owned(), "e", Returns::TextOrNull),
            ]
        );
        assert!(found.iter().all(|each| each.has_params) && !found[0].has_variables && !found[3].has_authorizer);
        assert_eq!(found[1].variable.as_deref(), Some("v"));
    }

    #[test]
    fn audit_annotations_that_are_too_long_are_not_read() {
        let policy = |letters: usize| {
            let spec = format!("{{auditAnnotations: [{{key: k, valueExpression: '{}'}}]}}", "a".repeat(letters));
            decoded(&format!(
                "{{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, spec: {spec}}}"
            ))
        };
        let read = |letters| expressions(&policy(letters)).len();
        assert_eq!((read(AUDIT_EXPRESSION_BYTES_MAX), read(AUDIT_EXPRESSION_BYTES_MAX + 1)), (1, 0));
    }
}
