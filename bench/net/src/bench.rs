//! What each workload starts with: a new network namespace, a sandbox, and an empty store with an apiserver.

use std::net::Ipv4Addr;

use fairlead_bench_common::control_plane::ControlPlane;
use fairlead_bench_common::error::Result;
use fairlead_bench_common::program::{Program, fairlead_path};
use fairlead_bench_common::sandbox::Sandbox;
use fairlead_client::rest::Client;
use fairlead_client::typed::Api;
use fairlead_nft::lab::Namespace;
use fairlead_typed::core_v1::Service;

use crate::Args;
use crate::load::START_LIMIT;

/// Not a loopback address, so that the nodes' namespaces reach it.
const APISERVER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// The calling thread is in `network` from its start on.
pub(crate) struct Bench<'a> {
    pub(crate) args: &'a Args,
    pub(crate) network: Namespace,
    pub(crate) client: Client,
    pub(crate) sandbox: Sandbox,
}

impl Bench<'_> {
    pub(crate) async fn start(args: &Args) -> Result<Bench<'_>> {
        let network = Namespace::enter();
        network.shell(&format!("ip address add {APISERVER} dev lo"));
        let (sandbox, server) = (Sandbox::new(false)?, fairlead_path(args.server.as_deref())?);
        let plane = ControlPlane::prepare(&sandbox, APISERVER)?;
        let [store, apiserver] = ["store", "apiserver"].map(|role| Program::fairlead(&server, role));
        sandbox.supervise(START_LIMIT, plane.start_store(&store, &[])).await?;
        let client = sandbox.supervise(START_LIMIT, plane.start_apiserver(&apiserver, &[])).await?;
        let services = Api::<Service>::new(&client).within("default");
        let is_ready = async || matches!(services.get("kubernetes").await, Ok(Some(_)));
        sandbox.wait("waiting for the Service kubernetes", START_LIMIT, is_ready).await?;
        Ok(Bench { args, network, client, sandbox })
    }
}
