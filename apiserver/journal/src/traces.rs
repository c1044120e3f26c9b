//! `--tracing-config-file`: a span for each sampled request and for each of its steps. The store gets the trace context.
//!
//! A request never waits for the collector: its spans are dropped when the queue is full. As upstream (KEP-647), only
//! administrators and monitoring may continue a trace of their own.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::user::{MASTERS, User};
use fairlead_apiserver_base::call::Call;
use fairlead_apiserver_base::request::Info;
use fairlead_apiserver_base::{file, timeline};
use fairlead_etcd_client::with_traceparent;
use fairlead_http::Body;
use fairlead_otlp::{Exporter, Span};
use fairlead_task::BoxFuture;
use http::{HeaderValue, Request, Response};
use serde::Deserialize;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::{micros, now};

const QUEUED_REQUESTS_MAX: usize = 1024;
const BATCH_DELAY: Duration = Duration::from_millis(200);
const LAST_EXPORT_TIMEOUT: Duration = Duration::from_secs(1);
const MILLION: u32 = 1_000_000;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Configuration {
    endpoint: Option<String>,
    sampling_rate_per_million: u32,
}

/// Samples requests and exports their spans.
#[derive(Debug)]
pub struct Tracer {
    rate_per_million: u32,
    queue: mpsc::Sender<Vec<Span>>,
    output: Mutex<(Exporter, mpsc::Receiver<Vec<Span>>)>,
}

/// The trace, the parent span and the sampling decision of a W3C `traceparent`.
pub(crate) fn parent(header: &str) -> Option<(u128, u64, bool)> {
    let mut fields = header.strip_prefix("00-")?.splitn(3, '-');
    let mut field = |digits| u128::from_str_radix(fields.next().filter(|text| text.len() == digits)?, 16).ok();
    let (trace, span, flags) = (field(32)?, u64::try_from(field(16)?).ok()?, field(2)?);
    (trace != 0 && span != 0).then_some((trace, span, flags & 1 == 1))
}

/// The path with placeholders, so that span names are few.
fn route(info: &Info) -> String {
    if !info.is_resource {
        return info.path.clone();
    }
    let root = if info.group.is_empty() { "/api" } else { "/apis" };
    let namespace =
        if info.namespace.is_empty() || info.resource == "namespaces" { "" } else { "namespaces/{:namespace}" };
    let name = if info.name.is_empty() { "" } else { "{:name}" };
    let parts = [root, &info.group, &info.version, namespace, &info.resource, name, &info.subresource];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
}

impl Tracer {
    /// Reads a TracingConfiguration.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn new(text: &[u8]) -> Result<Tracer, String> {
        let configuration = file::read(text, "TracingConfiguration", &["v1", "v1beta1", "v1alpha1"]);
        let Configuration { endpoint, sampling_rate_per_million } = configuration.map_err(|error| error.to_string())?;
        if sampling_rate_per_million > MILLION {
            return Err("samplingRatePerMillion must be at most 1000000".to_owned());
        }
        let exporter = Exporter::new(endpoint.as_deref().unwrap_or("localhost:4317"))?;
        let (queue, receiver) = mpsc::channel(QUEUED_REQUESTS_MAX);
        Ok(Tracer { rate_per_million: sampling_rate_per_million, queue, output: Mutex::new((exporter, receiver)) })
    }

    /// Exports until `end`, and then what is queued. `instance` names this apiserver.
    #[fairlead_task::compiled_once]
    pub async fn run(self: Arc<Self>, instance: String, end: CancellationToken) {
        let (mut output, mut is_failing) = (self.output.lock().await, false);
        let (exporter, queue) = &mut *output;
        let export = async {
            while !(end.is_cancelled() && queue.is_empty()) {
                let mut spans = end.run_until_cancelled(queue.recv()).await.flatten().unwrap_or_default();
                end.run_until_cancelled(sleep(BATCH_DELAY)).await;
                spans.extend((0..QUEUED_REQUESTS_MAX).map_while(|_| queue.try_recv().ok()).flatten());
                let result = exporter.export("apiserver", &instance, &spans).await;
                if let (false, Err(error)) = (std::mem::replace(&mut is_failing, result.is_err()), result) {
                    tracing::warn!(error, "cannot export traces; dropping spans");
                }
            }
        };
        tokio::select! {
            () = export => {}
            () = async { end.cancelled().await; sleep(LAST_EXPORT_TIMEOUT).await } => {}
        }
    }

    /// Starts the span of an authorized request, if it is sampled.
    pub fn sample(&self, request: &Request<Body>) -> Option<Sampled<'_>> {
        let known = request.extensions();
        let (user, info, call) = (known.get::<Arc<User>>()?, known.get::<Arc<Info>>()?, known.get::<Arc<Call>>()?);
        let header =
            request.headers().get("traceparent").filter(|_| user.is_in(MASTERS) || user.is_in("system:monitoring"));
        let given = header.and_then(|header| parent(header.to_str().ok()?));
        let (trace, parent, is_sampled) =
            given.unwrap_or_else(|| (rand::random(), 0, rand::random_ratio(self.rate_per_million, MILLION)));
        is_sampled.then(|| {
            let mut span =
                Span::new(trace, rand::random(), parent, format!("{} {}", request.method(), route(info)), (0, 0));
            (span.is_server, span.is_error) = (true, true);
            span.attributes = vec![
                ("http.request.method", request.method().to_string()),
                ("url.path", info.path.clone()),
                ("audit-id", call.id.clone()),
            ];
            Sampled { tracer: self, span, start: call.started }
        })
    }
}

/// A sampled request. Its spans are queued when it is dropped, as a failure if it timed out or its client left.
#[derive(Debug)]
pub struct Sampled<'a> {
    tracer: &'a Tracer,
    span: Span,
    start: Instant,
}

impl Sampled<'_> {
    /// Waits for the response's head.
    pub async fn serve(mut self, handler: BoxFuture<'_, Response<Body>>) -> Response<Body> {
        let context = HeaderValue::try_from(format!("00-{:032x}-{:016x}-01", self.span.trace, self.span.id));
        let response = with_traceparent(context.expect("it is ASCII"), handler).await;
        self.span.is_error = response.status().is_server_error();
        self.span.numbers.push(("http.response.status_code", response.status().as_u16().into()));
        response
    }
}

impl Drop for Sampled<'_> {
    fn drop(&mut self) {
        let (mut request, end, now) = (std::mem::take(&mut self.span), Instant::now(), now());
        let time = |instant: Instant| now.saturating_sub(micros(end - instant));
        request.time = (time(self.start), now);
        let span = |step: &timeline::Step| {
            let name = format!("{} {}", step.name, step.detail).trim_end().to_owned();
            Span::new(request.trace, rand::random(), request.id, name, (time(step.start), time(step.end)))
        };
        let mut spans: Vec<Span> =
            timeline::with(|timeline| timeline.steps.iter().map(span).collect()).unwrap_or_default();
        spans.push(request);
        let _ = self.tracer.queue.try_send(spans);
    }
}
