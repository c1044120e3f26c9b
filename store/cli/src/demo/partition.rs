//! Which links `partition` cuts. Pure.
//!
//! One group is cut off from everything else. Of several groups each is cut off from the others, and a component that is not named
//! keeps its links. If only members are named, only links between members are cut, and the unnamed members form one more group.

use std::collections::BTreeSet;

/// Pairs of names.
type Links = BTreeSet<(String, String)>;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Partition {
    /// Between members, in both directions.
    pub(crate) peers: Links,
    /// From a client to a server.
    pub(crate) relayed: Links,
    /// Apiservers that are cut off from every member of a majority.
    pub(crate) without_store: BTreeSet<String>,
}

/// `links` are those through relays.
pub(crate) fn plan(groups: &[Vec<String>], members: &[&str], links: &[(&str, &str)]) -> Partition {
    let group = |name: &str| groups.iter().position(|group| group.iter().any(|each| each == name));
    let only_members = groups.iter().flatten().all(|name| members.contains(&name.as_str()));
    let is_cut = |a: &str, b: &str| match (group(a), group(b)) {
        (Some(a), Some(b)) => a != b,
        (None, None) => false,
        _ => only_members || groups.len() == 1,
    };
    let is_relay_cut = |client: &str, server: &str| !only_members && is_cut(client, server);
    let has_majority = |member: &str| members.iter().filter(|peer| !is_cut(member, peer)).count() > members.len() / 2;
    let reaches_store =
        |client: &str| members.iter().any(|member| has_majority(member) && !is_relay_cut(client, member));
    let owned = |(a, b): (&str, &str)| (a.to_owned(), b.to_owned());
    let pairs = members.iter().flat_map(|a| members.iter().map(move |b| (*a, *b)));
    let apiservers = links.iter().filter(|(_, server)| members.contains(server)).map(|(client, _)| *client);
    Partition {
        peers: pairs.filter(|(a, b)| is_cut(a, b)).map(owned).collect(),
        relayed: links.iter().copied().filter(|(client, server)| is_relay_cut(client, server)).map(owned).collect(),
        without_store: apiservers.filter(|client| !reaches_store(client)).map(str::to_owned).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_cut_the_links_that_the_help_describes() {
        let store = ["a1", "a2"].into_iter().flat_map(|a| ["n1", "n2", "n3"].map(|n| (a, n)));
        let links: Vec<_> = store.chain([("w1", "a1"), ("w1", "a2")]).collect();
        for (typed, peers, relayed, without_store) in [
            ("n1", "n1-n2 n1-n3 n2-n1 n3-n1", "", ""),
            ("n1 | n2 n3", "n1-n2 n1-n3 n2-n1 n3-n1", "", ""),
            ("w1", "", "w1-a1 w1-a2", ""),
            ("w1 | a1", "", "w1-a1", ""),
            ("a1 | n1", "", "a1-n1", ""),
            ("a1", "", "a1-n1 a1-n2 a1-n3 w1-a1", "a1"),
            ("a1 n1 | n2 n3", "n1-n2 n1-n3 n2-n1 n3-n1", "a1-n2 a1-n3", "a1"),
            ("n1 n2 n3", "", "", ""),
        ] {
            let groups: Vec<Vec<String>> =
                typed.split('|').map(|group| group.split_whitespace().map(str::to_owned).collect()).collect();
            let partition = plan(&groups, &["n1", "n2", "n3"], &links);
            let show = |links: &Links| links.iter().map(|(a, b)| format!("{a}-{b}")).collect::<Vec<_>>().join(" ");
            let stranded = Vec::from_iter(partition.without_store.clone()).join(" ");
            assert_eq!(
                [show(&partition.peers), show(&partition.relayed), stranded],
                [peers, relayed, without_store],
                "{typed}"
            );
        }
    }
}
