//! Reads each member's Fairlead release and cluster version from its `/metrics`, and warns if the releases differ.
//!
//! `/version` and the Status call cannot tell, because they report the version of etcd whose API a member serves.

use std::fmt;

use fairlead_store::base::config::Url;

use super::report::{Check, Level};
use super::sampling;
use crate::etcd_flags::Connection;
use crate::role::member::survey::Surveyed;

/// A member with extensive metrics has a histogram for each gRPC method.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// What a member runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Release {
    Fairlead {
        name: String,
        /// 0 until the cluster has set one.
        cluster_version: u32,
    },
    /// A release of Fairlead that does not report its name.
    Early,
    Etcd,
    /// The member is down, or its client URL has no metrics.
    Unknown,
}

impl Release {
    pub(super) async fn fetch(member: &Surveyed, connection: &Connection) -> Release {
        let url = member.status.as_ref().ok().and_then(|(url, _)| Url::parse(url.trim_end_matches('/')).ok());
        let Some(url) = url else { return Release::Unknown };
        let page = sampling::send_limited(&url, http::Request::get("/metrics"), PAGE_BYTES_MAX, connection).await;
        page.map_or(Release::Unknown, |(_, page)| Release::parse(&String::from_utf8_lossy(&page)))
    }

    fn parse(page: &str) -> Release {
        let after = |prefix: &str| page.lines().find_map(|line| line.strip_prefix(prefix));
        let name = after("fairlead_build_info{").and_then(|labels| labels.split_once("release=\"")?.1.split_once('"'));
        if let Some((name, _)) = name {
            let cluster_version = after("fairlead_cluster_version ").and_then(|it| it.parse().ok()).unwrap_or(0);
            Release::Fairlead { name: name.to_owned(), cluster_version }
        } else if after("fairlead_net_connections{").is_some() {
            Release::Early
        } else if after("etcd_server_go_version{").is_some() {
            Release::Etcd
        } else {
            Release::Unknown
        }
    }

    /// For the member's line. `api` is the version in its status.
    pub(super) fn describe(&self, api: &str) -> String {
        match self {
            Release::Fairlead { cluster_version: 0, .. } => format!("{self}, no cluster version yet"),
            Release::Fairlead { cluster_version, .. } => format!("{self}, cluster version {cluster_version}"),
            Release::Early => self.to_string(),
            Release::Etcd => format!("{self} {api}"),
            Release::Unknown => format!("API version {api}, {self}"),
        }
    }

    /// Orders Fairlead's releases. A pre-release, such as 0.5.0-dev, comes before its release.
    fn rank(&self) -> Option<(Vec<u64>, bool, &str)> {
        match self {
            Release::Fairlead { name, .. } => {
                let (numbers, suffix) = name.split_once('-').unwrap_or((name, ""));
                Some((numbers.split('.').map(|it| it.parse().unwrap_or(0)).collect(), suffix.is_empty(), suffix))
            }
            Release::Early => Some((Vec::new(), false, "")),
            Release::Etcd | Release::Unknown => None,
        }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Release::Fairlead { name, .. } => write!(f, "Fairlead {name}"),
            Release::Early => f.write_str("Fairlead 0.4.0 or older"),
            Release::Etcd => f.write_str("etcd"),
            Release::Unknown => f.write_str("unknown release"),
        }
    }
}

/// A warning if some members, given with their labels, run an older release of Fairlead than another one.
pub(super) fn compare(cluster_id: u64, members: &[(String, &Release)]) -> Option<Check> {
    let newest = members.iter().map(|(_, release)| *release).max_by_key(|release| release.rank())?;
    let labels = |wanted: &dyn Fn(&Release) -> bool| -> Vec<&str> {
        members.iter().filter(|(_, release)| wanted(release)).map(|(label, _)| label.as_str()).collect()
    };
    let behind = labels(&|release| release.rank().is_some_and(|rank| Some(rank) < newest.rank()));
    let unknown = labels(&|release| *release == Release::Unknown);
    let mut finding = match behind[..] {
        [] => return None,
        [only] => format!("the releases differ: {only} is behind {newest}"),
        _ => format!("the releases differ: {} are behind {newest}", behind.join(", ")),
    };
    if !unknown.is_empty() {
        finding += &format!(", and the release of {} is unknown", unknown.join(", "));
    }
    let advice =
        "finishing the upgrade or rolling back; upgrading the last member cannot be undone (docs/upgrading.md)";
    Some(Check::new("release", format!("{cluster_id:x}"), finding).raise(Level::Warn, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_tell_fairleads_releases_and_etcd_apart() {
        let early =
            "etcd_server_version{server_version=\"3.7.1\"} 1\nfairlead_net_connections{listener=\"client\"} 1\n";
        let new = format!("{early}fairlead_build_info{{release=\"0.5.0-dev\"}} 1\n");
        for (page, expected) in [
            (format!("{new}fairlead_cluster_version 8\n"), "Fairlead 0.5.0-dev, cluster version 8"),
            (format!("{new}fairlead_cluster_version 0\n"), "Fairlead 0.5.0-dev, no cluster version yet"),
            (early.to_owned(), "Fairlead 0.4.0 or older"),
            ("etcd_server_go_version{server_go_version=\"go1.24\"} 1\n".to_owned(), "etcd 3.7.1"),
            ("404 page not found\n".to_owned(), "API version 3.7.1, unknown release"),
        ] {
            assert_eq!(Release::parse(&page).describe("3.7.1"), expected);
        }
    }

    #[test]
    fn warning_names_the_members_that_are_behind() {
        use Release::{Early, Etcd, Unknown};
        let named = |name: &str| Release::Fairlead { name: name.to_owned(), cluster_version: 6 };
        for (releases, expected) in [
            ([named("0.5.0"), named("0.5.0"), Unknown], None),
            ([Etcd, Etcd, Unknown], None),
            ([Early, Early, Early], None),
            ([named("0.10.0"), named("0.9.0"), named("0.10.0")], Some("n2 is behind Fairlead 0.10.0")),
            ([Early, named("0.5.0"), named("0.5.0-dev")], Some("n1, n3 are behind Fairlead 0.5.0")),
            ([Unknown, Early, named("0.5.0")], Some("n2 is behind Fairlead 0.5.0, and the release of n1 is unknown")),
        ] {
            let members: Vec<_> = ["n1", "n2", "n3"].map(str::to_owned).into_iter().zip(&releases).collect();
            let found = compare(1, &members).map(|check| (check.level, check.finding));
            assert_eq!(found, expected.map(|text| (Level::Warn, format!("the releases differ: {text}"))));
        }
    }
}
