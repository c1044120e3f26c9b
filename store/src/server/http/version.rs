//! `/version`. Source: etcd `server/etcdserver/api/etcdhttp/version.go`.

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{Method, header};

use super::only_get;
use crate::base::config::ETCD_VERSION;
use crate::rpc::Context;

pub(super) async fn show(State(ctx): State<Context>, method: Method) -> Response {
    if let Some(refused) = only_get(&method) {
        return refused;
    }
    let cluster = ctx.cluster_version();
    // By hand: the fields' order is etcd's, and the versions need no escaping.
    let body = format!(r#"{{"etcdserver":"{ETCD_VERSION}","etcdcluster":"{cluster}","storage":"{cluster}"}}"#);
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}
