//! The table of flags: name, kind of value, default, what it does here, one line of help.
//!
//! Source: Kubernetes 1.36 `cmd/kube-apiserver/app/options`, `pkg/{controlplane/apiserver,kubeapiserver}/options`, apiserver
//! `pkg/server/options`, component-base `{logs,metrics}`.

use Effect::{Full, Later, Unsafe};
use Kind::{Bool, Duration, Int, Ip, List, Map, Number, Path, Repeated, Text};

/// How a flag's value reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Bool,
    Text,
    Path,
    /// A whole number of 0 or more.
    Int,
    /// A decimal fraction.
    Number,
    /// Go's duration.
    Duration,
    Ip,
    /// Texts with commas between; given twice, the lists are joined.
    List,
    /// One text each time it is given.
    Repeated,
    /// `key=value` with commas between.
    Map,
}

/// What a flag does here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// What it does in kube-apiserver.
    Full,
    /// Nothing yet, and nobody is in danger for that: one line in the log.
    Later,
    /// Nothing yet, and whoever sets it relies on it: refused.
    Unsafe,
}

/// One flag.
#[derive(Debug)]
pub(super) struct Flag {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) default: &'static str,
    pub(super) effect: Effect,
    pub(super) help: &'static str,
}

/// A heading of the help text with its flags.
#[derive(Debug)]
pub(super) struct Section {
    pub(super) title: &'static str,
    pub(super) flags: &'static [Flag],
}

/// All flags.
pub(super) fn all() -> impl Iterator<Item = &'static Flag> {
    SECTIONS.iter().flat_map(|section| section.flags)
}

/// The flag of this name.
pub(super) fn find(name: &str) -> Option<&'static Flag> {
    all().find(|flag| flag.name == name)
}

const fn f(name: &'static str, kind: Kind, default: &'static str, effect: Effect, help: &'static str) -> Flag {
    Flag { name, kind, default, effect, help }
}

pub(super) const SECTIONS: &[Section] = &[
    Section {
        title: "Serving",
        flags: &[
            f("bind-address", Ip, "0.0.0.0", Full, "address to listen on"),
            f("secure-port", Int, "6443", Full, "port for HTTPS"),
            f(
                "advertise-address",
                Ip,
                "",
                Full,
                "address advertised to the cluster (default: --bind-address, or this host's)",
            ),
            f(
                "cert-dir",
                Path,
                "/var/run/kubernetes",
                Full,
                "directory for the generated CA, serving certificate, ServiceAccount keys and admin.kubeconfig",
            ),
            f("tls-cert-file", Path, "", Full, "serving certificate (PEM)"),
            f("tls-private-key-file", Path, "", Full, "private key of --tls-cert-file"),
            f("tls-sni-cert-key", Repeated, "", Full, "CERT,KEY[:HOST,…]: serving certificate selected by SNI"),
            f("tls-min-version", Text, "VersionTLS12", Full, "minimum: VersionTLS12 or VersionTLS13"),
            f("tls-cipher-suites", List, "", Full, "allowed TLS 1.2 cipher suites"),
            f("tls-curve-preferences", List, "", Full, "allowed key exchanges: 23 (P-256), 24 (P-384), 29 (X25519)"),
            f("disable-http2-serving", Bool, "false", Full, "serve only HTTP/1.1"),
            f("http2-max-streams-per-connection", Int, "0", Full, "maximum streams on a connection; 0 is 250"),
            f("permit-port-sharing", Bool, "false", Full, "set SO_REUSEPORT on the listener"),
            f("permit-address-sharing", Bool, "true", Later, "set SO_REUSEADDR on the listener; always on"),
            f("external-hostname", Text, "", Later, "host name in generated URLs"),
            f("cors-allowed-origins", List, "", Full, "regular expressions of origins allowed by CORS"),
            f("strict-transport-security-directives", List, "", Full, "directives of the HSTS header"),
            f("goaway-chance", Number, "0", Full, "share of HTTP/2 requests that get a GOAWAY, up to 0.02"),
            f("request-timeout", Duration, "1m0s", Full, "time limit of requests that are not long-running"),
            f("min-request-timeout", Int, "1800", Full, "minimum duration of a watch, in seconds"),
            f("livez-grace-period", Duration, "0s", Full, "time allowed for startup before /livez fails"),
            f("shutdown-delay-duration", Duration, "0s", Full, "time to keep serving after /readyz fails"),
            f("shutdown-send-retry-after", Bool, "false", Later, "reject requests during the shutdown delay"),
            f("shutdown-watch-termination-grace-period", Duration, "0s", Later, "time to drain watches at shutdown"),
            f("storage-initialization-timeout", Duration, "1m0s", Later, "time for the store to become ready"),
        ],
    },
    Section {
        title: "Storage",
        flags: &[
            f("etcd-servers", List, "", Full, "URLs of the store's members"),
            f("etcd-prefix", Text, "/registry", Full, "prefix of all keys"),
            f("etcd-cafile", Path, "", Full, "CA that verifies the store's certificates"),
            f("etcd-certfile", Path, "", Full, "client certificate for the store"),
            f("etcd-keyfile", Path, "", Full, "private key of --etcd-certfile"),
            f("etcd-username", Text, "", Full, "user that logs in to the store (not in kube-apiserver)"),
            f(
                "etcd-password-file",
                Path,
                "",
                Full,
                "file with the password of --etcd-username (not in kube-apiserver)",
            ),
            f(
                "etcd-require-majority",
                Bool,
                "false",
                Full,
                "start only with a store that has a member for most --etcd-servers (not in kube-apiserver)",
            ),
            f("etcd-compaction-interval", Duration, "5m0s", Full, "interval between compactions; 0 is off"),
            f("etcd-healthcheck-timeout", Duration, "2s", Full, "time limit of the store check in /livez"),
            f("etcd-readycheck-timeout", Duration, "2s", Full, "time limit of the store check in /readyz"),
            f("etcd-servers-overrides", List, "", Later, "separate stores for some resources"),
            f("etcd-count-metric-poll-period", Duration, "1m0s", Later, "interval for counting objects"),
            f("etcd-db-metric-poll-interval", Duration, "30s", Later, "interval for reading the store's size"),
            f("storage-backend", Text, "", Later, "storage backend; only etcd3"),
            f(
                "storage-media-type",
                Text,
                "application/json",
                Later,
                "format of stored objects; JSON is written, JSON and protobuf are read",
            ),
            f("encryption-provider-config", Path, "", Full, "EncryptionConfiguration file for encryption at rest"),
            f(
                "encryption-provider-config-automatic-reload",
                Bool,
                "false",
                Full,
                "reload --encryption-provider-config when it changes",
            ),
            f("lease-reuse-duration-seconds", Int, "60", Later, "time for which expiring objects share a lease"),
            f("event-ttl", Duration, "1h0m0s", Full, "retention of Events"),
            f("watch-cache", Bool, "true", Full, "serve reads from the watch cache"),
            f("default-watch-cache-size", Int, "100", Later, "size of the watch cache; chosen automatically"),
            f(
                "watch-cache-sizes",
                List,
                "",
                Full,
                "RESOURCE[.GROUP]#0 turns its watch cache off; other sizes are automatic",
            ),
            f("delete-collection-workers", Int, "1", Later, "concurrent deletions in a DeleteCollection"),
            f("enable-garbage-collector", Bool, "true", Later, "honour deletion propagation; always on"),
        ],
    },
    Section {
        title: "Authentication",
        flags: &[
            f("anonymous-auth", Bool, "true", Full, "accept requests without credentials as system:anonymous"),
            f("client-ca-file", Path, "", Full, "CA that verifies client certificates"),
            f("token-auth-file", Path, "", Full, "CSV file of static tokens"),
            f(
                "enable-bootstrap-token-auth",
                Bool,
                "false",
                Full,
                "accept bootstrap tokens from Secrets in kube-system",
            ),
            f("api-audiences", List, "", Full, "accepted token audiences (default: the issuer)"),
            f("service-account-issuer", Repeated, "", Full, "token issuer; the first issues, all are accepted"),
            f("service-account-key-file", Repeated, "", Full, "public keys that verify ServiceAccount tokens"),
            f("service-account-signing-key-file", Path, "", Full, "private key that signs ServiceAccount tokens"),
            f("service-account-signing-endpoint", Path, "", Unsafe, "socket of an external token signer"),
            f("service-account-jwks-uri", Text, "", Full, "JWKS URL in the OpenID discovery document"),
            f("service-account-lookup", Bool, "true", Full, "accept a Secret-based token only while its Secret exists"),
            f("service-account-max-token-expiration", Duration, "0s", Full, "maximum lifetime of a token"),
            f("service-account-extend-token-expiration", Bool, "true", Full, "extend injected tokens to one year"),
            f("requestheader-client-ca-file", Path, "", Full, "CA that verifies front proxy certificates"),
            f("requestheader-allowed-names", List, "", Full, "common names accepted from front proxies"),
            f("requestheader-username-headers", List, "x-remote-user", Full, "front proxy's user name headers"),
            f("requestheader-uid-headers", List, "", Full, "front proxy's user UID headers"),
            f(
                "requestheader-group-headers",
                List,
                "",
                Full,
                "front proxy's group headers; without --requestheader-username-headers: x-remote-group",
            ),
            f(
                "requestheader-extra-headers-prefix",
                List,
                "",
                Full,
                "prefixes of a front proxy's extra headers; without --requestheader-username-headers: x-remote-extra-",
            ),
            f("authentication-config", Path, "", Full, "AuthenticationConfiguration file; reloaded when it changes"),
            f("authentication-token-webhook-config-file", Path, "", Full, "kubeconfig of the token webhook"),
            f(
                "authentication-token-webhook-version",
                Text,
                "v1beta1",
                Full,
                "TokenReview version of the token webhook",
            ),
            f("authentication-token-webhook-cache-ttl", Duration, "2m0s", Full, "cache time of token reviews"),
            f("oidc-issuer-url", Text, "", Full, "URL of the OpenID Connect issuer"),
            f("oidc-client-id", Text, "", Full, "audience required in ID tokens"),
            f("oidc-ca-file", Path, "", Full, "CA that verifies the OpenID Connect issuer"),
            f("oidc-username-claim", Text, "sub", Full, "claim that holds the user name"),
            f("oidc-username-prefix", Text, "", Full, "prefix for user names from ID tokens"),
            f("oidc-groups-claim", Text, "", Full, "claim that holds the groups"),
            f("oidc-groups-prefix", Text, "", Full, "prefix for group names from ID tokens"),
            f("oidc-signing-algs", List, "RS256", Full, "accepted signing algorithms of ID tokens"),
            f("oidc-required-claim", Map, "", Full, "key=value claims required in ID tokens"),
        ],
    },
    Section {
        title: "Authorization",
        flags: &[
            f(
                "authorization-mode",
                List,
                "Node,RBAC",
                Full,
                "authorizers, in order: Node, RBAC, Webhook, AlwaysAllow, AlwaysDeny",
            ),
            f("authorization-webhook-config-file", Path, "", Full, "kubeconfig of the authorization webhook"),
            f("authorization-webhook-version", Text, "v1beta1", Full, "SubjectAccessReview version of the webhook"),
            f("authorization-webhook-cache-authorized-ttl", Duration, "5m0s", Full, "cache time of allowed requests"),
            f("authorization-webhook-cache-unauthorized-ttl", Duration, "30s", Full, "cache time of denied requests"),
            f("authorization-config", Path, "", Full, "AuthorizationConfiguration file; reloaded when it changes"),
            f("authorization-policy-file", Path, "", Unsafe, "ABAC policy file"),
        ],
    },
    Section {
        title: "Admission",
        flags: &[
            f("enable-admission-plugins", List, "", Full, "admission plugins to enable beside the defaults"),
            f("disable-admission-plugins", List, "", Full, "default admission plugins to disable"),
            f("admission-control", List, "", Full, "complete list of admission plugins; deprecated"),
            f("admission-control-config-file", Path, "", Full, "AdmissionConfiguration file"),
            f("allow-privileged", Bool, "true", Full, "allow privileged containers; kube-apiserver defaults to false"),
            f("default-not-ready-toleration-seconds", Int, "300", Full, "default toleration of the not-ready taint"),
            f(
                "default-unreachable-toleration-seconds",
                Int,
                "300",
                Full,
                "default toleration of the unreachable taint",
            ),
        ],
    },
    Section {
        title: "Flow control",
        flags: &[
            f(
                "max-requests-inflight",
                Int,
                "400",
                Full,
                "limit on reads in flight; with priority and fairness, both limits are added",
            ),
            f("max-mutating-requests-inflight", Int, "200", Full, "limit on writes in flight"),
            f("enable-priority-and-fairness", Bool, "true", Full, "enable API Priority and Fairness"),
            f("max-connection-bytes-per-sec", Int, "0", Later, "bandwidth limit of long-running requests"),
        ],
    },
    Section {
        title: "Audit",
        flags: &[
            f("audit-policy-file", Path, "", Full, "audit Policy file; without it nothing is audited"),
            f("audit-log-path", Path, "", Full, "audit log file; - is standard output"),
            f("audit-log-format", Text, "json", Full, "audit log format; only json"),
            f("audit-log-version", Text, "audit.k8s.io/v1", Full, "API version of logged events; only the default"),
            f("audit-log-maxsize", Int, "100", Full, "megabytes at which the audit log is rotated; 0 is never"),
            f("audit-log-maxbackup", Int, "100", Full, "rotated audit logs to retain; 0 is all"),
            f("audit-log-maxage", Int, "366", Full, "days to retain rotated audit logs; 0 is forever"),
            f("audit-log-compress", Bool, "false", Full, "gzip rotated audit logs"),
            f("audit-log-mode", Text, "blocking", Full, "blocking, blocking-strict or batch"),
            f("audit-log-batch-buffer-size", Int, "10000", Full, "maximum number of buffered events"),
            f("audit-log-batch-max-size", Int, "1", Full, "maximum number of events in a batch"),
            f("audit-log-batch-max-wait", Duration, "0s", Full, "time before a partial batch is written"),
            f("audit-log-batch-throttle-enable", Bool, "false", Full, "limit the rate of batches"),
            f("audit-log-batch-throttle-qps", Number, "0", Full, "maximum batches per second"),
            f("audit-log-batch-throttle-burst", Int, "0", Full, "maximum burst of batches"),
            f("audit-log-truncate-enabled", Bool, "false", Later, "truncate large events and batches"),
            f("audit-log-truncate-max-batch-size", Int, "10485760", Later, "maximum bytes in a batch"),
            f("audit-log-truncate-max-event-size", Int, "102400", Later, "maximum bytes in an event"),
            f("audit-webhook-config-file", Path, "", Full, "kubeconfig of the audit webhook"),
            f("audit-webhook-version", Text, "audit.k8s.io/v1", Full, "API version of sent events; only the default"),
            f("audit-webhook-initial-backoff", Duration, "10s", Full, "delay before the first retry"),
            f("audit-webhook-mode", Text, "batch", Full, "delivery mode; only batch"),
            f("audit-webhook-batch-buffer-size", Int, "10000", Full, "maximum number of buffered events"),
            f("audit-webhook-batch-max-size", Int, "400", Full, "maximum number of events in a batch"),
            f("audit-webhook-batch-max-wait", Duration, "30s", Full, "time before a partial batch is sent"),
            f("audit-webhook-batch-throttle-enable", Bool, "true", Full, "limit the rate of batches"),
            f("audit-webhook-batch-throttle-qps", Number, "10", Full, "maximum batches per second"),
            f("audit-webhook-batch-throttle-burst", Int, "15", Full, "maximum burst of batches"),
            f("audit-webhook-truncate-enabled", Bool, "false", Later, "truncate large events and batches"),
            f("audit-webhook-truncate-max-batch-size", Int, "10485760", Later, "maximum bytes in a batch"),
            f("audit-webhook-truncate-max-event-size", Int, "102400", Later, "maximum bytes in an event"),
        ],
    },
    Section {
        title: "Cluster",
        flags: &[
            f(
                "service-cluster-ip-range",
                List,
                "10.0.0.0/24",
                Full,
                "CIDR of Service cluster IPs, or two for dual-stack",
            ),
            f("service-node-port-range", Text, "30000-32767", Full, "port range of NodePort Services"),
            f("kubernetes-service-node-port", Int, "0", Full, "node port of the kubernetes Service; 0 is none"),
            f(
                "endpoint-reconciler-type",
                Text,
                "lease",
                Full,
                "lease, or none to leave the endpoints of the kubernetes Service alone",
            ),
            f("apiserver-count", Int, "1", Later, "number of apiservers; detected automatically"),
            f("runtime-config", Map, "", Full, "GROUP/VERSION=true|false: enable or disable API versions"),
            f("feature-gates", Map, "", Later, "Gate=true|false pairs"),
            f("emulated-version", List, "", Later, "older Kubernetes version to emulate"),
            f("emulation-forward-compatible", Bool, "false", Later, "serve newer API versions while emulating"),
            f("min-compatibility-version", List, "", Later, "oldest version to stay compatible with"),
            f(
                "runtime-config-emulation-forward-compatible",
                Bool,
                "false",
                Later,
                "let --runtime-config enable newer APIs",
            ),
            f("proxy-client-cert-file", Path, "", Full, "client certificate for aggregated API servers"),
            f("proxy-client-key-file", Path, "", Full, "private key of --proxy-client-cert-file"),
            f(
                "enable-aggregator-routing",
                Bool,
                "false",
                Full,
                "reach aggregated API servers by endpoint, not cluster IP",
            ),
            f(
                "aggregator-reject-forwarding-redirect",
                Bool,
                "true",
                Full,
                "reject redirects from aggregated API servers instead of passing them to the client",
            ),
            f("egress-selector-config-file", Path, "", Unsafe, "EgressSelectorConfiguration file"),
            f(
                "kubelet-certificate-authority",
                Path,
                "",
                Full,
                "CA that verifies kubelets' serving certificates; without it they are not verified",
            ),
            f("kubelet-client-certificate", Path, "", Full, "client certificate for kubelets"),
            f("kubelet-client-key", Path, "", Full, "private key of --kubelet-client-certificate"),
            f(
                "kubelet-preferred-address-types",
                List,
                "Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP",
                Full,
                "node address types for reaching kubelets, in order of preference",
            ),
            f("kubelet-port", Int, "10250", Full, "kubelet port of nodes that report none"),
            f("kubelet-read-only-port", Int, "10255", Later, "kubelets' read-only port"),
            f("kubelet-timeout", Duration, "5s", Full, "time to connect to a kubelet or read its usage"),
            f("peer-advertise-ip", Text, "", Full, "IP address at which other apiservers read the change journal"),
            f("peer-advertise-port", Text, "", Full, "port at which other apiservers read the change journal"),
            f("peer-ca-file", Path, "", Later, "CA that verifies peer apiservers"),
            f(
                "coordinated-leadership-lease-duration",
                Duration,
                "15s",
                Later,
                "lease duration of coordinated elections",
            ),
            f(
                "coordinated-leadership-renew-deadline",
                Duration,
                "10s",
                Later,
                "renew deadline of coordinated elections",
            ),
            f("coordinated-leadership-retry-period", Duration, "2s", Later, "retry period of coordinated elections"),
        ],
    },
    Section {
        title: "Logging and diagnostics",
        flags: &[
            f("v", Int, "0", Full, "log verbosity; 4 and above log at debug level"),
            f("vmodule", List, "", Later, "log verbosity by source file"),
            f("logging-format", Text, "text", Full, "log format: text or json"),
            f("log-flush-frequency", Duration, "5s", Later, "interval for flushing the log; it is unbuffered"),
            f("log-json-info-buffer-size", Text, "0", Later, "buffer size for JSON info messages"),
            f("log-json-split-stream", Bool, "false", Later, "write JSON info messages to standard output"),
            f("log-text-info-buffer-size", Text, "0", Later, "buffer size for text info messages"),
            f("log-text-split-stream", Bool, "false", Later, "write text info messages to standard output"),
            f("profiling", Bool, "false", Later, "serve /debug/pprof; always off"),
            f("contention-profiling", Bool, "false", Later, "profile lock contention"),
            f("debug-socket-path", Path, "", Later, "Unix socket for profiling"),
            f("enable-logs-handler", Bool, "false", Later, "serve /logs; always off"),
            f("tracing-config-file", Path, "", Full, "TracingConfiguration file"),
            f(
                "journal-dir",
                Path,
                "",
                Full,
                "directory of the change journal; empty is memory (not in kube-apiserver)",
            ),
            f(
                "journal-max-size",
                Int,
                "64",
                Full,
                "megabytes of change journal on disk, or an eighth of it in memory; 0 is off (not in kube-apiserver)",
            ),
            f("journal-max-age", Duration, "168h0m0s", Full, "retention of the change journal (not in kube-apiserver)"),
            f("show-hidden-metrics-for-version", Text, "", Later, "expose metrics hidden since this version"),
            f("disabled-metrics", List, "", Later, "metrics to disable"),
            f("allow-metric-labels", Map, "", Later, "allowed values of metric labels"),
            f("allow-metric-labels-manifest", Path, "", Later, "file with allowed values of metric labels"),
            f("version", Text, "false", Full, "print the version and exit"),
        ],
    },
];
