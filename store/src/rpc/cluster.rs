//! Cluster: who the members are, and changes of that.
//!
//! The header's revision is 0, as etcd's is.

mod change;
mod peer;
mod rejection;

use fairlead_proto::served::etcdserverpb as pb;
use pb::cluster_server::Cluster;
use tonic::{Request, Response, Status};

pub(super) use self::change::require_version;
use super::Context;
use crate::base::config::Url;
use crate::state::member::Seat;
use crate::state::member::rules::Request as Wanted;

/// Peer URLs of one member.
const PEER_URLS_MAX: usize = 32;
/// Bytes of one peer URL.
const PEER_URL_BYTES_MAX: usize = 1024;

/// The service.
#[derive(Clone)]
pub(crate) struct ClusterService {
    ctx: Context,
}

impl ClusterService {
    /// On `ctx`.
    #[must_use]
    pub(crate) fn new(ctx: Context) -> ClusterService {
        ClusterService { ctx }
    }

    /// The `/members` paths of the peer port, with further ones that only members may call.
    pub(crate) fn peer_routes(self, for_members: axum::Router<Context>) -> axum::Router {
        peer::routes(self.ctx, for_members)
    }

    fn header(&self) -> Option<pb::ResponseHeader> {
        Some(self.ctx.header(0))
    }
}

/// Valid peer URLs, sorted.
fn peer_urls(urls: &[String]) -> Result<Vec<String>, Status> {
    let valid = |url: &String| {
        // `--initial-cluster` could not name one with a comma.
        let parsed = Url::parse(url).ok().filter(|_| url.len() <= PEER_URL_BYTES_MAX && !url.contains(','));
        parsed.map(|url| url.to_string())
    };
    let parsed: Option<Vec<String>> = urls.iter().map(valid).collect();
    let mut parsed = parsed.filter(|urls| (1..=PEER_URLS_MAX).contains(&urls.len())).ok_or(rejection::BAD_URLS)?;
    parsed.sort();
    parsed.dedup();
    Ok(parsed)
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        if request.get_ref().linearizable {
            self.ctx.joined().await?;
            self.ctx.consensus.read_barrier().await?;
            // The auth state may have changed during the wait.
            self.ctx.for_caller(&request).access()?.authenticated()?;
        }
        Ok(Response::new(pb::MemberListResponse { header: self.header(), members: self.ctx.members.list() }))
    }

    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        let request = request.into_inner();
        let seat = Seat { peer_urls: peer_urls(&request.peer_ur_ls)?, learner: request.is_learner };
        let id = change::make(&self.ctx, &Wanted::Add(seat.clone())).await?;
        let member = pb::Member { id, peer_ur_ls: seat.peer_urls, is_learner: seat.learner, ..pb::Member::default() };
        let (member, members) = (Some(member), self.ctx.members.list());
        Ok(Response::new(pb::MemberAddResponse { header: self.header(), member, members }))
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        let id = change::make(&self.ctx, &Wanted::Remove(request.into_inner().id)).await?;
        let mut members = self.ctx.members.list();
        // A member that removes itself may never apply that.
        members.retain(|member| member.id != id);
        Ok(Response::new(pb::MemberRemoveResponse { header: self.header(), members }))
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        let request = request.into_inner();
        change::make(&self.ctx, &Wanted::Update(request.id, peer_urls(&request.peer_ur_ls)?)).await?;
        Ok(Response::new(pb::MemberUpdateResponse { header: self.header(), members: self.ctx.members.list() }))
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        change::promote(&self.ctx, request.into_inner().id).await?;
        Ok(Response::new(pb::MemberPromoteResponse { header: self.header(), members: self.ctx.members.list() }))
    }
}
