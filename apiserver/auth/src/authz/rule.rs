//! A rule: verbs on resources or paths. Whether it allows a request, and what of it others already hold.
//!
//! Pure. Source: k8s.io/kubernetes `pkg/apis/rbac/v1/evaluation_helpers.go`, `pkg/registry/rbac/validation/policy_compact.go`,
//! component-helpers `auth/rbac/validation/policy_comparator.go`.

use std::collections::BTreeMap;
use std::fmt;

use fairlead_api::object::{Map, Value};
use fairlead_api::text::quote;

use super::{Attributes, ResourceTarget, Target};

/// A `PolicyRule`: allows each of its verbs on each of its resources in each of its groups, or on each of its paths.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Rule {
    /// The verbs; `*` is all.
    pub verbs: Vec<String>,
    /// The API groups; `*` is all.
    pub groups: Vec<String>,
    /// Resources and subresources: `pods`, `pods/log`, `*/scale`, `*`.
    pub resources: Vec<String>,
    /// Names of objects; none is all.
    pub names: Vec<String>,
    /// Paths that are no resources'; a `*` at the end stands for anything.
    pub paths: Vec<String>,
}

fn has(list: &[String], word: &str) -> bool {
    list.iter().any(|each| each == word || each == "*")
}

fn covers_path(pattern: &str, path: &str) -> bool {
    pattern == path || pattern.ends_with('*') && path.starts_with(pattern.trim_end_matches('*'))
}

/// Whether an entry of a rule is about `resource/subresource`. Resources may have slashes of their own: audiences of tokens are
/// asked for as such.
fn covers_resource(entry: &str, resource: &str, subresource: &str) -> bool {
    let below = |parent: &str| entry.strip_prefix(parent).and_then(|rest| rest.strip_prefix('/'));
    match subresource {
        "" => entry == "*" || entry == resource,
        part => entry == "*" || below(resource) == Some(part) || below("*") == Some(part),
    }
}

impl Rule {
    /// Out of a role's `rules`.
    pub fn read(value: &Value) -> Rule {
        let texts = |name| value.as_map().into_iter().flat_map(|map| map.texts(name)).map(str::to_owned).collect();
        Rule {
            verbs: texts("verbs"),
            groups: texts("apiGroups"),
            resources: texts("resources"),
            names: texts("resourceNames"),
            paths: texts("nonResourceURLs"),
        }
    }

    /// All rules of a role.
    pub fn read_all(role: &Map) -> Vec<Rule> {
        role.list("rules").iter().map(Rule::read).collect()
    }

    /// Out of a line as in `bootstrap/policy.txt`, which says how they read. Lists are sorted, as upstream's defaults are.
    pub fn parse(line: &str) -> Rule {
        let list = |column: &str| {
            let mut words = Vec::new();
            for word in column.split(',').filter(|word| !word.is_empty()) {
                match word {
                    "core" => words.push(""),
                    "read" => words.extend(["get", "list", "watch"]),
                    "write" => words.extend(["create", "delete", "deletecollection", "patch", "update"]),
                    word => words.push(word),
                }
            }
            words.sort_unstable();
            words.into_iter().map(str::to_owned).collect::<Vec<_>>()
        };
        let mut columns = line.split_whitespace().map(list);
        let mut next = || columns.next().unwrap_or_default();
        let (verbs, second, resources, names) = (next(), next(), next(), next());
        match resources.is_empty() {
            true => Rule { verbs, paths: second, ..Rule::default() },
            false => Rule { verbs, groups: second, resources, names, paths: Vec::new() },
        }
    }

    /// As it stands in a role.
    pub fn to_value(&self) -> Value {
        let list = |texts: &[String]| texts.iter().cloned().map(Value::String).collect::<Vec<_>>();
        let mut map: Map = [("verbs", list(&self.verbs))].into_iter().collect();
        for (name, texts) in [
            ("apiGroups", &self.groups),
            ("resources", &self.resources),
            ("resourceNames", &self.names),
            ("nonResourceURLs", &self.paths),
        ] {
            if !texts.is_empty() {
                map.insert(name, list(texts));
            }
        }
        Value::Map(map)
    }

    /// Whether it allows this.
    pub fn allows(&self, asked: &Attributes) -> bool {
        has(&self.verbs, &asked.verb)
            && match &asked.target {
                Target::Path(path) => self.paths.iter().any(|pattern| covers_path(pattern, path)),
                Target::Resource(target) => self.is_about(target),
            }
    }

    fn is_about(&self, ResourceTarget { group, resource, subresource, name, .. }: &ResourceTarget) -> bool {
        has(&self.groups, group)
            && self.resources.iter().any(|entry| covers_resource(entry, resource, subresource))
            && (self.names.is_empty() || self.names.iter().any(|each| each == name))
    }

    /// The same in rules of one verb on one thing each.
    fn grains(&self) -> Vec<Rule> {
        let one = |text: &String| vec![text.clone()];
        let names: Vec<_> = match self.names.is_empty() {
            true => vec![Vec::new()],
            false => self.names.iter().map(one).collect(),
        };
        let mut grains = Vec::new();
        for group in &self.groups {
            for resource in &self.resources {
                for verb in &self.verbs {
                    grains.extend(names.iter().map(|names| Rule {
                        verbs: one(verb),
                        groups: one(group),
                        resources: one(resource),
                        names: names.clone(),
                        paths: Vec::new(),
                    }));
                }
            }
        }
        for path in &self.paths {
            grains.extend(self.verbs.iter().map(|verb| Rule { verbs: one(verb), paths: one(path), ..Rule::default() }));
        }
        grains
    }

    /// Whether it allows all that a grain does.
    fn covers(&self, grain: &Rule) -> bool {
        let all = |mine: &[String], asked: &[String]| asked.iter().all(|each| has(mine, each));
        // A pattern such as `*/scale` is asked for as it stands, and `*` only by itself.
        let resource = |asked: &String| {
            has(&self.resources, asked)
                || asked.split_once('/').is_some_and(|(_, below)| self.resources.contains(&format!("*/{below}")))
        };
        all(&self.verbs, &grain.verbs)
            && all(&self.groups, &grain.groups)
            && grain.resources.iter().all(resource)
            && grain.paths.iter().all(|path| self.paths.iter().any(|pattern| covers_path(pattern, path)))
            && (self.names.is_empty() || !grain.names.is_empty() && grain.names.iter().all(|n| self.names.contains(n)))
    }
}

/// As upstream prints it: `{APIGroups:[""], Resources:["pods"], Verbs:["get"]}`.
impl fmt::Display for Rule {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            ("APIGroups", &self.groups),
            ("Resources", &self.resources),
            ("NonResourceURLs", &self.paths),
            ("ResourceNames", &self.names),
            ("Verbs", &self.verbs),
        ];
        let parts = parts.into_iter().filter(|(_, texts)| !texts.is_empty());
        let parts: Vec<_> = parts.map(|(name, texts)| format!("{name}:{}", quoted(texts))).collect();
        write!(to, "{{{}}}", parts.join(", "))
    }
}

/// A list as Go's `%q` prints it.
pub fn quoted(texts: &[String]) -> String {
    let texts: Vec<_> = texts.iter().map(|text| quote(text)).collect();
    format!("[{}]", texts.join(" "))
}

/// What `asked` allows and `held` does not, in single verbs on single things.
pub fn missing(held: &[Rule], asked: &[Rule]) -> Vec<Rule> {
    let grains = asked.iter().flat_map(Rule::grains);
    grains.filter(|grain| !held.iter().any(|rule| rule.covers(grain))).collect()
}

/// Grains again as few rules: those on the same resource share one, those on paths stay apart, as upstream.
pub fn compacted(grains: Vec<Rule>) -> Vec<Rule> {
    let (mut rules, on_resources): (Vec<_>, Vec<_>) = grains.into_iter().partition(|grain| !grain.paths.is_empty());
    let mut by_thing: BTreeMap<[Vec<String>; 3], Vec<String>> = BTreeMap::new();
    for Rule { verbs, groups, resources, names, .. } in on_resources {
        let all = by_thing.entry([groups, resources, names]).or_default();
        for verb in verbs {
            if !all.contains(&verb) {
                all.push(verb);
            }
        }
    }
    let rule = |([groups, resources, names], verbs): ([Vec<String>; 3], _)| Rule {
        verbs,
        groups,
        resources,
        names,
        paths: Vec::new(),
    };
    rules.extend(by_thing.into_iter().map(rule));
    rules
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fairlead_api::gvk::GroupResource;

    use super::*;

    #[test]
    fn a_rule_allows_what_upstream_lets_it_allow() {
        // Rule; verb, group, resource, subresource, name; whether.
        for (text, asked, expected) in [
            ("get core pods", ["get", "", "pods", "", "a"], true),
            ("get core pods", ["list", "", "pods", "", ""], false),
            ("get core pods", ["get", "apps", "pods", "", "a"], false),
            ("get core pods", ["get", "", "pods", "log", "a"], false),
            ("get core pods/log", ["get", "", "pods", "log", "a"], true),
            ("get core pods/log", ["get", "", "pods", "", "a"], false),
            ("get * */scale", ["get", "apps", "deployments", "scale", "a"], true),
            ("get * */scale", ["get", "apps", "deployments", "status", "a"], false),
            ("* * *", ["get", "apps", "deployments", "status", "a"], true),
            ("get core pods a,b", ["get", "", "pods", "", "b"], true),
            ("get core pods a,b", ["get", "", "pods", "", "c"], false),
            ("list core pods a", ["list", "", "pods", "", ""], false),
            ("ask core https://x.io/a", ["ask", "", "https://x.io/a", "", "a"], true),
            ("ask core https://x.io/a", ["ask", "", "https:", "/x.io", "a"], false),
        ] {
            let [verb, group, resource, subresource, name] = asked;
            let resource = GroupResource::of(group, resource);
            let mut asked = Attributes::of_object(&Arc::default(), "", &resource, subresource).named("x", name);
            asked.verb = verb.into();
            assert_eq!(Rule::parse(text).allows(&asked), expected, "{text}: {asked:?}");
        }
        for (text, path, expected) in [
            ("get /healthz", "/healthz", true),
            ("get /healthz", "/healthz/", false),
            ("get /healthz/*", "/healthz/ping", true),
            ("get /healthz/*", "/healthz", false),
            ("get *", "/x", true),
            ("get core pods", "/x", false),
        ] {
            let asked = Attributes { user: Arc::default(), verb: "get".into(), target: Target::Path(path.into()) };
            assert_eq!(Rule::parse(text).allows(&asked), expected, "{text}: {path}");
        }
    }

    #[test]
    fn what_is_missing_is_said_in_few_rules() {
        for (held, asked, expected) in [
            ("get,list core pods", "get core pods", ""),
            (
                "get core pods",
                "get,list,watch core pods,secrets",
                concat!(
                    r#"{APIGroups:[""], Resources:["pods"], Verbs:["list" "watch"]}"#,
                    "\n",
                    r#"{APIGroups:[""], Resources:["secrets"], Verbs:["get" "list" "watch"]}"#,
                ),
            ),
            ("get core pods a", "get core pods", r#"{APIGroups:[""], Resources:["pods"], Verbs:["get"]}"#),
            ("get core pods", "get core pods a", ""),
            (
                "get core pods a",
                "get core pods a,b",
                r#"{APIGroups:[""], Resources:["pods"], ResourceNames:["b"], Verbs:["get"]}"#,
            ),
            ("get * */scale", "get apps deployments/scale", ""),
            ("get core pods", "get core *", r#"{APIGroups:[""], Resources:["*"], Verbs:["get"]}"#),
            (
                "get /a/*",
                "get,post /a/b,/c",
                concat!(
                    r#"{NonResourceURLs:["/a/b"], Verbs:["post"]}"#,
                    "\n",
                    r#"{NonResourceURLs:["/c"], Verbs:["get"]}"#,
                    "\n",
                    r#"{NonResourceURLs:["/c"], Verbs:["post"]}"#,
                ),
            ),
            ("* * *", "* *", r#"{NonResourceURLs:["*"], Verbs:["*"]}"#),
        ] {
            let missing = compacted(missing(&[Rule::parse(held)], &[Rule::parse(asked)]));
            let missing: Vec<_> = missing.iter().map(ToString::to_string).collect();
            assert_eq!(missing.join("\n"), expected, "{held} / {asked}");
        }
    }

    #[test]
    fn rules_are_written_as_they_are_read() {
        for text in ["get,list core,apps pods,x/y a", "get /a,/b", "* * *"] {
            assert_eq!(Rule::read(&Rule::parse(text).to_value()), Rule::parse(text));
        }
    }
}
