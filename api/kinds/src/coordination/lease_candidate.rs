//! LeaseCandidate: who could hold a lease, and which version it is.
//!
//! Source: k8s.io/kubernetes `pkg/apis/coordination/validation/validation.go` (`ValidateLeaseCandidateSpec`).

use fairlead_api::object::Object;

use super::election;
use crate::check::semver::Semver;
use crate::check::{Cursor, names};
use crate::strategy::{Cell, Context, Errors, Finalizers, Strategy, Writes};

#[derive(Debug)]
pub(crate) struct LeaseCandidate;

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
            let version = parse_version(field.text());
            if version.is_none() && !field.text().is_empty() {
                field.invalid(&mut errors, "must be a valid semantic version");
            }
            version.unwrap_or_default()
        };
        let emulates = version(&emulated);
        let is = version(&binary);
        if binary.text().is_empty() {
            binary.required(&mut errors, "");
        } else if !emulated.text().is_empty() && is.order(&emulates).is_lt() {
            binary.invalid(&mut errors, "must be greater than or equal to `emulationVersion`");
        }
        match strategy.text() {
            "" => strategy.required(&mut errors, ""),
            text => {
                if text == "OldestEmulationVersion" && emulates.order(&Semver::default()).is_eq() {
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

/// The numbers of a prerelease must fit in 64 bits, too.
fn parse_version(text: &str) -> Option<Semver> {
    let fits = |word: &String| word.parse::<u64>().is_ok() || !word.bytes().all(|byte| byte.is_ascii_digit());
    Semver::parse(text).ok().filter(|version| version.before.iter().all(fits))
}

#[cfg(test)]
mod tests {
    use super::parse_version;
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
        let versions: Vec<_> = sorted.iter().map(|text| parse_version(text).unwrap()).collect();
        assert!(versions.is_sorted_by(|one, other| one.order(other).is_lt()), "{versions:?}");
        assert!(parse_version("1.0.0+x").unwrap().order(&parse_version("1.0.0").unwrap()).is_eq());
        for bad in [
            "",
            "1",
            "1.0",
            "01.0.0",
            "1.0.0-",
            "1.0.0-01",
            "1.0.0+",
            "v1.0.0",
            "1.0.0.0",
            "1.0.0-99999999999999999999",
        ] {
            assert_eq!(parse_version(bad), None, "{bad}");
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
