//! Whether somebody may do something, asked as an object: `SubjectAccessReview` and its two sisters.
//!
//! Source: k8s.io/kubernetes `pkg/registry/authorization/*/rest.go`, `pkg/registry/authorization/util/helpers.go`,
//! `pkg/apis/authorization/validation/validation.go`.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::field::{Error, Path};
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use fairlead_api::user::User;
use fairlead_kinds::Errors;
use fairlead_kinds::check::Cursor;

use super::{Attributes, Authorizer, Decision, ResourceTarget, Target, selectors};
use crate::answer::Answer;
use crate::authn::reviews::user_out_of;
use crate::request::Info;

/// The API group of reviews.
pub(super) const GROUP: &str = "authorization.k8s.io";

/// Whose access is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whose {
    /// Anybody's: `subjectaccessreviews`.
    Anybodys,
    /// Anybody's, in the namespace of the request: `localsubjectaccessreviews`.
    AnybodysHere,
    /// The own: `selfsubjectaccessreviews`.
    Own,
}

/// Answers a review of access.
#[derive(Debug)]
pub struct AccessReview {
    /// Who knows.
    pub authorizer: Arc<dyn Authorizer>,
    /// Which of the three kinds it answers.
    pub whose: Whose,
}

#[async_trait]
impl Answer for AccessReview {
    async fn answer(&self, info: &Info, user: &Arc<User>, mut object: Object) -> Result<Object, Status> {
        if self.whose == Whose::AnybodysHere && object.namespace().is_empty() {
            object.set_namespace(&info.namespace);
        }
        let errors = validated(&object, self.whose);
        if !errors.is_empty() {
            // The kind has been lost on upstream's way, and clients see it so.
            return Err(Status::invalid(&GroupVersionKind::of(GROUP, "v1", ""), "", &errors));
        }
        if self.whose == Whose::AnybodysHere && info.namespace != object.namespace() {
            let namespace = &info.namespace;
            let why = format!("spec.resourceAttributes.namespace must match namespace: {namespace}");
            return Err(Status::bad_request(why));
        }
        let empty = Map::new();
        let spec = object.fields.map("spec").unwrap_or(&empty);
        let whom = if self.whose == Whose::Own { Arc::clone(user) } else { Arc::new(user_out_of(spec, "user")) };
        let (attributes, problems) = attributes(spec, whom);
        let decision = self.authorizer.authorize(&attributes).await;
        object.fields.insert("status", status(decision, &problems));
        Ok(object)
    }
}

fn validated(object: &Object, whose: Whose) -> Errors {
    let (mut errors, spec) = (Errors::new(), Cursor::field(object, "spec"));
    let (resource, path) = (spec.get("resourceAttributes"), spec.get("nonResourceAttributes"));
    match (resource.is_present(), path.is_present()) {
        (true, true) => path.invalid(&mut errors, "cannot be specified in combination with resourceAttributes"),
        (false, false) => {
            let said = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
            errors.push(Error::invalid(resource.path(), Value::Null, said));
        }
        _ => {}
    }
    if whose != Whose::Own && spec.get("user").text().is_empty() && spec.get("groups").is_empty() {
        spec.get("user").invalid(&mut errors, "at least one of user or group must be specified");
    }
    selectors::validate(&resource, &mut errors);

    let local = whose == Whose::AnybodysHere;
    let mut metadata = object.metadata().cloned().unwrap_or_default();
    metadata.retain(|name, _| name != "managedFields" && !(local && name == "namespace"));
    if !metadata.is_empty() {
        let said = if local { "must be empty except for namespace" } else { "must be empty" };
        errors.push(Error::invalid(&Path::new("metadata"), Cursor::field(object, "metadata").value().clone(), said));
    }
    if local {
        let namespace = resource.get("namespace");
        if resource.is_present() && namespace.text() != object.namespace() {
            namespace.invalid(&mut errors, "must match metadata.namespace");
        }
        if path.is_present() {
            path.invalid(&mut errors, "disallowed on this kind of request");
        }
    }
    errors
}

/// What is asked, and what of it was not understood.
fn attributes(spec: &Map, user: Arc<User>) -> (Attributes, Vec<&'static str>) {
    let Some(asked) = spec.map("resourceAttributes") else {
        let text =
            |name| spec.map("nonResourceAttributes").and_then(|path| path.text(name)).unwrap_or_default().to_owned();
        return (Attributes { user, verb: text("verb").into(), target: Target::Path(text("path")) }, Vec::new());
    };
    let text = |name| asked.text(name).unwrap_or_default().to_owned();
    let ((fields, of_fields), (labels, of_labels)) = (selectors::fields(asked), selectors::labels(asked));
    let version = asked.text("version").filter(|version| !version.is_empty()).unwrap_or("*").to_owned();
    let target = ResourceTarget {
        group: text("group").into(),
        version: version.into(),
        resource: text("resource").into(),
        subresource: text("subresource").into(),
        namespace: text("namespace"),
        name: text("name"),
        fields,
        labels,
    };
    let attributes = Attributes { user, verb: text("verb").into(), target: Target::Resource(target) };
    (attributes, [of_fields, of_labels].into_iter().flatten().collect())
}

fn status(decision: Decision, problems: &[&str]) -> Map {
    let (mut status, mut failure) = (Map::new(), None);
    let reason = match decision {
        Decision::Allow(reason) => {
            status.insert("allowed", true);
            reason
        }
        Decision::Deny(reason) => {
            status.insert("denied", true);
            reason
        }
        Decision::NoOpinion(reason) => reason,
        Decision::Failed { why, is_final } => {
            if is_final {
                status.insert("denied", true);
            }
            failure = Some(why);
            String::new()
        }
    };
    let problems: Vec<&str> = failure.as_deref().into_iter().chain(problems.iter().copied()).collect();
    for (name, text) in [("reason", reason), ("evaluationError", problems.join("; "))] {
        if !text.is_empty() {
            status.insert(name, text);
        }
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authz::rbac;
    use crate::objects::memory::Memory;
    use crate::objects::testing::object;

    const POLICY: &str = r#"
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: reader},
 rules: [{apiGroups: [""], resources: [pods], verbs: [get]}, {nonResourceURLs: [/x], verbs: [get]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: r},
 roleRef: {kind: ClusterRole, name: reader}, subjects: [{kind: User, name: joe}, {kind: Group, name: devs}]}
"#;

    /// The answer's status, or the error's message.
    async fn answered(whose: Whose, kind: &str, rest: &str) -> String {
        let authorizer = rbac::testing::following(&Memory::default(), POLICY).await;
        let info = Info {
            namespace: if whose == Whose::AnybodysHere { "ns".into() } else { String::new() },
            ..Info::default()
        };
        let user = Arc::new(User { name: "joe".into(), ..User::default() });
        let object = object(&format!("{{apiVersion: authorization.k8s.io/v1, kind: {kind}, {rest}}}"));
        match (AccessReview { authorizer, whose }).answer(&info, &user, object).await {
            Err(status) => status.message,
            Ok(object) => {
                let status = object.fields.map("status").unwrap();
                status
                    .iter()
                    .map(|(name, value)| format!("{name}={}", fairlead_api::field::shown(value)))
                    .collect::<Vec<_>>()
                    .join(" ")
            }
        }
    }

    #[tokio::test]
    async fn the_answer_says_whether_and_why() {
        let bound = |whom: &str| {
            format!(
                r#"allowed=true reason="RBAC: allowed by ClusterRoleBinding \"r\" of ClusterRole \"reader\" to {whom}""#
            )
        };
        for (whose, kind, rest, expected) in [
            (
                Whose::Own,
                "SelfSubjectAccessReview",
                "spec: {resourceAttributes: {verb: get, resource: pods, namespace: a}}",
                bound(r#"User \"joe\""#),
            ),
            (
                Whose::Own,
                "SelfSubjectAccessReview",
                "spec: {resourceAttributes: {verb: list, resource: pods}}",
                String::new(),
            ),
            (
                Whose::Anybodys,
                "SubjectAccessReview",
                "spec: {groups: [devs], nonResourceAttributes: {verb: get, path: /x}}",
                bound(r#"Group \"devs\""#),
            ),
            (
                Whose::AnybodysHere,
                "LocalSubjectAccessReview",
                "spec: {user: joe, resourceAttributes: {verb: get, resource: pods, namespace: ns, \
                 fieldSelector: {requirements: [{key: a, operator: New}, {key: b, operator: In, values: [c]}]}}}",
                format!(
                    r#"{} {}"#,
                    "allowed=true evaluationError=\"spec.resourceAttributes.fieldSelector partially ignored due to parse error\"",
                    bound(r#"User \"joe\""#).trim_start_matches("allowed=true ")
                ),
            ),
        ] {
            assert_eq!(answered(whose, kind, rest).await, expected, "{kind} {rest}");
        }
    }

    #[tokio::test]
    async fn bad_questions_are_refused_with_upstreams_words() {
        const NONE: &str = "spec.resourceAttributes: Invalid value: null: exactly one of nonResourceAttributes or resourceAttributes must be specified";
        let invalid = |errors: &str| format!(".authorization.k8s.io \"\" is invalid: {errors}");
        for (whose, kind, rest, expected) in [
            (Whose::Own, "SelfSubjectAccessReview", "spec: {}", invalid(NONE)),
            (
                Whose::Anybodys,
                "SubjectAccessReview",
                "spec: {}",
                invalid(&format!(
                    "[{NONE}, spec.user: Invalid value: \"\": at least one of user or group must be specified]"
                )),
            ),
            (
                Whose::Anybodys,
                "SubjectAccessReview",
                "metadata: {name: a}, spec: {user: a, resourceAttributes: {verb: get, labelSelector: {}}}",
                invalid(
                    "[spec.resourceAttributes.labelSelector.requirements: Required value: when spec.resourceAttributes.labelSelector \
                     is specified, requirements or rawSelector is required, metadata: Invalid value: {\"name\":\"a\"}: must be empty]",
                ),
            ),
            (
                Whose::AnybodysHere,
                "LocalSubjectAccessReview",
                "spec: {user: a, resourceAttributes: {verb: get, namespace: other}}",
                invalid("spec.resourceAttributes.namespace: Invalid value: \"other\": must match metadata.namespace"),
            ),
            (
                Whose::AnybodysHere,
                "LocalSubjectAccessReview",
                "metadata: {namespace: m}, spec: {user: a, resourceAttributes: {verb: get, namespace: m}}",
                "spec.resourceAttributes.namespace must match namespace: ns".to_owned(),
            ),
        ] {
            assert_eq!(answered(whose, kind, rest).await, expected, "{kind} {rest}");
        }
    }
}
