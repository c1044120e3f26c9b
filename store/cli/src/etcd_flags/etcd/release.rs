//! Which flags, and which keys of the file, each release of etcd has.
//!
//! Source: etcd `server/etcdmain/config.go` and `server/embed/config.go`, at every tag from v3.4.0 to v3.7.1.

use std::fmt;
use std::str::FromStr;

use crate::etcd_flags::file::nested_keys;
use crate::etcd_flags::table::{self, Flag, Kind};
use crate::etcd_flags::value;

/// A release of etcd 3.4 to 3.7.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Release {
    pub(super) minor: usize,
    patch: u32,
}

/// For each of 3.4 to 3.7, the first patch release that has something.
type Since = [u32; 4];

const NO: u32 = u32::MAX;
const ALWAYS: Since = [0; 4];
const NEVER: Since = [NO; 4];
const FROM_3_5: Since = [NO, 0, 0, 0];
const FROM_3_6: Since = [NO, NO, 0, 0];
const UNTIL_3_5: Since = [0, 0, NO, NO];
const UNTIL_3_6: Since = [0, 0, 0, NO];
/// Earlier, a flag for allowed names takes only one, and the file has no key for them.
const LISTS_OF_NAMES: Since = [NO, 15, 0, 0];

/// The flags to which the rules in [`Release::has_flag`] do not apply.
const FLAGS: &[(Since, &str)] = &[
    (
        NEVER,
        "leader-priority log-segment-bytes wait-cluster-ready-timeout client-cert-allowed-cn initial-corrupt-check \
         compact-hash-check-enabled enable-lease-checkpoint enable-lease-checkpoint-persist stop-grpc-service-on-defrag \
         txn-mode-write-with-shared-buffer",
    ),
    ([0, NO, NO, NO], "debug log-output log-package-levels experimental-backend-bbolt-freelist-type"),
    ([31, NO, NO, NO], "next-cluster-version-compatible"),
    (
        UNTIL_3_5,
        "enable-v2 experimental-enable-v2v3 proxy proxy-dial-timeout proxy-failure-wait proxy-read-timeout \
         proxy-refresh-interval proxy-write-timeout",
    ),
    (
        UNTIL_3_6,
        "discovery discovery-proxy experimental-compaction-batch-limit experimental-corrupt-check-time \
         experimental-enable-lease-checkpoint experimental-initial-corrupt-check experimental-peer-skip-client-san-verification",
    ),
    (ALWAYS, "discovery-fallback discovery-srv discovery-srv-name"),
    (
        FROM_3_5,
        "backend-bbolt-freelist-type client-cert-file client-key-file peer-client-cert-file peer-client-key-file \
         enable-log-rotation log-rotation-config-json raft-read-timeout raft-write-timeout self-signed-cert-validity \
         socket-reuse-address socket-reuse-port v2-deprecation",
    ),
    (FROM_3_6, "feature-gates log-format max-learners"),
    ([10, 0, 0, 0], "auth-token-ttl unsafe-no-fsync"),
    ([20, 5, 0, 0], "max-concurrent-streams"),
    ([25, 8, 0, 0], "listen-client-http-urls tls-max-version tls-min-version"),
    ([11, 0, 0, NO], "experimental-watch-progress-notify-interval"),
    ([16, 0, 0, NO], "experimental-warning-apply-duration"),
    ([20, 2, 0, NO], "experimental-enable-lease-checkpoint-persist"),
    ([NO, 5, 0, NO], "experimental-compact-hash-check-enabled experimental-compact-hash-check-time"),
    ([NO, 11, 0, NO], "experimental-distributed-tracing-sampling-rate"),
    ([NO, 14, 0, NO], "experimental-snapshot-catchup-entries experimental-stop-grpc-service-on-defrag"),
    ([NO, 16, 0, NO], "experimental-compaction-sleep-interval"),
    ([NO, NO, 0, NO], "experimental-warning-unary-request-duration"),
];

/// Flags that have no key of the same name, beside those whose key is in a block.
const WITHOUT_KEY: [&str; 5] =
    ["config-file", "version", "raft-read-timeout", "raft-write-timeout", "experimental-snapshot-catchup-entries"];

impl Release {
    /// They stand for an unknown release: those of Debian 12 and 13, and the first of each later series.
    pub(crate) const TYPICAL: [Release; 4] = [
        Release { minor: 4, patch: 23 },
        Release { minor: 5, patch: 16 },
        Release { minor: 6, patch: 0 },
        Release { minor: 7, patch: 0 },
    ];

    fn has(self, since: Since) -> bool {
        since[self.minor - 4] != NO && self.patch >= since[self.minor - 4]
    }

    /// `name` is one that [`table::find`] knows.
    pub(super) fn has_flag(self, name: &str) -> bool {
        let listed = FLAGS.iter().find(|(_, names)| names.split(' ').any(|it| it == name));
        self.has(match listed {
            Some((since, _)) => *since,
            None if table::BACKUP.iter().any(|flag| flag.name == name) => NEVER,
            None if name.starts_with("experimental-") => [NO, 0, 0, NO],
            None if name.starts_with("discovery-") || table::EXPERIMENTAL.contains(&name) => FROM_3_6,
            None => ALWAYS,
        })
    }

    /// `path` is a key of `flag` that Fairlead reads, with dots between its blocks.
    pub(super) fn has_key(self, path: &str, flag: &Flag) -> bool {
        let Some((block, key)) = path.split_once('.') else {
            let has_block = nested_keys().any(|(_, name)| name == flag.name);
            let is_dropped = path == "discovery-fallback" && !self.has(UNTIL_3_5);
            return self.has_flag(path)
                && !(has_block || is_dropped || flag.kind == Kind::Ignored || WITHOUT_KEY.contains(&path));
        };
        self.has(match (block, key) {
            ("socket-options", _) => [NO, 10, 0, 0],
            ("discovery-config", _) | (_, "skip-client-san-verification") => FROM_3_6,
            (_, "client-cert-file" | "client-key-file") => FROM_3_5,
            (_, "allowed-cn" | "allowed-hostname") => LISTS_OF_NAMES,
            ("test", _) | (_, "crl-file") => NEVER,
            _ => ALWAYS,
        })
    }

    /// Whether a flag or variable with this value means what it means to Fairlead.
    pub(super) fn understands(self, flag: &Flag, text: &str) -> bool {
        !(flag.name.contains("-allowed-") && text.contains(',')) || self.has(LISTS_OF_NAMES)
    }

    /// Why the release exits at a value that Fairlead accepts.
    pub(super) fn objection(self, flag: &Flag, text: &str) -> Option<&'static str> {
        let is_zero = || value::time(text).is_ok_and(|time| time.is_zero());
        match flag.name {
            "cors" if text != "*" && !text.split(',').all(has_port) => Some("each origin needs a port"),
            "auth-token" if text.contains("sign-method=EdDSA") && !self.has(FROM_3_6) => Some("it has no EdDSA"),
            "compact-hash-check-time" if is_zero() => Some("it must be above 0"),
            _ => None,
        }
    }

    /// The release's name for `flag` on the command line.
    pub(super) fn flag_name(self, flag: &Flag) -> Option<String> {
        spellings(flag).find(|name| self.has_flag(name))
    }

    /// The release's key for `flag` in the file.
    pub(super) fn key(self, flag: &Flag) -> Option<String> {
        let nested = nested_keys().filter(|(_, name)| *name == flag.name).map(|(path, _)| path);
        nested.chain(spellings(flag)).find(|path| self.has_key(path, flag))
    }
}

pub(super) fn has_port(origin: &str) -> bool {
    origin.rsplit_once(':').is_some_and(|(_, port)| port.trim().parse::<u16>().is_ok())
}

fn spellings(flag: &Flag) -> impl Iterator<Item = String> {
    let earlier = table::EXPERIMENTAL.contains(&flag.name).then(|| format!("experimental-{}", flag.name));
    std::iter::once(flag.name.to_owned()).chain(earlier)
}

impl FromStr for Release {
    type Err = &'static str;

    /// `3.5` is `3.5.0`.
    fn from_str(text: &str) -> Result<Release, Self::Err> {
        let numbers = text.trim_start_matches('v').strip_prefix("3.").map(|it| it.split_once('.').unwrap_or((it, "0")));
        match numbers.map(|(minor, patch)| (minor.parse(), patch.parse())) {
            Some((Ok(minor @ 4..=7), Ok(patch))) => Ok(Release { minor, patch }),
            _ => Err("expected a release of etcd 3.4 to 3.7, such as 3.5.21"),
        }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "3.{}.{}", self.minor, self.patch)
    }
}
