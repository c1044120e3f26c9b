//! The certificates and flags of an apiserver, and its administrator's TLS configuration.
//!
//! Only this module needs our Kubernetes crates, so only it is behind the feature `apiserver`.

use fairlead_apiserver::certificates::Folder;
use fairlead_chaos_tests::cluster::process::{Cluster, Port};
use fairlead_client::rest::{self, Source};
use fairlead_tls::client::{Identity, Trust, client_config};
use rustls::ClientConfig;

use crate::Error;

/// Returns the apiserver's flags and the TLS configuration of its administrator.
pub(super) async fn arrange(store: &Cluster, port: &Port) -> Result<(Vec<String>, ClientConfig), Error> {
    const WHAT: &str = "read the administrator's certificate";
    let (flags, credentials) = generate(store, port)?;
    let (certificate, key) = credentials.identity.as_ref().map(|(one, two)| (one, two)).unzip();
    let read = async |source: Option<&Source>| match source {
        Some(source) => source.read().await.map_err(Error::apiserver(WHAT)),
        None => Err(Error::Unable("the administrator's credentials have no certificate".to_owned())),
    };
    let ca = read(credentials.ca.as_ref()).await?;
    let identity = Identity { certificate: read(certificate).await?, key: read(key).await? };
    let config = client_config(Trust::Authorities(&ca), Some(&identity), &[b"h2"]);
    Ok((flags, config.map_err(Error::apiserver(WHAT))?))
}

/// Makes certificates and keys. The flags that name them and everything else that either apiserver must be told, and who may do
/// everything.
fn generate(store: &Cluster, port: &Port) -> Result<(Vec<String>, rest::Config), Error> {
    let path = store.dir().join("kubernetes");
    let failed = |error| Error::apiserver("generate the apiserver's certificates")(error);
    let folder = Folder::open(&path).map_err(failed)?;
    let (host, port) = (*port.address().ip(), port.address().port());
    let names = ["localhost".to_owned(), host.to_string()];
    let (certificate, key) = folder.serving(&names).map_err(failed)?;
    let (private, public) = folder.service_accounts().map_err(failed)?;
    let admin = folder.admin(host.into(), port).map_err(failed)?;
    let credentials = rest::Config::of_component(Some(&admin), None);
    let flags = vec![
        format!("--etcd-servers={}", store.client_urls().join(",")),
        format!("--bind-address={host}"),
        format!("--secure-port={port}"),
        // Else the real one looks for a default route.
        format!("--advertise-address={host}"),
        format!("--cert-dir={}", path.display()),
        format!("--client-ca-file={}", folder.client_ca().map_err(failed)?.display()),
        format!("--tls-cert-file={}", certificate.display()),
        format!("--tls-private-key-file={}", key.display()),
        format!("--service-account-key-file={}", public.display()),
        format!("--service-account-signing-key-file={}", private.display()),
        "--service-account-issuer=https://kubernetes.default.svc".to_owned(),
        "--service-cluster-ip-range=10.96.0.0/16".to_owned(),
        "--authorization-mode=Node,RBAC".to_owned(),
        // No endpoint may be on loopback: the real one would complain again and again.
        "--endpoint-reconciler-type=none".to_owned(),
    ];
    Ok((flags, credentials.map_err(Error::apiserver("read the administrator's credentials"))?))
}
