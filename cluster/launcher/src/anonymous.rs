//! Joining a cluster whose apiserver rejects anonymous requests, so that `cluster-info` cannot be read without a token.
//!
//! The apiserver's certificate then carries what a machine needs to trust it: the CAs in its chain, and the tokens' proofs among its
//! names. A machine reads them from a TLS handshake, and sends nothing.

use std::sync::Arc;

use fairlead_assembly::Component;
use fairlead_balancer::SERVER_NAME;
use fairlead_tls::client::{Trust, client_config};
use fairlead_tls::{Certificate, pem};
use tokio::net::TcpStream;

use crate::error::{During as _, Result};
use crate::join::REQUEST_WITHIN;
use crate::options::ServerOptions;
use crate::secrets::Secrets;
use crate::token::Token;
use crate::trust::Authorities;

const PROOF_DOMAIN: &str = ".fairlead.invalid";

/// An authentication configuration may say so too, and may change while the server runs.
pub(crate) fn may_be_off(options: &ServerOptions) -> bool {
    let extra = options.extra(Component::Apiserver);
    extra.value("anonymous-auth").and_then(|text| fairlead_gocompat::parse_bool(&text)) == Some(false)
        || extra.has("authentication-config")
}

/// The proofs of both tokens as DNS names, whose labels have at most 63 characters.
pub(crate) fn proof_names(secrets: &Secrets) -> [String; 2] {
    [secrets.token(), secrets.agent_token()].map(|token| {
        let mut proof = token.proof(secrets.ca());
        proof.insert(proof.len() / 2, '.');
        proof + PROOF_DOMAIN
    })
}

/// What a server's certificates say about its cluster.
pub(crate) struct Presented {
    pub(crate) authorities: Authorities,
    proofs: Vec<String>,
}

impl Presented {
    pub(crate) async fn read(server: &str, trust: Trust<'_>) -> Result<Presented> {
        const OPERATION: &str = "read the server's certificates";
        let config = Arc::new(client_config(trust, None, &[b"http/1.1"]).during(OPERATION)?);
        let name = SERVER_NAME.try_into().expect("it is a DNS name");
        let handshake =
            async { fairlead_http::tls::connect(config, name, Box::new(TcpStream::connect(server).await?)).await };
        let (_, session) =
            tokio::time::timeout(REQUEST_WITHIN, handshake).await.during(OPERATION)?.during(OPERATION)?;
        Ok(Presented::of(&Vec::from_iter(session.peer_certificates.iter().flat_map(|der| Certificate::from_der(der)))))
    }

    fn of(chain: &[Certificate]) -> Presented {
        let names = chain.iter().take(1).flat_map(Certificate::dns_names);
        let proofs = names.filter_map(|name| Some(name.strip_suffix(PROOF_DOMAIN)?.replace('.', ""))).collect();
        let mut authorities = Authorities::default();
        for ca in chain.iter().skip(1) {
            let list = if ca.check_signature(ca).is_ok() { &mut authorities.trusted } else { &mut authorities.chain };
            list.push_str(&pem::encode("CERTIFICATE", ca.der()));
        }
        Presented { authorities, proofs }
    }

    /// The CA that the token vouches for.
    pub(crate) fn find_ca(&self, token: &Token) -> Option<String> {
        self.proofs.iter().find_map(|proof| token.find_ca(&self.authorities.trusted, proof))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::Certificates;
    use crate::state::{DataDir, ServerState, Stage};
    use crate::token::Role;

    #[test]
    fn the_certificate_vouches_for_the_ca_to_this_clusters_tokens_at_each_step_of_a_rotation() {
        let [mut first, other] =
            [(); 2].map(|()| Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap());
        let [chosen, wrong] = ["5e", "6f"].map(|digits| Token::of_server("", &digits.repeat(32)));
        first.token_secret.clone_from(&chosen.secret);
        let trusting = first.with_new_cas().unwrap();
        let signing = trusting.next_step().unwrap();
        let options = &ServerOptions::of_line("server --kube-apiserver-arg=anonymous-auth=false");
        let state = &ServerState { name: "a".into(), address: [10, 0, 0, 1].into(), stage: Stage::Member };
        for secrets in [&first, &trusting, &signing, &signing.without_old_cas().unwrap()] {
            let temporary = tempfile::TempDir::new().unwrap();
            let data = &DataDir::open(temporary.path(), Role::Server).unwrap();
            Certificates { data, secrets, state, options }.refresh().unwrap();
            let chain = std::fs::read_to_string(data.file("pki/apiserver.crt")).unwrap();
            let presented = Presented::of(&crate::trust::parse(&chain));
            for token in [&chosen, &chosen.for_agents(), &secrets.agent_token()] {
                assert!(secrets.token().pins(&presented.find_ca(token).unwrap()));
            }
            assert_eq!([&wrong, &other.token()].map(|token| presented.find_ca(token)), [None, None]);
            assert!(presented.authorities.descend_from(first.ca()));
        }
    }
}
