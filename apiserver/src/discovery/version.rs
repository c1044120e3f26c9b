//! `/version`: of which Kubernetes release this server's API is, and what the program is.
//!
//! Source: apimachinery `pkg/version/types.go`.

use fairlead_api::text::quote;
use fairlead_api::version::architecture;

/// The release whose API is served.
const MAJOR: &str = "1";
const MINOR: &str = "36";
const PATCH: &str = "4";
/// The oldest minor release that an API server beside this one may be of.
const MINOR_COMPATIBLE: &str = "35";
const COMPILER: &str = "rustc";

/// What is not known when this is compiled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Version {
    /// The commit that the program was built from.
    pub commit: String,
    /// When it was built.
    pub date: String,
}

impl Version {
    /// `v1.36.4+fairlead-0.1.0`: clients compare what is before the plus.
    pub fn name() -> String {
        format!("v{MAJOR}.{MINOR}.{PATCH}+fairlead-{}", env!("CARGO_PKG_VERSION"))
    }

    fn tree(&self) -> &'static str {
        if self.commit.is_empty() { "" } else { "clean" }
    }

    /// As metrics have it.
    pub(crate) fn labels(self) -> [(&'static str, String); 9] {
        [
            ("git_tree_state", self.tree().to_owned()),
            ("build_date", self.date),
            ("compiler", COMPILER.to_owned()),
            ("git_commit", self.commit),
            ("git_version", Version::name()),
            ("go_version", String::new()),
            ("major", MAJOR.to_owned()),
            ("minor", MINOR.to_owned()),
            ("platform", platform()),
        ]
    }

    /// In upstream's order.
    pub(crate) fn to_json(&self) -> String {
        let fields = [
            ("major", MAJOR),
            ("minor", MINOR),
            ("emulationMajor", MAJOR),
            ("emulationMinor", MINOR),
            ("minCompatibilityMajor", MAJOR),
            ("minCompatibilityMinor", MINOR_COMPATIBLE),
            ("gitVersion", &Version::name()),
            ("gitCommit", &self.commit),
            ("gitTreeState", self.tree()),
            ("buildDate", &self.date),
            ("goVersion", ""),
            ("compiler", COMPILER),
            ("platform", &platform()),
        ];
        let fields = fields.map(|(name, value)| format!("\"{name}\":{}", quote(value)));
        format!("{{{}}}", fields.join(","))
    }
}

/// As in `linux/amd64`.
fn platform() -> String {
    format!("{}/{}", std::env::consts::OS, architecture())
}

#[cfg(test)]
mod tests {
    use fairlead_api::version::RELEASE;

    use super::*;

    #[test]
    fn openapi_documents_name_the_same_release() {
        assert_eq!(RELEASE, format!("{MAJOR}.{MINOR}"));
    }
}
