//! Decides which resolvers get a name that is not the cluster's. No I/O.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use crate::forward::Forwarder;
use crate::rules::{Pattern, is_within};
use crate::upstream::{Protocol, Upstream};
use crate::zone::ancestors;

#[derive(Clone, Debug)]
pub(crate) enum Destination {
    /// The node's resolvers.
    Node(Protocol),
    Resolvers(Vec<Upstream>),
    /// The names get SERVFAIL.
    Nowhere,
}

/// Where the names of some domains go. The root is the empty string.
#[derive(Clone, Debug)]
pub(crate) struct Stub {
    pub(crate) domains: Vec<String>,
    /// The domains that it leaves to the next stub.
    pub(crate) except: Vec<String>,
    pub(crate) to: Destination,
}

#[derive(Debug)]
struct Route {
    except: Vec<String>,
    forwarder: Option<Arc<Forwarder>>,
}

#[derive(Debug)]
pub(crate) struct Stubs {
    node: Arc<Forwarder>,
    /// By domain, in the order of their stubs.
    routes: HashMap<String, Vec<Arc<Route>>>,
    /// What the entries that cannot be served are about.
    closed_domains: HashSet<String>,
    closed_patterns: Vec<Pattern>,
}

impl Stubs {
    /// `node` gets the names of no stub, unless they are `closed`.
    pub(crate) fn new(node: &Arc<Forwarder>, stubs: Vec<Stub>, closed: Vec<Pattern>) -> Stubs {
        let (routes, closed_domains, closed_patterns) = Default::default();
        let mut all = Stubs { node: node.clone(), routes, closed_domains, closed_patterns };
        for Stub { domains, except, to } in stubs {
            let forwarder = match to {
                Destination::Node(Protocol::Udp) => Some(node.clone()),
                Destination::Node(protocol) => Some(Arc::new(node.with_protocol(protocol))),
                Destination::Resolvers(upstreams) => Some(Arc::new(node.with_upstreams(upstreams))),
                Destination::Nowhere => None,
            };
            let route = Arc::new(Route { except, forwarder });
            domains.into_iter().for_each(|domain| all.routes.entry(domain).or_default().push(route.clone()));
        }
        for pattern in closed {
            match pattern {
                Pattern::Domain(domain) => drop(all.closed_domains.insert(domain.trim_end_matches('.').to_owned())),
                other => all.closed_patterns.push(other),
            }
        }
        all
    }

    fn route(&self, domain: &str, name: &str) -> Option<&Route> {
        let mut routes = self.routes.get(domain)?.iter();
        routes.find(|route| !route.except.iter().any(|except| is_within(name, except))).map(Arc::as_ref)
    }

    /// Whether a name has a stub other than the root's.
    pub(crate) fn has(&self, name: &str) -> bool {
        ancestors(name).any(|domain| self.route(domain, name).is_some())
    }

    /// That of the longest domain of a name. `None` if the name must not be forwarded.
    pub(crate) fn forwarder_of(&self, name: &str) -> Option<Arc<Forwarder>> {
        for domain in ancestors(name) {
            match self.route(domain, name) {
                Some(route) => return route.forwarder.clone(),
                None if self.closed_domains.contains(domain) => return None,
                None => {}
            }
        }
        if !self.closed_patterns.is_empty() {
            let dotted = format!("{name}.");
            if self.closed_patterns.iter().any(|pattern| pattern.matches(&dotted)) {
                return None;
            }
        }
        self.route("", name).map_or_else(|| Some(self.node.clone()), |route| route.forwarder.clone())
    }
}
