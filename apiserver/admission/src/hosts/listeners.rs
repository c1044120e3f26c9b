//! Which hosts the listeners of Gateways keep from a namespace's routes. No I/O.
//!
//! A route gains a host only through the listener that wins it. The ingress applies the same rule in its `holders`.

use fairlead_api::object::{Object, Value};
use fairlead_api::selector::Labels;

use super::claims::{covers, is_holdable, spec_list};

pub(super) struct Listener<'g> {
    gateway: &'g Object,
    spec: &'g Value,
}

pub(super) fn of(gateway: &Object) -> impl Iterator<Item = Listener<'_>> {
    spec_list(gateway, "listeners").iter().map(move |spec| Listener { gateway, spec })
}

impl<'g> Listener<'g> {
    fn text(&self, path: &[&str]) -> &'g str {
        self.spec.at(path).and_then(Value::as_str).unwrap_or_default()
    }

    fn hostname(&self) -> &'g str {
        self.text(&["hostname"])
    }

    fn allowed_from(&self) -> &'g str {
        self.text(&["allowedRoutes", "namespaces", "from"])
    }

    /// Its hostname, if that belongs to the Gateway's namespace. A wildcard for all namespaces is there to be divided among them.
    pub(super) fn held(&self) -> Option<&'g str> {
        let is_shared = self.allowed_from() == "All" && self.hostname().starts_with('*');
        Some(self.hostname()).filter(|hostname| is_holdable(hostname) && !is_shared)
    }

    fn matches(&self, host: &str) -> bool {
        self.hostname().is_empty() || self.hostname() == host || covers(self.gateway, self.hostname(), host)
    }

    /// Of the listeners that match a host, the greatest wins it.
    fn rank(&self) -> (bool, usize, bool) {
        let is_exact = !self.hostname().is_empty() && !self.hostname().starts_with('*');
        (is_exact, self.hostname().len(), self.held().is_some() || self.text(&["protocol"]) != "HTTP")
    }

    fn admits(&self, name: &str, namespace: Option<&Object>) -> bool {
        let is_selected = || {
            let selector =
                Labels::from_object(Some(self.spec.at(&["allowedRoutes", "namespaces", "selector"])?)).ok()?;
            let labels = namespace?.metadata()?.map("labels");
            Some(selector.matches(|key| labels?.text(key)))
        };
        name == self.gateway.namespace()
            || self.allowed_from() == "All"
            || self.allowed_from() == "Selector" && is_selected() == Some(true)
    }
}

/// The Gateways that keep `host` from the routes of the namespace `name`: one of their listeners has it, and wins it over
/// every listener that admits the namespace. `namespace` is its object.
pub fn keeping<'g>(gateways: &[&'g Object], name: &str, namespace: Option<&Object>, host: &str) -> Vec<&'g Object> {
    let matching = || gateways.iter().flat_map(|gateway| of(gateway)).filter(|listener| listener.matches(host));
    let best = matching().filter(|listener| listener.admits(name, namespace)).map(|listener| listener.rank()).max();
    let winners = matching().filter(|listener| listener.held().is_some() && Some(listener.rank()) > best);
    winners.map(|listener| listener.gateway).collect()
}
