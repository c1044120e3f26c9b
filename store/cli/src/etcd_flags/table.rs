//! The table of flags: name, kind of value, default, whether it does something, one line of help.
//!
//! Source: etcd `server/embed/config.go` `AddFlags`, `server/etcdmain/config.go`, of versions 3.4 to 3.7.

use Effect::{Full, Inert};
use Kind::{Bool, Bytes, Cluster, Duration, Ignored, Int, List, Millis, Number, Path, Text, Uint, Urls};

/// How a flag's value reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Bool,
    Text,
    Path,
    /// Texts with commas between.
    List,
    Int,
    Uint,
    /// A decimal fraction.
    Number,
    /// A count of bytes, also as `8GiB`.
    Bytes,
    /// Go's duration; in a file also integer nanoseconds.
    Duration,
    /// Integer milliseconds, also as a duration.
    Millis,
    Urls,
    Cluster,
    /// Takes no value of its own and does not look at one it is given (etcd `flags.IgnoredFlag`).
    Ignored,
}

/// What a flag does here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// What it does in etcd.
    Full,
    /// Nothing, for this reason.
    Inert(&'static str),
}

const NO_BBOLT: Effect = Inert("the state is kept in RocksDB, not in bbolt");
const NO_V2: Effect = Inert("the v2 API and its proxy do not exist, as in etcd 3.6");
const NO_V2_DISCOVERY: Effect = Inert("v2 discovery does not exist, as in etcd 3.7");
const PEER_PINGS: Effect = Inert("peer connections are checked by HTTP/2 pings");
const IN_PROCESS: Effect = Inert("the gateway calls the services in process, without a connection");
const CHECKPOINTS: &str = "lease checkpoints are always written and kept";
const DEFRAGMENT: &str = "defragmenting does not block requests";
const ETCD_IGNORES: Effect = Inert("etcd ignores it too");

/// One flag.
#[derive(Debug)]
pub(crate) struct Flag {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) default: &'static str,
    pub(crate) effect: Effect,
    pub(crate) help: &'static str,
}

impl Flag {
    /// Whether Go lets it stand without a value.
    pub(crate) fn is_boolean(&self) -> bool {
        matches!(self.kind, Bool | Ignored)
    }

    /// Whether its value must not be shown.
    pub(crate) fn is_secret(&self) -> bool {
        self.name.contains("password")
    }
}

/// A heading of the help text with its flags.
#[derive(Debug)]
pub(crate) struct Section {
    pub(crate) title: &'static str,
    pub(crate) flags: &'static [Flag],
}

/// The flag of this name, or the one that an older name stands for.
pub(crate) fn find(name: &str) -> Option<&'static Flag> {
    let exact = |name: &str| SECTIONS.iter().flat_map(|section| section.flags).find(|flag| flag.name == name);
    exact(name)
        .or_else(|| name.strip_prefix("experimental-").filter(|base| EXPERIMENTAL.contains(base)).and_then(exact))
}

/// All names that [`find`] knows.
pub(crate) fn names() -> impl Iterator<Item = String> {
    let flags = SECTIONS.iter().flat_map(|section| section.flags).map(|flag| flag.name.to_owned());
    flags.chain(EXPERIMENTAL.iter().map(|base| format!("experimental-{base}")))
}

const fn f(name: &'static str, kind: Kind, default: &'static str, effect: Effect, help: &'static str) -> Flag {
    Flag { name, kind, default, effect, help }
}

/// Flags that carried `experimental-` up to etcd 3.6; the plain name is in the table.
pub(crate) const EXPERIMENTAL: &[&str] = &[
    "backend-bbolt-freelist-type",
    "bootstrap-defrag-threshold-megabytes",
    "compact-hash-check-enabled",
    "compact-hash-check-time",
    "compaction-batch-limit",
    "compaction-sleep-interval",
    "corrupt-check-time",
    "distributed-tracing-address",
    "distributed-tracing-instance-id",
    "distributed-tracing-sampling-rate",
    "distributed-tracing-service-name",
    "downgrade-check-time",
    "enable-distributed-tracing",
    "enable-lease-checkpoint",
    "enable-lease-checkpoint-persist",
    "initial-corrupt-check",
    "memory-mlock",
    "peer-skip-client-san-verification",
    "snapshot-catchup-entries",
    "stop-grpc-service-on-defrag",
    "txn-mode-write-with-shared-buffer",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
];

/// Feature gates that etcd 3.7 knows; any other name is refused.
pub(crate) const FEATURE_GATES: &[&str] = &[
    "AllAlpha",
    "AllBeta",
    "StopGRPCServiceOnDefrag",
    "InitialCorruptCheck",
    "CompactHashCheck",
    "TxnModeWriteWithSharedBuffer",
    "LeaseCheckpoint",
    "LeaseCheckpointPersist",
    "SetMemberLocalAddr",
    "FastLeaseKeepAlive",
    "PriorityRequest",
];

/// Feature gates that have no meaning here, with the reason.
pub(crate) const INERT_GATES: &[(&str, &str)] = &[
    ("StopGRPCServiceOnDefrag", DEFRAGMENT),
    ("TxnModeWriteWithSharedBuffer", "the state is kept in RocksDB, not in bbolt"),
    ("LeaseCheckpoint", CHECKPOINTS),
    ("LeaseCheckpointPersist", CHECKPOINTS),
    ("FastLeaseKeepAlive", "there is one way to renew a lease"),
    ("PriorityRequest", "requests are limited by bytes in flight, not by the backlog of entries"),
];

/// Every flag.
pub(crate) const SECTIONS: &[Section] = &[
    Section { title: "Member", flags: MEMBER },
    Section { title: "Clustering", flags: CLUSTERING },
    Section { title: "Limits and compaction", flags: LIMITS },
    Section { title: "Scheduled backups (not in etcd)", flags: BACKUP },
    Section { title: "Security", flags: SECURITY },
    Section { title: "Auth", flags: AUTH },
    Section { title: "Logging and monitoring", flags: MONITORING },
    Section { title: "Checks and features", flags: FEATURES },
    Section { title: "Discovery (at a first start without --initial-cluster)", flags: DISCOVERY },
    Section { title: "Obsolete flags", flags: OLD },
];

const MEMBER: &[Flag] = &[
    f("name", Text, "default", Full, "name of this member, unique in the cluster"),
    f("data-dir", Path, "", Full, "data directory (default ${name}.etcd)"),
    f("wal-dir", Path, "", Full, "separate directory for the Raft log"),
    f("config-file", Path, "", Full, "YAML configuration file; flags and most ETCD_* variables override it"),
    f("listen-peer-urls", Urls, "http://localhost:2380", Full, "URLs to listen on for peer traffic"),
    f("listen-client-urls", Urls, "http://localhost:2379", Full, "URLs to listen on for client traffic"),
    f(
        "listen-client-http-urls",
        Urls,
        "",
        Full,
        "URLs for the HTTP endpoints; --listen-client-urls then serve only gRPC",
    ),
    f("heartbeat-interval", Millis, "100", Full, "milliseconds between the leader's heartbeats"),
    f("election-timeout", Millis, "1000", Full, "milliseconds without a heartbeat before an election"),
    f("leader-priority", Uint, "0", Full, "of the healthy voters, the one with the highest number becomes the leader"),
    f("initial-election-tick-advance", Bool, "true", Full, "shorten the first election timeout after a start"),
    f("pre-vote", Bool, "true", Full, "run a pre-vote, so that a rejoining member does not disrupt the leader"),
    f("snapshot-count", Uint, "10000", Full, "Raft entries between two snapshots"),
    f("snapshot-catchup-entries", Uint, "5000", Full, "Raft entries retained after a snapshot for slow followers"),
    f("log-segment-bytes", Bytes, "8MiB", Full, "size of one segment file of the Raft log"),
    f("raft-read-timeout", Duration, "5s", PEER_PINGS, "read timeout of a peer connection"),
    f("raft-write-timeout", Duration, "5s", PEER_PINGS, "write timeout of a peer connection"),
    f("socket-reuse-port", Bool, "false", Full, "set SO_REUSEPORT, so that several processes can bind one port"),
    f("socket-reuse-address", Bool, "false", Full, "set SO_REUSEADDR (always on)"),
    f("unsafe-no-fsync", Bool, "false", Full, "disable fsync, for tests; a power loss then loses writes"),
    f("force-new-cluster", Bool, "false", Full, "remove all other members and start as a one-member cluster"),
    f("version", Bool, "false", Full, "print the version and exit"),
];

const CLUSTERING: &[Flag] = &[
    f("initial-advertise-peer-urls", Urls, "http://localhost:2380", Full, "peer URLs advertised to the cluster"),
    f(
        "advertise-client-urls",
        Urls,
        "http://localhost:2379",
        Full,
        "client URLs advertised to clients; required with --listen-client-urls",
    ),
    f("initial-cluster", Cluster, "", Full, "members at the first start, as name=url,… (default: this member)"),
    f("initial-cluster-state", Text, "new", Full, "new, or existing to join a running cluster"),
    f("initial-cluster-token", Text, "etcd-cluster", Full, "token that makes cluster and member ids unique"),
    f("strict-reconfig-check", Bool, "true", Full, "reject membership changes that would lose the quorum"),
    f(
        "wait-cluster-ready-timeout",
        Duration,
        "0s",
        Full,
        "time after a start at which clients are accepted even without a quorum; 0 is never (not in etcd)",
    ),
    f("max-learners", Int, "1", Full, "maximum number of learners"),
];

const LIMITS: &[Flag] = &[
    f("quota-backend-bytes", Bytes, "0", Full, "database size that raises NOSPACE; 0 is 2 GiB, negative is unlimited"),
    f("max-txn-ops", Uint, "128", Full, "maximum number of operations in a transaction"),
    f("max-request-bytes", Bytes, "1572864", Full, "maximum size of a request"),
    f("max-concurrent-streams", Uint, "4294967295", Full, "maximum number of streams on a client connection"),
    f("grpc-keepalive-min-time", Duration, "0s", Full, "minimum interval of client pings; 0 is no limit (etcd: 5s)"),
    f("grpc-keepalive-interval", Duration, "2h", Full, "idle time before the server pings a client"),
    f("grpc-keepalive-timeout", Duration, "20s", Full, "time limit for a client's ping response; 0 disables pings"),
    f("auto-compaction-mode", Text, "periodic", Full, "unit of the retention: periodic or revision"),
    f("auto-compaction-retention", Text, "0", Full, "history to retain: hours, a duration or revisions; 0 is off"),
    f("compaction-batch-limit", Uint, "1000", Full, "revisions removed in one step of a compaction"),
    f("compaction-sleep-interval", Duration, "10ms", Full, "pause between two steps of a compaction"),
    f("backend-batch-interval", Duration, "0s", NO_BBOLT, "time between commits of etcd's backend"),
    f("backend-batch-limit", Int, "0", NO_BBOLT, "operations in a commit of etcd's backend"),
    f("backend-bbolt-freelist-type", Text, "map", NO_BBOLT, "free list of etcd's backend"),
    f(
        "bootstrap-defrag-threshold-megabytes",
        Uint,
        "0",
        Inert("space is reclaimed while the member runs"),
        "free megabytes above which etcd defragments at startup",
    ),
    f(
        "memory-mlock",
        Bool,
        "false",
        Full,
        "lock the process's memory; needs CAP_IPC_LOCK or an unlimited RLIMIT_MEMLOCK",
    ),
    f("max-wals", Uint, "5", Inert("log files are deleted once a snapshot covers them"), "log files that etcd keeps"),
    f(
        "max-snapshots",
        Uint,
        "5",
        Inert("the state itself is the snapshot, so no snapshot files are kept"),
        "snapshot files that etcd keeps",
    ),
];

pub(super) const BACKUP: &[Flag] = &[
    f("backup-dir", Path, "", Full, "directory for scheduled backups; without it none are written"),
    f("backup-interval", Duration, "12h", Full, "time between two backups"),
    f("backup-retention", Uint, "5", Full, "number of backups to retain"),
    f("archive-to", Text, "", Full, "directory or s3:// URL for backups and every change between them"),
    f("archive-interval", Duration, "5s", Full, "time between two uploads of changes; 0 archives only backups"),
    f("archive-key-file", Text, "", Full, "file with age keys, public or secret, to which the archive is encrypted"),
    f("archive-name", Text, "", Full, "name of the cluster in the archive; by default the names of its members"),
    f("archive-retention", Uint, "0", Full, "backup intervals that the archive retains; 0 means --backup-retention"),
];

pub(crate) const SECURITY: &[Flag] = &[
    f("cert-file", Path, "", Full, "server certificate for client connections (PEM)"),
    f("key-file", Path, "", Full, "private key of --cert-file"),
    f("client-cert-file", Path, "", IN_PROCESS, "client certificate of etcd's gateway"),
    f("client-key-file", Path, "", IN_PROCESS, "private key of --client-cert-file"),
    f("client-cert-auth", Bool, "false", Full, "require client certificates; the common name is the user"),
    f("trusted-ca-file", Path, "", Full, "CA that verifies client certificates; makes them required"),
    f("client-crl-file", Path, "", Full, "revocation list for client certificates"),
    f("client-cert-allowed-hostname", List, "", Full, "host names accepted in client certificates"),
    f("client-cert-allowed-cn", List, "", Full, "common names accepted in client certificates (not in etcd)"),
    f("auto-tls", Bool, "false", Full, "generate a self-signed certificate for client connections"),
    f("peer-cert-file", Path, "", Full, "certificate for peer connections (PEM)"),
    f("peer-key-file", Path, "", Full, "private key of --peer-cert-file"),
    f(
        "peer-client-cert-file",
        Path,
        "",
        Full,
        "client certificate for outgoing peer connections (default: --peer-cert-file)",
    ),
    f("peer-client-key-file", Path, "", Full, "private key of --peer-client-cert-file"),
    f("peer-client-cert-auth", Bool, "false", Full, "require client certificates from peers"),
    f("peer-trusted-ca-file", Path, "", Full, "CA that verifies peer certificates; makes them required"),
    f("peer-crl-file", Path, "", Full, "revocation list for peer certificates"),
    f("peer-cert-allowed-cn", List, "", Full, "common names accepted in peer certificates"),
    f("peer-cert-allowed-hostname", List, "", Full, "host names accepted in peer certificates"),
    f("peer-auto-tls", Bool, "false", Full, "generate a self-signed certificate for peer connections"),
    f(
        "peer-skip-client-san-verification",
        Bool,
        "false",
        Full,
        "do not check a peer's address against its certificate",
    ),
    f("self-signed-cert-validity", Uint, "1", Full, "validity of self-signed certificates, in years"),
    f("cipher-suites", List, "", Full, "allowed TLS 1.2 cipher suites (default: all supported)"),
    f("tls-min-version", Text, "TLS1.2", Full, "minimum TLS version: TLS1.2 or TLS1.3"),
    f("tls-max-version", Text, "", Full, "maximum TLS version: TLS1.2 or TLS1.3 (default: the newest)"),
    f("cors", List, "", Full, "origins from which web pages may send requests; * allows all"),
    f("host-whitelist", List, "*", Full, "Host headers accepted in HTTP requests without TLS"),
];

const AUTH: &[Flag] = &[
    f("auth-token", Text, "simple", Full, "token type: simple, or jwt followed by its options"),
    f("auth-token-ttl", Uint, "300", Full, "lifetime of a simple token, in seconds"),
    f("bcrypt-cost", Uint, "10", Full, "bcrypt cost of password hashes, 4 to 31"),
];

pub(super) const MONITORING: &[Flag] = &[
    f("logger", Text, "zap", Full, "logger type; only zap"),
    f("log-outputs", List, "default", Full, "log destinations: stderr, stdout or file paths"),
    f("log-level", Text, "info", Full, "log level: debug, info, warn, error, panic or fatal"),
    f("log-format", Text, "json", Full, "log format: json or console"),
    f("enable-log-rotation", Bool, "false", Full, "rotate log files"),
    f("log-rotation-config-json", Text, "", Full, "JSON with maxsize, maxage, maxbackups, localtime, compress"),
    f(
        "listen-metrics-urls",
        Urls,
        "",
        Full,
        "additional URLs for /metrics and /health; https uses the client TLS flags",
    ),
    f("metrics", Text, "basic", Full, "level of detail: basic, or extensive with gRPC latency histograms"),
    f("enable-pprof", Bool, "false", Full, "serve CPU profiles at /debug/pprof"),
    f("warning-apply-duration", Duration, "100ms", Full, "log requests whose apply takes longer"),
    f("warning-unary-request-duration", Duration, "300ms", Full, "log unary requests that take longer"),
    f("enable-distributed-tracing", Bool, "false", Full, "export OpenTelemetry traces"),
    f("distributed-tracing-address", Text, "localhost:4317", Full, "address of the OTLP collector"),
    f("distributed-tracing-service-name", Text, "etcd", Full, "service.name of exported traces"),
    f("distributed-tracing-instance-id", Text, "", Full, "service.instance.id of exported traces"),
    f("distributed-tracing-sampling-rate", Number, "0", Full, "requests traced per million"),
];

const FEATURES: &[Flag] = &[
    f("watch-progress-notify-interval", Duration, "10m", Full, "time between progress notifications of an idle watch"),
    f("enable-grpc-gateway", Bool, "true", Full, "serve the JSON gateway under /v3"),
    f("corrupt-check-time", Duration, "0s", Full, "interval of the corruption check between members; 0 is off"),
    f("compact-hash-check-time", Duration, "1m", Full, "interval at which the leader checks compaction hashes"),
    f("compact-hash-check-enabled", Bool, "false", Full, "compare the members' hashes after compactions"),
    f("initial-corrupt-check", Bool, "false", Full, "compare this member's hash with its peers' at startup"),
    f(
        "downgrade-check-time",
        Duration,
        "5s",
        Inert("no member ever runs the target version, so there is nothing to poll for"),
        "time between checks for a downgrade",
    ),
    f(
        "feature-gates",
        Text,
        "",
        Full,
        "Gate=true|false,…; InitialCorruptCheck, CompactHashCheck and SetMemberLocalAddr have an effect",
    ),
    f("enable-lease-checkpoint", Bool, "false", Inert(CHECKPOINTS), "checkpoint leases"),
    f("enable-lease-checkpoint-persist", Bool, "false", Inert(CHECKPOINTS), "persist lease checkpoints"),
    f("stop-grpc-service-on-defrag", Bool, "false", Inert(DEFRAGMENT), "report NOT_SERVING while defragmenting"),
    f("txn-mode-write-with-shared-buffer", Bool, "true", NO_BBOLT, "use a shared buffer in etcd's write transactions"),
];

pub(crate) const DISCOVERY: &[Flag] = &[
    f("discovery-token", Text, "", Full, "name of the new cluster in the discovery service"),
    f("discovery-endpoints", List, "", Full, "endpoints of the discovery service, which is another cluster"),
    f("discovery-dial-timeout", Duration, "2s", Full, "time limit for connecting to the discovery service"),
    f("discovery-request-timeout", Duration, "5s", Full, "time limit of a request to the discovery service"),
    f(
        "discovery-keepalive-time",
        Duration,
        "10s",
        Full,
        "time between pings to the discovery service (etcd: 2s, which gRPC raises to 10s)",
    ),
    f("discovery-keepalive-timeout", Duration, "6s", Full, "time limit of a ping to the discovery service"),
    f("discovery-insecure-transport", Bool, "true", Full, "use no TLS for discovery endpoints without a scheme"),
    f("discovery-insecure-skip-tls-verify", Bool, "false", Full, "do not verify the discovery service's certificate"),
    f("discovery-cert", Path, "", Full, "client certificate for the discovery service"),
    f("discovery-key", Path, "", Full, "private key of --discovery-cert"),
    f("discovery-cacert", Path, "", Full, "CA of the discovery service's certificate (default: the system's)"),
    f("discovery-user", Text, "", Full, "user that logs in to the discovery service"),
    f("discovery-password", Text, "", Full, "password of --discovery-user"),
    f("discovery-srv", Text, "", Full, "DNS domain whose SRV records list the members"),
    f("discovery-srv-name", Text, "", Full, "suffix of the SRV service name, as in _etcd-server-SUFFIX"),
    f("discovery", Text, "", NO_V2_DISCOVERY, "URL of the v2 discovery service"),
    f("discovery-proxy", Text, "", NO_V2_DISCOVERY, "proxy to the v2 discovery service"),
    f("discovery-fallback", Text, "exit", NO_V2_DISCOVERY, "behaviour when v2 discovery fails"),
];

const OLD: &[Flag] = &[
    f("enable-v2", Bool, "false", NO_V2, "serve the v2 API"),
    f("experimental-enable-v2v3", Text, "", NO_V2, "prefix under which v3 keys emulate the v2 API"),
    f(
        "v2-deprecation",
        Text,
        "write-only",
        Full,
        "write-only-drop-data lets the import of etcd's data leave out keys of the v2 API",
    ),
    f("proxy", Text, "off", NO_V2, "v2 proxy mode"),
    f("proxy-failure-wait", Uint, "5000", NO_V2, "v2 proxy"),
    f("proxy-refresh-interval", Uint, "30000", NO_V2, "v2 proxy"),
    f("proxy-dial-timeout", Uint, "1000", NO_V2, "v2 proxy"),
    f("proxy-write-timeout", Uint, "5000", NO_V2, "v2 proxy"),
    f("proxy-read-timeout", Uint, "0", NO_V2, "v2 proxy"),
    f("debug", Bool, "false", Inert("--log-level replaces it, as in etcd 3.5"), "enable debug logging"),
    f("log-package-levels", Text, "", Inert("--log-level replaces it, as in etcd 3.5"), "levels of etcd's old logger"),
    f("log-output", Text, "", Inert("--log-outputs replaces it, as in etcd 3.5"), "log destination of etcd 3.4"),
    f("next-cluster-version-compatible", Bool, "false", Inert("only etcd 3.4 needs it"), "allow a downgrade from 3.5"),
    f("cluster-active-size", Ignored, "", ETCD_IGNORES, "flag of etcd 0.4"),
    f("cluster-remove-delay", Ignored, "", ETCD_IGNORES, "flag of etcd 0.4"),
    f("cluster-sync-interval", Ignored, "", ETCD_IGNORES, "flag of etcd 0.4"),
    f("config", Ignored, "", ETCD_IGNORES, "flag of etcd 0.4"),
    f("force", Ignored, "", ETCD_IGNORES, "flag of etcd 0.4"),
    f("max-result-buffer", Ignored, "", ETCD_IGNORES, "flag of etcd 0.4"),
    f("max-retry-attempts", Ignored, "", ETCD_IGNORES, "flag of etcd 0.4"),
    f("peer-heartbeat-interval", Ignored, "", ETCD_IGNORES, "flag of etcd 0.4"),
    f("peer-election-timeout", Ignored, "", ETCD_IGNORES, "flag of etcd 0.4"),
    f("retry-interval", Ignored, "", ETCD_IGNORES, "flag of etcd 0.4"),
    f("snapshot", Ignored, "", ETCD_IGNORES, "flag of etcd 0.4"),
    f("v", Ignored, "", ETCD_IGNORES, "flag of etcd 0.4"),
    f("vv", Ignored, "", ETCD_IGNORES, "flag of etcd 0.4"),
    f("test.coverprofile", Ignored, "", ETCD_IGNORES, "flag of Go's test binaries"),
    f("test.outputdir", Ignored, "", ETCD_IGNORES, "flag of Go's test binaries"),
];
