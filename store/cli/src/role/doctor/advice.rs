//! The remedy for each emergency, with its runbook. Every check that finds the same cause gives the same advice.

use fairlead_store::base::shell::quoted;

use crate::program;
use crate::role::member::survey::NO_DATA;
use crate::role::runbook;

/// What to try after a warning or a failure.
#[derive(Clone, Debug)]
pub(super) struct Advice {
    pub(super) text: String,
    pub(super) runbook: Option<&'static str>,
}

/// Advice that has no runbook of its own.
impl<T: AsRef<str>> From<T> for Advice {
    fn from(text: T) -> Advice {
        Advice { text: text.as_ref().to_owned(), runbook: None }
    }
}

impl Advice {
    pub(super) fn new(text: impl Into<String>, runbook: &'static str) -> Advice {
        Advice { text: text.into(), runbook: Some(runbook) }
    }
}

/// Whether an error says that TLS has rejected the certificate of either side as expired.
pub(super) fn is_about_expiry(error: &str) -> bool {
    error.contains("certificate: Expired") || error.contains("CertificateExpired")
}

pub(super) fn renew_certificate() -> Advice {
    let text = format!(
        "`{} certs renew` in the CA's directory, or renewing it where it was issued; members load it without a restart",
        program::name()
    );
    Advice::new(text, runbook::EXPIRED_CERTIFICATE)
}

/// The command that replaces the member `name`, whose disk is lost. `directories` are its flags.
pub(super) fn repair_lost_disk(directories: &str, name: &str) -> String {
    let name = if name.is_empty() { "NAME".to_owned() } else { quoted(name) };
    format!("`{} member repair {directories} --name {name}`", program::name())
}

/// For a cluster that has a quorum.
pub(super) fn member_down(name: &str) -> Advice {
    let repair = repair_lost_disk("--data-dir DIR", name);
    let text = format!("reading its log, and starting it; if its disk is lost or empty, {repair} on its machine");
    Advice::new(text, runbook::LOST_DISK)
}

/// For a cluster that has a quorum.
pub(super) fn no_leader() -> Advice {
    Advice::new("checking its connections to the other members", runbook::NO_LEADER)
}

pub(super) fn no_quorum() -> Advice {
    let text = format!(
        "starting the members that still have their data, but none on an empty disk; if they are no majority, `{} member recover`",
        program::name()
    );
    Advice::new(text, runbook::LOST_QUORUM)
}

/// The endpoints belong to several clusters. The first of them need not be the one to keep.
pub(super) fn two_clusters() -> Advice {
    let text = "checking --endpoints; after a recovery, stopping the members of the cluster that has no leader, and bringing \
                them back with `member repair --rejoin`";
    Advice::new(text, runbook::LOST_QUORUM)
}

/// None of `urls` has listed the members.
pub(super) fn no_member_list(error: &str, urls: &[String]) -> Advice {
    let text = if error.contains(NO_DATA) || error.contains("not supported for learner") {
        "adding a running voting member to --endpoints"
    } else if urls.iter().any(|url| url.starts_with("http://")) {
        // A TLS port ends a plain connection with errors that do not name TLS, such as a broken pipe.
        "https:// and --cacert if the members use TLS, or else checking --endpoints and --user"
    } else {
        "checking --endpoints, the TLS flags and --user"
    };
    Advice::new(text, runbook::CONNECTION)
}

pub(super) fn full_disk() -> Advice {
    Advice::new(
        "freeing space on its disk; the member and a NOSPACE alarm then recover by themselves",
        runbook::FULL_DISK,
    )
}

pub(super) fn other_data() -> Advice {
    let text = format!("a backup of each side, then `{} member repair --force` on the wrong one", program::name());
    Advice::new(text, runbook::ALARM)
}

pub(super) fn fenced() -> Advice {
    let text = format!("`{} back-to-etcd` to go on to etcd, or with --cancel to serve again", program::name());
    Advice::new(text, runbook::BACK_TO_ETCD)
}

/// For the `reasons` of a member whose `/readyz` fails.
pub(super) fn not_ready(reasons: &str) -> Advice {
    let has = |reason: &str| reasons.contains(reason);
    if has(fairlead_store::state::fence::MESSAGE) {
        fenced()
    } else if has("the disk is nearly full") {
        full_disk()
    } else if has("the database cannot be read") {
        Advice::new(format!("stopping it, then `{} member repair`", program::name()), runbook::DAMAGED_MEMBER)
    } else if has("CORRUPT") {
        other_data()
    } else if has("hears no quorum") || reasons.starts_with("linearizable_read") {
        no_leader()
    } else {
        Advice::new("reading this member's log", runbook::UNFIT_MEMBER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_of_readyz_leads_to_its_runbook() {
        for (reasons, expected) in [
            ("fitness failed: the disk is nearly full", runbook::FULL_DISK),
            ("fitness failed: the database cannot be read; see docs/recovery.md", runbook::DAMAGED_MEMBER),
            ("data_corruption failed: alarm activated: CORRUPT", runbook::ALARM),
            ("linearizable_read failed: etcdserver: request timed out", runbook::NO_LEADER),
            ("fitness failed: apply has not advanced; linearizable_read failed: timed out", runbook::UNFIT_MEMBER),
        ] {
            assert_eq!(not_ready(reasons).runbook, Some(expected), "{reasons}");
        }
    }
}
