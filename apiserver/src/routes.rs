//! Which part of the process answers: health, metrics, what it holds and how to verify tokens here, all else the API.

use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Body;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response};

use crate::authn::service_account::{CONFIGURATION_PATH, Discovery, KEYS_PATH};
use crate::handler::Handler;
use crate::health::Health;
use crate::inside::Inside;
use crate::metrics::{self, Metrics, Scrape};

/// What is answered here, for the list at `/`.
pub(crate) const PATHS: [&str; 7] =
    [CONFIGURATION_PATH, "/healthz", "/livez", "/metrics", "/metrics/slis", KEYS_PATH, "/readyz"];

/// See above.
#[derive(Debug)]
pub(crate) struct Routes {
    /// `/healthz`, `/livez`, `/readyz`.
    pub health: Health,
    /// `/metrics`.
    pub scrape: Scrape,
    /// `/metrics/slis`.
    pub metrics: Metrics,
    /// `/debug/…`.
    pub inside: Inside,
    /// How others verify our tokens: two documents of OpenID Connect Discovery.
    pub issuer: Option<Discovery>,
    /// All else.
    pub api: Arc<dyn Handler>,
}

#[async_trait]
impl Handler for Routes {
    async fn serve(&self, request: Request<Body>) -> Response<Body> {
        if matches!(*request.method(), Method::GET | Method::HEAD) {
            let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
            match path {
                "/metrics" => return self.scrape.show().await,
                "/metrics/slis" => return metrics::show(&self.metrics.slis.gather()),
                CONFIGURATION_PATH | KEYS_PATH => {
                    if let Some(issuer) = &self.issuer {
                        return document(issuer, path);
                    }
                }
                _ => {
                    if let Some(response) = self.health.serve(path, query).await {
                        return response;
                    }
                    if let Some(response) = self.inside.serve(path, query).await {
                        return response;
                    }
                }
            }
        }
        self.api.serve(request).await
    }
}

/// Source: kubernetes `pkg/routes/openidmetadata.go`.
fn document(issuer: &Discovery, path: &str) -> Response<Body> {
    let (kind, text) = match path {
        KEYS_PATH => ("application/jwk-set+json", issuer.keys()),
        _ => ("application/json", issuer.configuration()),
    };
    let mut response = Response::new(Body::from(text));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("public, max-age=3600"));
    response
}
