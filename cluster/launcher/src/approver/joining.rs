//! Approves a client certificate for a holder of the agents' token, if the name is free or the request comes from that Node's machine.
//!
//! A request for a key that a deletion has revoked is denied. Any other request stays pending, for an administrator to decide.

use fairlead_client::rest::{self, Client, DeleteOptions};
use fairlead_client::typed::Api;
use fairlead_nodeagent::key_id;
use fairlead_typed::Kind as _;
use fairlead_typed::certificates_v1::CertificateSigningRequest;
use fairlead_typed::core_v1::{ConfigMap, Node, Secret};
use fairlead_typed::rbac_v1::ClusterRoleBinding;
use fairlead_typed::well_known::{NODE_KEY, NodeDeletion};
use x509_parser::prelude::{FromDer as _, X509CertificationRequest};

use super::{Verdict, deletions};
use crate::error::{During as _, Result};
use crate::objects::{AGENTS, SYSTEM};

/// Leaves room in the name of the record of its deletion.
const NAME_MAX: usize = 200;

/// The node and the ID of the key, if this is a pending request of an agent for a client certificate. The signer checks the rest.
fn requested(request: &CertificateSigningRequest) -> Option<(String, String)> {
    let spec = request.spec();
    let is_pending = spec.signer_name() == "kubernetes.io/kube-apiserver-client-kubelet"
        && spec.groups().contains(AGENTS)
        && request.status().conditions().is_empty();
    let blocks = is_pending.then(|| fairlead_tls::pem::blocks(&spec.request()))?;
    let [block] = &blocks[..] else { return None };
    let info = X509CertificationRequest::from_der(&block.bytes).ok()?.1.certification_request_info;
    let [user] = Vec::from_iter(info.subject.iter_common_name())[..] else { return None };
    let name = user.as_str().ok()?.strip_prefix("system:node:")?;
    // Anything else would be read as a part of the URL.
    let is_name = (1..=NAME_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
    is_name.then(|| (name.to_owned(), key_id(info.subject_pki.raw)))
}

/// `record` is that of a deletion that is in effect.
fn verdict(node: Option<&Node>, record: Option<&ConfigMap>, key: &str) -> Option<Verdict> {
    let is_revoked = |key| record.is_some_and(|record| deletions::revokes(record, key));
    if is_revoked(key) {
        return Some(Verdict::KeyRevoked);
    }
    let Some(node) = node else { return Some(Verdict::Approved("No Node has this name.")) };
    if let Some(named) = node.annotation(NODE_KEY).filter(|named| !is_revoked(named)) {
        return (named == key).then_some(Verdict::Approved("It is for the key that the Node names."));
    }
    // The Node was created again without a machine's admission.
    let is_free = NodeDeletion::read(record?).key.is_none_or(|admitted| admitted == key);
    is_free.then_some(Verdict::Approved("No other machine has been admitted since the Node's deletion."))
}

/// Decides a request of an agent's token, unless it is to stay pending.
pub(super) async fn review(
    client: &Client,
    request: &CertificateSigningRequest,
) -> std::result::Result<Option<Verdict>, rest::Error> {
    let Some((name, key)) = requested(request) else { return Ok(None) };
    // A pending request must not outlive its token.
    if let Some(id) = request.spec().username().strip_prefix("system:bootstrap:")
        && Api::<Secret>::new(client).within(SYSTEM).get(&format!("bootstrap-token-{id}")).await?.is_none()
    {
        return Ok(None);
    }
    let (node, record) = (Api::<Node>::new(client).get(&name).await?, deletions::read(client, &name).await?);
    let record = record.filter(|record| NodeDeletion::read(record).is_in_effect(node.as_ref()));
    let verdict = verdict(node.as_ref(), record.as_ref(), &key);
    if let (Some(record), Some(Verdict::Approved(_))) = (record, verdict) {
        deletions::admit(client, record, key).await?;
    }
    Ok(verdict)
}

/// Deletes the binding by which servers up to 0.6.0 have the controller manager approve every name. They create it at each start.
pub(super) async fn withdraw_general_approval(client: &Client) -> Result<()> {
    const NAME: &str = "fairlead:approve-node-certificate";
    let api = Api::<ClusterRoleBinding>::new(client);
    if api.get(NAME).await.during(format_args!("read the ClusterRoleBinding {NAME}"))?.is_some() {
        api.delete(NAME, &DeleteOptions::default())
            .await
            .during(format_args!("delete the ClusterRoleBinding {NAME}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use fairlead_typed::certificates_v1::CertificateSigningRequestSpec;
    use rcgen::PublicKeyData as _;

    use super::*;

    #[test]
    fn a_name_in_use_needs_the_key_that_its_node_names() {
        const CLIENT: &str = "kubernetes.io/kube-apiserver-client-kubelet";
        let [own, other] = [(); 2].map(|()| rcgen::KeyPair::generate().unwrap());
        let (bare, mut named) = (Node::named("", "a"), Node::named("", "a"));
        named.meta_mut().annotations_mut().insert(NODE_KEY, key_id(&own.subject_public_key_info()));
        for (signer, group, user, key, node, expected) in [
            (CLIENT, AGENTS, "system:node:a", &other, None, true),
            (CLIENT, AGENTS, "system:node:a", &own, Some(&named), true),
            (CLIENT, AGENTS, "system:node:a", &other, Some(&named), false),
            (CLIENT, AGENTS, "system:node:a", &own, Some(&bare), false),
            (CLIENT, AGENTS, "system:node:a/status", &other, None, false),
            (CLIENT, AGENTS, "admin", &other, None, false),
            (CLIENT, "system:authenticated", "system:node:a", &other, None, false),
            ("kubernetes.io/kube-apiserver-client", AGENTS, "system:node:a", &other, None, false),
        ] {
            let mut parameters = rcgen::CertificateParams::default();
            parameters.distinguished_name.push(rcgen::DnType::CommonName, user);
            let pem = parameters.serialize_request(key).unwrap().pem().unwrap();
            let spec = CertificateSigningRequestSpec::default().with_request(pem.as_bytes()).with_signer_name(signer);
            let request = CertificateSigningRequest::named("", "r").with_spec(spec.with_groups([group]));
            let is_approved = requested(&request).is_some_and(|(_, key)| verdict(node, None, &key).is_some());
            assert_eq!(is_approved, expected, "{signer} {group} {user}");
        }
    }

    #[test]
    fn a_revoked_key_is_not_admitted_again_and_holds_no_name() {
        let [copy, taken] = ["old", "other"].map(|key| {
            let mut node = Node::named("", "a");
            node.meta_mut().annotations_mut().insert(NODE_KEY, key);
            node
        });
        for (node, admitted, is_free) in [
            (None, None, true),
            (Some(&copy), None, true),
            (Some(&copy), Some("new"), true),
            (Some(&copy), Some("other"), false),
            (Some(&taken), None, false),
        ] {
            let mut record = ConfigMap::default();
            record.meta_mut().annotations_mut().insert(NODE_KEY, "old older");
            NodeDeletion { key: admitted.map(str::to_owned), ..NodeDeletion::default() }.write(&mut record);
            let [old, older, new] = ["old", "older", "new"].map(|key| verdict(node, Some(&record), key));
            assert_eq!([old, older], [Some(Verdict::KeyRevoked); 2]);
            assert_eq!(new.map(|new| new != Verdict::KeyRevoked), is_free.then_some(true), "{node:?} {admitted:?}");
        }
    }
}
