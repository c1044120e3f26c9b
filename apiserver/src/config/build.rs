//! From flags to settings: what belongs together is checked together.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use fairlead_apiserver_admission::DENY_PRIVILEGED;

use super::flags::{Given, Invalid};
use super::{
    Admission, Authentication, Authorization, Config, Etcd, Limits, Mode, RequestHeader, ServiceAccounts, Services,
    Serving, Webhook, audit, ineffective, journal, kubelet, watch_cache,
};
use crate::authn::oidc;
use crate::bootstrap::first_address;
use crate::filters::Cors;
use crate::server::{Pair, Version};
use crate::service::Routing;

/// Requests at a time on one HTTP/2 connection, as client-go takes them.
const STREAMS: u32 = 250;

pub(super) fn config(given: &Given) -> Result<Config, Invalid> {
    let authorization = authorization(given)?;
    let mut authentication = authentication(given)?;
    // Where everybody may everything, nobody may be nobody. Upstream does the same.
    authentication.anonymous &= !authorization.modes.contains(&Mode::AlwaysAllow);
    Ok(Config {
        serving: serving(given)?,
        etcd: etcd(given)?,
        authentication,
        authorization,
        admission: admission(given)?,
        limits: Limits {
            reads: given.int("max-requests-inflight"),
            writes: given.int("max-mutating-requests-inflight"),
            is_fair: given.boolean("enable-priority-and-fairness"),
            request_timeout: given.duration("request-timeout"),
            watch_timeout_min: Duration::from_secs(given.int("min-request-timeout").into()),
        },
        audit: audit::read(given)?,
        services: services(given)?,
        runtime: runtime(given),
        proxy_client: pair(given, "proxy-client-cert-file", "proxy-client-key-file")?,
        routing: if given.boolean("enable-aggregator-routing") { Routing::Endpoints } else { Routing::Cluster },
        forwards_redirects: !given.boolean("aggregator-reject-forwarding-redirect"),
        verbosity: given.int("v"),
        logs_json: given.text("logging-format").as_deref() == Some("json"),
        kubelet: kubelet::kubelet(given)?,
        etcd_login: kubelet::etcd_login(given)?,
        etcd_requires_majority: given.boolean("etcd-require-majority"),
        uncached: watch_cache::uncached(given)?,
        etcd_overrides: given.all("etcd-servers-overrides"),
        journal: journal::journal(given)?,
        tracing: given.path("tracing-config-file"),
        without_effect: ineffective::find(given),
    })
}

/// `--runtime-config`, with the core group's other spellings, `api/v1` and `/v1`, as `v1`.
fn runtime(given: &Given) -> Vec<(String, bool)> {
    let normalized = |name: String| match name.strip_prefix("api/").or_else(|| name.strip_prefix('/')) {
        Some(core) if core == "v1" || core.starts_with("v1/") => core.to_owned(),
        _ => name,
    };
    given.switches("runtime-config").into_iter().map(|(name, is_on)| (normalized(name), is_on)).collect()
}

/// A certificate and its key: both or none.
pub(super) fn pair(given: &Given, certificate: &str, key: &str) -> Result<Option<(PathBuf, PathBuf)>, Invalid> {
    match (given.path(certificate), given.path(key)) {
        (Some(certificate), Some(key)) => Ok(Some((certificate, key))),
        (None, None) => Ok(None),
        (Some(_), None) => {
            Err(Invalid::new(format!("--{certificate}"), "the private key flag is not set", format!("--{key}=FILE")))
        }
        (None, Some(_)) => {
            Err(Invalid::new(format!("--{key}"), "the certificate flag is not set", format!("--{certificate}=FILE")))
        }
    }
}

pub(super) fn port(given: &Given, name: &str) -> Result<u16, Invalid> {
    let port = given.int(name);
    u16::try_from(port).map_err(|_| Invalid::new(format!("--{name}={port}"), "port is out of range", "1 to 65535"))
}

fn serving(given: &Given) -> Result<Serving, Invalid> {
    let chance = given.number("goaway-chance");
    if chance > 0.02 {
        let what = format!("--goaway-chance={chance}");
        return Err(Invalid::new(what, "value is out of range", "0 to 0.02"));
    }
    let strict_transport = given.all("strict-transport-security-directives");
    let is_known = |directive: &String| {
        matches!(directive.as_str(), "includeSubDomains" | "preload") || directive.starts_with("max-age=")
    };
    if let Some(unknown) = strict_transport.iter().find(|directive| !is_known(directive)) {
        let what = format!("--strict-transport-security-directives: {unknown}");
        return Err(Invalid::new(what, "unknown HSTS directive", "max-age=SECONDS, includeSubDomains, preload"));
    }
    let cors = given.all("cors-allowed-origins");
    Cors::new(&cors)
        .map_err(|error| Invalid::new("--cors-allowed-origins", error.to_string(), r"//example\.com(:|$)"))?;
    let streams = given.int("http2-max-streams-per-connection");
    Ok(Serving {
        bind: given.ip("bind-address").unwrap_or(IpAddr::from([0, 0, 0, 0])),
        port: port(given, "secure-port")?,
        shares_port: given.boolean("permit-port-sharing"),
        advertise: given.ip("advertise-address"),
        cert_dir: given.path("cert-dir").unwrap_or_default(),
        pair: pair(given, "tls-cert-file", "tls-private-key-file")?,
        by_name: given.all("tls-sni-cert-key").iter().map(|text| by_name(text)).collect::<Result<_, _>>()?,
        version_min: version(given)?,
        cipher_suites: [given.all("tls-cipher-suites"), curves(given)].concat(),
        http1_only: given.boolean("disable-http2-serving"),
        streams_max: if streams == 0 { STREAMS } else { streams },
        cors,
        strict_transport,
        goaway_chance: chance,
        start_grace: given.duration("livez-grace-period"),
        shutdown_delay: given.duration("shutdown-delay-duration"),
    })
}

/// The IANA names of the supported key exchange groups in `--tls-curve-preferences`, which lists their numbers.
pub(super) fn curves(given: &Given) -> Vec<String> {
    const SUPPORTED: [(&str, &str); 3] = [("23", "secp256r1"), ("24", "secp384r1"), ("29", "X25519")];
    let numbers = given.all("tls-curve-preferences");
    let allowed = SUPPORTED.into_iter().filter(|(number, _)| numbers.iter().any(|each| each == number));
    allowed.map(|(_, name)| name.to_owned()).collect()
}

/// `CERT,KEY`, and after a colon the hosts.
fn by_name(text: &str) -> Result<Pair, Invalid> {
    let (files, hosts) = text.split_once(':').unwrap_or((text, ""));
    match files.split(',').collect::<Vec<_>>()[..] {
        [certificate, key] if !certificate.is_empty() && !key.is_empty() => Ok(Pair {
            certificate: certificate.into(),
            key: key.into(),
            hosts: hosts.split(',').map(str::trim).filter(|host| !host.is_empty()).map(str::to_owned).collect(),
        }),
        _ => Err(Invalid::new(
            format!("--tls-sni-cert-key={text}"),
            "expected a certificate file and a key file",
            "foo.crt,foo.key:*.foo.com",
        )),
    }
}

fn version(given: &Given) -> Result<Version, Invalid> {
    match given.text("tls-min-version").as_deref() {
        // Older ones are not spoken; who asks for them gets 1.2 and is the safer for it.
        None | Some("VersionTLS10" | "VersionTLS11" | "VersionTLS12") => Ok(Version::V1_2),
        Some("VersionTLS13") => Ok(Version::V1_3),
        Some(other) => Err(Invalid::new(
            format!("--tls-min-version={other}"),
            "unknown tls version",
            "VersionTLS12 or VersionTLS13",
        )),
    }
}

fn etcd(given: &Given) -> Result<Etcd, Invalid> {
    let servers = given.all("etcd-servers");
    if servers.is_empty() {
        return Err(Invalid::new(
            "--etcd-servers must be specified",
            "the apiserver needs an etcd v3 store",
            "http://127.0.0.1:2379",
        ));
    }
    // An endpoint without a scheme uses TLS if anything on the command line asks for TLS.
    let has_tls_files = ["etcd-cafile", "etcd-certfile", "etcd-keyfile"].iter().any(|name| given.text(name).is_some());
    let is_secure = has_tls_files || servers.iter().any(|server| server.starts_with("https://"));
    let scheme = if is_secure { "https" } else { "http" };
    let with_scheme = |server: String| if server.contains("://") { server } else { format!("{scheme}://{server}") };
    let prefix = given.text("etcd-prefix").unwrap_or_default();
    Ok(Etcd {
        servers: servers.into_iter().map(with_scheme).collect(),
        prefix: format!("/{}", prefix.trim_matches('/')),
        ca: given.path("etcd-cafile"),
        pair: pair(given, "etcd-certfile", "etcd-keyfile")?,
        compaction_interval: Some(given.duration("etcd-compaction-interval")).filter(|interval| !interval.is_zero()),
        check_timeouts: (given.duration("etcd-healthcheck-timeout"), given.duration("etcd-readycheck-timeout")),
        event_ttl: given.duration("event-ttl"),
        encryption: encryption(given)?,
    })
}

fn encryption(given: &Given) -> Result<Option<(PathBuf, bool)>, Invalid> {
    const RELOAD: &str = "encryption-provider-config-automatic-reload";
    match (given.path("encryption-provider-config"), given.boolean(RELOAD)) {
        (None, true) => {
            let why = "there is no encryption configuration to reload";
            Err(Invalid::new(format!("--{RELOAD}"), why, "--encryption-provider-config=FILE"))
        }
        (path, reloads) => Ok(path.map(|path| (path, reloads))),
    }
}

fn authentication(given: &Given) -> Result<Authentication, Invalid> {
    let file = given.path("authentication-config");
    if let (Some(_), Some(flag)) = (&file, given.any("oidc-")) {
        let why = "authentication-config file and oidc-* flags are mutually exclusive";
        return Err(Invalid::new(format!("--{flag}"), why, "setting it in the configuration file instead"));
    }
    // A proxy removes from clients' requests only the headers that it was set up for, so no other header may be trusted.
    let names_headers = given.if_given("requestheader-username-headers").is_some_and(|names| !names.is_empty());
    let or = |name: &str, default: &str| match given.all(name) {
        given if given.is_empty() && !names_headers => vec![default.to_owned()],
        given => given,
    };
    let token_ttl = given.duration("authentication-token-webhook-cache-ttl");
    Ok(Authentication {
        anonymous: given.boolean("anonymous-auth"),
        is_anonymous_given: given.any("anonymous-auth").is_some(),
        file,
        client_ca: given.path("client-ca-file"),
        tokens: given.path("token-auth-file"),
        bootstrap_tokens: given.boolean("enable-bootstrap-token-auth"),
        audiences: given.all("api-audiences"),
        request_header: given.path("requestheader-client-ca-file").map(|client_ca| RequestHeader {
            client_ca,
            allowed_names: given.all("requestheader-allowed-names"),
            username_headers: or("requestheader-username-headers", "x-remote-user"),
            uid_headers: given.all("requestheader-uid-headers"),
            group_headers: or("requestheader-group-headers", "x-remote-group"),
            extra_prefixes: or("requestheader-extra-headers-prefix", "x-remote-extra-"),
        }),
        service_accounts: ServiceAccounts {
            issuers: given.all("service-account-issuer"),
            keys: given.all("service-account-key-file").into_iter().map(PathBuf::from).collect(),
            signing_key: given.path("service-account-signing-key-file"),
            jwks_uri: given.text("service-account-jwks-uri"),
            lookup: given.boolean("service-account-lookup"),
            life_max: Some(given.duration("service-account-max-token-expiration")).filter(|life| !life.is_zero()),
            extends: given.boolean("service-account-extend-token-expiration"),
        },
        oidc: given
            .text("oidc-issuer-url")
            .filter(|issuer| !issuer.is_empty())
            .map(|issuer| (oidc(given, issuer), given.path("oidc-ca-file"))),
        webhook: given.path("authentication-token-webhook-config-file").map(|config| Webhook {
            config,
            version: given.text("authentication-token-webhook-version").unwrap_or_default(),
            kept: (token_ttl, token_ttl),
        }),
    })
}

fn oidc(given: &Given, issuer: String) -> oidc::Settings {
    let text = |name| given.text(name).unwrap_or_default();
    oidc::Settings {
        issuer,
        client_id: text("oidc-client-id"),
        username_claim: text("oidc-username-claim"),
        username_prefix: text("oidc-username-prefix"),
        groups_claim: text("oidc-groups-claim"),
        groups_prefix: text("oidc-groups-prefix"),
        required_claims: given.pairs("oidc-required-claim"),
        algorithms: given.all("oidc-signing-algs"),
    }
}

fn authorization(given: &Given) -> Result<Authorization, Invalid> {
    if let Some(file) = given.path("authorization-config") {
        return match given.any("authorization-mode").or_else(|| given.any("authorization-webhook-")) {
            None => Ok(Authorization { modes: Vec::new(), webhook: None, file: Some(file) }),
            Some(flag) => {
                let why = "--authorization-config can not be specified when --authorization-mode or --authorization-webhook-* flags \
                           are defined";
                Err(Invalid::new(format!("--{flag}"), why, "setting it in the configuration file instead"))
            }
        };
    }
    let modes = given.all("authorization-mode");
    let mode = |word: &String| match word.as_str() {
        "Node" => Ok(Mode::Node),
        "RBAC" => Ok(Mode::Rbac),
        "Webhook" => Ok(Mode::Webhook),
        "AlwaysAllow" => Ok(Mode::AlwaysAllow),
        "AlwaysDeny" => Ok(Mode::AlwaysDeny),
        other => {
            let why = if other == "ABAC" { "unsupported authorization mode" } else { "unknown authorization mode" };
            Err(Invalid::new(format!("--authorization-mode: {other}"), why, "Node,RBAC"))
        }
    };
    let modes = match modes.is_empty() {
        true => vec![Mode::Node, Mode::Rbac],
        false => modes.iter().map(mode).collect::<Result<Vec<_>, _>>()?,
    };
    let webhook = given.path("authorization-webhook-config-file").map(|config| Webhook {
        config,
        version: given.text("authorization-webhook-version").unwrap_or_default(),
        kept: (
            given.duration("authorization-webhook-cache-authorized-ttl"),
            given.duration("authorization-webhook-cache-unauthorized-ttl"),
        ),
    });
    match (modes.contains(&Mode::Webhook), &webhook) {
        (true, None) => Err(Invalid::new(
            "--authorization-mode=Webhook",
            "no webhook kubeconfig is set",
            "--authorization-webhook-config-file=KUBECONFIG",
        )),
        (false, Some(_)) => Err(Invalid::new(
            "--authorization-webhook-config-file",
            "--authorization-mode does not include Webhook",
            "--authorization-mode=…,Webhook",
        )),
        _ => Ok(Authorization { modes, webhook, file: None }),
    }
}

fn admission(given: &Given) -> Result<Admission, Invalid> {
    let mut only = given.if_given("admission-control");
    let other = given.any("enable-admission-plugins").or_else(|| given.any("disable-admission-plugins"));
    if let (Some(_), Some(flag)) = (&only, other) {
        let why =
            "admission-control and enable-admission-plugins/disable-admission-plugins flags are mutually exclusive";
        return Err(Invalid::new(format!("--{flag}"), why, "removing the deprecated --admission-control"));
    }
    let mut enabled = given.all("enable-admission-plugins");
    if !given.boolean("allow-privileged") {
        only.as_mut().unwrap_or(&mut enabled).push(DENY_PRIVILEGED.to_owned());
    }
    Ok(Admission {
        enabled,
        disabled: given.all("disable-admission-plugins"),
        only,
        config: given.path("admission-control-config-file"),
        toleration_seconds: (
            given.int("default-not-ready-toleration-seconds"),
            given.int("default-unreachable-toleration-seconds"),
        ),
    })
}

fn services(given: &Given) -> Result<Services, Invalid> {
    let ranges = given.all("service-cluster-ip-range");
    let what = || format!("--service-cluster-ip-range={}", ranges.join(","));
    let addresses: Vec<IpAddr> = ranges
        .iter()
        .map(|range| first_address(range))
        .collect::<Result<_, _>>()
        .map_err(|error| Invalid::new(what(), error.to_string(), "10.96.0.0/12"))?;
    let are_alike = |pair: &[IpAddr]| pair[0].is_ipv4() == pair[1].is_ipv4();
    if addresses.len() > 2 || addresses.windows(2).any(are_alike) {
        return Err(Invalid::new(what(), "dual-stack needs one IPv4 and one IPv6 CIDR", "10.96.0.0/12,fd00::/108"));
    }
    let range = given.text("service-node-port-range").unwrap_or_default();
    let node_ports = node_ports(&range).ok_or_else(|| {
        Invalid::new(format!("--service-node-port-range={range}"), "invalid port range", "30000-32767")
    })?;
    let reconciler = given.text("endpoint-reconciler-type").unwrap_or_default();
    if !matches!(reconciler.as_str(), "lease" | "none" | "master-count") {
        let what = format!("--endpoint-reconciler-type={reconciler}");
        return Err(Invalid::new(what, "unknown endpoint reconciler type", "lease or none"));
    }
    Ok(Services {
        ranges,
        node_ports,
        own_node_port: port(given, "kubernetes-service-node-port")?,
        is_endpoint: reconciler != "none",
    })
}

/// `30000-32767`, `30000+2767`, or one port.
fn node_ports(text: &str) -> Option<(u16, u16)> {
    let number = |text: &str| text.trim().parse::<u16>().ok();
    let (first, last) = match (text.split_once('-'), text.split_once('+')) {
        (Some((first, last)), _) => (number(first)?, number(last)?),
        (None, Some((first, more))) => (number(first)?, number(first)?.checked_add(number(more)?)?),
        (None, None) => (number(text)?, number(text)?),
    };
    (first <= last).then_some((first, last))
}
