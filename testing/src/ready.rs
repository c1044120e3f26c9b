//! Waits until an apiserver is ready, and until nodes can run pods.

use std::collections::{BTreeSet, HashMap};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::cache::InformerOptions;
use fairlead_client::rest::{Client, ListOptions};
use fairlead_client::typed::{Api, Informer};
use fairlead_http::Body;
use fairlead_tls::client::{Trust, client_config};
use fairlead_typed::ResourceKind;
use fairlead_typed::core_v1::{ConfigMap, Node, ServiceAccount};
use http_body_util::BodyExt as _;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::{During as _, Error, Pki};

/// Long enough for thousands of fake nodes, or for a large image archive, on a busy machine.
const READY_WITHIN: Duration = Duration::from_secs(300);
/// `/readyz` cannot be watched.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Pki {
    /// Waits until the apiserver that listens on this port passes `/readyz`.
    ///
    /// # Errors
    /// If the connection fails, or after five minutes.
    pub async fn wait_for_apiserver(&self, port: u16) -> Result<(), Error> {
        const CONNECT: &str = "connect to the apiserver";
        let trust = Trust::Authorities(self.authority.certificate().as_bytes());
        let admin = self.client("kubernetes-admin", crate::pki::MASTERS)?;
        let identity =
            fairlead_tls::client::Identity { certificate: admin.certificate.into_bytes(), key: admin.key.into_bytes() };
        let tls = Arc::new(client_config(trust, Some(&identity), &[b"http/1.1"]).during(CONNECT)?);
        let mut checks = String::new();
        let poll = async {
            let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.during(CONNECT)?;
            stream.set_nodelay(true).during(CONNECT)?;
            let (stream, _) =
                fairlead_http::tls::connect(tls, Ipv4Addr::LOCALHOST.into(), Box::new(stream)).await.during(CONNECT)?;
            let (mut sender, connection) = fairlead_http::client::http1(stream).await.during(CONNECT)?;
            let _connection = AbortOnDropHandle::new(fairlead_task::spawn(connection));
            loop {
                let request = http::Request::get("/readyz").header("host", "127.0.0.1").body(Body::empty());
                sender.ready().await.during("request /readyz")?;
                let response =
                    sender.send_request(request.during("request /readyz")?).await.during("request /readyz")?;
                if response.status().is_success() {
                    return Ok(());
                }
                let body = response.into_body().collect().await.during("read /readyz")?.to_bytes();
                checks = String::from_utf8_lossy(&body).into_owned();
                sleep(POLL_INTERVAL).await;
            }
        };
        let result = timeout(READY_WITHIN, poll).await;
        result.unwrap_or_else(|_| Err(Error(format!("the apiserver is not ready after {READY_WITHIN:?}: {checks}"))))
    }
}

/// Waits for nodes whose agents start after it was created. The status that an earlier run left in a Node does not count.
#[derive(Debug)]
pub struct NodeWaiter {
    client: Client,
    earlier: HashMap<String, Report>,
}

/// The port and the time of the heartbeat, of which a new agent changes at least one.
type Report = (i64, Option<i64>);

fn report(node: &Node) -> Report {
    let heartbeat = node.status().condition("Ready").and_then(|ready| ready.last_heartbeat_time());
    (node.status().daemon_endpoints().kubelet_endpoint().port(), heartbeat.map(|time| time.seconds))
}

fn takes_pods(node: &Node) -> bool {
    let keys = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];
    node.is_ready() && !node.spec().taints().iter().any(|taint| keys.contains(&taint.key()))
}

impl NodeWaiter {
    /// Notes the Nodes that exist.
    ///
    /// # Errors
    /// If they cannot be listed.
    pub async fn new(client: &Client) -> Result<NodeWaiter, Error> {
        let nodes = Api::<Node>::new(client).list(&ListOptions::default()).await.during("list nodes")?;
        let earlier = nodes.iter().map(|node| (node.name().to_owned(), report(node))).collect();
        Ok(NodeWaiter { client: client.clone(), earlier })
    }

    /// The names of the Nodes that existed.
    pub fn earlier_nodes(&self) -> impl Iterator<Item = &str> {
        self.earlier.keys().map(String::as_str)
    }

    /// Waits until these nodes are Ready and have lost their start-up taint, and the namespace `default` has what a pod needs.
    ///
    /// # Errors
    /// After five minutes.
    pub async fn wait(&self, names: impl IntoIterator<Item = String>) -> Result<(), Error> {
        let is_ready = |node: &Node| takes_pods(node) && self.earlier.get(node.name()) != Some(&report(node));
        let (accounts, maps) = (Api::<ServiceAccount>::new(&self.client), Api::<ConfigMap>::new(&self.client));
        tokio::try_join!(
            wait_for(Api::<Node>::new(&self.client), names.into_iter().collect(), is_ready),
            wait_for(accounts.within("default"), ["default".to_owned()].into(), |_| true),
            wait_for(maps.within("default"), ["kube-root-ca.crt".to_owned()].into(), |_| true),
        )?;
        Ok(())
    }
}

async fn wait_for<K: ResourceKind>(
    api: Api<K>,
    mut names: BTreeSet<String>,
    is_ready: impl Fn(&K) -> bool,
) -> Result<(), Error> {
    let informer = Informer::new(&api, InformerOptions::default());
    let mut changes = informer.changes(None);
    let watch = async {
        while !names.is_empty()
            && let Some(delta) = changes.next().await
        {
            if is_ready(delta.object()) {
                names.remove(delta.object().meta().name());
            }
        }
    };
    tokio::select! {
        () = informer.run(CancellationToken::new()) => {}
        _ = timeout(READY_WITHIN, watch) => {}
    }
    match names.first() {
        None => Ok(()),
        Some(name) => Err(Error(format!("{} {name} is not ready after {READY_WITHIN:?}", K::KIND))),
    }
}
