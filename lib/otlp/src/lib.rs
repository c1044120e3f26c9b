//! Sends finished spans to an OpenTelemetry collector, by OTLP over gRPC without TLS.
//!
//! `opentelemetry-otlp` is not used, because it does not tell its caller of rejected spans.

use std::time::{Duration, UNIX_EPOCH};

use opentelemetry::trace::{SpanContext, SpanKind, Status, TraceFlags, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use opentelemetry_proto::tonic::collector::trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SpanData;
use tonic::metadata::{AsciiMetadataKey, MetadataMap};
use tonic::transport::{Channel, Endpoint};

/// Spans in one request.
const BATCH_SPANS_MAX: usize = 512;
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// The waits between tries while the collector is unavailable.
const RETRY_MILLIS: [u64; 3] = [100, 200, 400];

/// A finished span.
#[derive(Clone, Debug, Default)]
pub struct Span {
    /// The trace's id.
    pub trace: u128,
    /// The span's id.
    pub id: u64,
    /// The parent's id; 0 for a root.
    pub parent: u64,
    /// The operation.
    pub name: String,
    /// The start and the end, in microseconds since 1970.
    pub time: (u64, u64),
    /// Whether it is the handling of a request.
    pub is_server: bool,
    /// Whether the operation failed.
    pub is_error: bool,
    /// Attributes with string values.
    pub attributes: Vec<(&'static str, String)>,
    /// Attributes with integer values.
    pub numbers: Vec<(&'static str, i64)>,
}

impl Span {
    /// An internal span without attributes.
    pub fn new(trace: u128, id: u64, parent: u64, name: String, time: (u64, u64)) -> Span {
        Span { trace, id, parent, name, time, ..Span::default() }
    }

    fn data(&self) -> SpanData {
        let time = |micros| UNIX_EPOCH + Duration::from_micros(micros);
        let texts = self.attributes.iter().map(|(key, value)| KeyValue::new(*key, value.clone()));
        SpanData {
            span_context: SpanContext::new(
                self.trace.into(),
                self.id.into(),
                TraceFlags::SAMPLED,
                false,
                TraceState::NONE,
            ),
            parent_span_id: self.parent.into(),
            parent_span_is_remote: self.is_server && self.parent != 0,
            span_kind: if self.is_server { SpanKind::Server } else { SpanKind::Internal },
            name: self.name.clone().into(),
            start_time: time(self.time.0),
            end_time: time(self.time.1),
            attributes: texts.chain(self.numbers.iter().map(|(key, value)| KeyValue::new(*key, *value))).collect(),
            dropped_attributes_count: 0,
            events: Default::default(),
            links: Default::default(),
            status: if self.is_error { Status::error("") } else { Status::Unset },
            instrumentation_scope: InstrumentationScope::builder("fairlead").build(),
        }
    }
}

/// A connection to a collector.
#[derive(Debug)]
pub struct Exporter {
    address: String,
    client: TraceServiceClient<Channel>,
    headers: MetadataMap,
    timeout: Duration,
}

fn variable(name: &str) -> Option<String> {
    ["TRACES_", ""].iter().find_map(|signal| std::env::var(format!("OTEL_EXPORTER_OTLP_{signal}{name}")).ok())
}

/// Invalid ones are skipped, as in OpenTelemetry's exporters.
fn headers() -> MetadataMap {
    let (mut headers, list) = (MetadataMap::new(), variable("HEADERS").unwrap_or_default());
    for (name, value) in list.split(',').filter_map(|pair| pair.split_once('=')) {
        let value = percent_encoding::percent_decode_str(value.trim()).decode_utf8_lossy();
        if let (Ok(name), Ok(value)) = (name.trim().parse::<AsciiMetadataKey>(), value.parse()) {
            headers.insert(name, value);
        }
    }
    headers
}

impl Exporter {
    /// Exports to `endpoint`, which is `HOST:PORT` and need not be up. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If the endpoint is invalid.
    pub fn new(endpoint: &str) -> Result<Exporter, String> {
        let address = endpoint.trim_start_matches("dns:///").trim_start_matches("http://").to_owned();
        let is_valid =
            |(host, port): (&str, &str)| !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok();
        if !address.rsplit_once(':').is_some_and(is_valid) {
            return Err(format!("the collector's endpoint must be HOST:PORT, not {endpoint:?}"));
        }
        let endpoint = Endpoint::from_shared(format!("http://{address}"));
        let channel = endpoint.map_err(|error| format!("cannot export spans to {address}: {error}"))?.connect_lazy();
        let timeout =
            variable("TIMEOUT").and_then(|text| text.parse().ok()).map_or(TIMEOUT_DEFAULT, Duration::from_millis);
        Ok(Exporter { address, client: TraceServiceClient::new(channel), headers: headers(), timeout })
    }

    /// Sends the spans of one service. `instance` may be empty.
    ///
    /// # Errors
    /// If the collector does not accept all of them.
    #[fairlead_task::compiled_once]
    pub async fn export(&mut self, service: &str, instance: &str, spans: &[Span]) -> Result<(), String> {
        let instance = (!instance.is_empty()).then(|| KeyValue::new("service.instance.id", instance.to_owned()));
        let resource = Resource::builder().with_service_name(service.to_owned()).with_attributes(instance).build();
        let (failed, mut rejected, mut reason) =
            (format!("cannot export spans to {}", self.address), 0_i64, String::new());
        for batch in spans.chunks(BATCH_SPANS_MAX) {
            let resource_spans =
                group_spans_by_resource_and_scope(batch.iter().map(Span::data).collect(), &(&resource).into());
            let sent =
                tokio::time::timeout(self.timeout, self.send(ExportTraceServiceRequest { resource_spans })).await;
            let sent = sent.map_err(|_| format!("{failed}: the request timed out"))?;
            let response = sent.map_err(|status| format!("{failed}: {:?}: {}", status.code(), status.message()))?;
            if let Some(partial) = response.partial_success.filter(|partial| partial.rejected_spans > 0) {
                (rejected, reason) = (rejected.saturating_add(partial.rejected_spans), partial.error_message);
            }
        }
        if rejected > 0 {
            return Err(format!(
                "{failed}: it rejected {rejected} of the {} spans of {service}: {reason:?}",
                spans.len()
            ));
        }
        Ok(())
    }

    async fn send(&mut self, message: ExportTraceServiceRequest) -> tonic::Result<ExportTraceServiceResponse> {
        let mut waits = RETRY_MILLIS.into_iter();
        loop {
            let request = tonic::Request::from_parts(self.headers.clone(), Default::default(), message.clone());
            match (self.client.export(request).await, waits.next()) {
                (Err(status), Some(millis)) if status.code() == tonic::Code::Unavailable => {
                    tokio::time::sleep(Duration::from_millis(millis)).await;
                }
                (response, _) => return response.map(tonic::Response::into_inner),
            }
        }
    }
}
