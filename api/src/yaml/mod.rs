//! YAML in and out, by way of JSON, as upstream has it.
//!
//! The way in: [`to_json`], then `json::decode`. The way out: `json::encode`, then [`from_json`]. So there is one decoder and
//! one encoder, and YAML only has to agree with upstream on what a scalar means and how text is quoted.

mod convert;
mod emit;
mod key_order;
mod page;
mod scalar;
#[cfg(test)]
mod upstream_test;

pub use convert::{Converted, to_json, to_strings};
pub use emit::from_json;
pub use fairlead_yaml::{Error, decode};
