//! The base chains, which lead each packet to its checks. No I/O.
//!
//! Every packet is judged, and not only a connection's first, so a change of a policy also stops what is open. Connection
//! tracking only tells which end is the client, and keeps the mark of the ingress proxies' connections. What is allowed in spite of a policy
//! is tested only after a check has failed, so that an allowed packet passes few rules.

use fairlead_nft::{Family, Item, Name, Ruleset, Text, text};
use fairlead_services::{INGRESS_MARK, INGRESS_TTL};

use crate::check::{Check, Direction, Size};
use crate::{Config, guard, proxy};

/// The set of each local pod's address, paired with itself.
pub(crate) fn self_set(family: Family) -> Name {
    Name::new(text!("self-", family))
}

/// The rule for the packets that need no check.
fn exemption(has_isolated_pods: bool) -> Option<Text> {
    (!has_isolated_pods).then(|| text!("ct state established accept"))
}

fn denied_chain() -> Name {
    Name::new("denied")
}

/// The verdict for a packet that no policy allows.
pub(crate) fn deny() -> Text {
    text!("goto ", denied_chain())
}

/// Drops a packet, unless it is allowed whatever the policies say.
fn denied() -> Item {
    let mut rules = vec![
        text!("tcp flags & (fin | rst) != 0 ct state established jump ", closing_chain()),
        text!("ct state related accept"),
        // On a bridge, neighbor discovery between pods passes the forward hook.
        text!("icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } ip6 hoplimit 255 accept"),
    ];
    // A pod reaches itself through a Service.
    rules.extend(Family::ALL.map(|family| text!(family, " saddr . ", family, " daddr @", self_set(family), " accept")));
    rules.push(text!("drop"));
    Item::chain(&denied_chain(), rules)
}

fn closing_chain() -> Name {
    Name::new("closing")
}

/// A connection can always be closed, by a segment without data. Otherwise a pod that is deleted by force would leave its peers waiting.
fn closing() -> Item {
    let headers = [("ipv4", 20_u8), ("ipv6", 40)].into_iter().flat_map(|ip| [5_u8, 8].map(|words| (ip, words)));
    let rules = headers.map(|((family, bytes), words)| {
        text!("meta nfproto ", family, " tcp doff ", words, " meta length ", bytes + 4 * words, " accept")
    });
    Item::chain(&closing_chain(), rules.collect())
}

/// The last rule of an isolated pod's chain.
pub(crate) fn denial(check: Check) -> Text {
    let is_forwarded = matches!(check.direction, Direction::Egress | Direction::Ingress);
    if check.is_reply && is_forwarded { text!("goto ", denied_reply_chain()) } else { deny() }
}

fn denied_reply_chain() -> Name {
    Name::new("denied-reply")
}

/// Two peers that send UDP from the port on which they listen share one flow, whichever began it. Each may still send on its own.
fn denied_reply() -> Item {
    let rules = [
        text!("meta l4proto != udp ", deny()),
        jump(Direction::Egress, false),
        jump(Direction::Ingress, false),
        text!("accept"),
    ];
    Item::chain(&denied_reply_chain(), rules.into())
}

fn jump(direction: Direction, is_reply: bool) -> Text {
    text!("jump ", Check { direction, is_reply }.chain())
}

fn replies_chain() -> Name {
    Name::new("replies")
}

/// The checks of a forwarded packet.
fn both_ends(is_reply: bool) -> [Text; 2] {
    [jump(Direction::Egress, is_reply), text!("goto ", Check { direction: Direction::Ingress, is_reply }.chain())]
}

fn forward(has_isolated_pods: bool) -> Vec<Text> {
    // This node has taken one from the TTL.
    let from_proxy = text!("ip ttl ", INGRESS_TTL - 1, " ip saddr @", proxy::nodes_set(), " ct direction original");
    let mut rules = vec![text!(from_proxy, " ct mark set ", INGRESS_MARK)];
    rules.extend(exemption(has_isolated_pods));
    rules.push(text!("ct direction reply goto ", replies_chain()));
    rules.extend(both_ends(false));
    rules
}

/// The rules for the packets that this node's proxy sends or receives. `client` is the direction of those that a client sends.
fn of_proxy(has_isolated_pods: bool, client: Direction, server: Direction) -> Vec<Text> {
    let mut rules = vec![text!("ct mark != ", INGRESS_MARK, " accept")];
    rules.extend(exemption(has_isolated_pods));
    rules.push(text!("ct direction original ", jump(client, false)));
    rules.push(text!("ct direction reply ", jump(server, true)));
    rules
}

fn add_check(ruleset: &mut Ruleset, config: &Config, has_isolated_pods: bool, size: Size, check: Check) {
    let mut rules = Vec::new();
    for family in Family::ALL {
        let map = check.pods_map(family, size);
        ruleset.add(Item::map(&map, size.declaration(text!(family.address_type(), " : verdict"))));
        rules.push(text!(family, check.pod_field(), "vmap @", map));
    }
    if config.pod_interfaces.is_empty() && has_isolated_pods {
        // On a plugin's bridge, pods also have link-local addresses, which no map knows.
        rules.push(text!("ip6", check.pod_field(), "fe80::/10 meta l4proto != 58 ", deny()));
    }
    let interface = if check.is_from_pod() { "iifname " } else { "oifname " };
    rules.extend(config.pod_interfaces.iter().map(|name| text!(interface, name, " ", deny())));
    ruleset.add(Item::chain(&check.chain(), rules));
}

/// `size` is that of the maps of pods.
pub(crate) fn add(ruleset: &mut Ruleset, config: &Config, has_isolated_pods: bool, size: Size) {
    for family in Family::ALL {
        let address = family.address_type();
        ruleset.add(Item::set(&self_set(family), text!("type ", address, " . ", address)));
    }
    ruleset.add(closing());
    ruleset.add(denied());
    ruleset.add(denied_reply());
    ruleset.add(Item::chain(&replies_chain(), both_ends(true).into()));
    for check in Check::all() {
        add_check(ruleset, config, has_isolated_pods, size, check);
    }
    // Only the proxy's socket tells its connections from those of any other program on the node. A tunnel's packet inherits the mark.
    let mut output = vec![text!("meta mark ", INGRESS_MARK, " meta l4proto tcp ct mark set ", INGRESS_MARK)];
    output.extend(of_proxy(has_isolated_pods, Direction::FromProxy, Direction::ToProxy));
    let input = of_proxy(has_isolated_pods, Direction::ToProxy, Direction::FromProxy);
    for (hook, rules) in [("output", output), ("input", input)] {
        let name = Name::new(text!("filter-", hook));
        ruleset.add(Item::base_chain(&name, text!("type filter hook ", hook, " priority 0"), rules));
    }
    guard::add_marks(ruleset, has_isolated_pods, forward(has_isolated_pods));
}
