//! The JSON gateway, CORS, profiles, traces and log rotation.

mod clients;
mod compare;
mod diagnostics;
mod listeners;
mod traces;
mod wire;

crate::flags::scenarios! {
    listeners::gateway_switch => "enable-grpc-gateway";
    listeners::cors => "cors";
    diagnostics::cpu_profile => "enable-pprof";
    diagnostics::log_rotation => "enable-log-rotation log-rotation-config-json";
    traces::export => "enable-distributed-tracing distributed-tracing-address distributed-tracing-service-name
        distributed-tracing-instance-id distributed-tracing-sampling-rate";
}
