//! What the reports of all benchmarks are made of: medians, ratios, bounds, verdicts, the machine, and tables.
//!
//! It has no Kubernetes dependency, so that the store's benchmark builds alone. Each benchmark has its own JSON.

mod bound;
mod machine;
mod ratio;
pub mod text;

pub use bound::{Bound, Verdict};
pub use machine::Machine;
pub use ratio::{Ratio, median};
