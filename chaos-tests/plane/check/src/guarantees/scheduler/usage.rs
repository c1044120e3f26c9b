//! Arithmetic on the resources that the scheduler accounts for.

use std::fmt;

use fairlead_plane_history::{Node, Pod};

/// CPU in thousandths of a core, memory in bytes, and pods.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Usage([u64; 3]);

impl Usage {
    pub(super) fn of(pod: &Pod) -> Usage {
        Usage([pod.requests.cpu_millis, pod.requests.memory_bytes, 1])
    }

    pub(super) fn capacity(node: &Node) -> Usage {
        Usage([node.allocatable.cpu_millis, node.allocatable.memory_bytes, node.max_pods])
    }

    fn combine(self, other: Usage, combine: fn(u64, u64) -> u64) -> Usage {
        Usage(std::array::from_fn(|index| combine(self.0[index], other.0[index])))
    }

    pub(super) fn plus(self, other: Usage) -> Usage {
        self.combine(other, u64::saturating_add)
    }

    pub(super) fn minus(self, other: Usage) -> Usage {
        self.combine(other, u64::saturating_sub)
    }

    pub(super) fn max(self, other: Usage) -> Usage {
        self.combine(other, u64::max)
    }

    pub(super) fn is_within(self, limit: Usage) -> bool {
        self.max(limit) == limit
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}m CPU, {} MiB and {} pods", self.0[0], self.0[1] >> 20, self.0[2])
    }
}
