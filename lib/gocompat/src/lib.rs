//! Go's syntax for command lines, durations, booleans and quoted strings, which etcd and Kubernetes expose to their users.

mod date;
mod duration;
pub mod flag;
mod nearest;
mod text;

pub use date::days_in;
pub use duration::{BadDuration, Duration, parse_duration};
pub use nearest::nearest;
pub use text::{parse_bool, quote};
