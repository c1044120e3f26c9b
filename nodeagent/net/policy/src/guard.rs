//! Keeps pods closed while the policies' table is missing. No I/O.

use fairlead_nft::{Guard, Interface, Item, Name, Ruleset, Text, text};
use fairlead_services::INGRESS_MARK;

use crate::TABLE;

/// The name of the table that survives a flush, in the `inet` family.
pub const GUARD_TABLE: &str = "fairlead-policy-guard";

/// An empty chain that the policies' table has while it isolates a pod.
fn isolating() -> Name {
    Name::new("isolating")
}

/// The part of the policies' table, with its rules for `forwarded` packets. The marks do not depend on `has_isolated_pods`, because
/// the guard ends a moment later.
pub(crate) fn add_marks(ruleset: &mut Ruleset, has_isolated_pods: bool, forwarded: Vec<Text>) {
    for (hook, checks) in [("forward", forwarded), ("output", Vec::new())] {
        Guard::marks(hook, &Text::default(), checks).into_iter().for_each(|chain| ruleset.add(chain));
    }
    if has_isolated_pods {
        ruleset.add(Item::chain(&isolating(), Vec::new()));
    }
}

/// The guard for the pods behind `interfaces`. Run it in a process that outlives the enforcer.
pub fn guard(interfaces: &[Interface]) -> Guard {
    let forward = interfaces.iter().flat_map(|pods| ["iifname ", "oifname "].map(|side| text!(side, pods)));
    let from_proxy = interfaces.iter().map(|pods| text!("meta mark ", INGRESS_MARK, " oifname ", pods));
    let rules = [Guard::drop_unmarked("forward", forward), Guard::drop_unmarked("output", from_proxy)];
    Guard { name: GUARD_TABLE, rules: rules.into_iter().flatten().collect(), follows: TABLE, chain: isolating() }
}
