//! The first proposal of a member after each start. Once it is applied, the member has joined a quorum and caught up.

use fairlead_proto::served::etcdserverpb as pb;

use crate::base::config::Config;
use crate::base::flow::Client;
use crate::raft::Trace;
use crate::raft::{self, Consensus, Handle};
use crate::rpc;
use crate::state::apply::Proposal;
use crate::state::command::Command;

/// Publishes this member's name and client URLs, and says that it is ready.
pub(crate) async fn publish(config: Config, membership: raft::Membership, handle: Handle, context: rpc::Context) {
    let texts = |urls: &[crate::base::config::Url]| urls.iter().map(ToString::to_string).collect::<Vec<_>>();
    let member = pb::Member {
        id: membership.member,
        name: config.name.clone(),
        peer_ur_ls: texts(
            config.initial_cluster.peer_urls(&config.name).unwrap_or(&config.initial_advertise_peer_urls),
        ),
        client_ur_ls: texts(&config.advertise_client_urls),
        is_learner: false,
    };
    let command = Command::MemberPublish { member, incarnation: membership.incarnation };
    loop {
        let trace = Trace::default();
        let proposed = tokio::select! {
            biased;
            () = context.shutdown.cancelled() => return,
            proposed = handle.replicate(Proposal::Command(command.clone()), &Client::Member, &trace) => proposed,
        };
        match proposed {
            Ok(_) => break,
            // The proposal itself waited for a leader for its whole budget.
            Err(error) if !handle.locked_out_peers().is_empty() => tracing::warn!(
                target: "store",
                %error,
                cause = "the other members cannot connect to this member's peer URLs; check the firewall",
                "failed to publish the local member to the cluster; retrying"
            ),
            Err(error) => {
                tracing::warn!(target: "store", %error, "failed to publish the local member to the cluster; retrying")
            }
        }
    }
    while let Err(error) = handle.confirmed().await {
        if error == crate::state::command::Unserved::Stopped {
            return;
        }
    }
    context.recovered();
    tracing::info!(
        target: "store",
        local_member_id = format!("{:x}", membership.member),
        cluster_id = format!("{:x}", membership.cluster),
        "published local member to cluster through raft"
    );
    let clients = texts(&config.listen_client_urls).join(",");
    tracing::info!(target: "store", clients, "ready to serve client requests");
}
