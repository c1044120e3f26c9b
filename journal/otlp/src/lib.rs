//! Sends finished spans to an OpenTelemetry collector, by OTLP over gRPC without TLS.

use std::time::{Duration, UNIX_EPOCH};

use opentelemetry::trace::{SpanContext, SpanKind, Status, TraceFlags, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::WithExportConfig as _;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};

/// Spans in one request.
const BATCH_SPANS_MAX: usize = 512;

/// A finished span.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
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
    exporter: opentelemetry_otlp::SpanExporter,
}

impl Exporter {
    /// Exports to `endpoint`, which is `HOST:PORT` and need not be up. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If the endpoint, or an `OTEL_EXPORTER_OTLP_*` variable, is invalid.
    pub fn new(endpoint: &str) -> Result<Exporter, String> {
        let address = endpoint.trim_start_matches("dns:///").trim_start_matches("http://").to_owned();
        let is_valid =
            |(host, port): (&str, &str)| !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok();
        if !address.rsplit_once(':').is_some_and(is_valid) {
            return Err(format!("the collector's endpoint must be HOST:PORT, not {endpoint:?}"));
        }
        let builder =
            opentelemetry_otlp::SpanExporter::builder().with_tonic().with_endpoint(format!("http://{address}"));
        let exporter = builder.build().map_err(|error| format!("cannot export spans to {address}: {error}"))?;
        Ok(Exporter { address, exporter })
    }

    /// Sends the spans of one service. `instance` may be empty.
    ///
    /// # Errors
    /// If the collector does not accept them.
    #[fairlead_task::compiled_once]
    pub async fn export(&mut self, service: &str, instance: &str, spans: &[Span]) -> Result<(), String> {
        let instance = (!instance.is_empty()).then(|| KeyValue::new("service.instance.id", instance.to_owned()));
        let resource = Resource::builder().with_service_name(service.to_owned()).with_attributes(instance).build();
        self.exporter.set_resource(&resource);
        for batch in spans.chunks(BATCH_SPANS_MAX) {
            let batch = batch.iter().map(Span::data).collect();
            let sent = self.exporter.export(batch).await;
            sent.map_err(|error| format!("cannot export spans to {}: {error}", self.address))?;
        }
        Ok(())
    }
}
