//! Parsing and validation of flags.

use fairlead_client::controller::Context;
use fairlead_harness::Cluster;

use crate::{CONTROLLERS, Settings};

fn validate(flags: &str) -> Result<(), String> {
    let mut settings = Settings::default();
    for (flag, value) in flags.split(' ').map(|each| each.split_once('=').unwrap()) {
        settings.set(flag, value).unwrap()?;
    }
    settings.validate()
}

#[test]
fn flags_of_other_crates_are_not_claimed() {
    for flag in ["concurrent-job-syncs", "cluster-signing-other-cert-file", "cluster-signing-pem-file"] {
        assert_eq!(Settings::default().set(flag, "1"), None);
    }
}

#[test]
fn invalid_flags_are_rejected_with_the_cause() {
    for (flags, cause) in [
        ("max-endpoints-per-slice=1001", "from 1 to 1000"),
        ("node-monitor-period=0s", "not positive"),
        ("node-startup-grace-period=-1s", "negative"),
        ("node-eviction-rate=NaN", "not a number"),
        ("allocate-node-cidrs=true", "requires --cluster-cidr"),
        ("allocate-node-cidrs=true cluster-cidr=10.0.0.0", "not a CIDR"),
        ("allocate-node-cidrs=true cluster-cidr=10.0.0.0/16,10.1.0.0/16", "one CIDR of each"),
        ("allocate-node-cidrs=true cluster-cidr=10.0.0.0/25", "from 25 to 32"),
        ("allocate-node-cidrs=true cluster-cidr=fd00::/32", "from 32 to 48"),
        ("allocate-node-cidrs=true cluster-cidr=10.0.0.0/16,fd00::/56 node-cidr-mask-size=24", "dual-stack"),
        ("cluster-signing-kubelet-client-key-file=k", "kubelet-client-cert-file and"),
        ("cluster-signing-cert-file=c cluster-signing-legacy-unknown-key-file=k", "at the same time"),
    ] {
        let error = validate(flags).unwrap_err();
        assert!(error.contains(cause), "{flags}: {error}");
    }
    assert_eq!(validate("cluster-signing-cert-file=c cluster-signing-key-file=k cluster-signing-duration=1h"), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn controllers_that_need_flags_return_at_once_without_them() {
    let cluster = Cluster::new();
    for name in ["node-ipam-controller", "certificatesigningrequest-signing-controller"] {
        let (_, run) = CONTROLLERS.iter().find(|(each, _)| *each == name).unwrap();
        run(Context::new(cluster.client(), Default::default()), Default::default()).await.unwrap();
    }
    assert_eq!(cluster.requests("GET"), [""; 0]);
}
