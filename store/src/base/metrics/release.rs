//! Fairlead's own versions. `etcd_server_version` and `etcd_cluster_version` name the etcd that a member stands in for.

use fairlead_metrics::families;
use prometheus::{IntGauge, IntGaugeVec};

families! {
    /// What an operator needs to know during an upgrade.
    Release {
        build_info: IntGaugeVec = "fairlead_build_info", "Which release of Fairlead is running: 1 for the label's value.",
            labels &["release"];
        cluster_version: IntGauge = "fairlead_cluster_version", "Fairlead's cluster version, as this member has applied it.";
    }
}
