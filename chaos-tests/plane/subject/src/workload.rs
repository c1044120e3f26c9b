//! The workload file: parsing and validation.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Read as _;
use std::num::NonZeroU16;
use std::path::Path;
use std::time::Duration;

use fairlead_api::object::{Map, Object};
use fairlead_api::{json, yaml};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{Error, project};

const FILE_BYTES_MAX: u64 = 8 << 20;
const STEPS_MAX: usize = 100;
const NODES_MAX: usize = 16;
const SECONDS: std::ops::RangeInclusive<f64> = 0.1..=3_600.0;

/// Returns the name and the content of each manifest file that a path names.
type Load<'a> = &'a dyn Fn(&str) -> Result<Vec<(String, String)>, String>;

/// What is done to the cluster while the subject runs.
#[derive(Clone, Debug)]
pub struct Workload {
    pub(crate) nodes: usize,
    pub(crate) settle: Duration,
    pub(crate) timeout: Duration,
    pub(crate) disable_controllers: Vec<String>,
    pub(crate) ignore: Vec<Ignore>,
    pub(crate) skip: Vec<String>,
    pub(crate) setup: Vec<Object>,
    pub(crate) service_account: Option<Account>,
    pub(crate) webhook_port: Option<NonZeroU16>,
    pub(crate) steps: Vec<Step>,
}

/// The ServiceAccount that the subject runs as.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Account {
    #[serde(default = "default_namespace")]
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// Whether the subject finds the account's files and variables as in a pod.
    #[serde(default)]
    pub(crate) mount: bool,
}

/// Objects or fields that are not compared.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Ignore {
    pub(crate) kind: String,
    /// A prefix of field paths; without it, the whole object.
    pub(crate) field: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) enum Step {
    Apply(Object),
    Patch(Selection, Map),
    Delete(Selection, Deletion),
    Wait(Selection, Condition),
}

/// The objects that a step is about.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Selection {
    pub(crate) api_version: Option<String>,
    pub(crate) kind: String,
    #[serde(default = "default_namespace")]
    pub(crate) namespace: String,
    pub(crate) name: Option<String>,
    #[serde(default)]
    pub(crate) labels: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) enum Propagation {
    Background,
    Foreground,
    Orphan,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Deletion {
    pub(crate) propagation: Option<Propagation>,
    /// How many of the selected objects are deleted; without it, all.
    pub(crate) count: Option<usize>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Condition {
    #[serde(default)]
    pub(crate) fields: BTreeMap<String, Value>,
    /// How many objects must match; without it, at least one.
    pub(crate) count: Option<usize>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct File {
    #[serde(default)]
    nodes: usize,
    settle_seconds: Option<f64>,
    timeout_seconds: Option<f64>,
    #[serde(default)]
    disable_controllers: Vec<String>,
    #[serde(default)]
    ignore: Vec<Ignore>,
    #[serde(default)]
    skip: Vec<String>,
    #[serde(default)]
    setup: Vec<Value>,
    service_account: Option<Account>,
    webhook_port: Option<NonZeroU16>,
    steps: Vec<Value>,
}

fn default_namespace() -> String {
    "default".to_owned()
}

fn typed<T: DeserializeOwned>(value: Value) -> Result<T, String> {
    serde_json::from_value(value).map_err(|error| error.to_string())
}

fn read(path: &Path) -> Result<String, String> {
    let mut text = String::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text));
    match read.map_err(|error| format!("cannot read {}: {error}", path.display()))? as u64 {
        0..=FILE_BYTES_MAX => Ok(text),
        _ => Err(format!("{} is larger than {FILE_BYTES_MAX} bytes", path.display())),
    }
}

fn parse_yaml(text: &str) -> Result<Value, String> {
    let converted = yaml::to_json(text.as_bytes()).map_err(|error| error.to_string())?;
    converted.duplicates.map_or(Ok(()), Err)?;
    serde_json::from_slice(&converted.json).map_err(|error| error.to_string())
}

/// The documents of a YAML stream that are not empty.
fn documents(text: &str) -> Result<Vec<Value>, String> {
    let lines: Vec<&str> = text.lines().collect();
    let documents = lines.split(|line| line.split_whitespace().next() == Some("---") && line.starts_with('-'));
    let parsed: Result<Vec<Value>, String> = documents.map(|lines| parse_yaml(&(lines.join("\n") + "\n"))).collect();
    Ok(parsed?.into_iter().filter(|document| !document.is_null()).collect())
}

/// An inline manifest, or those in the files that a string names.
fn manifests(value: Value, load: Load<'_>) -> Result<Vec<Object>, String> {
    let decode = |value: &Value| {
        let body = fairlead_api::body::decode(
            value.to_string().as_bytes(),
            fairlead_api::body::Form::Json,
            None,
            json::Unknown::Report,
        );
        let body = body.map_err(|error| error.to_string())?;
        match body.problems.into_iter().next() {
            Some(problem) => Err(problem),
            None if body.object.name().is_empty() => Err("the manifest has no metadata.name".to_owned()),
            None => Ok(body.object),
        }
    };
    let Value::String(path) = &value else { return Ok(vec![decode(&value)?]) };
    let mut objects = Vec::new();
    for (file, text) in load(path)? {
        let decoded = documents(&text).and_then(|values| values.iter().map(decode).collect::<Result<Vec<_>, _>>());
        objects.extend(decoded.map_err(|error| format!("{file}: {error}"))?);
    }
    Ok(objects)
}

fn step(value: Value, load: Load<'_>) -> Result<Step, String> {
    const EXPECTED: &str = "expected exactly one of `apply`, `patch`, `delete` and `wait`";
    let entries: BTreeMap<String, Value> = typed(value).map_err(|_| EXPECTED)?;
    let [(verb, mut body)] = <[_; 1]>::try_from(Vec::from_iter(entries)).map_err(|_| EXPECTED)?;
    // The keys that belong to the verb are taken out; the rest is the selection.
    let mut take = |keys: &[&str]| -> Value {
        let taken = keys.iter().filter_map(|key| body.as_object_mut()?.remove_entry(*key));
        Value::Object(taken.collect())
    };
    match verb.as_str() {
        "apply" => match <[_; 1]>::try_from(manifests(body, load)?) {
            Ok([object]) => Ok(Step::Apply(object)),
            Err(objects) => Err(format!("a step applies one object, not {}", objects.len())),
        },
        "patch" => {
            let merge = take(&["merge"]);
            let merge = merge.get("merge").filter(|merge| merge.is_object()).ok_or("`merge` must be a mapping")?;
            let merge = json::decode_free(merge.to_string().as_bytes(), json::Unknown::Ignore);
            Ok(Step::Patch(typed(body)?, merge.map_err(|error| error.to_string())?.fields))
        }
        "delete" => {
            let deletion = typed(take(&["propagation", "count"]))?;
            Ok(Step::Delete(typed(body)?, deletion))
        }
        "wait" => {
            let condition: Condition = typed(take(&["fields", "count"]))?;
            if let Some((path, _)) = condition.fields.iter().find(|(_, value)| value.is_object() || value.is_array()) {
                return Err(format!("`fields.{path}` must be a single value; write paths such as `status.replicas`"));
            }
            Ok(Step::Wait(typed(body)?, condition))
        }
        other => Err(format!("unknown step `{other}`: {EXPECTED}")),
    }
}

fn seconds(name: &str, value: Option<f64>, default: f64) -> Result<Duration, String> {
    let value = Some(value.unwrap_or(default)).filter(|value| SECONDS.contains(value));
    let (least, most) = SECONDS.into_inner();
    value.map(Duration::from_secs_f64).ok_or_else(|| format!("`{name}` must be between {least} and {most}"))
}

/// Parses a workload. What follows a NUL byte is the content of every manifest file; no real file is read.
#[cfg(any(fuzzing, test))]
pub fn fuzz(text: &str) -> Result<Vec<String>, String> {
    let (workload, file) = text.split_once('\0').unwrap_or((text, ""));
    let workload = Workload::parse_with(workload, &|name| Ok(vec![(name.to_owned(), file.to_owned())]))?;
    Ok(workload.numbered().map(|(number, _)| workload.describe(number)).collect())
}

impl Workload {
    /// Reads a workload file.
    ///
    /// # Errors
    /// [`Error::Usage`] with the place of the mistake.
    pub fn read(path: &Path) -> Result<Workload, Error> {
        let text = read(path).map_err(Error::Usage)?;
        Workload::parse(&text, path.parent().unwrap_or(Path::new("")))
            .map_err(|problem| Error::Usage(format!("workload {}: {problem}", path.display())))
    }

    /// Parses a workload whose manifest files are relative to `directory`.
    pub(crate) fn parse(text: &str, directory: &Path) -> Result<Workload, String> {
        let named = |file: &Path| Ok((file.display().to_string(), read(file)?));
        Workload::parse_with(text, &|path| project::files(&directory.join(path))?.iter().map(|it| named(it)).collect())
    }

    fn parse_with(text: &str, load: Load<'_>) -> Result<Workload, String> {
        let value = Some(parse_yaml(text)?).filter(Value::is_object).ok_or("expected a mapping with `steps`")?;
        let file: File = typed(value)?;
        if file.steps.len() > STEPS_MAX || file.nodes > NODES_MAX {
            return Err(format!("a workload has at most {STEPS_MAX} steps and {NODES_MAX} nodes"));
        }
        let mut workload = Workload {
            nodes: file.nodes,
            settle: seconds("settleSeconds", file.settle_seconds, 1.0)?,
            timeout: seconds("timeoutSeconds", file.timeout_seconds, 30.0)?,
            disable_controllers: file.disable_controllers,
            ignore: file.ignore,
            skip: file.skip,
            setup: Vec::new(),
            service_account: file.service_account,
            webhook_port: file.webhook_port,
            steps: Vec::new(),
        };
        for (number, value) in (1..).zip(file.setup) {
            workload.setup.extend(manifests(value, load).map_err(|error| format!("setup {number}: {error}"))?);
        }
        for (number, value) in (1..).zip(file.steps) {
            workload.steps.push(step(value, load).map_err(|error| format!("step {number}: {error}"))?);
        }
        if workload.steps.iter().all(Step::is_wait) {
            return Err("`steps` needs at least one `apply`, `patch` or `delete`".to_owned());
        }
        if workload.settle >= workload.timeout {
            return Err("`timeoutSeconds` must be greater than `settleSeconds`".to_owned());
        }
        Ok(workload)
    }

    /// The steps with their numbers, from 1.
    pub(crate) fn numbered(&self) -> impl Iterator<Item = (usize, &Step)> {
        (1..).zip(&self.steps)
    }

    /// The first step after `number` that changes something.
    pub(crate) fn next_change(&self, number: usize) -> Option<(usize, &Step)> {
        self.numbered().skip(number).find(|(_, step)| !step.is_wait())
    }

    /// Names a step in a sentence; 0 is the subject's start.
    pub(crate) fn describe(&self, number: usize) -> String {
        let step = number.checked_sub(1).and_then(|index| self.steps.get(index));
        step.map_or_else(|| "its start".to_owned(), |step| format!("step {number} ({step})"))
    }
}

impl Step {
    pub(crate) fn is_wait(&self) -> bool {
        matches!(self, Step::Wait(..))
    }

    pub(crate) fn selection(&self) -> Selection {
        match self {
            Step::Apply(object) => Selection {
                api_version: Some(object.kind.group_version().to_string()),
                kind: object.kind.kind.to_string(),
                namespace: if object.namespace().is_empty() { default_namespace() } else { object.namespace().into() },
                name: Some(object.name().to_owned()),
                labels: BTreeMap::new(),
            },
            Step::Patch(selection, _) | Step::Delete(selection, _) | Step::Wait(selection, _) => selection.clone(),
        }
    }
}

impl Selection {
    pub(crate) fn matches(&self, object: &Object) -> bool {
        let group = self.api_version.as_ref().map(|version| version.split_once('/').map_or("", |(group, _)| group));
        object.kind.kind == self.kind
            && group.is_none_or(|group| object.kind.group == group)
            && (object.namespace().is_empty() || object.namespace() == self.namespace)
            && self.name.as_ref().is_none_or(|name| object.name() == name)
            && self.labels.iter().all(|(key, value)| object.labels().any(|label| label == (key, value)))
    }

    /// Whether both name the same single object.
    pub(crate) fn is_same_object(&self, other: &Selection) -> bool {
        self.name.is_some() && (&self.kind, &self.namespace, &self.name) == (&other.kind, &other.namespace, &other.name)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self {
            Step::Apply(_) => "apply",
            Step::Patch(..) => "patch",
            Step::Delete(..) => "delete",
            Step::Wait(..) => "wait for",
        };
        let selection = self.selection();
        write!(f, "{verb} {}", selection.kind)?;
        selection.name.iter().try_for_each(|name| write!(f, " {name}"))?;
        selection.labels.iter().try_for_each(|(key, value)| write!(f, " {key}={value}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAP: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}";

    #[test]
    fn mistakes_are_reported_with_their_place() {
        for (text, expected) in [
            ("", "expected a mapping"),
            ("steps: [", "yaml"),
            ("steps: []\nsteps: []", "already set"),
            ("step: []", "unknown field `step`"),
            ("steps: [{wait: {kind: Pod}}]", "at least one `apply`"),
            ("steps: [{aply: {}}]", "step 1: unknown step `aply`"),
            ("steps: [{wait: {kind: Pod}, delete: {kind: Pod}}]", "step 1: expected exactly one"),
            ("steps: [{wait: {kind: Pod}}, {delete: {kind: Pod, nmae: a}}]", "step 2: unknown field `nmae`"),
            ("steps: [{delete: {kind: Pod, propagation: Later}}]", "step 1: unknown variant `Later`"),
            ("steps: [{patch: {kind: Pod, name: a}}]", "step 1: `merge` must be a mapping"),
            ("steps: [{wait: {kind: Pod, fields: {status: {phase: Running}}}}]", "`fields.status` must be a single"),
            ("steps: [{apply: {apiVersion: v1, kind: Pod}}]", "step 1: the manifest has no metadata.name"),
            ("steps: [{apply: {apiVersion: v1, kind: Pod, sepc: {}}}]", "step 1: unknown field \"sepc\""),
            ("setup: [missing.yaml]\nsteps: []", "setup 1: cannot read"),
            ("settleSeconds: -1\nsteps: []", "`settleSeconds` must be between"),
            ("nodes: 17\nsteps: []", "at most"),
        ] {
            let problem = Workload::parse(text, Path::new("")).unwrap_err();
            assert!(problem.contains(expected), "{text}: {problem}");
        }
    }

    #[test]
    fn setup_reads_every_document_of_a_file() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("two.yaml"), format!("---\n{MAP}\n--- # next\n{MAP}\n---\n")).unwrap();
        let path = directory.path().join("workload.yaml");
        std::fs::write(&path, format!("setup: [two.yaml, {MAP}]\nsteps: [{{apply: {MAP}}}]")).unwrap();
        let workload = Workload::read(&path).unwrap();
        assert_eq!((workload.setup.len(), workload.describe(1).as_str()), (3, "step 1 (apply ConfigMap a)"));
    }

    #[test]
    fn fuzz_entry_takes_manifest_files_from_its_input() {
        let steps = crate::fuzz("steps: [{apply: /a.yaml}]\0{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}");
        assert_eq!(steps.unwrap(), ["step 1 (apply ConfigMap a)"]);
    }
}
