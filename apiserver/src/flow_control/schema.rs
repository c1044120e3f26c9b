//! Which flow a request belongs to: the first FlowSchema that fits, by precedence and then by name.
//!
//! Source: apiserver `pkg/util/flowcontrol/rule.go`, `apf_controller.go` (`computeFlowDistinguisher`, `hashFlowID`).

use fairlead_api::object::{Map, Object, Value};
use fairlead_api::user::User;
use sha2::{Digest as _, Sha256};

use crate::request::Info;

/// A FlowSchema, read once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Schema {
    pub(super) precedence: i64,
    pub(super) name: String,
    pub(super) uid: String,
    /// Its priority level.
    pub(super) level: String,
    distinguisher: Distinguisher,
    rules: Vec<Rule>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Distinguisher {
    None,
    User,
    Namespace,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    subjects: Vec<Subject>,
    resources: Vec<Resources>,
    paths: Vec<Paths>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Subject {
    User(String),
    Group(String),
    ServiceAccount { namespace: String, name: String },
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Resources {
    verbs: Vec<String>,
    groups: Vec<String>,
    resources: Vec<String>,
    namespaces: Vec<String>,
    has_cluster_scope: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Paths {
    verbs: Vec<String>,
    paths: Vec<String>,
}

fn words(map: &Map, name: &str) -> Vec<String> {
    map.texts(name).map(str::to_owned).collect()
}

fn text(map: &Map, path: &[&str]) -> String {
    let (last, way) = path.split_last().expect("a path has an end");
    let map = way.iter().try_fold(map, |map, name| map.get(name)?.as_map());
    map.and_then(|map| map.text(last)).unwrap_or_default().to_owned()
}

impl Schema {
    /// Of an object; `None` if it has no spec.
    pub(super) fn read(object: &Object) -> Option<Schema> {
        let spec = object.fields.get("spec")?.as_map()?;
        let distinguisher = match text(spec, &["distinguisherMethod", "type"]).as_str() {
            "ByUser" => Distinguisher::User,
            "ByNamespace" => Distinguisher::Namespace,
            _ => Distinguisher::None,
        };
        Some(Schema {
            precedence: spec.get("matchingPrecedence").and_then(Value::as_int).unwrap_or(1_000),
            name: object.name().to_owned(),
            uid: object.uid().to_owned(),
            level: text(spec, &["priorityLevelConfiguration", "name"]),
            distinguisher,
            rules: spec.maps("rules").map(Rule::read).collect(),
        })
    }

    /// Whether the request is one of its.
    pub(super) fn fits(&self, info: &Info, user: &User) -> bool {
        self.rules.iter().any(|rule| rule.fits(info, user))
    }

    /// What tells the request's flow from others of the schema.
    pub(super) fn distinguished<'r>(&self, info: &'r Info, user: &'r User) -> &'r str {
        match self.distinguisher {
            Distinguisher::None => "",
            Distinguisher::User => &user.name,
            Distinguisher::Namespace => &info.namespace,
        }
    }

    /// The request's flow within the schema, as a number that deals its hand of queues.
    pub(super) fn flow(&self, info: &Info, user: &User) -> u64 {
        let who = self.distinguished(info, user);
        let hash = Sha256::new().chain_update(&self.name).chain_update([0]).chain_update(who).finalize();
        u64::from_le_bytes(hash[..8].try_into().expect("eight bytes are eight bytes"))
    }
}

impl Rule {
    fn read(rule: &Map) -> Rule {
        let resources = rule.maps("resourceRules").map(|each| Resources {
            verbs: words(each, "verbs"),
            groups: words(each, "apiGroups"),
            resources: words(each, "resources"),
            namespaces: words(each, "namespaces"),
            has_cluster_scope: each.get("clusterScope").and_then(Value::as_bool).unwrap_or(false),
        });
        let paths = rule
            .maps("nonResourceRules")
            .map(|each| Paths { verbs: words(each, "verbs"), paths: words(each, "nonResourceURLs") });
        Rule {
            subjects: rule.maps("subjects").filter_map(Subject::read).collect(),
            resources: resources.collect(),
            paths: paths.collect(),
        }
    }

    fn fits(&self, info: &Info, user: &User) -> bool {
        self.subjects.iter().any(|subject| subject.is(user))
            && match info.is_resource {
                true => self.resources.iter().any(|each| each.fit(info)),
                false => self.paths.iter().any(|each| each.fit(info)),
            }
    }
}

impl Subject {
    fn read(subject: &Map) -> Option<Subject> {
        Some(match subject.text("kind")? {
            "User" => Subject::User(text(subject, &["user", "name"])),
            "Group" => Subject::Group(text(subject, &["group", "name"])),
            "ServiceAccount" => Subject::ServiceAccount {
                namespace: text(subject, &["serviceAccount", "namespace"]),
                name: text(subject, &["serviceAccount", "name"]),
            },
            _ => return None,
        })
    }

    fn is(&self, user: &User) -> bool {
        match self {
            Subject::User(name) => name == "*" || *name == user.name,
            Subject::Group(name) => name == "*" || user.is_in(name),
            Subject::ServiceAccount { namespace, name } => user
                .service_account()
                .is_some_and(|(within, called)| within == namespace && (name == "*" || name == called)),
        }
    }
}

/// A star counts only alone.
fn has(list: &[String], word: &str) -> bool {
    matches!(list, [star] if star == "*") || list.iter().any(|each| each == word)
}

impl Resources {
    fn fit(&self, info: &Info) -> bool {
        let is_meant = |resources: &[String]| match info.subresource.as_str() {
            "" => has(resources, &info.resource),
            sub => has(resources, &format!("{}/{sub}", info.resource)),
        };
        has(&self.verbs, &info.verb)
            && has(&self.groups, &info.group)
            && is_meant(&self.resources)
            && if info.namespace.is_empty() { self.has_cluster_scope } else { has(&self.namespaces, &info.namespace) }
    }
}

impl Paths {
    fn fit(&self, info: &Info) -> bool {
        let is_under = |spec: &String| {
            let folder = spec.strip_suffix('*').unwrap_or(spec);
            let folder = folder.strip_suffix('/').unwrap_or(folder);
            spec == "*"
                || *spec == info.path
                || info.path.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/'))
        };
        has(&self.verbs, &info.verb) && self.paths.iter().any(is_under)
    }
}
