//! The settings of connection tracking that Services need.
//!
//! A strict kernel does not translate a segment outside the window, and the reset that answers it ends the connection. Dropping
//! such segments instead would break asymmetric routes, as through a former holder of a load balancer's address.

use std::path::Path;

use fairlead_cni::{During as _, Error};

/// kube-proxy's defaults.
const ENTRIES_PER_CORE: u64 = 32_768;
const ENTRIES_MIN: u64 = 131_072;
const ENTRIES_PER_BUCKET: u64 = 4;
/// Only the machine's own network namespace has it. The limits are the whole machine's, even where another namespace may write them.
const ONLY_ON_THE_MACHINE: &str = "ipv4/neigh/default/gc_thresh3";

/// Raises the settings below `sysctls`, which is `/proc/sys/net`, and returns the failures. They exist once a rule uses them.
pub(crate) fn tune(sysctls: &Path, cores: u64) -> Vec<Error> {
    let entries = (ENTRIES_PER_CORE * cores).max(ENTRIES_MIN);
    let limits = [("max", entries), ("buckets", entries / ENTRIES_PER_BUCKET)];
    let limits = limits.into_iter().filter(|_| sysctls.join(ONLY_ON_THE_MACHINE).exists());
    let raise = |(name, least): (&str, u64)| {
        let path = sysctls.join(format!("netfilter/nf_conntrack_{name}"));
        let current = std::fs::read_to_string(&path).ok().and_then(|text| text.trim().parse::<u64>().ok());
        // A limit of 0 is none.
        if current.is_some_and(|current| current >= least || (name, current) == ("max", 0)) {
            return None;
        }
        std::fs::write(&path, least.to_string()).during(format_args!("set {} to {least}", path.display())).err()
    };
    [("tcp_be_liberal", 1)].into_iter().chain(limits).filter_map(raise).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn tracking_becomes_liberal_and_limits_only_rise_and_only_on_the_machine_itself() {
        for (is_machine, cores, before, after) in [
            (true, 2, [0, 8_192, 2_048], [1, 131_072, 32_768]),
            (true, 8, [0, 131_072, 131_072], [1, 262_144, 131_072]),
            (true, 2, [1, 0, 65_536], [1, 0, 65_536]),
            (false, 2, [0, 8_192, 2_048], [1, 8_192, 2_048]),
        ] {
            let root = tempfile::tempdir().unwrap();
            assert_eq!(tune(root.path(), cores).len(), 1, "a failure is returned");
            fs::create_dir(root.path().join("netfilter")).unwrap();
            if is_machine {
                fs::create_dir_all(root.path().join(ONLY_ON_THE_MACHINE)).unwrap();
            }
            let files =
                ["tcp_be_liberal", "max", "buckets"].map(|it| root.path().join(format!("netfilter/nf_conntrack_{it}")));
            files.iter().zip(before).for_each(|(file, value)| fs::write(file, format!("{value}\n")).unwrap());
            assert!(tune(root.path(), cores).is_empty());
            assert_eq!(files.map(|file| fs::read_to_string(file).unwrap().trim().parse::<u64>().unwrap()), after);
        }
    }
}
