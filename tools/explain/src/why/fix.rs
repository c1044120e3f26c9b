//! A fix as a typed change, and its command. Every word is quoted for the shell, since objects supply many of them.

use std::fmt;

use fairlead_api::object::{Map, Object, Value};
use fairlead_api::patch::{self, Strictness};
use fairlead_typed::meta_v1::OwnerReference;
use serde::Serialize;

use super::Context;
use crate::text::shell_word;

/// The name of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[expect(missing_docs, reason = "the fields are Kubernetes' own")]
pub struct Reference {
    pub group: String,
    pub version: String,
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

impl Reference {
    pub(super) fn new(api_version: &str, kind: &str, namespace: &str, name: &str) -> Reference {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let [group, version, kind, namespace, name] = [group, version, kind, namespace, name].map(str::to_owned);
        Reference { group, version, kind, namespace, name }
    }

    pub(super) fn of(object: &Object) -> Reference {
        Reference::new(&object.kind.group_version().to_string(), &object.kind.kind, object.namespace(), object.name())
    }

    pub(super) fn of_owner(owner: &OwnerReference, namespace: &str) -> Reference {
        Reference::new(owner.api_version(), owner.kind(), namespace, owner.name())
    }

    /// Its resource, spelled as for kubectl.
    pub fn resource(&self) -> String {
        format!("{}.{}.{}", self.kind, self.version, self.group)
    }

    pub(super) fn group_kind(&self) -> (&str, &str) {
        (&self.group, &self.kind)
    }
}

/// As kubectl takes it. A custom resource may share its kind with another, and its group always has a dot.
impl fmt::Display for Reference {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        // An owner's kind is not validated, and kubectl would read a leading dash as a flag.
        let kind = self.kind.trim_start_matches('-').to_lowercase();
        match self.group.contains('.') && self.group != "networking.k8s.io" {
            true => write!(out, "{kind}.{}/{}", self.group, self.name),
            false => write!(out, "{kind}/{}", self.name),
        }
    }
}

/// The worst that a fix may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Risk {
    /// It changes nothing.
    ReadOnly,
    /// It changes only what is broken.
    Low,
    /// It replaces a workload's pods.
    ReplacesPods,
    /// It changes an object that others may use.
    Shared,
    /// It skips a protection or a clean-up.
    SkipsSafeguard,
    /// It gives a volume's data to another claim.
    ExposesData,
    /// It deletes something that may hold data.
    DeletesData,
}

/// What the rules say once a fix is applied to the facts. A fix that fails this check is not offered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Check {
    /// The cause is gone, and nothing else that was read breaks.
    Passed,
    /// The same, but the object has a further problem.
    Partial,
    /// The result depends on the user's input, on a program, or on what could not be read.
    Unknown,
}

/// A change that may cure an object, or a command that shows more.
#[derive(Clone, Debug, Serialize)]
pub struct Fix {
    /// kubectl with the flags that select the cluster.
    pub cluster: String,
    /// The existing object that it acts on.
    pub object: Option<Reference>,
    /// The change, if it is known in full: a JSON patch if it is an array, or else a merge patch, strategic for a pod template.
    pub patch: Option<serde_json::Value>,
    /// The worst that it may do.
    pub risk: Risk,
    /// Whether it is known to work.
    pub check: Check,
    /// The command for a shell. Words in capitals are placeholders.
    pub command: String,
    /// What to enter, or when to use it. It may be empty.
    pub advice: String,
    #[serde(skip)]
    pub(super) trial: Trial,
}

/// What is needed to try a fix on the facts.
#[derive(Clone, Debug, Default)]
pub(super) struct Trial {
    /// The reason of the report that it answers.
    pub(super) cause: String,
    /// The object whose rules found that cause.
    pub(super) subject: Option<Object>,
    /// The object after the change. For a pod template, the pod.
    pub(super) changed: Option<Object>,
}

impl Fix {
    /// To be shown before the command.
    pub fn warning(&self) -> Option<&'static str> {
        match self.risk {
            Risk::ReadOnly | Risk::Low => None,
            Risk::ReplacesPods => Some("This may replace all pods of the workload."),
            Risk::Shared => Some("This changes a shared object, and may affect other workloads."),
            Risk::SkipsSafeguard => Some("This skips a protection or a clean-up."),
            Risk::ExposesData => Some("This changes a shared volume, and gives its old data to the claim."),
            Risk::DeletesData => Some("This deletes an object, and may delete its data."),
        }
    }

    /// Whether it is known to work, in words. `None` if it changes nothing.
    pub fn assurance(&self) -> Option<&'static str> {
        (self.risk != Risk::ReadOnly).then_some(match self.check {
            Check::Passed => "Checked: it removes the cause, and breaks nothing that was read.",
            Check::Partial => "Checked: it removes this cause, but another remains.",
            Check::Unknown => "Not checked: its result cannot be known in advance.",
        })
    }

    /// `advice` is a constant, because some interactive shells have no comments.
    pub(super) fn advice(self, advice: &'static str) -> Fix {
        Fix { advice: advice.to_owned(), ..self }
    }

    pub(super) fn risk(self, risk: Risk) -> Fix {
        Fix { risk, ..self }
    }

    pub(super) fn then(self, next: &Fix) -> Fix {
        Fix { command: format!("{} && {}", self.command, next.command), ..self }
    }

    /// Records that the command amounts to this patch.
    pub(super) fn effect(mut self, object: &Object, patch: &serde_json::Value) -> Fix {
        let kind = if patch.is_array() { patch::Kind::Json } else { patch::Kind::Merge };
        self.trial.changed = patched(kind, object, patch);
        Fix { patch: Some(patch.clone()), ..self }
    }
}

pub(super) fn patched(kind: patch::Kind, object: &Object, patch: &serde_json::Value) -> Option<Object> {
    patch::patch(kind, object, patch.to_string().as_bytes(), Strictness::Ignore).ok().map(|result| result.object)
}

/// The fields that are set, as a patch.
pub(super) fn as_patch(fields: &Map) -> serde_json::Value {
    let mut text = Vec::new();
    fairlead_api::json::encode_value(&mut text, &Value::from(fields.clone()));
    serde_json::from_slice(&text).expect("the encoder writes JSON")
}

impl Context<'_> {
    pub(super) fn kubectl(&self, namespace: &str, words: &[&str]) -> Fix {
        let risk = match words {
            ["get" | "describe" | "logs", ..] => Risk::ReadOnly,
            _ if namespace.is_empty() => Risk::Shared,
            ["delete", ..] => Risk::DeletesData,
            _ => Risk::Low,
        };
        let scope: &[&str] = if namespace.is_empty() { &[] } else { &["-n", namespace] };
        let words: Vec<String> = scope.iter().chain(words).map(|word| shell_word(word)).collect();
        let cluster = self.facts.kubectl.clone();
        let command = format!("{cluster} {}", words.join(" "));
        let (object, patch, advice, trial) = Default::default();
        Fix { cluster, object, patch, risk, check: Check::Unknown, command, advice, trial }
    }

    /// `kubectl VERB OBJECT ARGUMENTS`
    pub(super) fn on_named(&self, verb: &str, object: &Reference, arguments: &[&str]) -> Fix {
        let words: Vec<&str> = verb.split(' ').collect();
        let fix = self.kubectl(&object.namespace, &[&words[..], &[&object.to_string()], arguments].concat());
        let risk = match object.group_kind() {
            _ if fix.risk != Risk::Low => fix.risk,
            ("", "ConfigMap" | "Secret" | "ResourceQuota") | (_, "NetworkPolicy" | "RoleBinding") => Risk::Shared,
            ("apps", _) if verb != "scale" => Risk::ReplacesPods,
            _ => Risk::Low,
        };
        Fix { object: Some(object.clone()), risk, ..fix }
    }

    pub(super) fn on(&self, verb: &str, object: &Object, arguments: &[&str]) -> Fix {
        self.on_named(verb, &Reference::of(object), arguments)
    }

    pub(super) fn edit(&self, object: &Object, advice: &'static str) -> Fix {
        self.on("edit", object, &[]).advice(advice)
    }

    pub(super) fn patch(&self, object: &Object, patch: &serde_json::Value) -> Fix {
        let kind = if patch.is_array() { "--type=json" } else { "--type=merge" };
        self.on("patch", object, &[kind, "-p", &patch.to_string()]).effect(object, patch)
    }

    /// For a field that cannot be updated. Nothing is deleted until the placeholder names a file.
    pub(super) fn recreate(&self, object: &Reference, advice: &'static str) -> Fix {
        let fix = self.on_named("delete", object, &[]).then(&self.apply(&object.namespace, "")).advice(advice);
        Fix { command: format!("ls MANIFEST && {}", fix.command), ..fix }
    }

    pub(super) fn apply(&self, namespace: &str, advice: &'static str) -> Fix {
        self.kubectl(namespace, &["apply", "-f", "MANIFEST"]).advice(advice)
    }
}
