//! Where a webhook is: a URL, or a service of the cluster.
//!
//! Source: apiserver `pkg/util/webhook/validation.go`, Go `net/url`.

use fairlead_api::field::Error;
use fairlead_api::text::quote;

use super::{Cursor, names};
use crate::strategy::Errors;

const FORM: &str = "; desired format: https://host[/path]";

/// Complains unless it says just one place, and that one well.
pub fn client(config: &Cursor<'_>, errors: &mut Errors) {
    let (location, service) = (config.get("url"), config.get("service"));
    match (location.is_present(), service.is_present()) {
        (true, false) => url(&location, errors),
        (false, true) => of_cluster(&service, errors),
        _ => config.required(errors, "exactly one of url or service is required"),
    }
}

/// The parts of a URL that are judged.
#[derive(Debug, Default, PartialEq, Eq)]
struct Parts<'u> {
    scheme: &'u str,
    user: Option<&'u str>,
    host: &'u str,
    query: &'u str,
    fragment: &'u str,
}

/// As Go reads it, with its words for the faults that people make.
fn parts(url: &str) -> Result<Parts<'_>, String> {
    let bad = |why: String| Err(format!("parse {}: {why}", quote(url)));
    if url.chars().any(|letter| letter.is_ascii_control()) {
        return bad("net/url: invalid control character in URL".to_owned());
    }
    let (rest, fragment) = url.split_once('#').unwrap_or((url, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let scheme = rest.split_once(':').filter(|(scheme, _)| {
        scheme.starts_with(|letter: char| letter.is_ascii_alphabetic())
            && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
    });
    let (scheme, rest) = match scheme {
        None if rest.starts_with(':') => return bad("missing protocol scheme".to_owned()),
        found => found.unwrap_or(("", rest)),
    };
    let authority = rest.strip_prefix("//").map(|rest| rest.split('/').next().unwrap_or_default()).unwrap_or_default();
    let (user, host) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
    if let Some(letter) = host.chars().find(|letter| " <>\"{}|\\^`".contains(*letter)) {
        return bad(format!("invalid character {} in host name", quote(&letter.to_string())));
    }
    let behind = host.rsplit_once(']').map_or(host, |(_, behind)| behind);
    if let Some((_, port)) = behind.rsplit_once(':').filter(|(_, port)| !port.bytes().all(|byte| byte.is_ascii_digit()))
    {
        return bad(format!("invalid port {} after host", quote(&format!(":{port}"))));
    }
    Ok(Parts { scheme, user, host, query, fragment })
}

/// Whether it is a URL of some host.
pub(crate) fn is_url(text: &str) -> bool {
    parts(text).is_ok_and(|parts| !parts.scheme.is_empty() && !parts.host.is_empty())
}

fn url(location: &Cursor<'_>, errors: &mut Errors) {
    let parts = match parts(location.text()) {
        Ok(parts) => parts,
        Err(problem) => return location.required(errors, format!("url must be a valid URL: {problem}{FORM}")),
    };
    let scheme = format!("'https' is the only allowed URL scheme{FORM}");
    for (is_wrong, part, said) in [
        // Go's schemes have small letters.
        (!parts.scheme.eq_ignore_ascii_case("https"), parts.scheme, scheme.as_str()),
        (parts.host.is_empty(), "", "host must be specified; desired format: https://host[/path]"),
        (parts.user.is_some(), parts.user.unwrap_or_default(), "user information is not permitted in the URL"),
        (!parts.fragment.is_empty(), parts.fragment, "fragments are not permitted in the URL"),
        (!parts.query.is_empty(), parts.query, "query parameters are not permitted in the URL"),
    ] {
        if is_wrong {
            errors.push(Error::invalid(location.path(), part, said));
        }
    }
}

fn of_cluster(service: &Cursor<'_>, errors: &mut Errors) {
    // Upstream passes name and namespace the wrong way round, so that each is asked for when the other is missing.
    for (missing, said) in [("namespace", "name"), ("name", "namespace")] {
        if service.get(missing).text().is_empty() {
            service.get(said).required(errors, "");
        }
    }
    let (port, path) = (service.get("port"), service.get("path"));
    if !(1..=65_535).contains(&port.int()) {
        port.invalid_number(errors, "port is not valid: must be between 1 and 65535, inclusive");
    }
    match path.text() {
        "" | "/" => {}
        "//" => path.invalid(errors, "segment[0] may not be empty"),
        text => {
            if !text.starts_with('/') {
                path.invalid(errors, "must start with a '/'");
            }
            // Upstream takes the first letter away, whichever it is.
            let rest = text.char_indices().nth(1).map_or("", |(at, _)| &text[at..]);
            for (at, segment) in rest.strip_suffix('/').unwrap_or(rest).split('/').enumerate() {
                match segment {
                    "" => path.invalid(errors, format!("segment[{at}] may not be empty")),
                    _ => {
                        let problems = names::dns_subdomain(segment, false);
                        path.invalid_each(errors, problems.into_iter().map(|said| format!("segment[{at}]: {said}")));
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::json;

    use super::*;

    #[test]
    fn places_are_judged_in_upstreams_words() {
        let invalid = |field: &str, value: &str, said: &str| format!("config.{field}: Invalid value: {value}: {said}");
        for (config, said) in [
            (r#"{"url":"https://a.b:443/c"}"#, String::new()),
            (r#"{"service":{"name":"a","namespace":"b","port":443,"path":"/c/d.e/"}}"#, String::new()),
            ("{}", "config: Required value: exactly one of url or service is required".to_owned()),
            (
                r#"{"url":"https://a","service":{}}"#,
                "config: Required value: exactly one of url or service is required".to_owned(),
            ),
            (
                r#"{"url":"http://a"}"#,
                invalid("url", "\"http\"", &format!("'https' is the only allowed URL scheme{FORM}")),
            ),
            (r#"{"url":"https:///a"}"#, invalid("url", "\"\"", &format!("host must be specified{FORM}"))),
            (r#"{"url":"https://u:p@a"}"#, invalid("url", "\"u:p\"", "user information is not permitted in the URL")),
            (r#"{"url":"https://a#b"}"#, invalid("url", "\"b\"", "fragments are not permitted in the URL")),
            (r#"{"url":"https://a?b=c"}"#, invalid("url", "\"b=c\"", "query parameters are not permitted in the URL")),
            (
                r#"{"url":"https://a:b"}"#,
                format!(
                    "config.url: Required value: url must be a valid URL: parse \"https://a:b\": invalid port \":b\" after host{FORM}"
                ),
            ),
            (r#"{"service":{"name":"a","port":443}}"#, "config.service.name: Required value".to_owned()),
            (
                r#"{"service":{"name":"a","namespace":"b"}}"#,
                invalid("service.port", "0", "port is not valid: must be between 1 and 65535, inclusive"),
            ),
            (
                r#"{"service":{"name":"a","namespace":"b","port":1,"path":"/a//b"}}"#,
                invalid("service.path", "\"/a//b\"", "segment[1] may not be empty"),
            ),
        ] {
            let mut errors = Errors::new();
            client(&Cursor::new("config", json::decode_value(config.as_bytes()).unwrap()), &mut errors);
            assert_eq!(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"), said, "{config}");
        }
    }
}
