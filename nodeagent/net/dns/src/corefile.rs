//! Reads stub domains and host overrides from the parts of a Corefile that k3s keeps in `coredns-custom`. No I/O.

use std::net::{IpAddr, SocketAddr};

use crate::records::{Record, reverse_name};
use crate::wire::is_valid_name;

/// In one entry.
const STUBS_MAX: usize = 64;
const RESOLVERS_MAX: usize = 15;
/// Plugins and options that do not change which address a name has.
const TUNING: &str = "cache debug errors loadbalance log loop prometheus ready reload fallthrough ttl no_reverse \
    policy expire health_check max_concurrent max_fails prefer_udp";

#[derive(Clone, Debug, Default)]
pub(crate) struct Snippet {
    /// The resolvers of each domain. The root is the empty string, and no resolvers are the node's.
    pub(crate) stubs: Vec<(String, Vec<SocketAddr>)>,
    pub(crate) records: Vec<(String, Record)>,
}

#[derive(Clone, Copy)]
enum Block {
    Server,
    Hosts,
    Options,
    Tuning,
}

fn name(text: &str) -> Result<String, String> {
    let name = text.trim_end_matches('.').to_ascii_lowercase();
    if is_valid_name(&name) { Ok(name) } else { Err(format!("{text:?} is not a DNS name")) }
}

fn zone(text: &str) -> Result<String, String> {
    match text.trim_end_matches(',').trim_start_matches("dns://").trim_end_matches(":53") {
        "." => Ok(String::new()),
        other => name(other),
    }
}

fn resolver(text: &str) -> Result<SocketAddr, String> {
    let plain = text.trim_start_matches("dns://");
    let parsed = plain.parse().or_else(|_| plain.parse().map(|ip| SocketAddr::new(ip, 53)));
    parsed.map_err(|_| format!("{text:?} is not an IP address with an optional port"))
}

/// Parses one entry of the ConfigMap. `*.server` has server blocks, and `*.override` the content of the root's block.
pub(crate) fn parse(key: &str, text: &str) -> Result<Snippet, String> {
    let mut open = match key.rsplit_once('.') {
        Some((_, "server")) => Vec::new(),
        Some((_, "override")) => vec![Block::Server],
        _ => return Err("the key must end in .server or .override".into()),
    };
    let (mut snippet, mut zones, depth) = (Snippet::default(), vec![String::new()], open.len());
    for (index, line) in text.lines().enumerate() {
        let mut words: Vec<_> = line.split('#').take(1).flat_map(str::split_whitespace).collect();
        if words == ["}"] && open.len() > depth {
            open.pop();
        } else if !words.is_empty() {
            let opens = words.pop_if(|last| *last == "{").is_some();
            let block = match open.last() {
                Some(block) => snippet.read(*block, &words, &zones),
                None if opens => words.into_iter().map(zone).collect::<Result<_, _>>().map(|all| {
                    zones = all;
                    Block::Server
                }),
                None => Err("expected a domain and {".into()),
            };
            let block = block.map_err(|error| format!("line {}: {error}", index + 1))?;
            open.extend(opens.then_some(block));
        }
    }
    if open.len() == depth { Ok(snippet) } else { Err("a } is missing".into()) }
}

impl Snippet {
    /// Reads a line within `block`, and returns the block that it may open.
    fn read(&mut self, block: Block, words: &[&str], zones: &[String]) -> Result<Block, String> {
        match (block, words) {
            (Block::Tuning, _) => return Ok(Block::Tuning),
            (_, [first, ..]) if TUNING.split(' ').any(|it| it == *first) => return Ok(Block::Tuning),
            (Block::Server, ["hosts", ..]) => return Ok(Block::Hosts),
            (Block::Server, ["forward", from, to @ ..]) if !to.is_empty() => {
                let to = if to == ["/etc/resolv.conf"] { &[] } else { to };
                let resolvers: Vec<_> = to.iter().copied().map(resolver).collect::<Result<_, _>>()?;
                let domains = if *from == "." { zones.to_vec() } else { vec![name(from)?] };
                if self.stubs.len() + domains.len() > STUBS_MAX || resolvers.len() > RESOLVERS_MAX {
                    return Err(format!("the limits are {STUBS_MAX} domains, with {RESOLVERS_MAX} resolvers each"));
                }
                self.stubs.extend(domains.into_iter().map(|domain| (domain, resolvers.clone())));
            }
            (Block::Server, ["rewrite", "stop", "name", rest @ ..] | ["rewrite", "name", rest @ ..]) => {
                let (["exact", from, to] | [from, to]) = rest else {
                    return Err("only exact names can be rewritten".into());
                };
                self.records.push((name(from)?, Record::Alias(name(to)?)));
            }
            (Block::Hosts, [address, names @ ..]) if !names.is_empty() => {
                let address: IpAddr = address.parse().map_err(|_| format!("{address:?} is not an IP address"))?;
                for each in names {
                    self.records.push((name(each)?, Record::Address(address)));
                    self.records.push((reverse_name(address), Record::Pointer(name(each)?)));
                }
            }
            _ => return Err(format!("{:?} is not supported", words.join(" "))),
        }
        Ok(Block::Options)
    }
}
