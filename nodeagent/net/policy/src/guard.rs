//! Keeps pods closed while the policies' table is missing. No I/O.
//!
//! That table flips two bits of each packet's mark after all other chains, and flips them back in the last one. In between, a table
//! that survives a flush drops the pods' packets in which both are clear. No other rule or route sees the changed mark.

use fairlead_nft::{Guard, Interface, Item, Name, Ruleset, Text, text};
use fairlead_services::INGRESS_MARK;

use crate::TABLE;

/// The name of the table that survives a flush, in the `inet` family.
pub const GUARD_TABLE: &str = "fairlead-policy-guard";
/// Two, so that a program that uses one of them does not lose its packets.
const JUDGED: u32 = 0x1100_0000;
const PRIORITY: i32 = i32::MAX - 1;

/// An empty chain that the policies' table has while it isolates a pod.
fn isolating() -> Name {
    Name::new("isolating")
}

fn base_chain(name: &'static str, hook: &'static str, priority: i32, rules: Vec<Text>) -> Item {
    Item::base_chain(
        &Name::new(text!(name, "-", hook)),
        text!("type filter hook ", hook, " priority ", priority),
        rules,
    )
}

/// The part of the policies' table. The marks do not depend on `has_isolated_pods`, because the guard ends a moment later.
pub(crate) fn add_marks(ruleset: &mut Ruleset, has_isolated_pods: bool) {
    for hook in ["forward", "output"] {
        for (name, priority) in [("mark", PRIORITY - 1), ("unmark", PRIORITY + 1)] {
            ruleset.add(base_chain(name, hook, priority, vec![text!("meta mark set meta mark ^ ", JUDGED)]));
        }
    }
    if has_isolated_pods {
        ruleset.add(Item::chain(&isolating(), Vec::new()));
    }
}

/// The guard for the pods behind `interfaces`. Run it in a process that outlives the enforcer.
pub fn guard(interfaces: &[Interface]) -> Guard {
    let unjudged = |side: &'static str, pods| text!("meta mark & ", JUDGED, " == 0 ", side, pods, " drop");
    let forward = interfaces.iter().flat_map(|pods| ["iifname ", "oifname "].map(|side| unjudged(side, pods)));
    let from_proxy = interfaces.iter().map(|pods| text!("meta mark ", INGRESS_MARK, " oifname ", pods, " drop"));
    let mut rules = Ruleset::default();
    rules.add(base_chain("guard", "forward", PRIORITY, forward.collect()));
    rules.add(base_chain("guard", "output", PRIORITY, from_proxy.collect()));
    Guard { name: GUARD_TABLE, rules, follows: TABLE, chain: isolating(), is_wanted_at_first: true }
}
