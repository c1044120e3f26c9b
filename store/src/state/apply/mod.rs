//! Apply: the single writer. Commands in log order go in; answers and events come out.

mod applier;
pub(crate) mod batches;
#[cfg(test)]
mod cost_test;
pub(crate) mod entry;
pub(crate) mod fence;
mod log_reader;
mod offline;
mod proposal;
pub(crate) mod requests;
pub(crate) mod stamp;
mod stopwatch;
mod tally;

pub(crate) use applier::Applying;
pub use applier::{Answers, Applier, Error, Tables};
pub use log_reader::{LogReader, Logged};
pub(crate) use offline::offline_applier;
pub(crate) use proposal::{Answer, Proposal, Reply};

pub(crate) use proposal::has_jump;
