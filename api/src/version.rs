//! Of which release this API is, and in which order the versions of a group stand by their names: `v2`, `v1`, `v1beta2`,
//! `v1beta1`, `v1alpha1`, and what is called otherwise behind them.
//!
//! Source: apimachinery `pkg/version/helpers.go`.

use std::cmp::{Ordering, Reverse};

/// The release of Kubernetes whose API this is.
pub const RELEASE: &str = "1.36";

/// The architecture of this build, by Go's name for it, which the API and images use.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "powerpc64" => "ppc64le",
        other => other,
    }
}

/// How finished an API is, its major version and its minor one; `None` for what is called otherwise.
pub fn rank(version: &str) -> Option<(u8, u64, u64)> {
    let digits = |text: &str| text.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(text.len());
    let number = |text: &str| if text.starts_with('0') { None } else { text.parse::<u64>().ok() };
    let rest = version.strip_prefix('v')?;
    let (major, rest) = rest.split_at(digits(rest));
    let major = number(major)?;
    match (rest, rest.strip_prefix("beta"), rest.strip_prefix("alpha")) {
        ("", ..) => Some((2, major, 0)),
        (_, Some(minor), _) => Some((1, major, number(minor)?)),
        (.., Some(minor)) => Some((0, major, number(minor)?)),
        _ => None,
    }
}

/// Which version comes first.
pub fn order(a: &str, b: &str) -> Ordering {
    Reverse(rank(a)).cmp(&Reverse(rank(b))).then_with(|| a.cmp(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered_as_upstream_orders_them() {
        let mut found = ["v1alpha1", "foo", "v1", "v11beta2", "v10", "v1beta1", "v2", "bar", "v3beta1", "v01"];
        found.sort_by(|a, b| order(a, b));
        assert_eq!(found, ["v10", "v2", "v1", "v11beta2", "v3beta1", "v1beta1", "v1alpha1", "bar", "foo", "v01"]);
    }
}
