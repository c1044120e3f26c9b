//! Validates a Gateway's listeners, and adds the valid ones to the plan.

use std::net::Ipv4Addr;
use std::sync::Arc;

use fairlead_api::object::Object;

use super::address::Placement;
use super::objects::{Address, GatewaySpec, ListenerSpec, Parsed, RouteKind};
use super::status::Condition;
use super::{GROUP, Grants};
use crate::certificate::Identity;
use crate::holders::{Holders, is_holdable};
use crate::plan::Compiler;
use crate::table::{Mode, Table, Wildcard};

pub(super) struct Gateway {
    pub(super) object: Arc<Object>,
    pub(super) accepted: Condition,
    pub(super) placement: Placement,
    pub(super) static_address: Option<String>,
    pub(super) listeners: Vec<Listener>,
    /// Whether a Secret is still being read, so that the conditions are not known yet.
    pub(super) is_pending: bool,
}

pub(super) struct Listener {
    pub(super) spec: ListenerSpec,
    pub(super) accepted: Condition,
    pub(super) conflicted: Condition,
    pub(super) resolved: Condition,
    pub(super) kinds: Vec<RouteKind>,
    pub(super) mode: Mode,
    /// The port of its table, if it is in the plan.
    pub(super) local_port: Option<u16>,
    /// Whether it is served on every node. A node may still have the last good certificate of a broken Secret.
    pub(super) is_valid: bool,
    pub(super) attached_routes: usize,
}

impl Listener {
    /// Its hostname, if that gives a right to its hosts. A wildcard for all namespaces is there to be divided among them.
    pub(super) fn held(&self) -> Option<&str> {
        let ListenerSpec { hostname, allowed_routes, .. } = &self.spec;
        let is_shared = allowed_routes.namespaces.from == "All" && hostname.starts_with('*');
        (is_holdable(hostname) && !is_shared).then_some(hostname)
    }

    /// Whether its routes can gain `host`, which it matches: no listener that has the host is more specific. With the same
    /// hostname, a wildcard for all namespaces yields only if it is for plain HTTP. The apiserver applies the same rule.
    fn wins(&self, holders: &Holders, host: &str) -> bool {
        let own = &self.spec.hostname;
        holders.listeners.named(host, Wildcard::AnyLabels).next().is_none_or(|rival| match rival == own {
            true => self.held().is_some() || self.spec.protocol != "HTTP",
            false => rival.strip_prefix('*').is_some_and(|suffix| own.ends_with(suffix)),
        })
    }
}

impl Gateway {
    /// Records that a hostname belongs to `namespace`, and to this Gateway's, if the listener wins it. The listener need not be
    /// served.
    pub(super) fn hold(&self, compiler: &mut Compiler<'_>, listener: &Listener, hostname: &str, namespace: &str) {
        let Some(port) = self.placement.local_port(listener.spec.port) else { return };
        let holders = compiler.holders(port);
        if listener.held() == Some(hostname) {
            hostname.clone_into(holders.listeners.entry(hostname));
        }
        if listener.wins(holders, hostname) {
            holders.of_gateways.entry(hostname).extend([namespace, self.object.namespace()].map(str::to_owned));
        }
    }
}

pub(super) fn unsupported(spec: &GatewaySpec) -> Option<Condition> {
    let is_ipv4 =
        |it: &Address| it.kind.as_ref().is_none_or(|kind| kind == "IPAddress") && it.value.parse::<Ipv4Addr>().is_ok();
    let (reason, message) = if spec.static_addresses().count() > 1 || !spec.static_addresses().all(is_ipv4) {
        ("UnsupportedAddress", "spec.addresses can have only one IPv4 address")
    } else if spec.infrastructure.parameters_ref.is_some() {
        ("InvalidParameters", "spec.infrastructure.parametersRef is not supported")
    } else if spec.tls.is_some() || spec.backend_tls.is_some() {
        ("Invalid", "spec.tls is not supported: client certificates are neither verified nor presented")
    } else {
        return None;
    };
    Some(Condition::no("Accepted", reason, message))
}

pub(super) fn compile(
    compiler: &mut Compiler<'_>,
    grants: &Grants,
    parsed: Parsed<GatewaySpec>,
    placement: Placement,
) -> Gateway {
    let (Parsed { object, spec }, accepted) = (parsed, Condition::yes("Accepted"));
    let static_address = spec.static_addresses().next().map(|address| address.value.clone());
    let mut gateway = Gateway { object, accepted, placement, static_address, listeners: Vec::new(), is_pending: false };
    if let Some(rejection) = unsupported(&spec) {
        return Gateway { accepted: rejection, ..gateway };
    }
    for spec in spec.listeners {
        let listener = compile_listener(compiler, grants, &mut gateway, spec);
        if let Some(hostname) = listener.held() {
            gateway.hold(compiler, &listener, hostname, gateway.object.namespace());
        }
        gateway.listeners.push(listener);
    }
    let (valid, invalid): (Vec<_>, Vec<_>) = gateway.listeners.iter().partition(|listener| listener.accepted.is_true);
    if !invalid.is_empty() {
        let names: Vec<_> = invalid.iter().map(|listener| listener.spec.name.as_str()).collect();
        let condition =
            Condition::no("Accepted", "ListenersNotValid", format!("invalid listeners: {}", names.join(", ")));
        gateway.accepted = Condition { is_true: !valid.is_empty(), ..condition };
    }
    gateway
}

fn compile_listener(
    compiler: &mut Compiler<'_>,
    grants: &Grants,
    gateway: &mut Gateway,
    spec: ListenerSpec,
) -> Listener {
    let mut listener = Listener {
        spec,
        accepted: Condition::yes("Accepted"),
        conflicted: Condition::no("Conflicted", "NoConflicts", ""),
        resolved: Condition::yes("ResolvedRefs"),
        kinds: Vec::new(),
        mode: Mode::Http,
        local_port: None,
        is_valid: false,
        attached_routes: 0,
    };
    let (spec, config) = (&listener.spec, compiler.config);
    let (is_tls, mode) = match (spec.protocol.as_str(), spec.tls.mode.as_deref()) {
        ("HTTP", _) => (false, Mode::Http),
        ("HTTPS", None | Some("Terminate")) => (true, Mode::Http),
        ("TLS", None | Some("Terminate")) => (true, Mode::Terminate),
        ("TLS", Some("Passthrough")) => (true, Mode::Passthrough),
        _ => {
            let message = "only the protocols HTTP, HTTPS and TLS are supported";
            return Listener { accepted: Condition::no("Accepted", "UnsupportedProtocol", message), ..listener };
        }
    };
    let kinds = &spec.allowed_routes.kinds;
    listener.mode = mode;
    listener.kinds = if mode == Mode::Http { vec![RouteKind::Http, RouteKind::Grpc] } else { vec![RouteKind::Tls] };
    listener.kinds.retain(|ours| kinds.is_empty() || kinds.iter().any(|kind| kind.is(GROUP, ours.name())));
    if !kinds.iter().all(|kind| listener.kinds.iter().any(|ours| kind.is(GROUP, ours.name()))) {
        let message = "HTTP and HTTPS listeners take HTTPRoutes and GRPCRoutes, and TLS listeners TLSRoutes";
        listener.resolved = Condition::no("ResolvedRefs", "InvalidRouteKinds", message);
    }
    if spec.tls.frontend_validation.is_some() || !spec.tls.options.is_empty() {
        let message = "tls.frontendValidation and tls.options are not supported";
        return Listener { accepted: Condition::no("Accepted", "UnsupportedValue", message), ..listener };
    }
    let local_port = gateway.placement.local_port(spec.port);
    let public_port = matches!(gateway.placement, Placement::Service(_)).then_some(spec.port);
    let table = local_port.and_then(|port| compiler.plan.tables.get(&port));
    // The proxy would take the port as soon as its owner restarts.
    let is_reserved = matches!(local_port, Some(0 | 22 | 53 | 179 | 2379..=2381 | 6443 | 10248..=10259));
    if is_reserved || table.is_some_and(|table| table.public_port != public_port) {
        let message = format!("port {} is reserved for the node, the control plane or another Gateway", spec.port);
        return Listener { accepted: Condition::no("Accepted", "PortUnavailable", message), ..listener };
    }
    let reserved =
        [(config.http_port, false), (config.https_port, true)].into_iter().find(|it| Some(it.0) == local_port);
    let existing = reserved.map(|it| it.1).or(table.map(|table| table.is_tls));
    let is_rival = |it: &Listener| {
        it.accepted.is_true && it.mode != mode && (it.spec.port, &it.spec.hostname) == (spec.port, &spec.hostname)
    };
    if existing == Some(!is_tls) || gateway.listeners.iter().any(is_rival) {
        let message = format!("port {} serves another protocol", spec.port);
        listener.accepted = Condition::no("Accepted", "PortUnavailable", &message);
        listener.conflicted = Condition { is_true: true, ..Condition::no("Conflicted", "ProtocolConflict", message) };
        return listener;
    }
    let (mut keys, needs_keys) = (Vec::new(), is_tls && mode != Mode::Passthrough);
    let problem = if needs_keys { certificates(compiler, grants, gateway, spec, &mut keys) } else { None };
    let is_valid = problem.is_none();
    if let Some(problem) = problem {
        compiler.plan.warn(&gateway.object, "InvalidCertificate", problem.message.clone());
        listener.resolved = problem;
    }
    if needs_keys && keys.is_empty() {
        return listener;
    }
    let Some(port) = local_port else { return Listener { is_valid, ..listener } };
    let table = compiler.plan.tables.entry(port).or_insert_with(|| Table { is_tls, public_port, ..Table::default() });
    table.has_relays |= mode != Mode::Http;
    let entry = table.listeners.entry(&spec.hostname);
    entry.mode = Some(mode);
    entry.certificates.extend(keys);
    compiler.plan.users.push((port, (&*gateway.object).into()));
    Listener { local_port, is_valid, ..listener }
}

/// Keeps the hostnames of TLS listeners that are rejected or lack a certificate from wider ones, which may protect them less.
/// Call it once all ports have their tables.
pub(super) fn reserve_hostnames(compiler: &mut Compiler<'_>, gateway: &Gateway) {
    let has_service = matches!(gateway.placement, Placement::Service(_));
    for Listener { spec, .. } in gateway.listeners.iter().filter(|listener| listener.local_port.is_none()) {
        if ["HTTPS", "TLS"].contains(&spec.protocol.as_str())
            && !spec.hostname.is_empty()
            && let Some(port) = gateway.placement.local_port(spec.port)
            && let Some(table) = compiler.plan.tables.get_mut(&port)
            && table.is_tls
            && table.public_port.is_some() == has_service
        {
            table.listeners.entry(&spec.hostname);
        }
    }
}

/// Collects a listener's usable certificates in `keys`, and returns the first problem.
fn certificates(
    compiler: &mut Compiler<'_>,
    grants: &Grants,
    gateway: &mut Gateway,
    spec: &ListenerSpec,
    keys: &mut Vec<Arc<Identity>>,
) -> Option<Condition> {
    let invalid = |message: String| Condition::no("ResolvedRefs", "InvalidCertificateRef", message);
    let mut first = spec.tls.certificate_refs.is_empty().then(|| invalid("tls.certificateRefs is empty".into()));
    for reference in &spec.tls.certificate_refs {
        let key = reference.key(&gateway.object);
        let problem = if !reference.is("", "Secret") {
            Some(invalid(format!("{key} is not a Secret")))
        } else if !grants.allow("Gateway", gateway.object.namespace(), "Secret", &key) {
            Some(Condition::no("ResolvedRefs", "RefNotPermitted", format!("no ReferenceGrant allows Secret {key}")))
        } else {
            let certificate = compiler.referenced.certificate(&key);
            gateway.is_pending |= certificate.value.is_none() && certificate.problem.is_none();
            keys.extend(certificate.value);
            certificate.problem.map(invalid)
        };
        first = first.or(problem);
    }
    first
}
