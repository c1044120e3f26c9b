//! The base chains, which lead each packet to its checks. No I/O.
//!
//! Every packet is judged, and not only a connection's first, so a change of a policy also stops what is open. Connection
//! tracking only tells which end is the client, and keeps the mark of the ingress proxies' connections.

use fairlead_nft::{Family, Item, Name, Ruleset, Text, text};
use fairlead_services::{INGRESS_MARK, INGRESS_TTL};

use crate::check::{Check, Direction};
use crate::{Config, proxy};

/// The set of each local pod's address, paired with itself.
pub(crate) fn self_set(family: Family) -> Name {
    Name::new(text!("self-", family))
}

/// Rules for the packets that need no check.
fn exemptions(has_isolated_pods: bool) -> Vec<Text> {
    let established = if has_isolated_pods {
        text!("tcp flags & (fin | rst) != 0 ct state established jump ", closing_chain())
    } else {
        text!("ct state established accept")
    };
    vec![established, text!("ct state related accept")]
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
    if check.is_reply && is_forwarded { text!("goto ", denied_reply_chain()) } else { text!("drop") }
}

fn denied_reply_chain() -> Name {
    Name::new("denied-reply")
}

/// Two peers that send UDP from the port on which they listen share one flow, whichever began it. Each may still send on its own.
fn denied_reply() -> Item {
    let rules = [
        text!("meta l4proto != udp drop"),
        jump(Direction::Egress, false),
        jump(Direction::Ingress, false),
        text!("accept"),
    ];
    Item::chain(&denied_reply_chain(), rules.into())
}

fn jump(direction: Direction, is_reply: bool) -> Text {
    text!("jump ", Check { direction, is_reply }.chain())
}

fn forward(has_isolated_pods: bool) -> Vec<Text> {
    // This node has taken one from the TTL.
    let from_proxy = text!("ip ttl ", INGRESS_TTL - 1, " ip saddr @", proxy::nodes_set(), " ct direction original");
    let mut rules = vec![text!(from_proxy, " ct mark set ", INGRESS_MARK)];
    rules.extend(exemptions(has_isolated_pods));
    // On a bridge, neighbor discovery between pods passes this hook.
    rules.push(text!("icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } ip6 hoplimit 255 accept"));
    // A pod reaches itself through a Service.
    rules.extend(Family::ALL.map(|family| text!(family, " saddr . ", family, " daddr @", self_set(family), " accept")));
    let directions = [Direction::Egress, Direction::Ingress];
    rules.extend(directions.map(|direction| text!("ct direction reply ", jump(direction, true))));
    rules.push(text!("ct direction reply accept"));
    rules.extend(directions.map(|direction| jump(direction, false)));
    rules
}

/// The rules for the packets that this node's proxy sends or receives. `client` is the direction of those that a client sends.
fn of_proxy(has_isolated_pods: bool, client: Direction, server: Direction) -> Vec<Text> {
    let mut rules = vec![text!("ct mark != ", INGRESS_MARK, " accept")];
    rules.extend(exemptions(has_isolated_pods));
    rules.push(text!("ct direction original ", jump(client, false)));
    rules.push(text!("ct direction reply ", jump(server, true)));
    rules
}

fn add_check(ruleset: &mut Ruleset, config: &Config, has_isolated_pods: bool, check: Check) {
    let mut rules = Vec::new();
    for family in Family::ALL {
        let map = check.pods_map(family);
        ruleset.add(Item::map(&map, text!("type ", family.address_type(), " : verdict")));
        rules.push(text!(family, check.pod_field(), "vmap @", map));
    }
    if config.pod_interfaces.is_empty() && has_isolated_pods {
        // On a plugin's bridge, pods also have link-local addresses, which no map knows.
        rules.push(text!("ip6", check.pod_field(), "fe80::/10 meta l4proto != 58 drop"));
    }
    let interface = if check.is_from_pod() { "iifname " } else { "oifname " };
    rules.extend(config.pod_interfaces.iter().map(|name| text!(interface, name, " drop")));
    ruleset.add(Item::chain(&check.chain(), rules));
}

pub(crate) fn add(ruleset: &mut Ruleset, config: &Config, has_isolated_pods: bool) {
    for family in Family::ALL {
        let address = family.address_type();
        ruleset.add(Item::set(&self_set(family), text!("type ", address, " . ", address)));
    }
    ruleset.add(closing());
    ruleset.add(denied_reply());
    for check in Check::all() {
        add_check(ruleset, config, has_isolated_pods, check);
    }
    // Only the proxy's socket tells its connections from those of any other program on the node. A tunnel's packet inherits the mark.
    let mut output = vec![text!("meta mark ", INGRESS_MARK, " meta l4proto tcp ct mark set ", INGRESS_MARK)];
    output.extend(of_proxy(has_isolated_pods, Direction::FromProxy, Direction::ToProxy));
    let input = of_proxy(has_isolated_pods, Direction::ToProxy, Direction::FromProxy);
    for (hook, rules) in [("forward", forward(has_isolated_pods)), ("output", output), ("input", input)] {
        let name = Name::new(text!("filter-", hook));
        ruleset.add(Item::base_chain(&name, text!("type filter hook ", hook, " priority 0"), rules));
    }
}
