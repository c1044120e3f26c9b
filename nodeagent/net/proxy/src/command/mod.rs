//! `fairlead proxy`: the proxy as a process of its own, with kube-proxy's flags, configuration file, health port and metrics.

mod kernel;
mod settings;
mod table;
mod values;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::controller::Context;
use fairlead_client::rest::{self, Client};
use fairlead_component::serve_plain;
use http::{Response, StatusCode};
use tokio_util::sync::CancellationToken;

use crate::{Proxy, TABLE, server};
pub use settings::{Request, Settings, parse, usage};

const LISTEN_RETRY: Duration = Duration::from_secs(5);

/// Why the command cannot start or go on.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

fn failed(operation: &str, error: &(dyn std::error::Error + 'static)) -> Error {
    Error(format!("cannot {operation}: {}", fairlead_errors::chain(error)))
}

/// Parses a configuration file, for the fuzzer.
#[cfg(any(test, fuzzing))]
pub fn fuzz_config(bytes: &[u8]) {
    let mut values = values::Values::default();
    if values.read_file(bytes).is_ok() {
        let _ = Settings::new(&mut values);
    }
}

/// Does what the settings request: cleans up, prepares the kernel, or runs the proxy until `shutdown`.
///
/// # Errors
/// If there is no API client, a port is taken with `--bind-address-hard-fail`, or `--cleanup` or `--init-only` fails.
pub async fn run(settings: Settings, shutdown: CancellationToken) -> Result<(), Error> {
    if settings.cleanup {
        return fairlead_nft::delete_table(TABLE).await.map_err(|error| failed("delete the rules", &error));
    }
    if settings.init_only {
        return settings.kernel.apply().into_iter().next().map_or(Ok(()), Err);
    }
    let metrics = Arc::new(fairlead_component::Metrics::new().map_err(|error| failed("create metrics", &error))?);
    let config = rest::Config::of_component(settings.kubeconfig.as_deref(), settings.master.as_deref())
        .map_err(|error| failed("find the API server", &error))?;
    let options = rest::Options {
        user_agent: concat!("kube-proxy/fairlead-", env!("CARGO_PKG_VERSION")).to_owned(),
        rate: settings.rate.max(0.0),
        burst: settings.burst,
        observer: Some(metrics.clone()),
        ..rest::Options::default()
    };
    let client = Client::new(config, options).map_err(|error| failed("create the API client", &error))?;
    serve(&settings, client, &metrics, shutdown).await
}

pub(crate) async fn serve(
    settings: &Settings,
    client: Client,
    metrics: &fairlead_component::Metrics,
    shutdown: CancellationToken,
) -> Result<(), Error> {
    let context = Context::new(client, shutdown.child_token());
    let proxy = Proxy::with_registry(&settings.config, &context, metrics.registry());
    let (health, counters, mut summary) = (proxy.health.subscribe(), proxy.metrics.clone(), proxy.summary());
    let healthz = |path: &str| {
        let counter = match path {
            "/healthz" => &counters.healthz,
            "/livez" => &counters.livez,
            _ => return server::not_found(),
        };
        let response = health.borrow().respond(path == "/healthz");
        counter.with_label_values(&[response.status().as_str()]).inc();
        response
    };
    let metricsz = |path: &str| match (path, metrics.text()) {
        ("/metrics", Ok(text)) => server::response(StatusCode::OK, "text/plain; version=0.0.4", text),
        ("/metrics", Err(error)) => {
            server::response(StatusCode::INTERNAL_SERVER_ERROR, "text/plain", error.to_string())
        }
        ("/healthz", _) => server::response(StatusCode::OK, "text/plain", "ok".to_owned()),
        ("/proxyMode", _) => server::response(StatusCode::OK, "text/plain", "nftables".to_owned()),
        _ => server::not_found(),
    };
    let tune = async {
        // The first rules load the conntrack module, and only then do its settings exist.
        if summary.wait_for(|summary| summary.is_synced).await.is_ok() {
            settings.kernel.apply().iter().for_each(|error| tracing::warn!("{error}"));
        }
        std::future::pending().await
    };
    let result = tokio::select! {
        () = proxy.run() => Ok(()),
        () = tune => Ok(()),
        error = port(settings.healthz_address, settings.bind_hard_fail, healthz) => Err(error),
        error = port(settings.metrics_address, settings.bind_hard_fail, metricsz) => Err(error),
    };
    context.shutdown().cancel();
    context.stopped().await;
    result
}

/// Serves a port, waiting while it is taken unless that `is_fatal`.
async fn port(address: Option<SocketAddr>, is_fatal: bool, respond: impl Fn(&str) -> Response<String> + Sync) -> Error {
    let Some(address) = address else { return std::future::pending().await };
    loop {
        match server::listen(address).map_err(|error| failed(&format!("listen on {address}"), &error)) {
            Ok(listener) => serve_plain(listener, |_| true, &respond).await,
            Err(error) if is_fatal => return error,
            Err(error) => tracing::error!("{error}; retrying"),
        }
        tokio::time::sleep(LISTEN_RETRY).await;
    }
}

#[cfg(test)]
mod command_test;
