//! gRPC calls over a Unix socket, and what a driver says about itself.

use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_api::selector::label_words::{key_problems, value_problems};
use fairlead_errors::chain;
use fairlead_http::Stream;
use fairlead_http::client::Connector;
use futures::TryFutureExt as _;
use tokio::net::UnixStream;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::messages::{Empty, NodeCapabilities, NodeInfo, PluginInfo, Undo};

pub(crate) const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(120);

async fn connect(socket: &Path) -> Result<Grpc<Channel>, Status> {
    let path = socket.to_owned();
    let connector =
        Connector::new(move |_| UnixStream::connect(path.clone()).map_ok(|stream| Box::new(stream) as Stream));
    let unavailable = |error| Status::unavailable(format!("cannot connect to {}: {}", socket.display(), chain(&error)));
    let channel = fairlead_http::grpc::connect_with(&Endpoint::from_static("http://localhost"), connector).await;
    let mut grpc = Grpc::new(channel.map_err(unavailable)?);
    grpc.ready().await.map_err(unavailable)?;
    Ok(grpc)
}

/// Makes one call on a connection of its own, since a driver may be restarted at any time.
pub(crate) async fn call<Q, A>(socket: &Path, method: &'static str, request: Q, timeout: Duration) -> Result<A, Status>
where
    Q: prost::Message + 'static,
    A: prost::Message + Default + 'static,
{
    let exchange = async {
        let mut grpc = connect(socket).await?;
        let mut request = tonic::Request::new(request);
        request.set_timeout(timeout);
        let method = http::uri::PathAndQuery::from_static(method);
        Ok(fairlead_proto::unary::call(&mut grpc, request, method).await?.into_inner())
    };
    let late = |_| Err(Status::deadline_exceeded(format!("no response within {} s", timeout.as_secs())));
    tokio::time::timeout(timeout, exchange).await.unwrap_or_else(late)
}

pub(crate) fn describe(method: &str, status: &Status) -> String {
    format!("{} failed: {:?}: {}", method.rsplit('/').next().unwrap_or(method), status.code(), status.message())
}

#[derive(Debug, PartialEq)]
pub(crate) struct Driver {
    pub(crate) name: String,
    pub(crate) info: NodeInfo,
    pub(crate) socket: PathBuf,
    capabilities: Vec<i32>,
}

/// The name becomes a part of paths.
fn is_driver_name(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric();
    name.len() <= 63
        && name.starts_with(is_plain)
        && name.ends_with(is_plain)
        && name.chars().all(|letter| is_plain(letter) || "-.".contains(letter))
}

impl Driver {
    /// Checks a plugin's registration, and asks the driver about this node.
    pub(crate) async fn probe(plugin: PluginInfo, registration: &Path) -> Result<Driver, String> {
        if plugin.kind != "CSIPlugin" {
            return Err(format!("plugins of type {:?} are not supported", plugin.kind));
        }
        if !is_driver_name(&plugin.name) {
            return Err(format!("{:?} is not a valid name for a CSI driver", plugin.name));
        }
        if !plugin.supported_versions.iter().any(|version| version.trim_start_matches('v').starts_with("1.")) {
            return Err(format!("CSI 1.x is not among the driver's versions {:?}", plugin.supported_versions));
        }
        let socket = match plugin.endpoint.trim_start_matches("unix://") {
            "" => registration.to_owned(),
            endpoint => endpoint.into(),
        };
        let method = "/csi.v1.Node/NodeGetInfo";
        let info = call(&socket, method, Empty {}, REGISTRATION_TIMEOUT).await;
        let info: NodeInfo = info.map_err(|status| describe(method, &status))?;
        if info.node_id.is_empty() || info.node_id.len() > 256 {
            return Err("the driver's node ID must have 1 to 256 bytes".into());
        }
        // One patch has the labels of all drivers, so an invalid one would keep the others from being announced.
        for (key, value) in info.accessible_topology.iter().flat_map(|topology| &topology.segments) {
            if let Some(problem) = key_problems(key).into_iter().chain(value_problems(value)).next() {
                return Err(format!("the driver's topology {key:?}={value:?} is not a valid label: {problem}"));
            }
        }
        let method = "/csi.v1.Node/NodeGetCapabilities";
        let listed = call(&socket, method, Empty {}, REGISTRATION_TIMEOUT).await;
        let listed: NodeCapabilities = listed.map_err(|status| describe(method, &status))?;
        let capabilities = listed.capabilities.into_iter().filter_map(|each| Some(each.rpc?.value)).collect();
        Ok(Driver { name: plugin.name, info, socket, capabilities })
    }

    pub(crate) fn can(&self, capability: i32) -> bool {
        self.capabilities.contains(&capability)
    }

    pub(crate) fn topology(&self) -> impl Iterator<Item = (&String, &String)> {
        self.info.accessible_topology.iter().flat_map(|topology| &topology.segments)
    }

    pub(crate) async fn send(
        &self,
        method: &'static str,
        request: impl prost::Message + 'static,
    ) -> Result<(), String> {
        let result = call::<_, Empty>(&self.socket, method, request, CALL_TIMEOUT).await;
        result.map(drop).map_err(|status| describe(method, &status))
    }

    /// Unpublishes or unstages. A volume that does not exist needs neither.
    pub(crate) async fn undo(&self, method: &'static str, handle: &str, path: &Path) -> Result<(), String> {
        let request = Undo { volume_id: handle.to_owned(), path: path.to_string_lossy().into() };
        match call::<_, Empty>(&self.socket, method, request, CALL_TIMEOUT).await {
            Err(status) if status.code() != Code::NotFound => Err(describe(method, &status)),
            _ => Ok(()),
        }
    }
}
