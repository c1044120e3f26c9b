//! What a member refuses so that its other clients can go on. No label names a client: `/metrics` needs no login.

use fairlead_metrics::families;
use prometheus::IntCounter;

families! {
    /// `fairlead top` names the clients behind these.
    Sharing {
        no_space_total: IntCounter = "fairlead_writes_refused_no_space_total",
            "The number of writes that were refused because of the quota, a full disk or the NOSPACE alarm.";
        too_many_total: IntCounter = "fairlead_writes_refused_too_many_total",
            "The number of writes that were refused because too many were waiting.";
    }
}
