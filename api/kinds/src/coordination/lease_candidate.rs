//! LeaseCandidate: who could hold a lease, and which version it is.
//!
//! Source: k8s.io/kubernetes `pkg/apis/coordination/validation/validation.go` (`ValidateLeaseCandidateSpec`).

use std::cmp::Ordering;

use fairlead_api::object::Object;

use super::election;
use crate::check::{Cursor, names};
use crate::strategy::{Cell, Context, Errors, Finalizers, Strategy, Writes};

#[derive(Debug)]
pub(super) struct LeaseCandidate;

impl Strategy for LeaseCandidate {
    fn writes(&self) -> Writes {
        Writes { create_on_update: true, unconditional_update: false }
    }

    fn finalizers(&self) -> Finalizers {
        Finalizers::Any
    }

    fn name_problems(&self, name: &str, _: bool) -> Vec<String> {
        names::config_key(name)
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
        let (lease, strategy) = (spec.get("leaseName"), spec.get("strategy"));
        let (emulated, binary) = (spec.get("emulationVersion"), spec.get("binaryVersion"));
        if lease.text().is_empty() {
            lease.required(&mut errors, "");
        }
        let mut version = |field: &Cursor<'_>| {
            let version = Version::parse(field.text());
            if version.is_none() && !field.text().is_empty() {
                field.invalid(&mut errors, "must be a valid semantic version");
            }
            version.unwrap_or_default()
        };
        let emulates = version(&emulated);
        let is = version(&binary);
        if binary.text().is_empty() {
            binary.required(&mut errors, "");
        } else if !emulated.text().is_empty() && is < emulates {
            binary.invalid(&mut errors, "must be greater than or equal to `emulationVersion`");
        }
        match strategy.text() {
            "" => strategy.required(&mut errors, ""),
            text => {
                if text == "OldestEmulationVersion" && emulates == Version::default() {
                    emulated.required(&mut errors, "must be specified when `strategy` is 'OldestEmulationVersion'");
                }
                election(&strategy, &mut errors);
            }
        }
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let (mut errors, spec, old) =
            (self.validate(context, object), Cursor::field(object, "spec"), Cursor::field(old, "spec"));
        spec.get("leaseName").immutable(&mut errors, &old.get("leaseName"));
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let spec = Cursor::field(object, "spec");
        let texts = ["leaseName", "binaryVersion", "emulationVersion"].map(|name| Cell::from(spec.get(name).text()));
        let ends = (Cell::from(object.name()), Cell::Age(object.creation_timestamp()));
        [ends.0].into_iter().chain(texts).chain([ends.1]).collect()
    }
}

/// A version by semver.org: three numbers and what comes before a release; the build does not count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Version {
    numbers: [u64; 3],
    before: Vec<String>,
}

fn number(text: &str) -> Option<u64> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit()) && (text == "0" || !text.starts_with('0'));
    text.parse().ok().filter(|_| is_plain)
}

impl Version {
    fn parse(text: &str) -> Option<Version> {
        let is_word =
            |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        let (text, build) = text.split_once('+').map_or((text, None), |(text, build)| (text, Some(build)));
        let (numbers, before) = text.split_once('-').map_or((text, None), |(text, before)| (text, Some(before)));
        let numbers: Vec<u64> = numbers.split('.').map(number).collect::<Option<_>>()?;
        let before: Vec<String> = before.iter().flat_map(|before| before.split('.')).map(str::to_owned).collect();
        let is_good = |word: &String| {
            is_word(word) && (number(word).is_some() || !word.bytes().all(|byte| byte.is_ascii_digit()))
        };
        let are_good = before.iter().all(is_good) && build.is_none_or(|build| build.split('.').all(is_word));
        Some(Version { numbers: numbers.try_into().ok()?, before }).filter(|_| are_good)
    }
}

impl Ord for Version {
    fn cmp(&self, other: &Version) -> Ordering {
        let word = |one: &String, other: &String| match (number(one), number(other)) {
            (Some(one), Some(other)) => one.cmp(&other),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => one.cmp(other),
        };
        let release = match (self.before.is_empty(), other.before.is_empty()) {
            (true, true) => Ordering::Equal,
            (true, false) => Ordering::Greater,
            (false, true) => Ordering::Less,
            (false, false) => {
                let words = self.before.iter().zip(&other.before).map(|(one, other)| word(one, other));
                words.into_iter().find(|order| order.is_ne()).unwrap_or(self.before.len().cmp(&other.before.len()))
            }
        };
        self.numbers.cmp(&other.numbers).then(release)
    }
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Version) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::Version;
    use crate::check::testing::{each_change_is_refused, each_is_refused, each_prints};
    use crate::strategy::Part;

    const GROUP: &str = "coordination.k8s.io";
    const GOOD: &str = "
apiVersion: coordination.k8s.io/v1beta1
kind: LeaseCandidate
metadata: {name: A, namespace: b, creationTimestamp: 2023-11-14T22:00:00Z}
spec: {leaseName: l, binaryVersion: 1.36.0, emulationVersion: 1.35.0, strategy: OldestEmulationVersion}
";

    #[test]
    fn versions_are_ordered_as_semver_has_it() {
        let sorted = ["1.0.0-1", "1.0.0-2", "1.0.0-10", "1.0.0-a", "1.0.0-a.1", "1.0.0", "1.2.0", "1.10.0"];
        let versions: Vec<Version> = sorted.iter().map(|text| Version::parse(text).unwrap()).collect();
        assert!(versions.is_sorted_by(|one, other| one < other), "{versions:?}");
        assert_eq!(Version::parse("1.0.0+x"), Version::parse("1.0.0"));
        for bad in ["", "1", "1.0", "01.0.0", "1.0.0-", "1.0.0-01", "1.0.0+", "v1.0.0", "1.0.0.0"] {
            assert_eq!(Version::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        each_is_refused(
            GROUP,
            "leasecandidates",
            GOOD,
            &[
                ("metadata.name = a/b", "metadata.name: Invalid value: \"a/b\": <config key>"),
                ("metadata.namespace -", "metadata.namespace: Required value"),
                ("spec.leaseName -", "spec.leaseName: Required value"),
                (
                    "spec.binaryVersion = '1.36'",
                    "spec.binaryVersion: Invalid value: \"1.36\": must be a valid semantic version
                     spec.binaryVersion: Invalid value: \"1.36\": must be greater than or equal to \
                     `emulationVersion`",
                ),
                (
                    "spec.emulationVersion -",
                    "spec.emulationVersion: Required value: must be specified when `strategy` is \
                     'OldestEmulationVersion'",
                ),
                ("spec.strategy = example.com/Mine", ""),
                ("spec.strategy = a/b/c", "spec.strategy.strategy: Invalid value: \"a/b/c\": <label key>"),
                (
                    "spec -",
                    "spec.leaseName: Required value\nspec.binaryVersion: Required value\nspec.strategy: Required value",
                ),
                (
                    "spec.emulationVersion = v1\nspec.binaryVersion = x",
                    "spec.emulationVersion: Invalid value: \"v1\": must be a valid semantic version
                     spec.binaryVersion: Invalid value: \"x\": must be a valid semantic version
                     spec.emulationVersion: Required value: must be specified when `strategy` is 'OldestEmulationVersion'",
                ),
                (
                    "spec.emulationVersion = 1.37.0",
                    "spec.binaryVersion: Invalid value: \"1.36.0\": must be greater than or equal to `emulationVersion`",
                ),
                (
                    "spec.strategy = Mine",
                    "spec.strategy.strategy: Unsupported value: \"Mine\": supported values: \"OldestEmulationVersion\"",
                ),
                ("metadata.name = ..", "metadata.name: Invalid value: \"..\": must not be '..'"),
                ("metadata.name = ..a", "metadata.name: Invalid value: \"..a\": must not start with '..'"),
                ("spec.binaryVersion -", "spec.binaryVersion: Required value"),
                (
                    "spec.binaryVersion = 01.36.0",
                    "spec.binaryVersion: Invalid value: \"01.36.0\": must be a valid semantic version
                     spec.binaryVersion: Invalid value: \"01.36.0\": must be greater than or equal to \
                     `emulationVersion`",
                ),
                (
                    "spec.binaryVersion = 1.35.0-alpha.1",
                    "spec.binaryVersion: Invalid value: \"1.35.0-alpha.1\": must be greater than or equal to \
                     `emulationVersion`",
                ),
                (
                    "spec.emulationVersion = '1'",
                    "spec.emulationVersion: Invalid value: \"1\": must be a valid semantic version
                     spec.emulationVersion: Required value: must be specified when `strategy` is \
                     'OldestEmulationVersion'",
                ),
                (
                    "spec.strategy = oldestEmulationVersion",
                    "spec.strategy.strategy: Unsupported value: \"oldestEmulationVersion\": supported values: \
                     \"OldestEmulationVersion\"",
                ),
                ("spec.strategy = /a", "spec.strategy.strategy: Invalid value: \"/a\": prefix part must be non-empty"),
                ("spec.strategy = A_/b", "spec.strategy.strategy: Invalid value: \"A_/b\": prefix part <subdomain>"),
                ("spec.strategy = a.io/-", "spec.strategy.strategy: Invalid value: \"a.io/-\": <name part>"),
                (
                    "spec.emulationVersion = 1.36.0\nspec.binaryVersion = 1.36.0-rc.1",
                    "spec.binaryVersion: Invalid value: \"1.36.0-rc.1\": must be greater than or equal to \
                     `emulationVersion`",
                ),
                (
                    "metadata.name = a/b\nspec = {strategy: Mine}",
                    "metadata.name: Invalid value: \"a/b\": <config key>
                     spec.leaseName: Required value
                     spec.binaryVersion: Required value
                     spec.strategy.strategy: Unsupported value: \"Mine\": supported values: \
                     \"OldestEmulationVersion\"",
                ),
            ],
        );
        each_change_is_refused(
            GROUP,
            "leasecandidates",
            Part::Main,
            GOOD,
            &[("spec.leaseName = m", "spec.leaseName: Invalid value: \"m\": field is immutable")],
        );
        each_prints(GROUP, "leasecandidates", GOOD, &[("", "A | l | 1.36.0 | 1.35.0 | 13m")]);
    }
}
