//! The routing table of one port: from host, path, method, headers and query to an action. No I/O.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use regex::bytes::{Regex, RegexBuilder};
use rustc_hash::FxHashMap;

use crate::backend::Backend;
use crate::certificate::Identity;
use crate::filter::Filters;
use crate::holders::{Holders, Namespaces};
use crate::nginx::{Policy, Template};
use crate::path;
use crate::transport::Transport;

/// Of a compiled regular expression, and of its cache on each thread.
const REGEX_BYTES_MAX: usize = 256 << 10;

/// Values by host pattern: a name, `*.` and a name, or the empty pattern for all hosts.
#[derive(Debug, Default)]
pub(crate) struct Hosts<T> {
    exact: FxHashMap<String, T>,
    /// By suffix, with its leading dot.
    wildcard: FxHashMap<String, T>,
    pub(crate) any: Option<T>,
}

/// How many labels `*` stands for.
#[derive(Clone, Copy)]
pub(crate) enum Wildcard {
    /// In an Ingress, and in a certificate.
    OneLabel,
    /// In the Gateway API.
    AnyLabels,
}

impl<T: Default> Hosts<T> {
    pub(crate) fn entry(&mut self, pattern: &str) -> &mut T {
        match pattern.strip_prefix('*') {
            Some(suffix) => self.wildcard.entry(suffix.to_ascii_lowercase()).or_default(),
            None if pattern.is_empty() => self.any.get_or_insert_default(),
            None => self.exact.entry(pattern.to_ascii_lowercase()).or_default(),
        }
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.exact.values().chain(self.wildcard.values()).chain(&self.any)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.exact.values_mut().chain(self.wildcard.values_mut()).chain(&mut self.any)
    }

    /// The values of the non-empty patterns that match, most specific first.
    pub(crate) fn named(&self, host: &str, wildcard: Wildcard) -> impl Iterator<Item = &T> {
        let most = if matches!(wildcard, Wildcard::OneLabel) { 1 } else { usize::MAX };
        let dots = host.bytes().enumerate().filter(|(at, byte)| *byte == b'.' && *at > 0).take(most);
        self.exact.get(host).into_iter().chain(dots.filter_map(move |(at, _)| self.wildcard.get(&host[at..])))
    }

    fn all(&self, host: &str, wildcard: Wildcard) -> impl Iterator<Item = &T> {
        self.named(host, wildcard).chain(&self.any)
    }
}

/// One of the destinations of a rule.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) weight: u32,
    /// The status to respond with if there is no backend.
    pub(crate) backend: Result<Arc<Backend>, StatusCode>,
    pub(crate) filters: Filters,
    pub(crate) transport: Transport,
}

impl Target {
    pub(crate) fn new(backend: Result<Arc<Backend>, StatusCode>) -> Target {
        Target { weight: 1, backend, filters: Filters::default(), transport: Transport::default() }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Action {
    pub(crate) targets: Vec<Target>,
    /// Replaces the configured response timeout.
    pub(crate) timeout: Option<Duration>,
    /// Whether plain HTTP is redirected to HTTPS.
    pub(crate) needs_tls: bool,
    pub(crate) policy: Option<Policy>,
    /// Whether it keeps some clients, or all, from a backend.
    pub(crate) is_protected: bool,
}

impl Action {
    fn status(status: StatusCode) -> Action {
        Action { targets: vec![Target::new(Err(status))], is_protected: true, ..Action::default() }
    }

    pub(crate) fn unavailable() -> Arc<Action> {
        Arc::new(Action::status(StatusCode::SERVICE_UNAVAILABLE))
    }

    pub(crate) fn redirect(status: StatusCode, target: Template) -> Arc<Action> {
        let policy = Policy { redirect: Some((status, target)), ..Policy::default() };
        Arc::new(Action { policy: Some(policy), ..Action::status(status) })
    }

    /// A random target, by weight; `None` if no target has any.
    pub(crate) fn choose(&self) -> Option<&Target> {
        if let [only] = self.targets.as_slice() {
            return (only.weight > 0).then_some(only);
        }
        let total: u64 = self.targets.iter().map(|target| u64::from(target.weight)).sum();
        let (drawn, mut sum) = (rand::random_range(0..total.max(1)), 0);
        self.targets.iter().find(|target| {
            sum += u64::from(target.weight);
            drawn < sum
        })
    }
}

/// The conditions that a request must meet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Matcher {
    /// In normal form. A prefix has no trailing slash, and matches whole segments.
    pub(crate) path: String,
    pub(crate) is_exact: bool,
    /// Replaces `path`, which is then empty.
    pub(crate) regex: Option<Arc<Regex>>,
    /// Set if `path` is the start of a pattern of this length. It then matches in any case, and may end within a segment.
    pub(crate) pattern_length: Option<usize>,
    /// Whether unsupported conditions were left out. It then precedes the other rules of its path, as it might with them.
    pub(crate) is_widened: bool,
    pub(crate) method: Option<Method>,
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) query: Vec<(String, String)>,
}

impl Matcher {
    pub(crate) fn of_path(path: &str, is_exact: bool) -> Matcher {
        Matcher {
            path: path::normalize(if is_exact { path } else { path.trim_end_matches('/') }).into(),
            is_exact,
            ..Matcher::default()
        }
    }

    /// `length` decides its precedence.
    pub(crate) fn of_regex(pattern: &str, length: usize) -> Result<Matcher, String> {
        let mut builder = RegexBuilder::new(pattern);
        builder.unicode(false).dot_matches_new_line(true).size_limit(REGEX_BYTES_MAX).dfa_size_limit(REGEX_BYTES_MAX);
        let regex =
            builder.build().map_err(|error| error.to_string().lines().last().unwrap_or("").replace("error: ", ""))?;
        Ok(Matcher { regex: Some(Arc::new(regex)), pattern_length: Some(length), ..Matcher::default() })
    }

    /// Matches at least what another controller may match with `pattern`, as a string prefix or a regular expression.
    pub(crate) fn covering(pattern: &str) -> Matcher {
        Matcher {
            path: path::normalize(&path::common_start(pattern)).into(),
            pattern_length: Some(pattern.trim_end_matches('/').len()),
            ..Matcher::default()
        }
    }

    fn matches(&self, path: &str, request: &Parts) -> bool {
        let has_path = match self.pattern_length {
            Some(_) => path.get(..self.path.len()).is_some_and(|start| start.eq_ignore_ascii_case(&self.path)),
            None => path
                .strip_prefix(&self.path)
                .is_some_and(|rest| rest.is_empty() || !self.is_exact && rest.starts_with('/')),
        };
        let has_parameter = |(name, value): &(String, String)| {
            let mut parameters = form_urlencoded::parse(request.uri.query().unwrap_or("").as_bytes());
            parameters.find(|(each, _)| each == name).is_some_and(|(_, each)| each == *value)
        };
        has_path
            && self.regex.as_ref().is_none_or(|regex| regex.is_match(&path::decode(path)))
            && self.method.as_ref().is_none_or(|method| method == request.method)
            && self.headers.iter().all(|(name, value)| request.headers.get(name) == Some(value))
            && self.query.iter().all(has_parameter)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Rule {
    pub(crate) matcher: Matcher,
    pub(crate) action: Arc<Action>,
}

/// A rule of a route, under one of its hostnames.
#[derive(Debug)]
pub(crate) struct RouteRule {
    pub(crate) rule: Rule,
    /// The route's namespace, if that hostname gives it no right to a host.
    pub(crate) guest: Option<Arc<str>>,
}

/// Sorts rules by the Gateway API's precedence. Equal ones keep their order.
pub(crate) fn sort(rules: &mut Hosts<Vec<RouteRule>>) {
    for rules in rules.values_mut() {
        rules.sort_by_key(|RouteRule { rule: Rule { matcher: it, .. }, .. }| {
            let length = it.pattern_length.unwrap_or(it.path.len());
            Reverse((it.is_exact, length, it.is_widened, it.method.is_some(), it.headers.len(), it.query.len()))
        });
    }
}

/// What all Ingresses have for one host.
#[derive(Clone, Debug, Default)]
pub(crate) struct Site {
    pub(crate) rules: Vec<Rule>,
    /// A second reading of the paths. If its first match is protected, that gets a request which `rules` leave open.
    pub(crate) guards: Vec<Rule>,
    /// Gets the remaining requests, in place of the Ingresses for wider hosts.
    pub(crate) fallback: Option<Rule>,
}

impl Site {
    fn find(&self, path: &str, request: &Parts) -> Option<&Rule> {
        let chosen = first_match([&self.rules], path, request);
        if chosen.or(self.fallback.as_ref()).is_some_and(|rule| rule.action.is_protected) {
            return chosen;
        }
        first_match([&self.guards], path, request).filter(|guard| guard.action.is_protected).or(chosen)
    }
}

/// All Ingresses together.
#[derive(Debug, Default)]
pub(crate) struct Ingresses {
    pub(crate) sites: Hosts<Site>,
    /// The rules without a host, and as their fallback the default backend of last resort.
    pub(crate) hostless: Site,
    /// The part of `hostless` that may get the requests for a host of these namespaces.
    pub(crate) hostless_of: FxHashMap<Namespaces, Site>,
    pub(crate) default_backends: Hosts<Vec<Rule>>,
    /// Each with the namespace of its Ingress.
    pub(crate) certificates: Hosts<Vec<(String, Arc<Identity>)>>,
}

/// What a listener does with a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Http,
    /// Relays TLS as it is.
    Passthrough,
    /// Relays what is inside TLS.
    Terminate,
}

/// A listener of a Gateway.
#[derive(Debug, Default)]
pub(crate) struct Listener {
    /// `None` if it only reserves its hostname.
    pub(crate) mode: Option<Mode>,
    pub(crate) rules: Hosts<Vec<RouteRule>>,
    pub(crate) certificates: Vec<Arc<Identity>>,
}

#[derive(Debug, Default)]
pub(crate) struct Table {
    pub(crate) is_tls: bool,
    /// Whether a listener is for TLSRoutes.
    pub(crate) has_relays: bool,
    /// The port that clients connect to, if a Service translates it.
    pub(crate) public_port: Option<u16>,
    pub(crate) ingresses: Arc<Ingresses>,
    pub(crate) listeners: Hosts<Listener>,
    pub(crate) holders: Arc<Holders>,
}

fn first_match<'t>(rules: impl IntoIterator<Item = &'t Vec<Rule>>, path: &str, request: &Parts) -> Option<&'t Rule> {
    rules.into_iter().flatten().find(|rule| rule.matcher.matches(path, request))
}

impl Table {
    fn listener(&self, host: &str) -> Option<&Listener> {
        self.listeners.all(host, Wildcard::AnyLabels).next()
    }

    /// The first rule of a listener that may get the host's requests, and that `matches`.
    fn route_rule<'t>(&self, listener: &'t Listener, host: &str, matches: impl Fn(&Rule) -> bool) -> Option<&'t Rule> {
        let mut rules = listener.rules.all(host, Wildcard::AnyLabels).flatten().filter(|it| matches(&it.rule));
        let found = rules.find(|it| it.guest.as_ref().is_none_or(|namespace| self.holders.admit(host, namespace)));
        found.map(|it| &it.rule)
    }

    /// The mode and the rule for a server name, if it belongs to a listener for TLSRoutes.
    pub(crate) fn relay(&self, name: &str) -> Option<(Mode, Option<&Rule>)> {
        let listener =
            self.listener(name).filter(|_| self.ingresses.sites.named(name, Wildcard::OneLabel).next().is_none())?;
        let mode = listener.mode.filter(|mode| *mode != Mode::Http)?;
        Some((mode, self.route_rule(listener, name, |_| true)))
    }

    /// The rule for a request. `host` and `server_name`, which is from the TLS handshake, are lowercase and have no port.
    ///
    /// The part of the path that has matched is put in normal form. A path that a backend may read as another rule's is rejected.
    pub(crate) fn route(
        &self,
        host: &str,
        server_name: Option<&str>,
        request: &mut Parts,
    ) -> Result<&Rule, StatusCode> {
        let normal = path::normalize(request.uri.path());
        let found = self.find(host, server_name, &normal, request);
        let action = |rule: &Rule| Arc::as_ptr(&rule.action);
        for reading in path::other_readings(&normal, found.map_or("", |rule| &rule.matcher.path)) {
            if self.find(host, server_name, &reading, request).map(action) != found.map(action) {
                return Err(StatusCode::BAD_REQUEST);
            }
        }
        let rule = found?;
        if normal != request.uri.path() {
            let mut target = path::with_prefix(request.uri.path(), &rule.matcher.path);
            target.extend(request.uri.query().into_iter().flat_map(|query| ["?", query]));
            request.uri = target.parse().map_err(|_| StatusCode::URI_TOO_LONG)?;
        }
        Ok(rule)
    }

    fn find(&self, host: &str, server_name: Option<&str>, path: &str, request: &Parts) -> Result<&Rule, StatusCode> {
        let mut fallback = None;
        for site in self.ingresses.sites.named(host, Wildcard::OneLabel) {
            if let Some(rule) = site.find(path, request) {
                return Ok(rule);
            }
            fallback = site.fallback.as_ref();
            if fallback.is_some() {
                break;
            }
        }
        if self.has_relays && self.relay(host).is_some() {
            return Err(StatusCode::MISDIRECTED_REQUEST);
        }
        if let Some(listener) = self.listener(host).filter(|it| it.mode.is_none_or(|mode| mode == Mode::Http)) {
            let is_same = |name| self.listener(name).is_some_and(|chosen| std::ptr::eq(chosen, listener));
            if !server_name.is_none_or(is_same) {
                return Err(StatusCode::MISDIRECTED_REQUEST);
            }
            if let Some(rule) = self.route_rule(listener, host, |rule| rule.matcher.matches(path, request)) {
                return Ok(rule);
            }
        }
        let own = self.holders.of(host).next().and_then(|namespaces| self.ingresses.hostless_of.get(namespaces));
        let hostless = own.unwrap_or(&self.ingresses.hostless);
        let defaults = self.ingresses.default_backends.named(host, Wildcard::OneLabel);
        let rule = fallback.or_else(|| hostless.find(path, request)).or_else(|| first_match(defaults, path, request));
        rule.or(hostless.fallback.as_ref()).ok_or(StatusCode::NOT_FOUND)
    }

    /// The certificates that are configured for a server name, by precedence.
    pub(crate) fn certificates(&self, name: &str) -> impl Iterator<Item = &Arc<Identity>> {
        let of_ingresses = &self.ingresses.certificates;
        let named = move || of_ingresses.named(name, Wildcard::OneLabel).flatten();
        let is_holder = move |namespace: &String| self.holders.of(name).any(|all| all.contains(namespace));
        let own = named().filter(move |(namespace, _)| is_holder(namespace));
        let of_listener = self.listener(name).into_iter().flat_map(|listener| &listener.certificates);
        let others = named().chain(of_ingresses.any.iter().flatten());
        let others = others.filter(move |(namespace, _)| self.holders.admit(name, namespace));
        own.map(|(_, identity)| identity).chain(of_listener).chain(others.map(|(_, identity)| identity))
    }
}
