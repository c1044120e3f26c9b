//! Settings of the gateway, of CORS, of profiles and of traces.

/// Settings of the gateway, of CORS, of profiles and of traces.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Settings {}
