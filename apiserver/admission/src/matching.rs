//! Which writes a webhook, a policy or a binding means: rules of resources, and selectors of namespaces and objects.
//!
//! Promises: a write that no rule means costs a few comparisons of words; labels of namespaces are looked up last.
//! Source: apiserver `pkg/admission/plugin/{policy/matching/matching.go,webhook/{generic/webhook.go,predicates}}`.

use fairlead_api::gvk::{GroupResource, GroupVersion, GroupVersionKind, Name};
use fairlead_api::object::{Map, Object};
use fairlead_api::schema::{Definition, Registry};
use fairlead_api::selector::Labels;
use fairlead_api::status::Status;

use super::parts::text;
use super::{Operation, Review};
use crate::objects::Objects;

const NAMESPACES: GroupResource = GroupResource::of("", "namespaces");

/// As what a write is meant: another version of its resource than the request's, if a rule names only that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) version: GroupVersion,
    pub(super) resource: Name,
    pub(super) kind: GroupVersionKind,
}

impl Found {
    /// As it came.
    fn own(review: &Review) -> Found {
        let version = GroupVersion { group: review.resource_group.clone(), version: review.resource_version.clone() };
        Found { version, resource: review.resource.clone(), kind: review.kind.clone() }
    }
}

/// One rule.
#[derive(Debug)]
struct Rule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    /// Resource and subresource.
    resources: Vec<(String, String)>,
    /// Whether only what lives in namespaces is meant, or only what does not.
    is_namespaced: Option<bool>,
    /// Objects; none are all.
    names: Vec<String>,
}

fn has(list: &[String], wanted: &str) -> bool {
    list.iter().any(|each| each == "*" || each == wanted)
}

impl Rule {
    fn read(rule: &Map) -> Rule {
        let texts = |name: &str| rule.texts(name).map(str::to_owned).collect();
        let parts = |pattern: &str| {
            let (resource, part) = pattern.split_once('/').unwrap_or((pattern, ""));
            (resource.to_owned(), part.to_owned())
        };
        Rule {
            operations: texts("operations"),
            groups: texts("apiGroups"),
            versions: texts("apiVersions"),
            resources: rule.texts("resources").map(parts).collect(),
            is_namespaced: match text(rule, "scope") {
                "Namespaced" => Some(true),
                "Cluster" => Some(false),
                _ => None,
            },
            names: texts("resourceNames"),
        }
    }

    /// Whether it means the write, in whatever group and version.
    fn concerns(&self, review: &Review) -> bool {
        let is_resource = |(resource, part): &(String, String)| {
            (resource == "*" || *resource == review.resource) && (part == "*" || *part == review.subresource)
        };
        let is_namespaced = || !review.namespace.is_empty() && review.group_resource() != NAMESPACES;
        has(&self.operations, review.operation.word())
            && self.resources.iter().any(is_resource)
            && self.is_namespaced.is_none_or(|wanted| wanted == is_namespaced())
            && (self.names.is_empty() || self.names.contains(&review.name))
    }

    fn is_of(&self, version: &GroupVersion) -> bool {
        has(&self.groups, &version.group) && has(&self.versions, &version.version)
    }
}

/// The objects that a selector wants.
#[derive(Debug)]
struct Selector(Result<Labels, String>);

impl Selector {
    fn read(of: &Map, name: &str) -> Selector {
        // None at all is every object: whoever wants no object writes no policy.
        Selector(of.get(name).map_or_else(|| Ok(Labels::default()), |selector| Labels::from_object(Some(selector))))
    }

    fn is_everything(&self) -> bool {
        self.0.as_ref().is_ok_and(Labels::is_everything)
    }

    fn wants(&self, object: &Object) -> Result<bool, Status> {
        let labels = object.metadata().and_then(|metadata| metadata.map("labels"));
        let wanted = self.0.as_ref().map_err(|why| Status::internal(why))?;
        Ok(wanted.matches(|key| labels?.text(key)))
    }
}

/// What is meant.
#[derive(Debug)]
pub(super) struct Meant {
    rules: Vec<Rule>,
    excluded: Vec<Rule>,
    /// Whether no rules are all.
    is_open: bool,
    is_exact: bool,
    namespaces: Selector,
    objects: Selector,
}

impl Meant {
    fn read(of: &Map, rules: &str, excluded: &str, is_open: bool) -> Meant {
        let read = |list: &str| of.maps(list).map(Rule::read).collect();
        Meant {
            rules: read(rules),
            excluded: read(excluded),
            is_open,
            is_exact: text(of, "matchPolicy") == "Exact",
            namespaces: Selector::read(of, "namespaceSelector"),
            objects: Selector::read(of, "objectSelector"),
        }
    }

    /// By a webhook.
    pub(super) fn webhook(webhook: &Map) -> Meant {
        Meant::read(webhook, "rules", "", false)
    }

    /// By `matchConstraints` or `matchResources`.
    pub(super) fn resources(matches: &Map) -> Meant {
        Meant::read(matches, "resourceRules", "excludeResourceRules", true)
    }

    /// As what the rules mean the write; `None` if they do not.
    pub(super) fn find(&self, review: &Review, resources: &Registry) -> Option<Found> {
        if self.search(&self.excluded, review, resources).is_some() {
            return None;
        }
        match self.rules.is_empty() {
            true => self.is_open.then(|| Found::own(review)),
            false => self.search(&self.rules, review, resources),
        }
    }

    fn search(&self, rules: &[Rule], review: &Review, resources: &Registry) -> Option<Found> {
        let mut near = rules.iter().filter(|rule| rule.concerns(review)).peekable();
        near.peek()?;
        let (own, near) = (Found::own(review), near.collect::<Vec<_>>());
        if near.iter().any(|rule| rule.is_of(&own.version)) {
            return Some(own);
        }
        // Only events have two groups.
        let is_likely = |rule: &&Rule| own.resource == "events" || has(&rule.groups, &own.version.group);
        if self.is_exact || !near.iter().any(is_likely) {
            return None;
        }
        let others = equivalents(&own, &review.subresource, resources);
        near.iter().find_map(|rule| others.iter().find(|other| rule.is_of(&other.version)).cloned())
    }

    /// Whether the selectors want the write.
    ///
    /// # Errors
    /// When the namespace is not there, or a selector is none.
    pub(super) async fn selects(&self, objects: &dyn Objects, review: &Review) -> Result<bool, Status> {
        if !self.objects.is_everything() {
            // What is asked of a connection has no labels, not even none.
            if review.operation == Operation::Connect {
                return Ok(false);
            }
            let mut is_wanted = false;
            for object in review.object.iter().chain(review.old.as_deref()) {
                is_wanted |= self.objects.wants(object)?;
            }
            if !is_wanted {
                return Ok(false);
            }
        }
        let is_namespace = review.group_resource() == NAMESPACES;
        let name = if is_namespace { &review.name } else { &review.namespace };
        if self.namespaces.is_everything() {
            return Ok(true);
        }
        let is_written = matches!(review.operation, Operation::Create | Operation::Update);
        match review.object.as_ref().filter(|_| is_namespace && is_written && review.subresource.is_empty()) {
            // Its name may still have to be generated.
            Some(namespace) => self.namespaces.wants(namespace),
            None if name.is_empty() => Ok(true),
            None => self.namespaces.wants(&*namespace(objects, name).await?),
        }
    }
}

/// The same resource in other versions and groups.
fn equivalents(own: &Found, subresource: &str, resources: &Registry) -> Vec<Found> {
    let tables = resources.tables();
    let place = |definition: &Definition| definition.resource.storage.as_ref().map(|storage| storage.prefix.clone());
    let Some(prefix) = tables.resource(&own.version, &own.resource).and_then(|definition| place(definition)) else {
        return Vec::new();
    };
    let found = tables.iter().filter_map(|definition| {
        let resource = &definition.resource;
        let kind = match subresource {
            "" => &resource.kind,
            name => &resource.subresource(name)?.kind,
        };
        let is_other = place(definition).is_some_and(|other| other == prefix) && resource.group_version != own.version;
        let found = || Found {
            version: resource.group_version.clone(),
            resource: resource.name.clone().into(),
            kind: kind.clone(),
        };
        is_other.then(found)
    });
    let mut found: Vec<Found> = found.collect();
    found.sort_by(|a, b| a.version.cmp(&b.version));
    found
}

/// A namespace, which may be so new that only the store has it.
///
/// # Errors
/// That there is none.
pub(super) async fn namespace(objects: &dyn Objects, name: &str) -> Result<std::sync::Arc<Object>, Status> {
    let found = match objects.get(&NAMESPACES, "", name).await? {
        Some(namespace) => Some(namespace),
        None => objects.get_live(&NAMESPACES, "", name).await?,
    };
    found.ok_or_else(|| Status::not_found(&NAMESPACES, name))
}

#[cfg(test)]
mod tests {
    use super::super::testing::{objects, review};
    use super::*;
    use crate::objects::testing::object;

    const RULE: &str = "apiGroups: [''], apiVersions: [v1], operations: [CREATE]";

    fn meant(matches: &str) -> Meant {
        let policy = format!(
            "{{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, spec: {{matchConstraints: {matches}}}}}"
        );
        let policy = object(&policy);
        Meant::resources(policy.fields.map("spec").and_then(|spec| spec.map("matchConstraints")).unwrap())
    }

    #[test]
    fn rules_say_which_resources_are_meant() {
        let pod = "{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: a}}";
        for (matches, expected) in [
            ("{}".to_owned(), Some("v1")),
            (format!("{{resourceRules: [{{{RULE}, resources: [pods]}}]}}"), Some("v1")),
            (format!("{{resourceRules: [{{{RULE}, resources: ['*']}}]}}"), Some("v1")),
            (format!("{{resourceRules: [{{{RULE}, resources: ['pods/status']}}]}}"), None),
            (format!("{{resourceRules: [{{{RULE}, resources: [pods], scope: Cluster}}]}}"), None),
            (format!("{{resourceRules: [{{{RULE}, resources: [pods], resourceNames: [q]}}]}}"), None),
            (format!("{{resourceRules: [{{{RULE}, resources: [pods], resourceNames: [q, p]}}]}}"), Some("v1")),
            (
                format!(
                    "{{resourceRules: [{{{RULE}, resources: [pods]}}], excludeResourceRules: [{{{RULE}, resources: ['*/*']}}]}}"
                ),
                None,
            ),
            (
                "{resourceRules: [{apiGroups: [''], apiVersions: ['*'], operations: ['*'], resources: [pods]}]}"
                    .to_owned(),
                Some("v1"),
            ),
            (
                "{resourceRules: [{apiGroups: [apps], apiVersions: ['*'], operations: ['*'], resources: [pods]}]}"
                    .to_owned(),
                None,
            ),
        ] {
            let found = meant(&matches).find(&review(pod, None), &Registry::builtin());
            assert_eq!(found.map(|found| found.version.to_string()).as_deref(), expected, "{matches}");
        }
    }

    #[test]
    fn a_rule_for_another_version_means_the_same_resource_unless_it_is_exact() {
        let rule = "resourceRules: [{apiGroups: [autoscaling], apiVersions: [v1], operations: [CREATE], resources: [horizontalpodautoscalers]}]";
        let write = review("{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: h}}", None);
        let found = meant(&format!("{{{rule}}}")).find(&write, &Registry::builtin()).unwrap();
        assert_eq!(found.kind.to_string(), "autoscaling/v1, Kind=HorizontalPodAutoscaler");
        assert_eq!(meant(&format!("{{matchPolicy: Exact, {rule}}}")).find(&write, &Registry::builtin()), None);
        let event = review("{apiVersion: events.k8s.io/v1, kind: Event, metadata: {name: e, namespace: a}}", None);
        let found = meant(&format!("{{resourceRules: [{{{RULE}, resources: [events]}}]}}"));
        assert_eq!(found.find(&event, &Registry::builtin()).unwrap().version, GroupVersion::of("", "v1"));
    }

    #[tokio::test]
    async fn selectors_look_at_labels_of_namespaces_and_objects() {
        let all = objects("{apiVersion: v1, kind: Namespace, metadata: {name: a, labels: {team: x}}}").await;
        let pod = "{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: a, labels: {app: w}}}";
        let namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: b, labels: {team: x}}}";
        let unnamed = "{apiVersion: v1, kind: Namespace, metadata: {generateName: b-, labels: {team: x}}}";
        let lost = "{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: c}}";
        let node = "{apiVersion: v1, kind: Node, metadata: {name: x}}";
        for (write, matches, expected) in [
            (pod, "{}", Ok(true)),
            (pod, "{namespaceSelector: {matchLabels: {team: x}}, objectSelector: {matchLabels: {app: w}}}", Ok(true)),
            (pod, "{namespaceSelector: {matchLabels: {team: z}}}", Ok(false)),
            (pod, "{objectSelector: {matchExpressions: [{key: app, operator: DoesNotExist}]}}", Ok(false)),
            (namespace, "{namespaceSelector: {matchLabels: {team: x}}}", Ok(true)),
            (unnamed, "{namespaceSelector: {matchLabels: {team: z}}}", Ok(false)),
            (node, "{namespaceSelector: {matchLabels: {team: x}}}", Ok(true)),
            (lost, "{namespaceSelector: {matchLabels: {team: x}}}", Err(r#"namespaces "c" not found"#.to_owned())),
        ] {
            let selected = meant(matches).selects(&*all, &review(write, None)).await;
            assert_eq!(selected.map_err(|status| status.message), expected, "{write} {matches}");
        }
    }
}
