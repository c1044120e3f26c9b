//! Settings of the gateway, of CORS, of profiles and of traces.

/// Settings of the gateway, of CORS, of profiles and of traces.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// Serve the JSON gateway under `/v3` (`--enable-grpc-gateway`; on by default).
    pub gateway: bool,
    /// Origins that browsers may call from (`--cors`); `*` allows all.
    pub cors: Vec<String>,
    /// Serve CPU profiles under `/debug/pprof/` (`--enable-pprof`).
    pub pprof: bool,
    /// Where to send traces (`--enable-distributed-tracing`).
    pub tracing: Option<Tracing>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { gateway: true, cors: Vec::new(), pprof: false, tracing: None }
    }
}

/// Settings of OpenTelemetry traces. The defaults are etcd's.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Tracing {
    /// `host:port` of a collector that accepts OTLP over gRPC without TLS.
    pub address: String,
    /// The resource attribute `service.name`.
    pub service_name: String,
    /// The resource attribute `service.instance.id`; left out if empty.
    pub instance_id: String,
    /// Calls out of a million that are traced, of those that bring no sampling decision.
    pub samples_per_million: u32,
}

impl Default for Tracing {
    fn default() -> Tracing {
        let (address, service_name) = ("localhost:4317".to_owned(), "etcd".to_owned());
        Tracing { address, service_name, instance_id: String::new(), samples_per_million: 0 }
    }
}
