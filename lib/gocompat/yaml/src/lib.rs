//! Reads YAML as Go's `sigs.k8s.io/yaml` does, for etcd's configuration file and for Kubernetes' objects. Does no I/O.

mod encoding;
mod lenient;
mod parse;
mod resolve;
mod value;

pub use encoding::decode;
pub use parse::{DEPTH_MAX, Document, Error, go_float, parse, parse_strings};
pub use resolve::{Resolved, is_base_60, resolve};
pub use value::Value;
