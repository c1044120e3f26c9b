//! The commands of the log and their results, which every layer of the state shares.

mod encoding;
mod outcome;
mod prefix;
pub(crate) mod txn;
mod unserved;

pub(crate) use encoding::decode_header;
pub use encoding::{BatchId, Command, Error, HEADER_BYTES, VERSION, encode_header};
pub use outcome::Outcome;
pub(crate) use outcome::Refusal;
pub(crate) use prefix::txn_prefix;
pub(crate) use unserved::Unserved;
