//! Obtains a certificate through a CertificateSigningRequest.

use std::time::Duration;

use fairlead_client::cache::InformerOptions;
use fairlead_client::clock::Clock;
use fairlead_client::rest::{Client, Selection};
use fairlead_client::typed::{Api, Delta, Informer};
use fairlead_errors::chain;
use fairlead_typed::certificates_v1::{CertificateSigningRequest, CertificateSigningRequestSpec};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PublicKeyData as _};
use sha2::{Digest as _, Sha256};
use tokio_util::sync::CancellationToken;

use super::store::{Pair, Store};

/// How long one attempt waits for approval. The next one finds the same request.
const APPROVAL_TIME_MAX: Duration = Duration::from_secs(15 * 60);

/// What a certificate is for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose<'a> {
    Client,
    /// Serving under these host names and addresses.
    Serving(&'a [String]),
}

/// Why there is no certificate.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) message: String,
    pub(super) is_denied: bool,
}

impl From<String> for Failure {
    fn from(message: String) -> Failure {
        Failure { message, is_denied: false }
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> String {
        failure.message
    }
}

/// Requests a certificate, waits for it, and makes it the store's current one. It is for a new key, unless one is `given`.
pub(super) async fn obtain(
    client: &Client,
    store: &Store,
    node: &str,
    purpose: Purpose<'_>,
    given: Option<&KeyPair>,
    clock: Clock,
) -> Result<Pair, Failure> {
    let pending = store.pending_key()?;
    let key = given.unwrap_or(&pending);
    let request =
        build(key, &pending, node, purpose).map_err(|error| format!("cannot build a certificate request: {error}"))?;
    let (api, name) = (Api::new(client), request.name());
    match api.create(&request).await {
        Err(error) if !error.is_already_exists() => {
            return Err(format!("cannot create {name}: {}", chain(&error)).into());
        }
        _ => tracing::info!(request = name, "waiting for a certificate signing request to be approved and signed"),
    }
    let outcome = tokio::time::timeout(APPROVAL_TIME_MAX, outcome(&api, name)).await;
    let outcome = outcome.map_err(|_| format!("{name} has not been signed yet"))?;
    let pair = outcome.and_then(|issued| {
        let pair = Pair::join(&issued, key.serialize_pem().as_bytes())?;
        if pair.is_valid(clock.now()) { Ok(pair) } else { Err("the issued certificate has expired".to_owned().into()) }
    });
    if let Ok(pair) = &pair {
        store.save(pair, clock.now())?;
    }
    store.discard_pending_key();
    pair.map_err(|why| Failure { message: format!("{name}: {}", why.message), ..why })
}

/// The request is named after its key and the `pending` one, which lasts as long as the attempt.
fn build(
    key: &KeyPair,
    pending: &KeyPair,
    node: &str,
    purpose: Purpose<'_>,
) -> Result<CertificateSigningRequest, rcgen::Error> {
    let (signer, usage, names) = match purpose {
        Purpose::Client => ("kubernetes.io/kube-apiserver-client-kubelet", "client auth", &[][..]),
        Purpose::Serving(names) => ("kubernetes.io/kubelet-serving", "server auth", names),
    };
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
    params.distinguished_name.push(DnType::CommonName, format!("system:node:{node}"));
    let spec = CertificateSigningRequestSpec::default()
        .with_request(params.serialize_request(key)?.pem()?.as_bytes())
        .with_signer_name(signer)
        .with_usages(["digital signature", usage]);
    let digest = Sha256::new().chain_update(pending.der_bytes()).chain_update(key.der_bytes());
    let digest = digest.chain_update(format!("{node} {purpose:?}")).finalize();
    Ok(CertificateSigningRequest::named("", &format!("node-csr-{}", hex::encode(&digest[..20]))).with_spec(spec))
}

/// The issued certificate, or why there will be none.
async fn outcome(api: &Api<CertificateSigningRequest>, name: &str) -> Result<Vec<u8>, Failure> {
    let selection = Selection { fields: format!("metadata.name={name}"), ..Selection::default() };
    let informer = Informer::new(api, InformerOptions { selection, ..InformerOptions::default() });
    let mut changes = informer.changes(None);
    let decided = async {
        while let Some(Delta::Added(request) | Delta::Updated { new: request, .. }) = changes.next().await {
            let status = request.status();
            if let Some(end) = status.condition("Denied").or(status.condition("Failed")) {
                let message = format!("{}: {} {}", end.type_(), end.reason(), end.message());
                return Err(Failure { message, is_denied: end.type_() == "Denied" });
            }
            if !status.certificate().is_empty() {
                return Ok(status.certificate());
            }
        }
        Err("the request was deleted".to_owned().into())
    };
    tokio::select! {
        outcome = decided => outcome,
        () = informer.run(CancellationToken::new()) => Err("the watch of the request has ended".to_owned().into()),
    }
}
