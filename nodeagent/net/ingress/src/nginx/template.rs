//! URLs and paths with nginx's variables. No I/O.

use fairlead_api::text::percent_encode;
use http::{Method, Uri};
use regex::bytes::Captures;

/// A request as the client has sent it.
#[derive(Default)]
pub(crate) struct Variables<'a> {
    pub(crate) is_tls: bool,
    pub(crate) host: &'a str,
    pub(crate) authority: &'a str,
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    /// The groups of the path's regular expression.
    pub(crate) groups: Option<Captures<'a>>,
}

impl Variables<'_> {
    pub(crate) fn scheme(&self) -> &'static str {
        if self.is_tls { "https" } else { "http" }
    }

    pub(crate) fn request_uri(&self) -> &str {
        self.uri.path_and_query().map_or("/", |it| it.as_str())
    }

    fn get(&self, name: &str, is_in_query: bool) -> Option<String> {
        Some(match name {
            "scheme" | "pass_access_scheme" => self.scheme().into(),
            "host" => self.host.into(),
            "http_host" | "best_http_host" => self.authority.into(),
            "request_method" => percent_encode(self.method.as_str(), b""),
            "request_uri" => self.request_uri().into(),
            "escaped_request_uri" => percent_encode(self.request_uri(), b""),
            "uri" => self.uri.path().into(),
            "args" | "query_string" => self.uri.query().unwrap_or("").into(),
            "is_args" => self.uri.query().map_or("", |_| "?").into(),
            _ => {
                let index = name.parse().ok()?;
                let group = self.groups.as_ref().and_then(|groups| groups.get(index));
                percent_encode(
                    group.map_or(&[][..], |it| it.as_bytes()),
                    if is_in_query { b"/:@,=" } else { b"/:@,=!$&'()*+;" },
                )
            }
        })
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Template(String);

impl Template {
    pub(crate) fn parse(text: &str) -> Result<Template, String> {
        if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("it has characters that a URL cannot have".into());
        }
        substitute(text, &Variables::default()).map(|_| Template(text.into()))
    }

    pub(crate) fn text(&self) -> &str {
        &self.0
    }

    pub(crate) fn is_url(&self) -> bool {
        ["http://", "https://", "$scheme"].iter().any(|start| self.0.starts_with(start))
    }

    pub(crate) fn expand(&self, variables: &Variables<'_>) -> String {
        substitute(&self.0, variables).expect("parsing has checked the variables")
    }

    /// As the target of nginx's `rewrite`: the request's query is appended, unless the target ends in `?`.
    pub(crate) fn rewrite(&self, variables: &Variables<'_>) -> String {
        let mut target = self.expand(variables);
        if self.0.ends_with('?') {
            target.pop();
        } else if let Some(query) = variables.uri.query() {
            target.extend([if target.contains('?') { "&" } else { "?" }, query]);
        }
        target
    }
}

fn substitute(text: &str, variables: &Variables<'_>) -> Result<String, String> {
    let mut parts = text.split('$');
    let mut result = parts.next().unwrap_or("").to_owned();
    for part in parts {
        let (name, rest) = match part.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
            Some(braced) => braced,
            None if part.starts_with(|it: char| it.is_ascii_digit()) => part.split_at(1),
            None => part.split_at(part.find(|it: char| !it.is_ascii_alphanumeric() && it != '_').unwrap_or(part.len())),
        };
        result += &variables
            .get(name, result.contains('?'))
            .ok_or_else(|| format!("the variable ${name} is not supported"))?;
        result += rest;
    }
    Ok(result)
}
