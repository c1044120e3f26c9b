//! Approves a node's request for a serving certificate, if the node itself made it and it names only the Node's addresses.

use std::net::IpAddr;

use fairlead_client::rest::{self, Client};
use fairlead_client::typed::Api;
use fairlead_typed::certificates_v1::CertificateSigningRequest;
use fairlead_typed::core_v1::Node;
use x509_parser::prelude::{FromDer as _, GeneralName, ParsedExtension, X509CertificationRequest};

/// Why the request may be approved, if it is one for a serving certificate.
pub(super) async fn review(
    client: &Client,
    request: &CertificateSigningRequest,
) -> Result<Option<&'static str>, rest::Error> {
    let Some(name) = requesting_node(request) else { return Ok(None) };
    let node = Api::<Node>::new(client).get(name).await?;
    Ok(node.is_some_and(|node| is_for(request, &node)).then_some("It names the node's addresses."))
}

/// The node that made this request, if it is a pending one for a serving certificate.
fn requesting_node(request: &CertificateSigningRequest) -> Option<&str> {
    let spec = request.spec();
    let is_pending = spec.signer_name() == "kubernetes.io/kubelet-serving" && request.status().conditions().is_empty();
    spec.username().strip_prefix("system:node:").filter(|_| is_pending && spec.groups().contains("system:nodes"))
}

fn is_for(request: &CertificateSigningRequest, node: &Node) -> bool {
    let blocks = fairlead_tls::pem::blocks(&request.spec().request());
    let [block] = &blocks[..] else { return false };
    let Ok((_, parsed)) = X509CertificationRequest::from_der(&block.bytes) else { return false };
    let mut addresses = node.status().addresses().iter().map(|address| address.address()).collect::<Vec<_>>();
    addresses.push(node.name());
    let has = |ip: IpAddr| addresses.iter().any(|address| address.parse() == Ok(ip));
    let is_own = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => addresses.contains(&name),
        GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(bytes)
            .map(IpAddr::from)
            .or(<[u8; 16]>::try_from(bytes).map(IpAddr::from))
            .is_ok_and(has),
        _ => false,
    };
    let users = parsed.certification_request_info.subject.iter_common_name().map(|name| name.as_str().ok());
    users.eq([Some(request.spec().username())])
        && parsed.requested_extensions().into_iter().flatten().all(|extension| match extension {
            ParsedExtension::SubjectAlternativeName(names) => names.general_names.iter().all(is_own),
            _ => true,
        })
}

#[cfg(test)]
mod tests {
    use fairlead_typed::certificates_v1::CertificateSigningRequestSpec;
    use fairlead_typed::core_v1::NodeAddress;

    use super::*;

    #[test]
    fn only_a_nodes_own_request_for_its_own_addresses_is_approved() {
        const SERVING: &str = "kubernetes.io/kubelet-serving";
        let mut node = Node::named("", "a");
        node.status_mut().addresses_mut().push(NodeAddress::default().with_address("10.0.0.1"));
        for (signer, user, group, subject, host, expected) in [
            (SERVING, "system:node:a", "system:nodes", "system:node:a", "10.0.0.1", true),
            (SERVING, "system:node:a", "system:nodes", "system:node:a", "10.0.0.2", false),
            (SERVING, "system:node:a", "system:nodes", "system:node:a", "kubernetes", false),
            (SERVING, "system:node:a", "system:nodes", "system:node:b", "10.0.0.1", false),
            (SERVING, "system:node:a", "users", "system:node:a", "10.0.0.1", false),
            (SERVING, "system:bootstrap:abcdef", "system:nodes", "system:node:a", "10.0.0.1", false),
            (
                "kubernetes.io/kube-apiserver-client",
                "system:node:a",
                "system:nodes",
                "system:node:a",
                "10.0.0.1",
                false,
            ),
        ] {
            let mut parameters = rcgen::CertificateParams::new(["a".to_owned(), host.to_owned()]).unwrap();
            parameters.distinguished_name.push(rcgen::DnType::CommonName, subject);
            let pem = parameters.serialize_request(&rcgen::KeyPair::generate().unwrap()).unwrap().pem().unwrap();
            let spec = CertificateSigningRequestSpec::default().with_request(pem.as_bytes()).with_signer_name(signer);
            let request =
                CertificateSigningRequest::named("", "r").with_spec(spec.with_username(user).with_groups([group]));
            let is_approved = requesting_node(&request) == Some("a") && is_for(&request, &node);
            assert_eq!(is_approved, expected, "{signer} {user} {group} {subject} {host}");
        }
    }
}
