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

/// The flag of this name; underscores count as dashes.
pub(super) fn find(name: &str) -> Option<&'static Flag> {
    let name = name.replace('_', "-");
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
                "where others reach this apiserver; default: --bind-address, or this host's",
            ),
            f(
                "cert-dir",
                Path,
                "/var/run/kubernetes",
                Full,
                "folder for what is not given by flags: CA, serving pair, ServiceAccounts' keys, admin.kubeconfig",
            ),
            f("tls-cert-file", Path, "", Full, "certificate to show"),
            f("tls-private-key-file", Path, "", Full, "its key"),
            f("tls-sni-cert-key", Repeated, "", Full, "CERT,KEY[:HOST,…]: another certificate for some hosts"),
            f("tls-min-version", Text, "VersionTLS12", Full, "VersionTLS12 or VersionTLS13"),
            f("tls-cipher-suites", List, "", Full, "cipher suites of TLS 1.2"),
            f("tls-curve-preferences", List, "", Full, "allowed key exchanges: 23 (P-256), 24 (P-384), 29 (X25519)"),
            f("disable-http2-serving", Bool, "false", Full, "speak HTTP/1.1 only"),
            f("http2-max-streams-per-connection", Int, "0", Full, "requests at a time on one connection; 0: 250"),
            f("permit-port-sharing", Bool, "false", Full, "let other processes listen on the same port"),
            f("permit-address-sharing", Bool, "true", Later, "listen while old connections linger; always on"),
            f("external-hostname", Text, "", Later, "name in generated URLs"),
            f("cors-allowed-origins", List, "", Full, "expressions for hosts whose pages may ask"),
            f("strict-transport-security-directives", List, "", Full, "directives of that header"),
            f("goaway-chance", Number, "0", Full, "how often a client is asked to connect anew, up to 0.02"),
            f("request-timeout", Duration, "1m0s", Full, "longest time for a request, watches and the like apart"),
            f("min-request-timeout", Int, "1800", Full, "seconds that a watch lasts at least"),
            f("livez-grace-period", Duration, "0s", Full, "time for a start before /livez fails"),
            f("shutdown-delay-duration", Duration, "0s", Full, "time between the failure of /readyz and the end"),
            f("shutdown-send-retry-after", Bool, "false", Later, "refuse requests during the shutdown's delay"),
            f("shutdown-watch-termination-grace-period", Duration, "0s", Later, "time for watches to end"),
            f("storage-initialization-timeout", Duration, "1m0s", Later, "time for the store to become ready"),
        ],
    },
    Section {
        title: "Store",
        flags: &[
            f("etcd-servers", List, "", Full, "URLs of the store's members"),
            f("etcd-prefix", Text, "/registry", Full, "prefix of all keys"),
            f("etcd-cafile", Path, "", Full, "CAs of the store's certificates"),
            f("etcd-certfile", Path, "", Full, "certificate to show to the store"),
            f("etcd-keyfile", Path, "", Full, "its key"),
            f("etcd-username", Text, "", Full, "user that logs in to the store (not in kube-apiserver)"),
            f(
                "etcd-password-file",
                Path,
                "",
                Full,
                "file with the password of --etcd-username (not in kube-apiserver)",
            ),
            f("etcd-compaction-interval", Duration, "5m0s", Full, "how often old revisions are dropped; 0: never"),
            f("etcd-healthcheck-timeout", Duration, "2s", Full, "time for the store to answer /livez"),
            f("etcd-readycheck-timeout", Duration, "2s", Full, "time for the store to answer /readyz"),
            f("etcd-servers-overrides", List, "", Later, "other stores for some resources"),
            f("etcd-count-metric-poll-period", Duration, "1m0s", Later, "how often objects are counted"),
            f("etcd-db-metric-poll-interval", Duration, "30s", Later, "how often the store's size is asked for"),
            f("storage-backend", Text, "", Later, "etcd3, the only one"),
            f(
                "storage-media-type",
                Text,
                "application/json",
                Later,
                "form of stored objects; ours is JSON, both are read",
            ),
            f(
                "encryption-provider-config",
                Path,
                "",
                Full,
                "EncryptionConfiguration: what stored objects are sealed with",
            ),
            f(
                "encryption-provider-config-automatic-reload",
                Bool,
                "false",
                Full,
                "read that file again when it changes",
            ),
            f("lease-reuse-duration-seconds", Int, "60", Later, "how long objects that expire share a lease"),
            f("event-ttl", Duration, "1h0m0s", Full, "how long events are kept"),
            f("watch-cache", Bool, "true", Later, "answer reads from memory; always on"),
            f("default-watch-cache-size", Int, "100", Later, "size of the cache's history; found by itself"),
            f("watch-cache-sizes", List, "", Later, "the same for single resources"),
            f("delete-collection-workers", Int, "1", Later, "deletions at a time for one collection"),
            f("enable-garbage-collector", Bool, "true", Later, "whether deletions may orphan; always on"),
        ],
    },
    Section {
        title: "Who asks",
        flags: &[
            f("anonymous-auth", Bool, "true", Full, "let requests without credentials through, as system:anonymous"),
            f("client-ca-file", Path, "", Full, "CAs of client certificates"),
            f("token-auth-file", Path, "", Full, "CSV of static tokens"),
            f(
                "enable-bootstrap-token-auth",
                Bool,
                "false",
                Full,
                "let Secrets of type bootstrap.kubernetes.io/token join nodes",
            ),
            f("api-audiences", List, "", Full, "for whom tokens must be; default: the issuer"),
            f("service-account-issuer", Repeated, "", Full, "who issues tokens; the first signs, all are accepted"),
            f("service-account-key-file", Repeated, "", Full, "public keys of ServiceAccounts' tokens"),
            f("service-account-signing-key-file", Path, "", Full, "private key of new tokens"),
            f("service-account-signing-endpoint", Path, "", Unsafe, "somebody else who signs tokens"),
            f("service-account-jwks-uri", Text, "", Full, "URL of the issuer's keys"),
            f("service-account-lookup", Bool, "true", Full, "accept a Secret-based token only while its Secret exists"),
            f("service-account-max-token-expiration", Duration, "0s", Full, "longest life of a token"),
            f("service-account-extend-token-expiration", Bool, "true", Full, "let injected tokens live a year"),
            f("requestheader-client-ca-file", Path, "", Full, "CAs of front proxies"),
            f("requestheader-allowed-names", List, "", Full, "names that their certificates may have"),
            f("requestheader-username-headers", List, "x-remote-user", Full, "their headers for the user's name"),
            f("requestheader-uid-headers", List, "", Full, "for the user's uid"),
            f(
                "requestheader-group-headers",
                List,
                "",
                Full,
                "their headers for groups; without --requestheader-username-headers: x-remote-group",
            ),
            f(
                "requestheader-extra-headers-prefix",
                List,
                "",
                Full,
                "prefixes of their headers for extras; without --requestheader-username-headers: x-remote-extra-",
            ),
            f(
                "authentication-config",
                Path,
                "",
                Full,
                "AuthenticationConfiguration: issuers of tokens; read again when it changes",
            ),
            f("authentication-token-webhook-config-file", Path, "", Full, "kubeconfig of a webhook that knows tokens"),
            f("authentication-token-webhook-version", Text, "v1beta1", Full, "version of its TokenReviews"),
            f("authentication-token-webhook-cache-ttl", Duration, "2m0s", Full, "how long its answers are kept"),
            f("oidc-issuer-url", Text, "", Full, "issuer of OpenID tokens"),
            f("oidc-client-id", Text, "", Full, "for whom they must be"),
            f("oidc-ca-file", Path, "", Full, "CAs of the issuer"),
            f("oidc-username-claim", Text, "sub", Full, "claim with the user's name"),
            f("oidc-username-prefix", Text, "", Full, "what stands before it"),
            f("oidc-groups-claim", Text, "", Full, "claim with the groups"),
            f("oidc-groups-prefix", Text, "", Full, "what stands before them"),
            f("oidc-signing-algs", List, "RS256", Full, "algorithms that are accepted"),
            f("oidc-required-claim", Map, "", Full, "claims that must be there"),
        ],
    },
    Section {
        title: "Who may",
        flags: &[
            f(
                "authorization-mode",
                List,
                "Node,RBAC",
                Full,
                "authorizers, in order: Node, RBAC, Webhook, AlwaysAllow, AlwaysDeny",
            ),
            f("authorization-webhook-config-file", Path, "", Full, "kubeconfig of a webhook that decides"),
            f("authorization-webhook-version", Text, "v1beta1", Full, "version of its SubjectAccessReviews"),
            f("authorization-webhook-cache-authorized-ttl", Duration, "5m0s", Full, "how long a yes is kept"),
            f("authorization-webhook-cache-unauthorized-ttl", Duration, "30s", Full, "how long a no is kept"),
            f(
                "authorization-config",
                Path,
                "",
                Full,
                "AuthorizationConfiguration: who decides; read again when it changes",
            ),
            f("authorization-policy-file", Path, "", Unsafe, "policy for the mode ABAC"),
        ],
    },
    Section {
        title: "What is let in",
        flags: &[
            f("enable-admission-plugins", List, "", Full, "admission plugins beside the usual ones"),
            f("disable-admission-plugins", List, "", Full, "usual ones to leave out"),
            f("admission-control", List, "", Full, "these and no others, or none; old, use the two above"),
            f("admission-control-config-file", Path, "", Full, "settings of admission plugins"),
            f("allow-privileged", Bool, "true", Full, "allow privileged containers; kube-apiserver defaults to false"),
            f(
                "default-not-ready-toleration-seconds",
                Int,
                "300",
                Full,
                "how long pods stay on a node that is not ready",
            ),
            f("default-unreachable-toleration-seconds", Int, "300", Full, "and on one that cannot be reached"),
        ],
    },
    Section {
        title: "How much at a time",
        flags: &[
            f("max-requests-inflight", Int, "400", Full, "seats; without fairness: reads"),
            f("max-mutating-requests-inflight", Int, "200", Full, "more seats; without fairness: writes"),
            f("enable-priority-and-fairness", Bool, "true", Full, "divide seats by FlowSchemas"),
            f("max-connection-bytes-per-sec", Int, "0", Later, "bytes a second for long connections"),
        ],
    },
    Section {
        title: "Audit",
        flags: &[
            f("audit-policy-file", Path, "", Full, "Policy of audit.k8s.io/v1; without it nothing is written"),
            f("audit-log-path", Path, "", Full, "file for events; - is standard output"),
            f("audit-log-format", Text, "json", Full, "json"),
            f("audit-log-version", Text, "audit.k8s.io/v1", Full, "audit.k8s.io/v1"),
            f("audit-log-maxsize", Int, "100", Full, "megabytes until the file is put aside; 0: never"),
            f("audit-log-maxbackup", Int, "100", Full, "old files that are kept; 0: all"),
            f("audit-log-maxage", Int, "366", Full, "days that they are kept; 0: forever"),
            f("audit-log-compress", Bool, "false", Full, "compress them"),
            f("audit-log-mode", Text, "blocking", Full, "blocking, blocking-strict or batch"),
            f("audit-log-batch-buffer-size", Int, "10000", Full, "events that may wait"),
            f("audit-log-batch-max-size", Int, "1", Full, "events of a batch"),
            f("audit-log-batch-max-wait", Duration, "0s", Full, "how long a batch waits for more"),
            f("audit-log-batch-throttle-enable", Bool, "false", Full, "limit batches a second"),
            f("audit-log-batch-throttle-qps", Number, "0", Full, "to so many"),
            f("audit-log-batch-throttle-burst", Int, "0", Full, "after a pause at once"),
            f("audit-log-truncate-enabled", Bool, "false", Later, "shorten large events"),
            f("audit-log-truncate-max-batch-size", Int, "10485760", Later, "bytes of a batch"),
            f("audit-log-truncate-max-event-size", Int, "102400", Later, "bytes of an event"),
            f("audit-webhook-config-file", Path, "", Full, "kubeconfig of a webhook that takes events"),
            f("audit-webhook-version", Text, "audit.k8s.io/v1", Full, "audit.k8s.io/v1"),
            f("audit-webhook-initial-backoff", Duration, "10s", Full, "time before it is tried again"),
            f("audit-webhook-mode", Text, "batch", Full, "batch"),
            f("audit-webhook-batch-buffer-size", Int, "10000", Full, "events that may wait"),
            f("audit-webhook-batch-max-size", Int, "400", Full, "events of a batch"),
            f("audit-webhook-batch-max-wait", Duration, "30s", Full, "how long a batch waits for more"),
            f("audit-webhook-batch-throttle-enable", Bool, "true", Full, "limit batches a second"),
            f("audit-webhook-batch-throttle-qps", Number, "10", Full, "to so many"),
            f("audit-webhook-batch-throttle-burst", Int, "15", Full, "after a pause at once"),
            f("audit-webhook-truncate-enabled", Bool, "false", Later, "shorten large events"),
            f("audit-webhook-truncate-max-batch-size", Int, "10485760", Later, "bytes of a batch"),
            f("audit-webhook-truncate-max-event-size", Int, "102400", Later, "bytes of an event"),
        ],
    },
    Section {
        title: "The cluster",
        flags: &[
            f(
                "service-cluster-ip-range",
                List,
                "10.0.0.0/24",
                Full,
                "range of Services' addresses, or two of both families",
            ),
            f("service-node-port-range", Text, "30000-32767", Full, "range of Services' node ports"),
            f("kubernetes-service-node-port", Int, "0", Full, "node port of the Service kubernetes; 0: none"),
            f(
                "endpoint-reconciler-type",
                Text,
                "lease",
                Full,
                "lease, or none to stay off the endpoints of that Service",
            ),
            f("apiserver-count", Int, "1", Later, "found by itself"),
            f("runtime-config", Map, "", Full, "GROUP/VERSION=true|false: API versions to serve or not"),
            f("feature-gates", Map, "", Later, "features by name"),
            f("emulated-version", List, "", Later, "an older version to be"),
            f("emulation-forward-compatible", Bool, "false", Later, "with newer APIs nevertheless"),
            f("min-compatibility-version", List, "", Later, "the oldest version to work with"),
            f("runtime-config-emulation-forward-compatible", Bool, "false", Later, "the same by --runtime-config"),
            f("proxy-client-cert-file", Path, "", Full, "certificate for other apiservers"),
            f("proxy-client-key-file", Path, "", Full, "its key"),
            f("enable-aggregator-routing", Bool, "false", Full, "ask other apiservers at their endpoints"),
            f("aggregator-reject-forwarding-redirect", Bool, "true", Full, "send no client where they say"),
            f("egress-selector-config-file", Path, "", Unsafe, "ways out of this host"),
            f(
                "kubelet-certificate-authority",
                Path,
                "",
                Full,
                "CAs of kubelets' serving certificates; unset accepts any",
            ),
            f("kubelet-client-certificate", Path, "", Full, "client certificate for kubelets"),
            f("kubelet-client-key", Path, "", Full, "key of the client certificate for kubelets"),
            f(
                "kubelet-preferred-address-types",
                List,
                "Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP",
                Full,
                "node address types for reaching kubelets, in order of preference",
            ),
            f("kubelet-port", Int, "10250", Full, "kubelet port of nodes that report none"),
            f("kubelet-read-only-port", Int, "10255", Later, "kubelets' port without TLS"),
            f("kubelet-timeout", Duration, "5s", Full, "time to connect to a kubelet or read its usage"),
            f("peer-advertise-ip", Text, "", Later, "where other apiservers reach this one"),
            f("peer-advertise-port", Text, "", Later, "at which port"),
            f("peer-ca-file", Path, "", Later, "their CAs"),
            f("coordinated-leadership-lease-duration", Duration, "15s", Later, "of leaders that are chosen by version"),
            f("coordinated-leadership-renew-deadline", Duration, "10s", Later, "their deadline"),
            f("coordinated-leadership-retry-period", Duration, "2s", Later, "their pause"),
        ],
    },
    Section {
        title: "The process",
        flags: &[
            f("v", Int, "0", Full, "how much is logged: from 4 on, debug"),
            f("vmodule", List, "", Later, "the same by file"),
            f("logging-format", Text, "text", Full, "text or json"),
            f("log-flush-frequency", Duration, "5s", Later, "lines are written at once"),
            f("log-json-info-buffer-size", Text, "0", Later, "buffer of the log"),
            f("log-json-split-stream", Bool, "false", Later, "errors apart"),
            f("log-text-info-buffer-size", Text, "0", Later, "buffer of the log"),
            f("log-text-split-stream", Bool, "false", Later, "errors apart"),
            f("profiling", Bool, "false", Later, "serve /debug/pprof; always off"),
            f("contention-profiling", Bool, "false", Later, "with locks"),
            f("debug-socket-path", Path, "", Later, "a socket for that"),
            f("enable-logs-handler", Bool, "false", Later, "serve /logs; always off"),
            f("tracing-config-file", Path, "", Later, "where traces go"),
            f("show-hidden-metrics-for-version", Text, "", Later, "old metrics"),
            f("disabled-metrics", List, "", Later, "metrics to leave out"),
            f("allow-metric-labels", Map, "", Later, "labels of metrics"),
            f("allow-metric-labels-manifest", Path, "", Later, "the same in a file"),
            f("version", Text, "false", Full, "say the version and end"),
        ],
    },
];
