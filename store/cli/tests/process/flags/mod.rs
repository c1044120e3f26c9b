//! Every flag that `--help` shows as working has an effect that can be seen from outside a running member.
//!
//! The table below lists the flags by the scenario that checks them. A scenario fails unless it checks exactly its flags,
//! each on a member that was given that flag; a working flag that is in no scenario fails the last test.

mod cluster;
mod member;
mod security;

use std::collections::BTreeSet;

use super::node::Node;

/// The flags whose effect a scenario has seen.
#[derive(Default)]
pub(crate) struct Seen(pub(crate) BTreeSet<String>);

impl Seen {
    /// Asserts that `flags`, separated by spaces, were given to `node` and had their effect.
    #[track_caller]
    pub(crate) fn check(&mut self, node: &Node, flags: &str, has_effect: bool) {
        assert!(has_effect, "no effect of {flags}; the member's log:\n{}", node.log());
        for flag in flags.split(' ') {
            let is_given = node.args.iter().any(|arg| arg.split('=').next() == Some(&format!("--{flag}")));
            assert!(is_given, "the member was not given --{flag}");
            self.0.insert(flag.to_owned());
        }
    }
}

/// Defines a test for each scenario, and `CHECKED` with the flags of all.
macro_rules! scenarios {
    ($($module:ident::$scenario:ident => $flags:literal;)*) => {
        pub(crate) const CHECKED: &[&str] = &[$($flags),*];
        $(
            #[tokio::test]
            async fn $scenario() {
                let mut seen = crate::flags::Seen::default();
                $module::$scenario(&mut seen).await;
                assert_eq!(seen.0, $flags.split_whitespace().map(str::to_owned).collect());
            }
        )*
    };
}
pub(crate) use scenarios;

scenarios! {
    member::listeners => "listen-client-urls listen-peer-urls listen-client-http-urls listen-metrics-urls host-whitelist
        socket-reuse-port socket-reuse-address metrics";
    member::limits => "max-txn-ops max-request-bytes quota-backend-bytes max-concurrent-streams grpc-keepalive-min-time
        watch-progress-notify-interval";
    member::keepalive => "grpc-keepalive-interval grpc-keepalive-timeout";
    member::storage => "data-dir wal-dir unsafe-no-fsync log-segment-bytes snapshot-count snapshot-catchup-entries";
    member::compaction => "compaction-batch-limit compaction-sleep-interval auto-compaction-mode auto-compaction-retention";
    member::logging => "logger log-outputs log-level log-format warning-apply-duration warning-unary-request-duration";
    member::version => "version";
    cluster::identity => "name config-file advertise-client-urls initial-advertise-peer-urls initial-cluster-token
        election-timeout";
    cluster::elections => "initial-cluster initial-cluster-state pre-vote heartbeat-interval";
    security::certificates => "cert-file key-file client-cert-auth trusted-ca-file client-crl-file client-cert-allowed-cn
        peer-cert-file peer-key-file peer-client-cert-auth peer-trusted-ca-file peer-crl-file peer-cert-allowed-cn
        peer-client-cert-file peer-client-key-file tls-max-version cipher-suites";
    security::host_names => "client-cert-allowed-hostname peer-cert-allowed-hostname peer-skip-client-san-verification
        tls-min-version";
    security::self_signed => "auto-tls peer-auto-tls self-signed-cert-validity";
}

#[test]
fn every_working_flag_has_a_check() {
    let help = String::from_utf8(super::fairlead(&["--help"]).stdout).unwrap();
    // A wrapped description becomes one line, which still begins below its flag.
    let join = |entry: &str| entry.replacen("\n    ", "\n", 1).replace("\n    ", " ");
    let help = help.split("\n  --").map(join).collect::<Vec<_>>().join("\n  --");
    let entries = help.lines().zip(help.lines().skip(1));
    let working = entries.filter(|(_, description)| !description.contains("[no effect: "));
    let working: BTreeSet<&str> =
        working.filter_map(|(flag, _)| flag.strip_prefix("  --")?.split(' ').next()).collect();
    let tables = [
        CHECKED,
        crate::auth::CHECKED,
        crate::gateway::CHECKED,
        crate::membership::CHECKED,
        crate::migration::CHECKED,
        crate::tools::CHECKED,
    ];
    let checked: BTreeSet<&str> = tables.into_iter().flatten().flat_map(|flags| flags.split_whitespace()).collect();
    let differing: Vec<_> = working.symmetric_difference(&checked).collect();
    assert!(differing.is_empty(), "marked as working without a check, or the reverse: {differing:?}");
}
