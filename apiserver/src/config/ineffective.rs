//! Finds flags that were given and do nothing, so that the apiserver can log them at startup.

use super::build::curves;
use super::flags::Given;
use super::table::{self, Effect};

/// A setting that other flags depend on.
struct Prerequisite {
    /// The name of the dependent flag, or the common start of several names.
    prefix: &'static str,
    /// What the command line needs, as the log shows it.
    needs: &'static str,
    is_met: fn(&Given) -> bool,
}

fn has(given: &Given, name: &str) -> bool {
    given.text(name).is_some()
}

/// The first entry whose prefix matches applies.
const PREREQUISITES: [Prerequisite; 10] = [
    Prerequisite { prefix: "oidc-", needs: "--oidc-issuer-url", is_met: |given| has(given, "oidc-issuer-url") },
    Prerequisite {
        prefix: "requestheader-",
        needs: "--requestheader-client-ca-file",
        is_met: |given| has(given, "requestheader-client-ca-file"),
    },
    Prerequisite {
        prefix: "authentication-token-webhook-",
        needs: "--authentication-token-webhook-config-file",
        is_met: |given| has(given, "authentication-token-webhook-config-file"),
    },
    Prerequisite {
        prefix: "authorization-webhook-",
        needs: "--authorization-webhook-config-file",
        is_met: |given| has(given, "authorization-webhook-config-file"),
    },
    Prerequisite {
        prefix: "audit-policy-file",
        needs: "--audit-log-path or --audit-webhook-config-file",
        is_met: |given| has(given, "audit-log-path") || has(given, "audit-webhook-config-file"),
    },
    Prerequisite {
        prefix: "audit-log-batch-",
        needs: "--audit-log-path and --audit-log-mode=batch",
        is_met: |given| has(given, "audit-log-path") && given.text("audit-log-mode").as_deref() == Some("batch"),
    },
    Prerequisite { prefix: "audit-log-", needs: "--audit-log-path", is_met: |given| has(given, "audit-log-path") },
    Prerequisite {
        prefix: "audit-webhook-",
        needs: "--audit-webhook-config-file",
        is_met: |given| has(given, "audit-webhook-config-file"),
    },
    Prerequisite {
        prefix: "tls-curve-preferences",
        needs: "a supported key exchange in its list: 23, 24 or 29",
        is_met: |given| !curves(given).is_empty(),
    },
    Prerequisite {
        prefix: "tls-cipher-suites",
        needs: "TLS 1.2, which --tls-min-version=VersionTLS13 disables",
        is_met: |given| given.text("tls-min-version").as_deref() != Some("VersionTLS13"),
    },
];

/// Flags without effect that say where or how data is stored, or who gets in, and what happens instead.
const CONSEQUENCES: [(&str, &str); 8] = [
    (
        "etcd-servers-overrides",
        "every resource is stored at --etcd-servers, so apiservers that follow this flag see other objects",
    ),
    ("storage-media-type", "objects are stored as JSON"),
    ("emulated-version", "objects are stored in this release's storage versions, which older apiservers may not read"),
    (
        "min-compatibility-version",
        "objects are stored in this release's storage versions, which older apiservers may not read",
    ),
    ("enable-garbage-collector", "deletion propagation is always on"),
    ("feature-gates", "no gate is switched, including those that restrict authentication, authorization or admission"),
    ("external-hostname", "the ServiceAccount issuer's discovery ignores it; set --service-account-jwks-uri"),
    ("peer-ca-file", "no request is proxied to another apiserver, and this CA verifies no peer"),
];

fn prerequisite(name: &str) -> Option<&'static Prerequisite> {
    let is_implemented = table::find(name).is_some_and(|flag| flag.effect == Effect::Full);
    PREREQUISITES.iter().find(|each| is_implemented && name.starts_with(each.prefix))
}

/// The given flags that are not implemented, whatever their value, and those whose prerequisite is missing.
pub(super) fn find(given: &Given) -> Vec<&'static str> {
    let lacks_prerequisite = |name| has(given, name) && prerequisite(name).is_some_and(|each| !(each.is_met)(given));
    table::all()
        .filter(|flag| given.if_given(flag.name).is_some())
        .filter(|flag| flag.effect == Effect::Later || lacks_prerequisite(flag.name))
        .map(|flag| flag.name)
        .collect()
}

/// Logs the flags that [`find`] returned.
pub(crate) fn warn(flags: &[&'static str]) {
    let mut unimplemented = Vec::new();
    for &flag in flags {
        match (prerequisite(flag), CONSEQUENCES.iter().find(|(name, _)| *name == flag)) {
            (Some(each), _) => {
                tracing::warn!(flag, needs = each.needs, "this flag has no effect without another setting")
            }
            (None, Some((_, consequence))) => tracing::warn!("--{flag} has no effect: {consequence}"),
            (None, None) => unimplemented.push(flag),
        }
    }
    if !unimplemented.is_empty() {
        tracing::warn!(flags = unimplemented.join(","), "these flags are accepted but have no effect");
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn a_flag_about_data_or_access_gets_a_warning_of_its_own() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(File::create(&log).unwrap()).finish();
        let unimplemented = table::all().filter(|flag| flag.effect == Effect::Later);
        let flags: Vec<_> = unimplemented.map(|flag| flag.name).collect();
        tracing::subscriber::with_default(subscriber, || warn(&flags));
        let log = std::fs::read_to_string(&log).unwrap();
        for (flag, consequence) in CONSEQUENCES {
            assert!(log.contains(&format!("--{flag} has no effect: {consequence}\n")), "{flag}: {log}");
        }
        assert_eq!(log.lines().count(), CONSEQUENCES.len() + 1, "the others share a line");
    }
}
