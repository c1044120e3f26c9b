//! JSON in and out, driven by the schema.
//!
//! The way in: [`interpret()`] finds out what a body says it is; [`decode()`] makes an object of a built-in type of it,
//! [`decode_free`] one of a custom resource. The way out: [`encode()`]. Both are exact to the byte and the word: see there.

mod codec;
mod compact;
mod decode;
mod encode;
mod error;
mod indent;
mod interpret;
mod reader;
mod salvage;
mod scan;
mod zero;

pub(crate) use codec::complaint;
pub(crate) use compact::decode as decode_compact;
pub use decode::{Decoded, PROBLEMS_MAX, Unknown, decode, decode_any, decode_free, decode_shared, decode_value};
pub(crate) use decode::{decode_free_valid, decode_valid};
pub use encode::{encode, encode_checked, encode_into, encode_value, to_string, to_vec};
pub(crate) use encode::{escaped, is_empty, string};
pub use error::Error;
pub use indent::indent;
pub use interpret::{Interpreted, NoKind, interpret};
pub(crate) use reader::{Reader, Token};
pub use salvage::{salvage, split_list};
pub use scan::{DEPTH_MAX, SyntaxError, validate};
pub(crate) use zero::{is_zero, zero};

#[cfg(test)]
mod json_test;
