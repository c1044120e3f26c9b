//! Ends the certificates of a deleted Node, and those that are not of the machine that has the name now.
//!
//! A Node may name its machine's key, and a cluster of `fairlead server` records each deletion. Without either, any valid certificate
//! counts. While the store is away the caches' last state decides. A certificate that cannot be checked is neither accepted nor
//! rejected: its client is told to try again.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::status::Status;
use fairlead_tls::Certificate;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{ConfigMap, Node};
use fairlead_typed::well_known::{NODE_KEY, NodeDeletion, SYSTEM};
use sha2::{Digest as _, Sha256};

use super::certificate::Certificates;
use super::{Authenticated, Authenticator, Peer, Refused};
use crate::expiring::{Expiring, Key};
use crate::objects::Objects;

static NODES: GroupResource = GroupResource::of("", "nodes");
static CONFIG_MAPS: GroupResource = GroupResource::of("", "configmaps");
const ACCEPTED_FOR: Duration = Duration::from_secs(5);
const ACCEPTED_MAX: usize = 16_384;
/// The client is then told to try again, which a request without a deadline would otherwise never be.
const LOOKUP_WITHIN: Duration = Duration::from_secs(10);

/// What a certificate is judged by.
struct Shown {
    key: String,
    not_before: i64,
}

impl Shown {
    /// Whether it is of the machine that has been admitted since the deletion. That needs no clock.
    ///
    /// A kubelet changes its key at each renewal, so once it has registered, a certificate that begins after the deletion counts too.
    /// Signers backdate by five minutes, which is the margin for their clocks.
    fn follows(&self, deletion: &NodeDeletion, is_registered: bool) -> bool {
        let is_renewal = is_registered && deletion.time.is_some_and(|time| time < self.not_before);
        deletion.key.as_ref().is_some_and(|admitted| *admitted == self.key || is_renewal)
    }
}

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

    /// Why a certificate does not count, by the caches or by the store.
    async fn objection(&self, name: &str, shown: &Shown, is_live: bool) -> Result<Option<String>, Status> {
        let read = async |resource, namespace, name: &str| match is_live {
            true => self.objects.get_live(resource, namespace, name).await,
            false => self.objects.get(resource, namespace, name).await,
        };
        let (node, record_name) = (read(&NODES, "", name).await?, NodeDeletion::name(name));
        let node = node.as_deref().map(Node::from_ref);
        let record = read(&CONFIG_MAPS, SYSTEM, &record_name).await?;
        let record = record.as_deref().map(ConfigMap::from_ref);
        let record = record.filter(|record| NodeDeletion::read(record).is_in_effect(node));
        let revoked = record.and_then(|record| record.annotation(NODE_KEY)).unwrap_or_default();
        let is_revoked = |key: &str| revoked.split_whitespace().any(|each| each == key);
        if let Some(deletion) = record.map(NodeDeletion::read)
            && (is_revoked(&shown.key) || !shown.follows(&deletion, node.is_some()))
        {
            return Ok(Some(format!("the Node {name} was deleted, as the ConfigMap {SYSTEM}/{record_name} records")));
        }
        // A Node that was created from a copy of the deleted one names a revoked key.
        let named = node.and_then(|node| node.annotation(NODE_KEY)).filter(|named| !is_revoked(named));
        let names_another = named.is_some_and(|named| named != shown.key);
        Ok(names_another.then(|| format!("the Node {name} names another key in {NODE_KEY}")))
    }

    /// The caches may be behind, so only the store rejects a certificate.
    async fn check(&self, name: &str, shown: &Shown, may_use_caches: bool) -> Result<(), Refused> {
        let lookup = async {
            if may_use_caches && matches!(self.objection(name, shown, false).await, Ok(None)) {
                return Ok(None);
            }
            self.objection(name, shown, true).await
        };
        let undecided = |cause: &str| Refused::undecided(format_args!("cannot look up the Node {name}: {cause}"));
        let objection = tokio::time::timeout(LOOKUP_WITHIN, lookup).await.map_err(|_| undecided("timed out"))?;
        objection.map_err(|status| undecided(&status.message))?.map_or(Ok(()), |why| Err(Refused::revoked(why)))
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
        // A running node registers again at once, before any cache knows of its deletion.
        let registers = head.method == http::Method::POST && head.uri.path() == "/api/v1/nodes";
        let digest = Key::of([leaf]);
        if reads_own || (!registers && self.accepted.get(&digest).is_some()) {
            return Ok(known);
        }
        let certificate = Certificate::from_der(leaf).map_err(Refused::because)?;
        let key = Sha256::digest(certificate.public_key_der()).iter().map(|byte| format!("{byte:02x}")).collect();
        self.check(node, &Shown { key, not_before: certificate.not_before() }, !registers).await?;
        self.accepted.put(digest, (), ACCEPTED_FOR);
        Ok(known)
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::object::Object;
    use rcgen::ExtendedKeyUsagePurpose::ClientAuth;

    use super::super::certificate::testing::Authority;
    use super::*;
    use crate::objects::Follower;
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
        let uid = objects.get(&NODES, "", "a").await.unwrap().unwrap().uid().to_owned();
        let mut record = ConfigMap::named(SYSTEM, &NodeDeletion::name("a"));
        let deletion = NodeDeletion { uid: Some(uid), ..NodeDeletion::default() };
        deletion.clone().write(&mut record);
        let record = objects.create(&CONFIG_MAPS, record.into_object()).await.unwrap();
        assert_eq!(accepted("/api/v1/pods").await, [true, false, true], "the removal may still fail");
        objects.delete(&NODES, "", "a", "").await.unwrap();
        let (register, ()) = http::Request::post("/api/v1/nodes").body(()).unwrap().into_parts();
        assert!(checked.authenticate(&register, &peers[0]).await.unwrap_err().is_revoked);
        assert_eq!(accepted("/api/v1/pods").await, [false, false, true]);
        let mut admitted = ConfigMap::from_ref(&record).clone();
        NodeDeletion { key: Some(key), ..deletion }.write(&mut admitted);
        objects.update(&CONFIG_MAPS, "", admitted.into_object()).await.unwrap();
        assert_eq!(accepted("/api/v1/pods").await, [true, false, true]);
        assert!(checked.authenticate(&register, &peers[0]).await.is_ok());
    }

    #[tokio::test]
    async fn a_certificate_from_before_a_deletion_stays_ended_when_the_name_is_in_use_again() {
        let authority = Authority::new();
        let peers = [(); 2].map(|()| authority.client("system:node:a", "system:nodes", 2040, ClientAuth));
        let leaves = peers.each_ref().map(|peer| Certificate::from_der(&peer.certificates[0]).unwrap());
        let [old, new]: [String; 2] = leaves
            .each_ref()
            .map(|leaf| Sha256::digest(leaf.public_key_der()).iter().map(|byte| format!("{byte:02x}")).collect());
        let (head, ()) = http::Request::get("/api/v1/pods").body(()).unwrap().into_parts();
        for (case, deleted_after, revoked, admitted, named, expected) in [
            ("a Node without a key", 300, None, &new, None, [false, true]),
            ("a kubelet's renewal", -1, None, &old, None, [true, true]),
            ("a signer's fast clock", -3_600, Some(&old), &new, None, [false, true]),
            ("a copy of the deleted Node", 300, Some(&old), &new, Some(&old), [false, true]),
            ("the old key's admission", 300, Some(&old), &old, None, [false, false]),
        ] {
            let (objects, mut node) = (Memory::default(), Node::named("", "a"));
            node.meta_mut().set_annotations(named.map(|key| (NODE_KEY, key.as_str())));
            objects.create(&NODES, node.into_object()).await.unwrap();
            let mut record = ConfigMap::named(SYSTEM, &NodeDeletion::name("a"));
            record.meta_mut().set_annotations(revoked.map(|key| (NODE_KEY, key.as_str())));
            let time = Some(leaves[0].not_before() + deleted_after);
            NodeDeletion { uid: Some("gone".to_owned()), time, key: Some(admitted.clone()) }.write(&mut record);
            objects.create(&CONFIG_MAPS, record.into_object()).await.unwrap();
            let checked = NodeCertificates::new(Certificates::new(authority.trusted()), Arc::new(objects));
            for (peer, expected) in peers.iter().zip(expected) {
                assert_eq!(checked.authenticate(&head, peer).await.is_ok(), expected, "{case}");
            }
        }
    }

    /// How a read ends: after some seconds, or with an error.
    type Lookup = Option<u64>;

    #[derive(Debug)]
    struct Troubled {
        objects: Memory,
        cache: Lookup,
        store: Lookup,
    }

    async fn suffer(lookup: Lookup) -> Result<(), Status> {
        tokio::time::sleep(Duration::from_secs(lookup.ok_or_else(|| Status::service_unavailable("away"))?)).await;
        Ok(())
    }

    #[async_trait]
    impl Objects for Troubled {
        async fn get(&self, of: &GroupResource, within: &str, name: &str) -> Result<Option<Arc<Object>>, Status> {
            suffer(self.cache).await?;
            self.objects.get(of, within, name).await
        }

        async fn get_live(&self, of: &GroupResource, within: &str, name: &str) -> Result<Option<Arc<Object>>, Status> {
            suffer(self.store).await?;
            self.objects.get(of, within, name).await
        }

        async fn list(&self, of: &GroupResource, within: &str) -> Result<Vec<Arc<Object>>, Status> {
            self.objects.list(of, within).await
        }

        async fn create(&self, of: &GroupResource, object: Object) -> Result<Arc<Object>, Status> {
            self.objects.create(of, object).await
        }

        async fn update(&self, of: &GroupResource, part: &str, object: Object) -> Result<Arc<Object>, Status> {
            self.objects.update(of, part, object).await
        }

        async fn delete(&self, of: &GroupResource, within: &str, name: &str, uid: &str) -> Result<(), Status> {
            self.objects.delete(of, within, name, uid).await
        }

        fn follow(&self, of: &GroupResource) -> Box<dyn Follower> {
            self.objects.follow(of)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_lookup_admits_no_deleted_node_and_rejects_no_healthy_one() {
        let (authority, objects) = (Authority::new(), Memory::default());
        let record = ConfigMap::named(SYSTEM, &NodeDeletion::name("deleted"));
        objects.create(&CONFIG_MAPS, record.into_object()).await.unwrap();
        let (head, ()) = http::Request::get("/api/v1/pods").body(()).unwrap().into_parts();
        for (cache, store, expected) in [
            (Some(0), None, ["accepted", "undecided"]),
            (Some(0), Some(3_600), ["accepted", "undecided"]),
            (Some(0), Some(2), ["accepted", "revoked"]),
            (Some(2), Some(2), ["accepted", "revoked"]),
            (None, Some(0), ["accepted", "revoked"]),
            (None, None, ["undecided", "undecided"]),
            (Some(3_600), Some(0), ["undecided", "undecided"]),
        ] {
            let troubled = Arc::new(Troubled { objects: objects.clone(), cache, store });
            let checked = NodeCertificates::new(Certificates::new(authority.trusted()), troubled);
            for (name, expected) in ["system:node:healthy", "system:node:deleted"].into_iter().zip(expected) {
                let peer = authority.client(name, "system:nodes", 2040, ClientAuth);
                let found = match checked.authenticate(&head, &peer).await {
                    Ok(_) => "accepted",
                    Err(Refused { is_revoked: true, is_undecided: false, .. }) => "revoked",
                    Err(Refused { is_revoked: false, is_undecided: true, .. }) => "undecided",
                    Err(other) => panic!("{other}"),
                };
                assert_eq!(found, expected, "{name} with the cache {cache:?} and the store {store:?}");
            }
        }
    }
}
