//! ARCHITECTURE.md lists exactly the files that may have unsafe code.
//!
//! The workspace denies the lint `unsafe_code`, so a file with such code has to allow it.

use std::collections::BTreeSet;

use super::{assert_none, rust, top};

/// The paths that begin the items of the section "Unsafe code".
fn listed_files(architecture: &str) -> BTreeSet<String> {
    let (_, rest) = architecture.split_once("\n## Unsafe code\n").expect("the page has a section on unsafe code");
    let section = rest.split("\n## ").next().unwrap_or_default();
    section.lines().filter_map(|line| line.strip_prefix("- `")?.split('`').next()).map(str::to_owned).collect()
}

fn allows_unsafe_code(source: &str) -> bool {
    source.lines().any(|line| line.contains("unsafe_code") && !line.trim_start().starts_with("//"))
}

#[test]
fn the_list_of_unsafe_code_matches_the_source() {
    let listed = listed_files(&std::fs::read_to_string(top().join("ARCHITECTURE.md")).expect("readable"));
    let sources = rust().filter(|(path, _)| !path.starts_with("dev/tidy/"));
    let found: BTreeSet<String> = sources.filter(|(_, text)| allows_unsafe_code(text)).map(|(path, _)| path).collect();
    let mut offenders: Vec<String> = found.difference(&listed).map(|path| format!("{path} is not listed")).collect();
    offenders.extend(listed.difference(&found).map(|path| format!("{path} has no unsafe code")));
    assert_none(&offenders, "correct the section \"Unsafe code\" of ARCHITECTURE.md:");
}
