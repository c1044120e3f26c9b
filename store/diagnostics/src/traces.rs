//! OpenTelemetry spans of gRPC calls, with etcd's names and attributes, exported by OTLP over gRPC.
//!
//! A call never waits for the collector: finished spans go into a bounded queue (2048 by default), and are dropped when it
//! is full.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::{Span as _, SpanKind, Status, Tracer as _, TracerProvider as _};
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::WithExportConfig as _;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{Sampler, SdkTracer, SdkTracerProvider, SpanData, SpanExporter};

/// The names of gRPC's status codes, by number.
const CODES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

/// The codes that OpenTelemetry's conventions count as the server's errors.
const SERVER_ERRORS: [&str; 6] =
    ["UNKNOWN", "DEADLINE_EXCEEDED", "UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS"];

/// Starts spans and exports them. Cheap to clone.
#[derive(Clone)]
pub struct Tracer {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
}

impl Tracer {
    /// Exports to the collector at `address` (`host:port`), which need not be up. A call whose client has made no sampling
    /// decision is sampled with the probability `ratio`. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If the address, or an `OTEL_EXPORTER_OTLP_*` variable, is invalid.
    pub fn start(address: &str, service_name: &str, instance_id: &str, ratio: f64) -> Result<Tracer, String> {
        let exporter =
            opentelemetry_otlp::SpanExporter::builder().with_tonic().with_endpoint(format!("http://{address}"));
        let exporter = exporter.build().map_err(|error| format!("cannot export traces to {address}: {error}"))?;
        let instance = (!instance_id.is_empty()).then(|| KeyValue::new("service.instance.id", instance_id.to_owned()));
        let resource = Resource::builder().with_service_name(service_name.to_owned()).with_attributes(instance).build();
        let provider = SdkTracerProvider::builder()
            .with_resource(resource)
            .with_sampler(Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(ratio))))
            .with_batch_exporter(Logged { exporter, is_failing: AtomicBool::new(false) })
            .build();
        Ok(Tracer { tracer: provider.tracer("fairlead"), provider })
    }

    /// Starts the span of a call of `method` (`package.Service/Method`); `None` if the call is not sampled. `metadata`
    /// looks up the call's metadata by name.
    pub fn call<'a>(&self, method: &str, metadata: impl Fn(&str) -> Option<&'a str>) -> Option<Span> {
        let propagator = TraceContextPropagator::new();
        let fields = propagator.fields().filter_map(|name| Some((name.to_owned(), metadata(name)?.to_owned())));
        let parent = propagator.extract_with_context(&Context::new(), &fields.collect::<HashMap<_, _>>());
        let span = self.tracer.span_builder(method.to_owned()).with_kind(SpanKind::Server);
        let mut span = Some(span.start_with_context(&self.tracer, &parent)).filter(|span| span.is_recording())?;
        span.set_attributes([KeyValue::new("rpc.system.name", "grpc"), KeyValue::new("rpc.method", method.to_owned())]);
        Some(Span { span, code: "CANCELLED" })
    }

    /// Exports the spans in the queue and stops, blocking for at most `time`.
    pub fn stop(&self, time: Duration) {
        if let Err(error) = self.provider.shutdown_with_timeout(time) {
            tracing::warn!(error = %error, "the last spans were not exported");
        }
    }
}

/// The span of a call. It ends when it is dropped, as a cancelled call unless it was [finished](Span::finish).
pub struct Span {
    span: opentelemetry_sdk::trace::Span,
    code: &'static str,
}

impl Span {
    /// Records the address that the client called.
    pub fn set_server(&mut self, host: &str, port: Option<u16>) {
        self.span.set_attribute(KeyValue::new("server.address", host.to_owned()));
        self.span.set_attributes(port.map(|port| KeyValue::new("server.port", i64::from(port))));
    }

    /// Ends the span with the call's gRPC status.
    pub fn finish(mut self, code: usize, message: &str) {
        self.code = CODES.get(code).unwrap_or(&"UNKNOWN");
        if SERVER_ERRORS.contains(&self.code) {
            self.span.set_status(Status::error(message.to_owned()));
        }
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        self.span.set_attribute(KeyValue::new("rpc.response.status_code", self.code));
    }
}

/// Logs when exports start to fail and when they work again.
#[derive(Debug)]
struct Logged {
    exporter: opentelemetry_otlp::SpanExporter,
    is_failing: AtomicBool,
}

impl SpanExporter for Logged {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let result = self.exporter.export(batch).await;
        match (&result, self.is_failing.swap(result.is_err(), Ordering::Relaxed)) {
            (Err(error), false) => tracing::warn!(error = %error, "cannot export traces; dropping spans"),
            (Ok(()), true) => tracing::info!("exporting traces again"),
            _ => {}
        }
        result
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}
