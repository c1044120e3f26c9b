//! Authorization by method, before a service sees the call. A method that is not listed needs the root role.
//!
//! Where etcd's versions differ, the rules and the errors are those of 3.7.1.

use tonic::Status;

use super::Context;
use crate::state::auth::Credentials;

/// What the layer requires of a caller while auth is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Nothing, and a token is not looked at.
    Public,
    /// The service decides, by the keys or names in the request.
    ByRequest,
    AnyUser,
    /// The root role, for a method that may change the cluster.
    Root,
    /// The root role, for a method that must work without a quorum.
    RootLocal,
    /// As `RootLocal`, once the member has a state that is worth saving.
    Backup,
}

pub(crate) fn rule(service: &str, method: &str) -> Rule {
    match (service, method) {
        ("grpc.health.v1.Health", "Check" | "Watch") | ("etcdserverpb.Auth", "Authenticate") => Rule::Public,
        ("etcdserverpb.KV", "Range" | "RangeStream" | "Put" | "DeleteRange" | "Txn")
        | ("etcdserverpb.Watch", "Watch")
        | ("etcdserverpb.Lease", "LeaseGrant" | "LeaseRevoke" | "LeaseKeepAlive" | "LeaseTimeToLive" | "LeaseLeases")
        | ("v3lockpb.Lock", "Lock" | "Unlock")
        | ("v3electionpb.Election", "Campaign" | "Proclaim" | "Leader" | "Observe" | "Resign")
        | ("etcdserverpb.Auth", _) => Rule::ByRequest,
        // `unary::alarm` requires root for a change.
        ("etcdserverpb.Cluster", "MemberList") | ("etcdserverpb.Maintenance", "Alarm" | "Status") => Rule::AnyUser,
        ("etcdserverpb.Maintenance", "Snapshot") => Rule::Backup,
        ("etcdserverpb.Maintenance", "Defragment" | "Hash" | "HashKV") | ("fairlead.usage.v1.Usage", "Flows") => {
            Rule::RootLocal
        }
        _ => Rule::Root,
    }
}

/// The check of one call.
pub(crate) struct Gate {
    ctx: Context,
    rule: Rule,
    credentials: Credentials,
    /// The token was issued by a member that had applied more than this one.
    is_ahead: bool,
}

impl Gate {
    /// `None` if there is nothing to check or to wait for.
    pub(crate) fn of<B>(ctx: &Context, rule: Rule, request: &http::Request<B>) -> Option<Gate> {
        if rule == Rule::Public {
            return None;
        }
        let credentials = Credentials::of(request.headers(), request.extensions());
        let is_ahead = ctx.auth.is_ahead(&credentials, || ctx.consensus.status().applied_index);
        (is_ahead || rule != Rule::ByRequest).then(|| Gate { ctx: ctx.clone(), rule, credentials, is_ahead })
    }

    pub(crate) async fn pass(self) -> Result<(), Status> {
        if self.is_ahead || (self.rule == Rule::Backup && !self.ctx.has_served()) {
            self.ctx.joined().await?;
        }
        if self.is_ahead {
            // Waiting for the token's own index would let a forged one wait for ever.
            self.ctx.consensus.read_barrier().await?;
        }
        if self.rule == Rule::Root {
            self.ctx.confirm_auth_state().await?;
        }
        if self.rule == Rule::Backup {
            self.ctx.confirm_state_is_whole().await?;
        }
        let access = || self.ctx.auth.access(&self.credentials);
        match self.rule {
            Rule::Public | Rule::ByRequest => Ok(()),
            Rule::AnyUser => Ok(access()?.authenticated()?),
            Rule::Root | Rule::RootLocal | Rule::Backup => Ok(access()?.administer()?),
        }
    }
}
