//! The addresses of one cluster of `dev`. The members of a federation share a fabric, so each has its own part of them.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use fairlead_testing::{CLUSTER_CIDR, SERVICE_CIDR};
use ipnet::Ipv4Net;

/// The pod range has this many parts.
pub(crate) const MEMBERS_MAX: u8 = 16;
/// A member's part of the fabric's addresses.
pub(crate) const MEMBER_NODES_MAX: u32 = 15;

// What `dev --clusters` tells a member. The default is a cluster on its own.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Site {
    #[arg(long, hide = true)]
    pub(crate) member_dir: Option<PathBuf>,
    #[arg(long, hide = true, value_parser = clap::value_parser!(u8).range(..i64::from(MEMBERS_MAX)))]
    pub(crate) member_index: Option<u8>,
    #[arg(long, hide = true, default_value_t = 0)]
    pub(crate) member_port: u16,
    #[arg(long, hide = true)]
    pub(super) member_fabric: Option<PathBuf>,
}

impl Site {
    /// The ranges of pods and of Services.
    pub(crate) fn ranges_of(member: Option<u8>) -> [Ipv4Net; 2] {
        let range = |first, second, length| Ipv4Net::new_assert(Ipv4Addr::new(first, second, 0, 0), length);
        match member {
            Some(index) => [range(100, 64 + 4 * index, 14), range(10, index, 16)],
            None => [CLUSTER_CIDR, SERVICE_CIDR].map(|range| range.parse().expect("it is a CIDR")),
        }
    }

    pub(crate) fn ranges(&self) -> [Ipv4Net; 2] {
        Site::ranges_of(self.member_index)
    }

    /// The number of its first node on the fabric.
    pub(super) fn first_node(&self) -> u32 {
        u32::from(self.member_index.unwrap_or(0)) * MEMBER_NODES_MAX
    }

    /// Only pods and nodes reach these addresses.
    pub(super) fn load_balancer_pool(&self) -> String {
        format!("198.18.{}.0/24", 1 + self.member_index.unwrap_or(0))
    }
}
