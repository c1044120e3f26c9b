//! Words for validation: a [`Cursor`] walks an object and knows its path, and the rest are rules that many kinds share.
//!
//! A rule takes a cursor and pushes complaints; texts are upstream's. Bad objects are tested by table, see `testing`.

pub mod conditions;
pub mod counts;
#[cfg(test)]
mod coverage;
mod cursor;
pub mod domains;
pub mod go;
pub mod internal;
pub mod ip;
pub mod metadata;
pub mod names;
pub mod pattern;
pub mod percent;
pub mod ports;
pub mod resources;
pub mod selector;
pub mod semver;
#[cfg(test)]
pub mod tables;
#[cfg(test)]
pub mod testing;
pub mod webhook;

pub use cursor::Cursor;
