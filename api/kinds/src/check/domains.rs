//! Names that are made of domains or stand behind one, and identifiers, in the words of upstream's rules.
//!
//! Source: apimachinery `pkg/util/validation/validation.go`, `pkg/api/validate/content/identifier.go`.

use fairlead_api::field::Error;

use super::{Cursor, names};
use crate::strategy::Errors;

const DOMAIN_BYTES_MAX: usize = 253;
const TOO_LONG: &str = "must be no more than";

const WILDCARD: &str = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must \
    consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character (e.g. '*.example.com', \
    regex used for validation is '\\*\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
const HTTP_PATH: &str = "Invalid path (regex used for validation is '[A-Za-z0-9/\\-._~%!$&'()*+,;=:]+')";
const IDENTIFIER: &str = "a valid C identifier must start with alphabetic character or '_', followed by a string of \
    alphanumeric characters or '_' (e.g. 'my_name',  or 'MY_NAME',  or 'MyName', regex used for validation is \
    '[A-Za-z_][A-Za-z0-9_]*')";

/// What is wrong with `*.example.com`.
pub fn wildcard_problems(name: &str) -> Vec<String> {
    let mut problems = Vec::new();
    if name.len() > DOMAIN_BYTES_MAX {
        problems.push(format!("{TOO_LONG} {DOMAIN_BYTES_MAX} characters"));
    }
    let is_domain = |domain: &str| names::dns_subdomain(domain, false).iter().all(|said| said.starts_with(TOO_LONG));
    if !name.strip_prefix("*.").is_some_and(is_domain) {
        problems.push(WILDCARD.to_owned());
    }
    problems
}

/// Complains unless it is a domain and a path, as in `acme.io/foo`.
pub fn prefixed_path(name: &Cursor<'_>, errors: &mut Errors) {
    let (domain, path) = match name.text().split_once('/') {
        _ if name.text().is_empty() => return name.required(errors, ""),
        Some((domain, path)) if !domain.is_empty() && !path.is_empty() => (domain, path),
        _ => return name.invalid(errors, "must be a domain-prefixed path (such as \"acme.io/foo\")"),
    };
    errors
        .extend(names::dns_subdomain(domain, false).into_iter().map(|said| Error::invalid(name.path(), domain, said)));
    if !path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&byte)) {
        errors.push(Error::invalid(name.path(), path, HTTP_PATH));
    }
}

/// Complains unless it is a domain of three parts or more.
pub fn of_three(name: &Cursor<'_>, errors: &mut Errors) {
    let problems = names::dns_subdomain(name.text(), false);
    if name.text().is_empty() {
        name.required(errors, "");
    } else if !problems.is_empty() {
        name.invalid(errors, problems.join(","));
    } else if name.text().split('.').count() < 3 {
        name.invalid(errors, "should be a domain with at least three segments separated by dots");
    }
}

/// What is wrong with a name that C could have.
pub fn identifier_problems(name: &str) -> Vec<String> {
    let rest = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    match rest && !name.is_empty() && !name.as_bytes()[0].is_ascii_digit() {
        true => Vec::new(),
        false => vec![IDENTIFIER.to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::object::Value;

    use super::*;

    fn said(rule: fn(&Cursor<'_>, &mut Errors), text: &str) -> String {
        let mut errors = Errors::new();
        rule(&Cursor::new("x", Value::from(text)), &mut errors);
        errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn names_of_domains_are_judged_as_upstream_judges_them() {
        for (text, good) in
            [("*.a.b", true), ("*.a", true), ("*", false), ("*.*.a", false), ("a.*.b", false), ("*.a.", false)]
        {
            assert_eq!(wildcard_problems(text).is_empty(), good, "{text}");
        }
        for (text, good) in [("a", true), ("_1", true), ("1a", false), ("", false), ("a-b", false)] {
            assert_eq!(identifier_problems(text).is_empty(), good, "{text}");
        }
        assert_eq!(said(of_three, "a.b.c"), "");
        assert_eq!(said(of_three, ""), "x: Required value");
        assert_eq!(
            said(of_three, "a.b"),
            "x: Invalid value: \"a.b\": should be a domain with at least three segments separated by dots"
        );
        assert_eq!(said(prefixed_path, "a.io/b/c"), "");
        assert_eq!(
            said(prefixed_path, "a.io"),
            "x: Invalid value: \"a.io\": must be a domain-prefixed path (such as \"acme.io/foo\")"
        );
        assert_eq!(said(prefixed_path, "a/b c"), format!("x: Invalid value: \"b c\": {HTTP_PATH}"));
    }
}
