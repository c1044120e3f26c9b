//! Names of signers: a domain and a path, as in `example.com/signer`.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidateSignerName`).

use fairlead_api::field::Error;
use fairlead_api::text::quote;

use crate::check::{Cursor, names};
use crate::strategy::Errors;

const DOMAIN_BYTES_MAX: usize = 253;
/// A domain, a slash, and a namespace, a dot and a name.
const BYTES_MAX: usize = DOMAIN_BYTES_MAX + 1 + 63 + 1 + 253;

/// Complains unless it can be the name of a signer.
pub(crate) fn name(name: &Cursor<'_>, errors: &mut Errors) {
    let parts: Vec<&str> = name.text().split('/').collect();
    let [domain, path] = parts[..] else {
        return match name.text() {
            "" => name.required(errors, ""),
            _ => {
                name.invalid(errors, "must be a fully qualified domain and path of the form 'example.com/signer-name'")
            }
        };
    };
    if domain.len() > DOMAIN_BYTES_MAX {
        errors.push(Error::too_long(name.path(), DOMAIN_BYTES_MAX));
    }
    labels(domain, names::dns_label, name, errors);
    if !domain.contains('.') {
        let said = "should be a domain with at least two segments separated by dots";
        errors.push(Error::invalid(name.path(), domain, said));
    }
    labels(path, names::dns_subdomain, name, errors);
    if name.text().len() > BYTES_MAX {
        errors.push(Error::too_long(name.path(), BYTES_MAX));
    }
}

/// The first bad label alone is spoken of.
fn labels(part: &str, rule: fn(&str, bool) -> Vec<String>, name: &Cursor<'_>, errors: &mut Errors) {
    let bad = part.split('.').map(|label| (label, rule(label, false))).find(|(_, problems)| !problems.is_empty());
    for (label, problem) in
        bad.into_iter().flat_map(|(label, problems)| problems.into_iter().map(move |each| (label, each)))
    {
        errors.push(Error::invalid(name.path(), part, format!("validating label {}: {problem}", quote(label))));
    }
}
