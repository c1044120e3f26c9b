//! Which namespaces have a host. No I/O.
//!
//! The apiserver keeps a tenant from naming another namespace's host. It cannot check what names no host, or a certificate that
//! was there before the host. So a routing table uses those only for a host that their namespace has, or that no namespace has.

use std::collections::BTreeSet;

use crate::table::{Hosts, Wildcard};

/// Its rules, default backends and certificates count for all hosts.
pub(crate) const SYSTEM: &str = "kube-system";

/// cert-manager adds such a path for any host that a tenant names, so it gives no right to the host.
pub(crate) const ACME_CHALLENGES: &str = "/.well-known/acme-challenge/";

pub(crate) type Namespaces = BTreeSet<String>;

/// The holders of the hosts on one port, or on the ports for HTTP and HTTPS together.
#[derive(Debug, Default)]
pub(crate) struct Holders {
    pub(crate) of_ingresses: Hosts<Namespaces>,
    pub(crate) of_gateways: Hosts<Namespaces>,
    /// The hostnames of the listeners that give a right to their hosts.
    pub(crate) listeners: Hosts<String>,
}

/// Whether a hostname of the Gateway API gives a right to its hosts. As in the apiserver, a whole top-level domain does not.
pub(crate) fn is_holdable(hostname: &str) -> bool {
    hostname.strip_prefix("*.").map_or(!hostname.is_empty(), |domain| domain.contains('.'))
}

impl Holders {
    /// The namespaces with the most specific pattern for the host: first among Ingresses, then in the Gateway API.
    pub(crate) fn of(&self, host: &str) -> impl Iterator<Item = &Namespaces> {
        let of_gateways = self.of_gateways.named(host, Wildcard::AnyLabels).take(1);
        self.of_ingresses.named(host, Wildcard::OneLabel).take(1).chain(of_gateways)
    }

    /// Whether an object of `namespace` may act on the host without naming it.
    pub(crate) fn admit(&self, host: &str, namespace: &str) -> bool {
        let mut all = self.of(host).peekable();
        all.peek().is_none() || namespace == SYSTEM || all.any(|namespaces| namespaces.contains(namespace))
    }
}
