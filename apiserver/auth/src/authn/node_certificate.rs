//! Ends the certificates of a deleted Node, and those that are not of the machine that has the name now.
//!
//! A Node may name its machine's key, and `fairlead server` records each deletion. Without either, any valid certificate counts.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::status::Status;
use fairlead_tls::Certificate;
use sha2::{Digest as _, Sha256};

use super::certificate::Certificates;
use super::{Authenticated, Authenticator, Peer, Refused};
use crate::expiring::{Expiring, Key};
use crate::objects::Objects;

static NODES: GroupResource = GroupResource::of("", "nodes");
static CONFIG_MAPS: GroupResource = GroupResource::of("", "configmaps");
/// The annotation with the SHA-256 of the machine's public key, in hex.
const NODE_KEY: &str = "fairlead.io/node-key";
/// With a Node's name, that of the ConfigMap in `kube-system` that records its deletion.
const DELETED: &str = "fairlead-deleted-node.";
const ACCEPTED_FOR: Duration = Duration::from_secs(5);
const ACCEPTED_MAX: usize = 16_384;
/// A store that is away must not hold up the nodes' reads from the caches.
const LOOKUP_WITHIN: Duration = Duration::from_secs(1);

/// [`Certificates`], with the further checks for those of nodes.
#[derive(Debug)]
pub struct NodeCertificates {
    certificates: Certificates,
    objects: Arc<dyn Objects>,
    accepted: Expiring<()>,
}

impl NodeCertificates {
    /// Looks Nodes up in `objects`.
    pub fn new(certificates: Certificates, objects: Arc<dyn Objects>) -> NodeCertificates {
        NodeCertificates { certificates, objects, accepted: Expiring::new(ACCEPTED_MAX) }
    }

    /// Why a certificate for `key` does not count, by the caches or by the store.
    async fn objection(&self, name: &str, key: &str, is_live: bool) -> Result<Option<String>, Status> {
        let read = async |resource, namespace, name: &str| match is_live {
            true => self.objects.get_live(resource, namespace, name).await,
            false => self.objects.get(resource, namespace, name).await,
        };
        let node = read(&NODES, "", name).await?;
        if let Some(record) = read(&CONFIG_MAPS, "kube-system", &format!("{DELETED}{name}")).await? {
            // Once a machine has been admitted for the name again, only that one may register.
            let admitted = record.fields.map("data").and_then(|data| data.text("key"));
            if admitted.is_none_or(|admitted| node.is_none() && admitted != key) {
                return Ok(Some(format!(
                    "the Node {name} was deleted, as the ConfigMap kube-system/{DELETED}{name} records"
                )));
            }
        }
        let names_another =
            |it: Arc<Object>| it.annotations().any(|(annotation, named)| annotation == NODE_KEY && named != key);
        Ok(node.is_some_and(names_another).then(|| format!("the Node {name} names another key in {NODE_KEY}")))
    }

    /// The store confirms what the caches say, since those may be behind.
    async fn confirmed_objection(&self, name: &str, key: &str) -> Option<String> {
        self.objection(name, key, false).await.ok()??;
        self.objection(name, key, true).await.ok()?
    }
}

#[async_trait]
impl Authenticator for NodeCertificates {
    async fn authenticate(&self, head: &http::request::Parts, peer: &Peer) -> Result<Option<Authenticated>, Refused> {
        let known = self.certificates.authenticate(head, peer).await?;
        let node = known.as_ref().and_then(|it| it.user.name.strip_prefix("system:node:"));
        let Some((node, leaf)) = node.zip(peer.certificates.first()) else { return Ok(known) };
        // From its Node a machine learns that another has the name.
        let reads_own =
            head.method == http::Method::GET && head.uri.path().strip_prefix("/api/v1/nodes/") == Some(node);
        let digest = Key::of([leaf]);
        if reads_own || self.accepted.get(&digest).is_some() {
            return Ok(known);
        }
        let key = Sha256::digest(Certificate::from_der(leaf).map_err(Refused::because)?.public_key_der());
        let key: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
        if let Ok(Some(objection)) = tokio::time::timeout(LOOKUP_WITHIN, self.confirmed_objection(node, &key)).await {
            return Err(Refused::revoked(objection));
        }
        self.accepted.put(digest, (), ACCEPTED_FOR);
        Ok(known)
    }
}

#[cfg(test)]
mod tests {
    use rcgen::ExtendedKeyUsagePurpose::ClientAuth;

    use super::super::certificate::testing::Authority;
    use super::*;
    use crate::objects::memory::Memory;
    use crate::objects::testing::object;

    #[tokio::test(start_paused = true)]
    async fn a_certificate_counts_until_its_node_names_another_key_or_is_deleted() {
        let (authority, objects) = (Authority::new(), Memory::default());
        let checked = NodeCertificates::new(Certificates::new(authority.trusted()), Arc::new(objects.clone()));
        let peers = ["system:node:a", "system:node:a", "a"]
            .map(|name| authority.client(name, "system:nodes", 2040, ClientAuth));
        let accepted = async |path: &str| {
            tokio::time::advance(ACCEPTED_FOR).await;
            let ((head, ()), mut accepted) = (http::Request::get(path).body(()).unwrap().into_parts(), Vec::new());
            for peer in &peers {
                accepted.push(checked.authenticate(&head, peer).await.inspect_err(|it| assert!(it.is_revoked)).is_ok());
            }
            accepted
        };
        assert_eq!(accepted("/api/v1/pods").await, [true, true, true]);
        let key = Sha256::digest(Certificate::from_der(&peers[0].certificates[0]).unwrap().public_key_der());
        let key: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
        let node =
            format!("{{apiVersion: v1, kind: Node, metadata: {{name: a, annotations: {{{NODE_KEY}: '{key}'}}}}}}");
        objects.create(&NODES, object(&node)).await.unwrap();
        assert_eq!(accepted("/api/v1/pods").await, [true, false, true]);
        assert_eq!(accepted("/api/v1/nodes/a").await, [true, true, true]);
        assert_eq!(accepted("/api/v1/nodes/a/proxy").await, [true, false, true]);
        let record =
            format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {DELETED}a, namespace: kube-system}}}}");
        objects.create(&CONFIG_MAPS, object(&record)).await.unwrap();
        assert_eq!(accepted("/api/v1/pods").await, [false, false, true]);
        objects.delete(&NODES, "", "a", "").await.unwrap();
        let mut admitted =
            (*objects.get(&CONFIG_MAPS, "kube-system", &format!("{DELETED}a")).await.unwrap().unwrap()).clone();
        admitted.fields.map_entry("data").insert("key", key);
        objects.update(&CONFIG_MAPS, "", admitted).await.unwrap();
        assert_eq!(accepted("/api/v1/pods").await, [true, false, true]);
    }
}
