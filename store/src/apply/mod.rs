//! Apply: the single writer. Commands in log order go in; answers and events come out.

mod applier;
pub(crate) mod batches;
mod command;
pub(crate) mod entry;
mod log_reader;
pub(crate) mod meta;
mod outcome;
mod proposal;
pub(crate) mod requests;
pub(crate) mod stamp;
mod stopwatch;
mod tally;
pub(crate) mod txn;

pub use applier::{Answers, Applier, Applying, Error, Published, Tables};
pub use command::{BatchId, Command, Error as CommandError, HEADER_BYTES, VERSION, decode_header, encode_header};
pub use log_reader::{LogReader, Logged};
pub use outcome::{Applied, Outcome, Refusal};
pub(crate) use proposal::{Answer, Proposal, Reply};
