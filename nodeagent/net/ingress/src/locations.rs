//! Orders the paths that all Ingresses have for one host, and decides what each matches. No I/O.
//!
//! The order is ingress-nginx's. A path of the class `nginx` also matches what it does there, which is at times more than it
//! says and at times less. The host's guards keep that from opening a protected path. `comparison_test` checks both on nginx.
//! Source: ingress-nginx's `getBackendServers`, `updateServerLocations` and `SetDefaultNGINXPathType`.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use fairlead_typed::Kind as _;
use fairlead_typed::networking_v1::Ingress;
use http::StatusCode;

use crate::nginx::Template;
use crate::path::{decode, literal_prefix, normalize};
use crate::plan::Plan;
use crate::table::{Action, Matcher, Rule, Site};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PathType {
    Exact,
    Prefix,
    ImplementationSpecific,
}

/// How far an Ingress is written for ingress-nginx.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Dialect {
    #[default]
    Plain,
    /// It has ingress-nginx's annotations, in another class.
    Annotated,
    /// It has the class `nginx`.
    Nginx,
}

/// One path of an Ingress.
pub(crate) struct Location<'a> {
    pub(crate) ingress: &'a Ingress,
    pub(crate) text: &'a str,
    pub(crate) kind: PathType,
    pub(crate) dialect: Dialect,
    /// Whether its own Ingress makes it a regular expression.
    pub(crate) is_pattern: bool,
    pub(crate) is_served: bool,
    pub(crate) action: Arc<Action>,
}

/// Greater ones come first, and of equal ones the older.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    has_priority: bool,
    is_exact: bool,
    length: usize,
    text: Vec<u8>,
    wins_ties: bool,
}

/// What a path's meaning depends on.
struct Host<'a> {
    /// One regular expression turns the paths of all Ingresses into such.
    has_patterns: bool,
    paths: HashSet<&'a str>,
    exact_paths: HashSet<&'a str>,
    protected_paths: HashSet<&'a str>,
}

fn pattern(start: &str, end: &str) -> Result<Matcher, String> {
    Matcher::of_regex(&format!("(?i)^{start}{end}"), start.len())
}

/// Matches the paths that begin with `text`, also within a segment.
fn string_prefix(text: &str) -> Result<Matcher, String> {
    let bytes = String::from_iter(decode(&normalize(text)).iter().map(|byte| format!("\\x{byte:02X}")));
    Matcher::of_regex(&format!("^{bytes}"), text.len())
}

/// Matches at least what another controller may match with `text`.
fn covering(text: &str) -> Vec<Matcher> {
    vec![Matcher::covering(text), Matcher::of_path(literal_prefix(text), false)]
}

/// Traefik's `Prefix` also ends within a segment.
fn is_for_traefik(ingress: &Ingress) -> bool {
    ingress.meta().annotations().iter().any(|(key, _)| key.starts_with("traefik."))
}

/// Whether Traefik may try it before longer paths. The default priority is the length of a rule.
fn has_high_priority(ingress: &Ingress) -> bool {
    let priority = ingress.annotation("traefik.ingress.kubernetes.io/router.priority");
    priority.and_then(|text| text.parse().ok()) > Some("Path(`/a`)".len())
}

impl Location<'_> {
    fn is_exact(&self) -> bool {
        self.kind == PathType::Exact
    }

    /// `/a` for `/a/`.
    fn stem(&self) -> Option<&str> {
        self.text.strip_suffix('/').filter(|stem| !stem.is_empty() && !stem.ends_with('\\'))
    }

    fn as_in_nginx(&self, host: &Host<'_>) -> Result<Matcher, String> {
        let text = self.text;
        if host.has_patterns {
            let yields = !self.is_exact() && !self.is_pattern && host.exact_paths.contains(text);
            pattern(text, if yields && !text.ends_with('/') { "/" } else { "" })
        } else if self.stem().is_some() && !self.is_exact() {
            string_prefix(text)
        } else {
            Ok(Matcher::of_path(text, self.is_exact()))
        }
    }

    /// nginx redirects `/a` to a path `/a/`.
    fn slash_redirect(&self, host: &Host<'_>) -> Option<Rule> {
        let stem = self.stem().filter(|stem| !host.has_patterns && !host.paths.contains(stem))?;
        let target = Template::parse("$scheme://$http_host$uri/$is_args$args").expect("these variables exist");
        let action = Action::redirect(StatusCode::MOVED_PERMANENTLY, target);
        Some(Rule { matcher: Matcher::of_path(stem, true), action })
    }

    /// Where controllers differ, a protected path gets the widest meaning and an open one the narrowest.
    fn as_written(&self, host: &Host<'_>) -> Result<Vec<Matcher>, String> {
        let (text, is_protected) = (self.text, self.action.is_protected);
        let is_fixed = self.is_exact() || self.kind == PathType::Prefix && self.dialect == Dialect::Plain;
        let is_regex = self.is_pattern || host.has_patterns && (is_protected || !is_fixed);
        if self.is_exact() {
            let exact = (is_protected || !is_regex).then(|| Ok(Matcher::of_path(text, true)));
            return exact.into_iter().chain(is_regex.then(|| pattern(text, ""))).collect();
        }
        let is_loose = self.kind == PathType::ImplementationSpecific;
        let rivals = if is_protected { &host.protected_paths } else { &host.paths };
        let mut matchers = vec![match self.stem() {
            Some(stem) if is_regex && is_protected && !rivals.contains(stem) => pattern(stem, "(?:/|$)")?,
            _ if is_regex => return Ok(vec![pattern(text, "")?]),
            Some(stem) if rivals.contains(stem) => string_prefix(text)?,
            None if is_loose && text.ends_with("/*") => Matcher::of_path(&text[..text.len() - 2], false),
            None if is_loose && is_protected && text != "/" => string_prefix(text)?,
            _ => Matcher::of_path(text, false),
        }];
        let may_differ = is_loose || literal_prefix(text) != text || is_for_traefik(self.ingress);
        let is_uncertain = !is_regex && self.dialect != Dialect::Nginx && may_differ;
        if is_uncertain && !self.is_served {
            matchers.extend(covering(text));
        }
        Ok(matchers)
    }

    fn rank(&self, matcher: &Matcher, host: &Host<'_>, follows_nginx: bool) -> Rank {
        let text = match host.has_patterns || self.is_pattern {
            true => self.text.as_bytes().to_vec(),
            false => decode(&normalize(self.text.trim_suffix("/*"))).into_owned(),
        };
        let text = if text.is_empty() { b"/".to_vec() } else { text };
        let wins_ties = match follows_nginx {
            true => self.text == "/" && !self.is_exact(),
            false => self.action.is_protected && matcher.is_exact == self.is_exact(),
        };
        Rank {
            has_priority: !self.is_served && has_high_priority(self.ingress),
            is_exact: matcher.is_exact,
            length: text.len(),
            text,
            wins_ties,
        }
    }
}

fn ordered(plan: &mut Plan, locations: &[&Location<'_>], host: &Host<'_>, are_guards: bool) -> Vec<Rule> {
    let mut ranked = Vec::new();
    for location in locations {
        let follows_nginx = location.dialect == Dialect::Nginx && !are_guards;
        let matchers =
            if follows_nginx { location.as_in_nginx(host).map(|it| vec![it]) } else { location.as_written(host) };
        let (matchers, action) = match matchers {
            Ok(matchers) => (matchers, location.action.clone()),
            Err(error) => {
                let message = format!("requests that {} might match get 503: {error}", location.text);
                plan.warn(location.ingress, "InvalidPath", message);
                (covering(location.text), Action::unavailable())
            }
        };
        let rules = matchers.into_iter().map(|matcher| Rule { matcher, action: action.clone() });
        let redirect = location.slash_redirect(host).filter(|_| follows_nginx);
        ranked.extend(
            rules.chain(redirect).map(|rule| (Reverse(location.rank(&rule.matcher, host, follows_nginx)), rule)),
        );
    }
    ranked.sort_by(|a, b| a.0.cmp(&b.0));
    ranked.into_iter().map(|(_, rule)| rule).collect()
}

/// `all` are those of one host, oldest first.
pub(crate) fn arrange(plan: &mut Plan, all: &[Location<'_>]) -> Site {
    let (all, mut seen) = (Vec::from_iter(all), HashSet::new());
    let mut kept = all.clone();
    kept.retain(|it| it.dialect != Dialect::Nginx || seen.insert((it.text, it.is_exact())));
    let paths = |wanted: fn(&Location<'_>) -> bool| all.iter().filter(|it| wanted(it)).map(|it| it.text).collect();
    let host = Host {
        has_patterns: kept.iter().any(|it| it.is_pattern),
        paths: paths(|_| true),
        exact_paths: paths(|it| it.is_exact()),
        protected_paths: paths(|it| it.action.is_protected),
    };
    let needs_guards = !host.protected_paths.is_empty() && all.iter().any(|it| it.dialect == Dialect::Nginx);
    let guards = if needs_guards { ordered(plan, &all, &host, true) } else { Vec::new() };
    Site { rules: ordered(plan, &kept, &host, false), guards, ..Site::default() }
}
