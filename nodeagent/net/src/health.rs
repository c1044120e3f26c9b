//! Decides which problems make the node not ready. No I/O.
//!
//! Only faults of this node count. What another Node or an object can cause would evict the pods of all nodes at once.

use std::collections::BTreeMap;

/// The parts without which no pod of the node works.
const VITAL: [&str; 8] = ["pod CIDR", "overlay", "forwarding", "nftables", "bgp", "ipip", "dns", "data plane"];
/// The number of consecutive checks that must fail, so that a part has been tried again.
const FAILURES_MIN: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct Health {
    failures: usize,
    message: String,
}

impl Health {
    pub(crate) fn observe(&mut self, problems: &BTreeMap<String, Vec<String>>) {
        let describe = |part| Some(format!("the network does not work: {part}: {}", problems.get(part)?.first()?));
        let failed = |message| Health { failures: self.failures + 1, message };
        *self = VITAL.into_iter().find_map(describe).map(failed).unwrap_or_default();
    }

    pub(crate) fn verdict(&self) -> Result<(), String> {
        if self.failures < FAILURES_MIN { Ok(()) } else { Err(self.message.clone()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_fault_of_this_node_makes_it_not_ready() {
        let mut health = Health::default();
        let mut after = |part: &str| {
            health.observe(&[(part.to_owned(), vec!["broken".to_owned()])].into());
            health.verdict()
        };
        assert!(
            ["dns", "dns", "routes", "nodes", "proxy", "overlay", "overlay"].iter().all(|part| after(part).is_ok())
        );
        assert_eq!(after("overlay").unwrap_err(), "the network does not work: overlay: broken");
        assert_eq!(after("firewall"), Ok(()));
    }
}
