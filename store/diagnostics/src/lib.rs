//! CPU profiles and OpenTelemetry traces.

pub mod profile;
mod profile_format;
pub mod traces;
