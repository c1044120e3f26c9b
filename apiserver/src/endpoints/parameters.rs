//! The query of a request, and the options that it gives for reads and writes.
//!
//! Promises: upstream's defaults and complaints, in its order.
//! Source: apimachinery `pkg/apis/meta/internalversion/{defaults,validation}`, `pkg/apis/meta/v1/validation`.

use std::num::NonZeroUsize;
use std::sync::Arc;

use fairlead_api::field::{Error, Path};
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::{Map, Value};
use fairlead_api::patch::Strictness;
use fairlead_api::resource_version::{Asked, ResourceVersion};
use fairlead_api::selector::{Fields, Labels};
use fairlead_api::status::Status;
use fairlead_api::text::quote;
use fairlead_kinds::check::metadata::field_manager;

use crate::registry::model::Model;
use crate::registry::selector::Selector;
use crate::registry::store::Listing;
use crate::request;
use crate::storage::{At, Match, Revision};

/// All parameters of a query, decoded.
#[derive(Clone, Debug, Default)]
pub(crate) struct Parameters(Vec<(String, String)>);

impl Parameters {
    pub(crate) fn read(query: &str) -> Parameters {
        Parameters(request::parameters(query).collect())
    }

    /// The first value of that name.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(each, _)| each == name).map(|(_, value)| value.as_str())
    }

    /// All values of that name.
    pub(crate) fn texts(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(each, _)| each == name).map(|(_, value)| value.as_str())
    }

    /// The value, unless it is absent or empty.
    fn word(&self, name: &str) -> Option<&str> {
        self.text(name).filter(|value| !value.is_empty())
    }

    /// As Go reads flags in queries: anything but `false` and `0`.
    pub(crate) fn truth(&self, name: &str) -> Option<bool> {
        self.text(name).map(|value| value != "0" && !value.eq_ignore_ascii_case("false"))
    }

    /// An integer.
    ///
    /// # Errors
    /// In Go's words.
    pub(crate) fn int(&self, name: &str) -> Result<Option<i64>, Status> {
        let Some(text) = self.text(name) else { return Ok(None) };
        let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
        let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        let why = if is_number { "value out of range" } else { "invalid syntax" };
        let parsed = if is_number { text.parse().ok() } else { None };
        let bad = || Status::bad_request(format!("strconv.ParseInt: parsing {}: {why}", quote(text)));
        parsed.map(Some).ok_or_else(bad)
    }
}

/// Complaints about the options themselves.
pub(crate) fn invalid(options: &'static str, errors: &[Error]) -> Result<(), Status> {
    let kind = GroupVersionKind::of("meta.k8s.io", "v1", options);
    if errors.is_empty() { Ok(()) } else { Err(Status::invalid(&kind, "", errors)) }
}

/// What a list or a watch asks for.
#[derive(Clone, Debug)]
pub(crate) struct ReadOptions {
    pub(crate) selector: Selector,
    pub(crate) version: Asked,
    pub(crate) matching: Option<Match>,
    pub(crate) limit: Option<NonZeroUsize>,
    pub(crate) continue_token: Option<String>,
    pub(crate) seconds: Option<u64>,
    pub(crate) bookmarks: bool,
    /// Whether a watch begins with the state; `None` leaves it to the version.
    pub(crate) initial_events: Option<bool>,
}

fn revision(version: ResourceVersion) -> Revision {
    Revision::new(version.get())
}

/// A resource version that a parameter gives.
pub(crate) fn version(parameters: &Parameters) -> Result<Asked, Status> {
    ResourceVersion::parse(parameters.text("resourceVersion").unwrap_or_default()).map_err(|error| {
        let text = quote(parameters.text("resourceVersion").unwrap_or_default());
        Status::bad_request(format!("invalid resource version: resourceVersion: Invalid value: {text}: {error}"))
    })
}

impl ReadOptions {
    /// Of a list, or with `watches` of a watch, on objects of this kind.
    pub(crate) fn read(
        parameters: &Parameters,
        watches: bool,
        model: &dyn Model,
        kind: &GroupVersionKind,
    ) -> Result<ReadOptions, Status> {
        let bad = |why: String| Status::bad_request(why);
        let labels = Labels::parse(parameters.text("labelSelector").unwrap_or_default()).map_err(bad)?;
        let fields = Fields::parse(parameters.text("fieldSelector").unwrap_or_default()).map_err(bad)?;
        let (seconds, limit) = (parameters.int("timeoutSeconds")?, parameters.int("limit")?.unwrap_or_default());
        let errors = if watches { watch_errors(parameters) } else { list_errors(parameters) };
        invalid("ListOptions", &errors)?;
        let fields = fields.renamed(|label| model.field_label(kind, label)).map_err(bad)?;
        let bookmarks = parameters.truth("allowWatchBookmarks").unwrap_or_default();
        let has_marked_state = watches && bookmarks && begins_with_state(parameters);
        Ok(ReadOptions {
            selector: Selector { labels, fields },
            version: version(parameters)?,
            matching: match parameters.text("resourceVersionMatch") {
                Some("Exact") => Some(Match::Exact),
                Some("NotOlderThan") => Some(Match::NotOlderThan),
                _ => None,
            },
            limit: usize::try_from(limit).ok().and_then(NonZeroUsize::new),
            continue_token: parameters.word("continue").map(str::to_owned),
            seconds: seconds.and_then(|seconds| u64::try_from(seconds).ok()).filter(|seconds| *seconds > 0),
            bookmarks,
            initial_events: parameters.truth("sendInitialEvents").or(has_marked_state.then_some(true)),
        })
    }

    /// As a list.
    pub(crate) fn listing(self) -> Result<Listing, Status> {
        let revision = match self.version {
            Asked::Unset => None,
            Asked::Any => Some(Revision::ZERO),
            Asked::At(version) => Some(revision(version)),
        };
        let at = At::for_list(revision, self.matching, self.limit.is_some(), self.continue_token.is_some());
        let at = at.map_err(|error| Status::bad_request(error.to_string()))?;
        let (limit, continue_token) = (self.limit, self.continue_token);
        Ok(Listing { at, limit, continue_token, predicate: Arc::new(self.selector) })
    }
}

/// Whether a watch says nothing of where it begins: with the state, as if it had asked for that.
fn begins_with_state(parameters: &Parameters) -> bool {
    let names_none = matches!(parameters.text("resourceVersion"), None | Some("" | "0"));
    names_none && parameters.text("sendInitialEvents").is_none() && parameters.word("resourceVersionMatch").is_none()
}

fn list_errors(parameters: &Parameters) -> Vec<Error> {
    let (path, mut errors) = (Path::new("resourceVersionMatch"), Vec::new());
    if let Some(matching) = parameters.word("resourceVersionMatch") {
        if parameters.word("resourceVersion").is_none() {
            let why = "resourceVersionMatch is forbidden unless resourceVersion is provided";
            errors.push(Error::forbidden(&path, why));
        }
        if parameters.word("continue").is_some() {
            errors.push(Error::forbidden(&path, "resourceVersionMatch is forbidden when continue is provided"));
        }
        if !matches!(matching, "Exact" | "NotOlderThan") {
            errors.push(Error::not_supported(&path, matching, &["Exact", "NotOlderThan", ""]));
        }
        if matching == "Exact" && parameters.text("resourceVersion") == Some("0") {
            let why = "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"";
            errors.push(Error::forbidden(&path, why));
        }
    }
    if parameters.text("sendInitialEvents").is_some() {
        errors.push(Error::forbidden(&Path::new("sendInitialEvents"), "sendInitialEvents is forbidden for list"));
    }
    errors
}

fn watch_errors(parameters: &Parameters) -> Vec<Error> {
    let (path, mut errors) = (Path::new("resourceVersionMatch"), Vec::new());
    let (matching, initial) = (parameters.word("resourceVersionMatch"), parameters.text("sendInitialEvents"));
    if initial.is_some() && matching != Some("NotOlderThan") {
        errors.push(Error::forbidden(&path, "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"));
    }
    if let Some(matching) = matching {
        if initial.is_none() {
            let why = "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided";
            errors.push(Error::forbidden(&path, why));
        }
        if matching != "NotOlderThan" {
            errors.push(Error::not_supported(&path, matching, &["NotOlderThan"]));
        }
    }
    if parameters.word("continue").is_some() && (matching.is_some() || begins_with_state(parameters)) {
        errors.push(Error::forbidden(&path, "resourceVersionMatch is forbidden when continue is provided"));
    }
    errors
}

/// What a write asks for beside its object.
#[derive(Clone, Debug)]
pub(crate) struct WriteOptions {
    pub(crate) dry_run: bool,
    pub(crate) validation: Strictness,
    /// Who owns the fields that are set; empty for the user agent.
    pub(crate) manager: String,
}

/// Complaints about `dryRun`; the value is shown as Go shows its list.
pub(crate) fn dry_run_errors(values: &[&str], errors: &mut Vec<Error>) {
    if values.iter().any(|value| *value != "All") {
        let list: Vec<Value> = values.iter().map(|value| Value::from(*value)).collect();
        errors.push(Error::not_supported(&Path::new("dryRun"), list, &["All"]));
    }
}

impl WriteOptions {
    /// `options` names them: `CreateOptions`, `UpdateOptions`, `PatchOptions`. What else is wrong with them is given.
    pub(crate) fn read(
        parameters: &Parameters,
        options: &'static str,
        mut errors: Vec<Error>,
    ) -> Result<WriteOptions, Status> {
        let manager = parameters.text("fieldManager").unwrap_or_default();
        let mut of_manager = fairlead_kinds::Errors::new();
        field_manager(manager, &Path::new("fieldManager"), &mut of_manager);
        errors.extend(of_manager.listed());
        let dry_run: Vec<&str> = parameters.texts("dryRun").filter(|value| !value.is_empty()).collect();
        dry_run_errors(&dry_run, &mut errors);
        let validation = match parameters.text("fieldValidation").unwrap_or_default() {
            "Ignore" => Strictness::Ignore,
            "Strict" => Strictness::Strict,
            "" | "Warn" => Strictness::Warn,
            other => {
                let path = Path::new("fieldValidation");
                errors.push(Error::not_supported(&path, other, &["", "Ignore", "Strict", "Warn"]));
                Strictness::Warn
            }
        };
        invalid(options, &errors)?;
        Ok(WriteOptions { dry_run: !dry_run.is_empty(), validation, manager: manager.to_owned() })
    }

    /// As reviewers see them.
    pub(crate) fn to_map(&self, parameters: &Parameters) -> Map {
        let mut map = Map::new();
        if self.dry_run {
            map.insert("dryRun", vec![Value::from("All")]);
        }
        for name in ["fieldManager", "fieldValidation"] {
            if let Some(value) = parameters.word(name) {
                map.insert(name, value);
            }
        }
        map
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::gvk::GroupResource;

    use super::*;
    use crate::registry::model::Builtin;

    fn read(query: &str, watches: bool) -> Result<ReadOptions, String> {
        let (resource, kind) = (GroupResource::of("", "pods"), GroupVersionKind::of("", "v1", "Pod"));
        let options = ReadOptions::read(&Parameters::read(query), watches, &Builtin::new(&resource, &kind), &kind);
        options.map_err(|status| status.message)
    }

    #[test]
    fn list_options_that_mean_nothing_are_refused_in_upstreams_words() {
        let invalid = |why: &str| format!("ListOptions.meta.k8s.io \"\" is invalid: {why}");
        let matching = "resourceVersionMatch: Forbidden: resourceVersionMatch";
        for (query, watches, said) in [
            ("limit=x", false, "strconv.ParseInt: parsing \"x\": invalid syntax".to_owned()),
            (
                "limit=99999999999999999999",
                false,
                "strconv.ParseInt: parsing \"99999999999999999999\": value out of range".to_owned(),
            ),
            ("fieldSelector=spec.x%3D1", false, "field label not supported: spec.x".to_owned()),
            (
                "resourceVersionMatch=Exact",
                false,
                invalid(&format!("{matching} is forbidden unless resourceVersion is provided")),
            ),
            (
                "resourceVersionMatch=Exact&resourceVersion=0",
                false,
                invalid(&format!("{matching} \"exact\" is forbidden for resourceVersion \"0\"")),
            ),
            (
                "sendInitialEvents=true",
                false,
                invalid("sendInitialEvents: Forbidden: sendInitialEvents is forbidden for list"),
            ),
            (
                "sendInitialEvents=true",
                true,
                invalid(
                    "resourceVersionMatch: Forbidden: sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
                ),
            ),
            (
                "resourceVersionMatch=NotOlderThan",
                true,
                invalid(&format!("{matching} is forbidden for watch unless sendInitialEvents is provided")),
            ),
        ] {
            assert_eq!(read(query, watches).unwrap_err(), said, "{query}");
        }
        assert!(
            read("limit=5&resourceVersion=7&labelSelector=a%3Db&allowWatchBookmarks=true", true).unwrap().bookmarks
        );
    }

    #[test]
    fn a_watch_that_says_nothing_of_its_beginning_tells_where_its_state_ends() {
        for (query, initial_events) in [
            ("allowWatchBookmarks=true", Some(true)),
            ("allowWatchBookmarks=true&resourceVersion=0", Some(true)),
            ("allowWatchBookmarks=true&resourceVersion=7", None),
            ("resourceVersion=0", None),
            ("allowWatchBookmarks=true&sendInitialEvents=false&resourceVersionMatch=NotOlderThan", Some(false)),
        ] {
            assert_eq!(read(query, true).unwrap().initial_events, initial_events, "{query}");
        }
        assert_eq!(read("allowWatchBookmarks=true", false).unwrap().initial_events, None);
        assert!(read("continue=x", true).unwrap_err().ends_with("is forbidden when continue is provided"));
        assert!(read("continue=x&resourceVersion=7", true).is_ok());
    }

    #[test]
    fn write_options_are_refused_in_upstreams_words() {
        for (query, said) in [
            ("dryRun=Some", "dryRun: Unsupported value: [\"Some\"]: supported values: \"All\""),
            (
                "fieldValidation=x",
                "fieldValidation: Unsupported value: \"x\": supported values: \"\", \"Ignore\", \"Strict\", \"Warn\"",
            ),
        ] {
            let error = WriteOptions::read(&Parameters::read(query), "CreateOptions", Vec::new()).unwrap_err();
            assert_eq!(error.message, format!("CreateOptions.meta.k8s.io \"\" is invalid: {said}"));
        }
        let options = WriteOptions::read(&Parameters::read("dryRun=All&fieldManager=m"), "CreateOptions", Vec::new());
        assert!(matches!(options, Ok(WriteOptions { dry_run: true, manager, .. }) if manager == "m"));
    }
}
