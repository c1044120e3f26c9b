//! The service behind `fairlead top`.

use fairlead_proto::usage::usage_server::Usage;
use fairlead_proto::usage::{FlowsRequest, FlowsResponse};
use tonic::{Request, Response, Status};

use crate::rpc::Context;

#[derive(Clone)]
pub(in crate::rpc) struct UsageService(pub(in crate::rpc) Context);

#[tonic::async_trait]
impl Usage for UsageService {
    async fn flows(&self, _: Request<FlowsRequest>) -> Result<Response<FlowsResponse>, Status> {
        Ok(Response::new(self.0.sharing().accounts.report()))
    }
}
