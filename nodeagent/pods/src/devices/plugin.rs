//! The calls to one device plugin.

use std::path::PathBuf;
use std::time::Duration;

use fairlead_errors::chain;
use fairlead_http::Stream;
use fairlead_http::client::Connector;
use futures::TryFutureExt as _;
use http::uri::PathAndQuery;
use tokio::net::UnixStream;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Streaming};

use super::messages::{
    Access, AllocateResponse, Choice, DeviceList, Ids, IdsByContainer, Options, PreferredAllocationRequest,
};

const CALL_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub(super) struct Plugin {
    channel: Channel,
    options: Options,
}

pub(super) fn channel(socket: PathBuf) -> Channel {
    let connector =
        Connector::new(move |_| UnixStream::connect(socket.clone()).map_ok(|stream| Box::new(stream) as Stream));
    fairlead_http::grpc::connect_lazy_with(&Endpoint::from_static("http://localhost"), connector)
}

async fn ready(channel: &Channel) -> Result<Grpc<Channel>, String> {
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.map_err(|error| chain(&error))?;
    Ok(grpc)
}

pub(super) async fn call<A: prost::Message + Default + 'static>(
    channel: &Channel,
    method: &'static str,
    request: impl prost::Message + 'static,
) -> Result<A, String> {
    let exchange = async {
        let response = fairlead_proto::unary::call(
            &mut ready(channel).await?,
            Request::new(request),
            PathAndQuery::from_static(method),
        )
        .await;
        response.map(tonic::Response::into_inner).map_err(|status| format!("{method} failed: {}", status.message()))
    };
    tokio::time::timeout(CALL_TIMEOUT, exchange).await.map_err(|_| format!("{method} timed out"))?
}

impl Plugin {
    pub(super) async fn connect(socket: PathBuf) -> Result<(Plugin, Streaming<DeviceList>), String> {
        let channel = channel(socket);
        let options = call(&channel, "/v1beta1.DevicePlugin/GetDevicePluginOptions", ()).await?;
        let method = PathAndQuery::from_static("/v1beta1.DevicePlugin/ListAndWatch");
        let lists =
            ready(&channel).await?.server_streaming(Request::new(()), method, tonic_prost::ProstCodec::default()).await;
        let lists = lists.map_err(|status| format!("ListAndWatch failed: {}", status.message()))?.into_inner();
        Ok((Plugin { channel, options }, lists))
    }

    /// The devices that the plugin would choose, if it has a preference.
    pub(super) async fn preferred(&self, choice: Choice) -> Result<Vec<String>, String> {
        if !self.options.get_preferred_allocation_available {
            return Ok(Vec::new());
        }
        let request = PreferredAllocationRequest { containers: vec![choice] };
        let mut response: IdsByContainer =
            call(&self.channel, "/v1beta1.DevicePlugin/GetPreferredAllocation", request).await?;
        Ok(response.containers.pop().unwrap_or_default().ids)
    }

    pub(super) async fn allocate(&self, ids: Vec<String>) -> Result<Access, String> {
        let request = IdsByContainer { containers: vec![Ids { ids }] };
        let response: AllocateResponse = call(&self.channel, "/v1beta1.DevicePlugin/Allocate", request).await?;
        response.containers.into_iter().next().ok_or_else(|| "the response to Allocate is empty".into())
    }

    pub(super) async fn pre_start(&self, ids: Vec<String>) -> Result<(), String> {
        if !self.options.pre_start_required {
            return Ok(());
        }
        call(&self.channel, "/v1beta1.DevicePlugin/PreStartContainer", Ids { ids }).await
    }
}
