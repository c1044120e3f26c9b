//! `/debug/pprof/` (`--enable-pprof`): CPU profiles for `go tool pprof`.

use std::io::Write as _;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, RawQuery, State};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::any;
use fairlead_diagnostics::profile;
use flate2::write::GzEncoder;
use http::{StatusCode, header};

use super::vars;
use crate::rpc::Context;

/// The length of a profile whose request gives none, as in Go.
const SECONDS_DEFAULT: u64 = 30;

/// The longest profile. Samples that do not fit in memory go to a temporary file, which this bounds.
const SECONDS_MAX: u64 = 300;

/// What etcd serves from the Go runtime.
const GO_ONLY: [&str; 8] = ["allocs", "block", "goroutine", "heap", "mutex", "symbol", "threadcreate", "trace"];

const INDEX: &str = r#"<html><head><title>/debug/pprof/</title></head><body>
<p><a href="profile?seconds=30">profile</a>: CPU profile, for <code>go tool pprof</code></p>
<p><a href="cmdline">cmdline</a>: the command line</p>
</body></html>
"#;

pub(super) fn routes(ctx: &Context) -> Router {
    Router::new()
        .route("/debug/pprof", any(async || (StatusCode::MOVED_PERMANENTLY, [(header::LOCATION, "/debug/pprof/")])))
        .route("/debug/pprof/", any(async || Html(INDEX)))
        .route("/debug/pprof/cmdline", any(async || vars::command_line().join("\0")))
        .route("/debug/pprof/profile", any(cpu))
        .route("/debug/pprof/{name}", any(other))
        .with_state(ctx.clone())
}

async fn cpu(State(ctx): State<Context>, RawQuery(query): RawQuery) -> Response {
    let given = query.as_deref().unwrap_or_default().split('&').find_map(|pair| pair.strip_prefix("seconds="));
    let seconds = match given.map(str::parse) {
        None | Some(Ok(0)) => SECONDS_DEFAULT,
        Some(Ok(seconds @ ..=SECONDS_MAX)) => seconds,
        Some(_) => {
            return failure(StatusCode::BAD_REQUEST, &format!("seconds must be a whole number up to {SECONDS_MAX}"));
        }
    };
    let profile = match ctx.shutdown.run_until_cancelled(profile::cpu(Duration::from_secs(seconds))).await {
        None => return failure(StatusCode::SERVICE_UNAVAILABLE, "the member is stopping"),
        Some(Err(error)) => {
            return failure(StatusCode::INTERNAL_SERVER_ERROR, &format!("Could not enable CPU profiling: {error}"));
        }
        Some(Ok(profile)) => profile,
    };
    let mut gzip = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    let compressed = gzip.write_all(&profile).and_then(|()| gzip.finish()).expect("writing to memory cannot fail");
    ([(header::CONTENT_DISPOSITION, r#"attachment; filename="profile""#)], compressed).into_response()
}

async fn other(Path(name): Path<String>) -> Response {
    if !GO_ONLY.contains(&name.as_str()) {
        return failure(StatusCode::NOT_FOUND, "Unknown profile");
    }
    let text = format!(
        "{name} comes from the Go runtime, and this server is not written in Go; see /debug/pprof/profile and /metrics"
    );
    failure(StatusCode::NOT_IMPLEMENTED, &text)
}

/// With this header, `go tool pprof` shows the text.
fn failure(status: StatusCode, text: &str) -> Response {
    (status, [("x-go-pprof", "1")], format!("{text}\n")).into_response()
}
