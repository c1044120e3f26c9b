//! The controllers that publish a Service's backends: EndpointSlice, Endpoints, and the mirroring from the latter to the former.

pub(crate) mod legacy;
pub(crate) mod mirroring;
pub(crate) mod slice;

mod backends;
mod packing;
mod selection;

#[cfg(test)]
mod endpoints_test;

const HEADLESS_LABEL: &str = "service.kubernetes.io/headless";
const TRIGGER_TIME_ANNOTATION: &str = "endpoints.kubernetes.io/last-change-trigger-time";
