//! What names may be; each rule says what is wrong, in upstream's words, and nothing when nothing is.
//!
//! `is_prefix`: the name is a `generateName`, to which letters will be added, so it may end with a dash.
//! Source: apimachinery `pkg/util/validation/validation.go`, `pkg/api/validation/{generic,objectmeta}.go`, `pkg/api/validation/path`.

use std::borrow::Cow;

pub use fairlead_api::selector::label_words::{key_problems as qualified, value_problems as label_value};

const LABEL_BYTES_MAX: usize = 63;
const SUBDOMAIN_BYTES_MAX: usize = 253;

const LABEL: &str = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and \
    end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is \
    '[a-z0-9]([-a-z0-9]*[a-z0-9])?')";
const SUBDOMAIN: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and \
    must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is \
    '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
const SEARCH: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', \
    and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is \
    '_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?(\\._?[a-z0-9]([-_a-z0-9]*[a-z0-9])?)*')";
const LABEL_1035: &str = "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic \
    character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation is \
    '[a-z]([-a-z0-9]*[a-z0-9])?')";

const CONFIG_KEY: &str = "a valid config key must consist of alphanumeric characters, '-', '_' or '.' (e.g. 'key.name',  or \
    'KEY_NAME',  or 'key-name', regex used for validation is '[-._a-zA-Z0-9]+')";

fn too_long(problems: &mut Vec<String>, name: &str, bytes_max: usize) {
    if name.len() > bytes_max {
        problems.push(format!("must be no more than {bytes_max} characters"));
    }
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit()
}

fn is_label(name: &str) -> bool {
    let bytes = name.as_bytes();
    let edge = |byte: Option<&u8>| byte.is_some_and(|byte| is_plain(*byte));
    edge(bytes.first()) && edge(bytes.last()) && bytes.iter().all(|byte| is_plain(*byte) || *byte == b'-')
}

/// A prefix that ends with a dash is judged as a name that it could become. Upstream lets a letter stand for the last two
/// bytes, so that nobody looks at the one before the dash.
fn masked(name: &str, is_prefix: bool) -> Cow<'_, str> {
    let seen = name.len().checked_sub(2).filter(|_| is_prefix && name.ends_with('-'));
    match seen.and_then(|end| name.get(..end)) {
        Some(seen) => format!("{seen}a").into(),
        None => name.into(),
    }
}

/// A label of a domain name, as namespaces have.
pub fn dns_label(name: &str, is_prefix: bool) -> Vec<String> {
    let (name, mut problems) = (masked(name, is_prefix), Vec::new());
    too_long(&mut problems, &name, LABEL_BYTES_MAX);
    if !is_label(&name) {
        let has_dots = name.split('.').all(is_label);
        problems.push(if has_dots { "must not contain dots" } else { LABEL }.to_owned());
    }
    problems
}

/// A domain name, as most kinds have.
pub fn dns_subdomain(name: &str, is_prefix: bool) -> Vec<String> {
    let (name, mut problems) = (masked(name, is_prefix), Vec::new());
    too_long(&mut problems, &name, SUBDOMAIN_BYTES_MAX);
    if !name.split('.').all(is_label) {
        problems.push(SUBDOMAIN.to_owned());
    }
    problems
}

/// A domain that resolvers search, where labels may have underscores.
pub fn dns_search(name: &str) -> Vec<String> {
    let mut problems = Vec::new();
    too_long(&mut problems, name, SUBDOMAIN_BYTES_MAX);
    let is_part = |part: &str| {
        let bytes = part.strip_prefix('_').unwrap_or(part).as_bytes();
        let edge = |byte: Option<&u8>| byte.is_some_and(|byte| is_plain(*byte));
        edge(bytes.first())
            && edge(bytes.last())
            && bytes.iter().all(|byte| is_plain(*byte) || matches!(byte, b'-' | b'_'))
    };
    if !name.split('.').all(is_part) {
        problems.push(SEARCH.to_owned());
    }
    problems
}

/// A label of a domain name that begins with a letter, as services have.
pub fn dns_1035_label(name: &str, is_prefix: bool) -> Vec<String> {
    let (name, mut problems) = (masked(name, is_prefix), Vec::new());
    too_long(&mut problems, &name, LABEL_BYTES_MAX);
    if !is_label(&name) || !name.starts_with(|letter: char| letter.is_ascii_lowercase()) {
        problems.push(LABEL_1035.to_owned());
    }
    problems
}

/// Anything that can stand in a path, as roles have.
pub fn path_segment(name: &str, is_prefix: bool) -> Vec<String> {
    if !is_prefix && matches!(name, "." | "..") {
        return vec![format!("may not be '{name}'")];
    }
    ["/", "%"].iter().filter(|each| name.contains(**each)).map(|each| format!("may not contain '{each}'")).collect()
}

/// A key of a config map's or a secret's data.
pub fn config_key(key: &str) -> Vec<String> {
    let mut problems = Vec::new();
    too_long(&mut problems, key, SUBDOMAIN_BYTES_MAX);
    if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.')) {
        problems.push(CONFIG_KEY.to_owned());
    }
    match key {
        "." => problems.push("must not be '.'".to_owned()),
        ".." => problems.push("must not be '..'".to_owned()),
        _ if key.starts_with("..") => problems.push("must not start with '..'".to_owned()),
        _ => {}
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_judged_as_upstream_judges_them() {
        for (rule, good, bad) in [
            (dns_label as fn(&str, bool) -> Vec<String>, &["a", "0-b"][..], &["", "-a", "a.b", "A", "a-"][..]),
            (dns_subdomain, &["a", "a.b-c.0"], &["", "a..b", ".a", "a_b", "a-"]),
            (dns_1035_label, &["a", "a-0"], &["0a", "", "a.b"]),
            (path_segment, &["a:b", "A", "...", ""], &[".", "..", "a/b", "%"]),
        ] {
            for name in good {
                assert!(rule(name, false).is_empty(), "{name:?}");
            }
            for name in bad {
                assert_eq!(rule(name, false).len(), 1, "{name:?}");
            }
        }
    }

    #[test]
    fn a_prefix_may_end_with_a_dash() {
        assert!(dns_subdomain("web-", true).is_empty() && !dns_subdomain("web-", false).is_empty());
        assert!(!dns_label("-", true).is_empty() && !dns_label("A_-", true).is_empty());
        assert!(dns_label("A-", true).is_empty() && dns_label("--", true).is_empty());
    }
}
