//! Finds the machine's firewalls that drop forwarded pod traffic, which no rule in another table can override.
//!
//! It is an estimate from listings. It follows the rules without a condition, and those that name the pods' addresses or
//! interfaces, whatever else these match.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use ipnet::Ipv4Net;

use crate::inventory;

const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// The kernel's limit for nested jumps.
const DEPTH_MAX: usize = 16;

/// Names the chains of other programs that drop the traffic of pods in `cluster`, whose interfaces begin with one of `prefixes`.
///
/// # Errors
/// If the rules cannot be listed.
#[fairlead_task::compiled_once]
pub async fn blocking_chains(cluster: Ipv4Net, prefixes: &[&str]) -> io::Result<Vec<String>> {
    let mut listings = Vec::new();
    for (family, table) in fairlead_task::spawn_blocking(inventory::forwarding_tables).await?? {
        if !table.starts_with("fairlead") {
            let listing = output("nft", &["--stateless", "list", "table", family, &table]).await?;
            listings.push((format!("table {family} {table}"), listing));
        }
    }
    if std::fs::read_to_string("/proc/thread-self/net/ip_tables_names").is_ok_and(|names| names.contains("filter")) {
        match output("iptables-legacy-save", &["-t", "filter"]).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            listing => listings.push(("iptables-legacy".to_owned(), listing?)),
        }
    }
    let chains = listings.iter().flat_map(|(table, listing)| {
        blocking_in(listing, cluster, prefixes).into_iter().map(move |chain| format!("chain {chain} of {table}"))
    });
    Ok(chains.collect())
}

async fn output(program: &str, arguments: &[&str]) -> io::Result<String> {
    let running = tokio::process::Command::new(program).args(arguments).kill_on_drop(true).output();
    let output = tokio::time::timeout(LIST_TIMEOUT, running).await??;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(io::Error::other(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim()))),
    }
}

/// Reads bytes as a listing, for the fuzzer.
#[cfg(fuzzing)]
pub fn fuzz(bytes: &[u8]) {
    blocking_in(&String::from_utf8_lossy(bytes), Ipv4Net::default(), &["flp"]);
}

/// The words of each line, by the name of their chain or set.
type Blocks<'a> = BTreeMap<&'a str, Vec<Vec<&'a str>>>;

/// The words of a line without its comment. A quoted string is one word.
fn words(line: &str) -> Vec<&str> {
    let parts = line.split('"').enumerate();
    let words = parts.flat_map(|(index, part)| part.split(move |it| index % 2 == 0 && " \t,;".contains(it)));
    let mut words: Vec<_> = words.filter(|word| !["", "counter", "-m", "--comment"].contains(word)).collect();
    if let Some(at) = words.iter().position(|word| *word == "comment") {
        words.drain(at..words.len().min(at + 2));
    }
    words
}

/// The forward chains that drop pod traffic, in one table as `nft` or `iptables-save` prints it.
fn blocking_in<'a>(listing: &'a str, cluster: Ipv4Net, prefixes: &[&str]) -> Vec<&'a str> {
    let (mut blocks, mut hooks, mut current) = (Blocks::new(), Vec::new(), "");
    for words in listing.lines().map(words) {
        match words[..] {
            ["flags", "dormant", ..] => return Vec::new(),
            ["chain" | "set", name, "{"] => current = name,
            ["type", _, "hook", "forward", .., policy] => hooks.push((current, policy == "drop")),
            [":FORWARD", policy, ..] => hooks.push(("FORWARD", policy == "DROP")),
            ["-A", chain, ref rule @ ..] => blocks.entry(chain).or_default().push(rule.to_vec()),
            _ => blocks.entry(current).or_default().push(words),
        }
    }
    let is_pods = |word: &str| match word.parse::<Ipv4Net>().or_else(|_| format!("{word}/32").parse()) {
        Ok(range) => range.contains(&cluster) || cluster.contains(&range),
        Err(_) => prefixes.iter().any(|prefix| {
            word.starts_with(prefix) || word.strip_suffix(['*', '+']).is_some_and(|start| prefix.starts_with(start))
        }),
    };
    let names_pods = |word: &str| match word.strip_prefix('@').and_then(|set| blocks.get(set)) {
        Some(lines) => lines.iter().flatten().any(|element| is_pods(element)),
        None => is_pods(word),
    };
    hooks.retain(|(chain, by_policy)| drops(&mut blocks.clone(), chain, &names_pods, 0).unwrap_or(*by_policy));
    hooks.into_iter().map(|(chain, _)| chain).collect()
}

/// Whether a chain drops pod traffic; `None` if it has no verdict.
fn drops(unvisited: &mut Blocks<'_>, chain: &str, names_pods: &dyn Fn(&str) -> bool, depth: usize) -> Option<bool> {
    for rule in unvisited.remove(chain).filter(|_| depth <= DEPTH_MAX)? {
        let verbs = ["accept", "drop", "reject", "return", "jump", "goto", "-j", "-g"];
        let Some(at) = rule.iter().position(|word| verbs.contains(word)) else { continue };
        if at > 0 && !rule[..at].iter().any(|word| names_pods(word)) {
            continue;
        }
        let verdict = match rule[at..] {
            ["accept", ..] | [_, "ACCEPT", ..] => Some(false),
            // With a condition, it is a deliberate restriction of some traffic.
            ["drop" | "reject", ..] | [_, "DROP" | "REJECT", ..] => (at == 0).then_some(true),
            ["return", ..] | [_, "RETURN", ..] => return None,
            [_, target, ..] => drops(unvisited, target, names_pods, depth + 1),
            _ => None,
        };
        if verdict.is_some() {
            return verdict;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::Namespace;

    #[tokio::test]
    async fn a_firewall_is_named_until_it_accepts_the_pods() {
        crate::skip_without_root!();
        let node = Namespace::enter();
        let after = async |script: &str| {
            node.shell(script);
            blocking_chains("10.42.0.0/16".parse().unwrap(), &["flp"]).await.unwrap().join(", ")
        };
        for (program, table) in [("iptables-nft", "table ip filter"), ("iptables-legacy", "iptables-legacy")] {
            for (arguments, is_blocked) in [
                ("-N USER", false),
                ("-P FORWARD DROP", true),
                ("-A FORWARD -m comment --comment 'drop or accept' -j USER", true),
                ("-A FORWARD -i docker0 ! -o docker0 -j ACCEPT", true),
                ("-A FORWARD -m conntrack --ctstate ESTABLISHED -j ACCEPT", true),
                ("-A INPUT -s 10.42.0.0/16 -j ACCEPT", true),
                ("-A USER -s 10.0.0.0/8 -j ACCEPT", false),
                ("-I USER -j RETURN", true),
                ("-P FORWARD ACCEPT", false),
                ("-A FORWARD -j REJECT", true),
                ("-I FORWARD -i flp+ -j ACCEPT", false),
            ] {
                let expected = if is_blocked { format!("chain FORWARD of {table}") } else { String::new() };
                assert_eq!(after(&format!("{program} -w {arguments}")).await, expected, "{arguments}");
            }
        }
        let table = "nft 'table inet wall { set trusted { type ipv4_addr; flags interval; }; chain zone { accept; };
            chain through { type filter hook forward priority 10; ip saddr @trusted goto zone; reject; }; }'";
        assert_eq!(after(table).await, "chain through of table inet wall");
        assert_eq!(after("nft add element inet wall trusted { 10.42.0.0/16 }").await, "");
    }
}
