//! What holds where no label says anything, and whom no rule binds.
//!
//! Source: k8s.io/pod-security-admission `admission/api`.

use std::collections::BTreeSet;

use fairlead_api::field::{Error, Path, join};
use fairlead_kinds::check::names;
use serde::Deserialize;

use super::policy::{Policy, Rules, level, version};

/// The settings' versions and kinds.
pub(crate) const KINDS: [(&str, &str); 3] = [
    ("pod-security.admission.config.k8s.io/v1", "PodSecurityConfiguration"),
    ("pod-security.admission.config.k8s.io/v1beta1", "PodSecurityConfiguration"),
    ("pod-security.admission.config.k8s.io/v1alpha1", "PodSecurityConfiguration"),
];

/// As they are written.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    defaults: Defaults,
    exemptions: Exemptions,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct Defaults {
    enforce: String,
    enforce_version: String,
    audit: String,
    audit_version: String,
    warn: String,
    warn_version: String,
}

/// Whom no rule binds.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Exemptions {
    pub(super) usernames: Vec<String>,
    pub(super) namespaces: Vec<String>,
    pub(super) runtime_classes: Vec<String>,
}

fn rules(name: &str, said: &str, of: &str, errors: &mut Vec<Error>) -> Rules {
    let (path, mut rules) = (Path::new("defaults"), Rules::default());
    if !said.is_empty() {
        match level(said) {
            Some(level) => rules.level = level,
            None => {
                errors.push(Error::invalid(&path.child(name), said, "must be one of privileged, baseline, restricted"))
            }
        }
    }
    if !of.is_empty() {
        match version(of) {
            Some(version) => rules.version = version,
            None => {
                let path = path.child(&format!("{name}-version"));
                errors.push(Error::invalid(&path, of, r#"must be "latest" or "v1.x""#));
            }
        }
    }
    rules
}

/// What is wrong with a name.
type Problems<'p> = &'p dyn Fn(&str) -> Vec<String>;

impl Exemptions {
    fn check(&self, errors: &mut Vec<Error>) {
        let nobody =
            |name: &str| if name.is_empty() { vec!["username must not be empty".to_owned()] } else { Vec::new() };
        let lists: [(&str, &[String], Problems<'_>); 3] = [
            ("namespaces", &self.namespaces, &|name| names::dns_label(name, false)),
            ("runtimeClasses", &self.runtime_classes, &|name| names::dns_subdomain(name, false)),
            ("usernames", &self.usernames, &nobody),
        ];
        for (field, list, problems) in lists {
            let mut seen = BTreeSet::new();
            for (at, name) in list.iter().enumerate() {
                let path = Path::new("exemptions").child(field).index(at);
                let problems = problems(name);
                if !problems.is_empty() {
                    errors.push(Error::invalid(&path, name.as_str(), problems.join(", ")));
                } else if !seen.insert(name) {
                    errors.push(Error::duplicate(&path, name.as_str()));
                }
            }
        }
    }
}

impl Settings {
    /// Whether they say what is enforced in a namespace without a label.
    pub(super) fn has_level(&self) -> bool {
        !self.defaults.enforce.is_empty()
    }

    /// As they are used.
    ///
    /// # Errors
    /// What is wrong with them.
    pub(super) fn read(self) -> Result<(Policy, Exemptions), String> {
        let (Defaults { enforce, enforce_version, audit, audit_version, warn, warn_version }, mut errors) =
            (self.defaults, Vec::new());
        let usual = Policy {
            enforce: rules("enforce", &enforce, &enforce_version, &mut errors),
            warn: rules("warn", &warn, &warn_version, &mut errors),
            audit: rules("audit", &audit, &audit_version, &mut errors),
        };
        self.exemptions.check(&mut errors);
        match errors.is_empty() {
            true => Ok((usual, self.exemptions)),
            false => Err(join(errors.iter().map(ToString::to_string))),
        }
    }
}
