//! The analyses behind `fairlead why`, `trace` and `history`, without I/O. `fairlead-inspect` reads their input from a cluster.

mod diff;
pub mod entry;
pub mod history;
pub mod secrets;
pub mod text;
pub mod trace;
pub mod why;
