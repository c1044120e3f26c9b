//! CPU profiles and OpenTelemetry traces.
