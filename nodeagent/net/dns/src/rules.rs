//! The rewrites and templates of `coredns-custom`, which see a name before the zone does. No I/O.
//!
//! As in CoreDNS, they apply only to the names for which their server block has the longest domain. An exact name is the exception.

use std::collections::HashSet;

use regex::bytes::{Regex, RegexBuilder};

use crate::template::{Outcome, Template};
use crate::zone::ancestors;

/// Of a compiled regular expression, and of its cache on each thread.
const REGEX_BYTES_MAX: usize = 256 << 10;

/// Names are ASCII, so the classes are too.
pub(crate) fn regex(text: &str) -> Result<Regex, String> {
    let mut builder = RegexBuilder::new(text);
    builder.unicode(false).size_limit(REGEX_BYTES_MAX).dfa_size_limit(REGEX_BYTES_MAX);
    builder.build().map_err(|error| {
        let cause = error.to_string().lines().last().unwrap_or_default().replace("error: ", "");
        format!("the regular expression {text:?} cannot be used: {cause}")
    })
}

/// Whether a name is a domain or below it. The root is the empty string.
pub(crate) fn is_within(name: &str, domain: &str) -> bool {
    domain.is_empty() || name.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// A condition on a name with its final dot.
#[derive(Clone, Debug)]
pub(crate) enum Pattern {
    Exact(String),
    /// A name, and all below it.
    Domain(String),
    Prefix(String),
    Suffix(String),
    Substring(String),
    Regex(Regex),
}

impl Pattern {
    pub(crate) fn matches(&self, name: &str) -> bool {
        match self {
            Pattern::Exact(text) => name == text,
            Pattern::Domain(text) => is_within(name, text),
            Pattern::Prefix(text) => name.starts_with(text),
            Pattern::Suffix(text) => name.ends_with(text),
            Pattern::Substring(text) => name.contains(text),
            Pattern::Regex(regex) => regex.is_match(name.as_bytes()),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Rewrite {
    /// The domains of its server block.
    pub(crate) servers: Vec<String>,
    pub(crate) pattern: Pattern,
    /// Replaces what has matched. For a regular expression it is the whole name, in which `{1}` stands for a group.
    pub(crate) to: String,
    /// Whether the later rewrites are skipped after this one.
    pub(crate) is_final: bool,
}

impl Rewrite {
    /// `name` has matched.
    fn apply(&self, name: &str) -> String {
        let to = &self.to;
        match &self.pattern {
            Pattern::Exact(_) => to.clone(),
            Pattern::Prefix(text) => format!("{to}{}", &name[text.len()..]),
            Pattern::Domain(text) | Pattern::Suffix(text) => format!("{}{to}", &name[..name.len() - text.len()]),
            Pattern::Substring(text) => name.replace(text, to),
            Pattern::Regex(regex) => {
                let groups = regex.captures(name.as_bytes());
                groups.iter().flat_map(|groups| groups.iter()).enumerate().fold(to.clone(), |to, (index, group)| {
                    let text = String::from_utf8_lossy(group.map_or(&[], |it| it.as_bytes()));
                    to.replace(&format!("{{{index}}}"), &text)
                })
            }
        }
    }
}

/// The result of the rewrites.
pub(crate) struct Rewritten {
    /// It need not be a valid name.
    pub(crate) name: String,
    /// Whether a server block other than the root's has done it.
    pub(crate) is_by_server: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Rules {
    /// The domains of all server blocks.
    pub(crate) servers: HashSet<String>,
    pub(crate) rewrites: Vec<Rewrite>,
    pub(crate) templates: Vec<Template>,
}

impl Rules {
    pub(crate) fn extend(&mut self, later: Rules) {
        self.servers.extend(later.servers);
        self.rewrites.extend(later.rewrites);
        self.templates.extend(later.templates);
    }

    /// The domain of the server block that gets a name.
    fn server_of<'n>(&self, name: &'n str) -> &'n str {
        ancestors(name).find(|domain| self.servers.contains(*domain)).unwrap_or_default()
    }

    /// `None` if the name stays as it is.
    pub(crate) fn rewrite(&self, name: &str) -> Option<Rewritten> {
        if self.rewrites.is_empty() {
            return None;
        }
        let (server, mut current, mut is_by_server) = (self.server_of(name), format!("{name}."), false);
        for rule in &self.rewrites {
            let is_own = rule.servers.iter().any(|own| own == server);
            if (is_own || matches!(rule.pattern, Pattern::Exact(_))) && rule.pattern.matches(&current) {
                current = rule.apply(&current);
                is_by_server |= is_own && !server.is_empty();
                // A name that is too long stays so, instead of growing with each rule.
                if rule.is_final || current.len() > usize::from(u8::MAX) {
                    break;
                }
            }
        }
        let new = current.trim_end_matches('.');
        (new != name).then(|| Rewritten { name: new.to_owned(), is_by_server })
    }

    /// The outcome of the first template that takes a question. `asked` is the name before its rewrite.
    pub(crate) fn template(&self, asked: &str, name: &str, kind: u16) -> Option<Outcome> {
        let mut own = self.templates.iter().filter(|it| it.servers.iter().any(|own| own == self.server_of(asked)));
        own.find_map(|template| template.answer(name, kind))
    }
}
