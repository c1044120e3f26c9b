//! Serves DNS on port 53 without a socket there, which would conflict with a server that listens on all of the node's addresses.
//!
//! The port is rewritten after all other rules on the way in, and before them on the way out. So firewalls, NAT and connection
//! tracking see only port 53, and no flow has state that outlives the table.

use fairlead_cni::{During as _, Result};
use fairlead_nft::{Item, Name, Table, delete_table, text};

use crate::DNS_ADDRESS;
use crate::problems::CHECK_INTERVAL;

pub(crate) const TABLE: &str = "fairlead-dns";
pub(super) const PUBLIC: u16 = 53;
pub(super) const PRIVATE: u16 = 10_253;

pub(super) struct Translation(Table);

impl Translation {
    pub(super) fn new() -> Translation {
        let (mut table, address) = (Table::new(TABLE), std::net::IpAddr::from(DNS_ADDRESS));
        let queries = ["udp", "tcp"]
            .map(|it| text!("ip daddr ", address, " ", it, " dport ", PUBLIC, " ", it, " dport set ", PRIVATE));
        let responses = ["udp", "tcp"]
            .map(|it| text!("ip saddr ", address, " ", it, " sport ", PRIVATE, " ", it, " sport set ", PUBLIC));
        table.add(Item::base_chain(
            &Name::new("queries"),
            text!("type filter hook input priority 1000"),
            queries.into(),
        ));
        table.add(Item::base_chain(
            &Name::new("responses"),
            text!("type filter hook output priority -350"),
            responses.into(),
        ));
        Translation(table)
    }

    /// Writes the rules unless the kernel has them.
    pub(super) async fn ensure(&mut self) -> Result<()> {
        self.0.verify().await;
        self.0.commit().await.map(drop).during("write the rules for the DNS port")
    }

    /// Waits for the next check, which is due at once if the rules are gone.
    pub(super) async fn check_due(&self) {
        let _ = tokio::time::timeout(CHECK_INTERVAL, self.0.deleted()).await;
    }
}

/// Frees port 53 for the next server on the address, which may be an earlier version or another program.
pub(super) async fn remove() {
    if let Err(error) = delete_table(TABLE).await {
        tracing::debug!(%error, "cannot remove the rules for the DNS port");
    }
}

#[cfg(test)]
mod tests {
    use fairlead_nft::Protocol;
    use fairlead_nft::lab::{Namespace, Outcome, PATIENCE};

    use super::*;

    #[tokio::test]
    async fn a_flush_is_repaired_without_waiting_for_the_periodic_check() {
        fairlead_nft::skip_without_root!();
        let (node, mut translation) = (Namespace::enter(), Translation::new());
        let wait = async |translation: &Translation| {
            tokio::time::pause();
            let start = tokio::time::Instant::now();
            translation.check_due().await;
            let waited = start.elapsed();
            tokio::time::resume();
            waited
        };
        assert!(wait(&translation).await >= CHECK_INTERVAL);
        translation.ensure().await.unwrap();
        let intact = node.listing(TABLE);
        assert!(wait(&translation).await >= CHECK_INTERVAL);
        node.shell("nft flush ruleset");
        assert!(wait(&translation).await.as_millis() < 110);
        translation.ensure().await.unwrap();
        assert_eq!(node.listing(TABLE), intact);
    }

    #[tokio::test]
    async fn only_the_cluster_address_is_taken_from_a_server_on_all_addresses() {
        fairlead_nft::skip_without_root!();
        let node = Namespace::enter();
        let pod = node.attach("pod", &["100.64.0.2"]);
        // These servers respond from the address that the route prefers.
        node.shell(&format!("ip addr add {DNS_ADDRESS} dev lo; ip route replace 100.64.0.2 dev pod src {DNS_ADDRESS}"));
        node.serve("other", &[PUBLIC]);
        node.serve("cluster", &[PRIVATE]);
        let expect = async |from: &Namespace, to: std::net::Ipv4Addr, expected: &str| {
            for protocol in [Protocol::Udp, Protocol::Tcp] {
                let outcome = from.request(protocol, 0, (to, PUBLIC).into(), PATIENCE).await;
                assert!(matches!(&outcome, Outcome::Reply { server, .. } if server == expected), "{to}: {outcome:?}");
            }
        };
        Translation::new().ensure().await.unwrap();
        expect(&pod, DNS_ADDRESS, "cluster").await;
        expect(&node, DNS_ADDRESS, "cluster").await;
        expect(&node, [127, 0, 0, 1].into(), "other").await;
        remove().await;
        expect(&pod, DNS_ADDRESS, "other").await;
    }
}
