//! A store and an apiserver in a sandbox, with the flags that ours and upstream's both take.
//!
//! Every component uses one token in `system:masters`, so neither authorization nor priority and fairness holds a side back.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use fairlead_client::rest::{Client, Config, Options, Selection};
use fairlead_client::typed::{Api, Changes, Informer};
use fairlead_typed::ResourceKind;
use fairlead_typed::core_v1::{Pod, ServiceAccount};
use fairlead_typed::rbac_v1::RoleBinding;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::json;
use tokio::net::TcpStream;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::error::{During as _, Result};
use crate::objects::NAMESPACE;
use crate::programs::{Program, Programs};
use crate::sandbox::{Sandbox, Stop};
use crate::usage::Process;

/// In the sandbox's directory.
pub(crate) const KUBECONFIG: &str = "kubeconfig";
/// The benchmark's own requests in flight.
pub(crate) const CONCURRENCY: usize = 64;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Repeats a check until it holds. The sandbox bounds the time.
pub(crate) async fn until(mut check: impl AsyncFnMut() -> Result<bool>) -> Result<()> {
    while !check().await? {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

pub(crate) fn connect(kubeconfig: &Path) -> Result<Client> {
    let config = Config::of_component(Some(kubeconfig), None).during("read the kubeconfig")?;
    Client::new(config, Options { rate: 0.0, ..Options::default() }).during("create a client")
}

pub(crate) fn api<K: ResourceKind>(client: &Client) -> Api<K> {
    if K::NAMESPACED { Api::new(client).within(NAMESPACE) } else { Api::new(client) }
}

pub(crate) async fn create_all<K: ResourceKind>(api: &Api<K>, objects: impl IntoIterator<Item = K>) -> Result<()> {
    let create =
        |object| async move { api.create(&object).await.map(drop).during(format_args!("create a {}", K::KIND)) };
    stream::iter(objects).map(create).buffer_unordered(CONCURRENCY).try_collect().await
}

/// The changes of the pods that a field selector selects.
pub(crate) struct PodWatch {
    pub(crate) changes: Changes<Pod>,
    _stop: DropGuard,
}

impl PodWatch {
    pub(crate) async fn open(client: &Client, fields: &str) -> PodWatch {
        let selection = Selection { fields: fields.to_owned(), ..Selection::default() };
        let options = fairlead_client::cache::InformerOptions { selection, ..Default::default() };
        let (informer, stop) = (Informer::new(&api::<Pod>(client), options), CancellationToken::new());
        let watch = PodWatch { changes: informer.changes(None), _stop: stop.clone().drop_guard() };
        let running = Informer::clone(&informer);
        tokio::spawn(async move { running.run(stop).await });
        informer.synced().await;
        watch
    }
}

/// Ports and credentials, ready for the programs to start.
pub(crate) struct ControlPlane<'a> {
    sandbox: &'a Sandbox,
    store: SocketAddr,
    peers: SocketAddr,
    apiserver: SocketAddr,
}

impl ControlPlane<'_> {
    pub(crate) fn prepare(sandbox: &Sandbox) -> Result<ControlPlane<'_>> {
        let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).during("find a free port");
        let listeners = [bind()?, bind()?, bind()?];
        let [store, peers, apiserver] =
            listeners.each_ref().map(|listener| listener.local_addr().during("read a port"));
        let plane = ControlPlane { sandbox, store: store?, peers: peers?, apiserver: apiserver? };
        for (name, pem) in keys().during("generate certificates")? {
            sandbox.write(name, pem)?;
        }
        let token = format!("{:032x}", rand::random::<u128>());
        sandbox.write("tokens.csv", format!("{token},bench,bench,system:masters\n"))?;
        let cluster = json!({"server": format!("https://{}", plane.apiserver), "certificate-authority": "ca.crt"});
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "bench", "cluster": cluster}],
            "users": [{"name": "bench", "user": {"token": token}}],
            "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "bench"}}],
            "current-context": "bench",
        });
        sandbox.write(KUBECONFIG, kubeconfig.to_string())?;
        Ok(plane)
    }

    pub(crate) async fn start_store(&self, program: &Program, more: &[&str]) -> Result<()> {
        self.sandbox.step("starting the store");
        let (clients, peers) = (format!("http://{}", self.store), format!("http://{}", self.peers));
        let flags: &[&str] = &[
            "--data-dir=store",
            &format!("--listen-client-urls={clients}"),
            &format!("--advertise-client-urls={clients}"),
            &format!("--listen-peer-urls={peers}"),
            &format!("--initial-advertise-peer-urls={peers}"),
            &format!("--initial-cluster=default={peers}"),
        ];
        self.sandbox.start("store", program, &[flags, more].concat(), Stop::Kill)?;
        until(async || Ok(TcpStream::connect(self.store).await.is_ok())).await
    }

    /// Returns when the apiserver has created its default roles, which is the last step of its start.
    pub(crate) async fn start_apiserver(&self, program: &Program, more: &[&str]) -> Result<Client> {
        self.sandbox.step("starting the apiserver");
        let flags: &[&str] = &[
            &format!("--etcd-servers=http://{}", self.store),
            "--bind-address=127.0.0.1",
            &format!("--secure-port={}", self.apiserver.port()),
            "--advertise-address=127.0.0.1",
            // An endpoint cannot be on loopback.
            "--endpoint-reconciler-type=none",
            "--cert-dir=pki",
            "--tls-cert-file=apiserver.crt",
            "--tls-private-key-file=apiserver.key",
            "--client-ca-file=ca.crt",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=Node,RBAC",
            "--service-account-key-file=sa.pub",
            "--service-account-signing-key-file=sa.key",
            "--service-account-issuer=https://kubernetes.default.svc",
            "--service-cluster-ip-range=10.0.0.0/16",
        ];
        self.sandbox.start("apiserver", program, &[flags, more].concat(), Stop::Kill)?;
        until(async || Ok(TcpStream::connect(self.apiserver).await.is_ok())).await?;
        let client = connect(&self.sandbox.directory().join(KUBECONFIG))?;
        let bindings = Api::<RoleBinding>::new(&client);
        for namespace in ["kube-system", "kube-public"] {
            let bindings = bindings.within(namespace);
            until(async || Ok(matches!(bindings.get("system:controller:bootstrap-signer").await, Ok(Some(_))))).await?;
        }
        Ok(client)
    }
}

/// Starts our store and apiserver, ready to take pods and nodes without any controller.
pub(crate) async fn start(sandbox: &Sandbox, programs: &Programs) -> Result<Client> {
    let plane = ControlPlane::prepare(sandbox)?;
    plane.start_store(&programs.server("store"), &[]).await?;
    // Only a controller would remove the taint that this plugin gives to a new node.
    let flags = ["--disable-admission-plugins=TaintNodesByCondition"];
    let client = plane.start_apiserver(&programs.server("apiserver"), &flags).await?;
    create_all(&api(&client), [ServiceAccount::named(NAMESPACE, "default")]).await?;
    Ok(client)
}

/// Starts a scheduler or a controller manager as a single replica without a client rate limit.
pub(crate) fn start_component(sandbox: &Sandbox, name: &'static str, program: &Program) -> Result<Process> {
    let flags = ["--kubeconfig", KUBECONFIG, "--leader-elect=false", "--secure-port=0", "--kube-api-qps=-1"];
    sandbox.start(name, program, &flags, Stop::Kill)
}

/// File names and their PEM.
fn keys() -> std::result::Result<[(&'static str, String); 5], rcgen::Error> {
    let (ca_key, key, accounts) = (KeyPair::generate()?, KeyPair::generate()?, KeyPair::generate()?);
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, "bench-ca");
    let ca_certificate = ca.self_signed(&ca_key)?;
    let certificate = CertificateParams::new(["127.0.0.1".to_owned()])?.signed_by(&key, &Issuer::new(ca, ca_key))?;
    Ok([
        ("ca.crt", ca_certificate.pem()),
        ("apiserver.crt", certificate.pem()),
        ("apiserver.key", key.serialize_pem()),
        ("sa.pub", accounts.public_key_pem()),
        ("sa.key", accounts.serialize_pem()),
    ])
}
