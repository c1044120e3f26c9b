//! `/metrics`: what the doors tell now, and then all families as text.
//!
//! The gauges that mirror other rooms' state are set here, so that keeping them costs nothing between two scrapes.

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use fairlead_proto::served::etcdserverpb as pb;
use http::{Method, StatusCode, header};
use prometheus::{TEXT_FORMAT, TextEncoder};

use super::only_get;
use crate::base::config::ETCD_VERSION;
use crate::rpc::Context;

pub(super) async fn show(State(ctx): State<Context>, method: Method) -> Response {
    if let Some(refused) = only_get(&method) {
        return refused;
    }
    let encoded = fairlead_task::spawn_blocking(move || {
        refresh(&ctx);
        let mut families = ctx.metrics.registry().gather();
        families.retain(|family| !ctx.metrics.process.is_unknown(family.name()));
        TextEncoder::new().encode_to_string(&families)
    });
    match encoded.await {
        Ok(Ok(text)) => ([(header::CONTENT_TYPE, TEXT_FORMAT)], text).into_response(),
        Ok(Err(error)) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
        Err(_) => (StatusCode::SERVICE_UNAVAILABLE, "stopping\n").into_response(),
    }
}

fn refresh(ctx: &Context) {
    let (server, mvcc) = (&ctx.metrics.server, &ctx.metrics.mvcc);
    let raft = ctx.consensus.status();
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    server.has_leader.set(i64::from(raft.leader.is_some()));
    server.is_leader.set(i64::from(raft.leader == Some(raft.member)));
    server.is_learner.set(i64::from(raft.learner));
    server.proposals_committed_total.set(signed(raft.committed_index));
    server.proposals_applied_total.set(signed(raft.applied_index));
    server.id.with_label_values(&[&format!("{:x}", raft.member)]).set(1);
    server.version.with_label_values(&[ETCD_VERSION]).set(1);
    let cluster_version = ctx.cluster_version();
    server.cluster_version.reset();
    server.cluster_version.with_label_values(&[cluster_version.trim_end_matches(".0")]).set(1);
    ctx.metrics.release.build_info.with_label_values(&[env!("CARGO_PKG_VERSION")]).set(1);
    ctx.metrics.release.cluster_version.set(ctx.members.cluster_version().into());
    let checks = &ctx.config.cluster;
    let gates = [
        ("InitialCorruptCheck", checks.initial_corrupt_check),
        ("CompactHashCheck", !checks.compact_hash_check_interval.is_zero()),
        ("SetMemberLocalAddr", checks.set_member_local_addr),
    ];
    for (name, is_on) in gates {
        server.feature_enabled.with_label_values(&[name, "ALPHA"]).set(i64::from(is_on));
    }
    server.quota_backend_bytes.set(ctx.quota.bytes().unwrap_or(-1));
    let is_fit = ctx.node.problem().is_none();
    server.healthcheck.with_label_values(&["readyz", "fitness"]).set(i64::from(is_fit));
    server.alarms.reset();
    for alarm in ctx.active_alarms() {
        let name = pb::AlarmType::try_from(alarm.alarm).map_or("UNKNOWN", |alarm| alarm.as_str_name());
        server.alarms.with_label_values(&[&format!("{:x}", alarm.member_id), name]).set(1);
    }
    let sizes = ctx.mvcc.sizes();
    mvcc.db_total_size_in_bytes.set(sizes.total);
    mvcc.db_total_size_in_use_in_bytes.set(sizes.in_use);
    mvcc.keys_total.set(ctx.mvcc.keys());
    mvcc.current_revision.set(ctx.mvcc.revision());
    mvcc.compact_revision.set(ctx.mvcc.compact_revision());
    let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
    let watch = ctx.hub.stats();
    mvcc.watch_stream_total.set(count(watch.streams));
    mvcc.watcher_total.set(count(watch.watchers));
    mvcc.slow_watcher_total.set(count(watch.slow_watchers));
    mvcc.pending_events_total.set(count(watch.pending_responses));
    ctx.metrics.lease.auth_revision.set(signed(ctx.auth.revision()));
    ctx.metrics.process.refresh();
}
