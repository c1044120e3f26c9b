//! The commands of the log and their results, which every layer of the state shares. `apply` has their public names.

mod encoding;
mod outcome;
pub(crate) mod txn;
mod unserved;

pub use encoding::{BatchId, Command, Error, HEADER_BYTES, VERSION, decode_header, encode_header};
pub use outcome::{Applied, Outcome, Refusal};
pub use unserved::Unserved;
