//! What is served under `/api` and `/apis`: a file for each verb, and how objects come in and go out.
//!
//! ```text
//! Ask: who, what, how ─▶ verb ─▶ registry::Store ─▶ show: version, form, table ─▶ respond
//! ```
//!
//! Promises: upstream's answers, errors included, to the letter.
//! Does not: decide who may ask; or know what kinds are like.
//! Source: apiserver `pkg/endpoints`.

mod ask;
mod create;
pub(crate) mod decode;
mod delete;
mod get;
mod gzip_stream;
mod list;
pub(crate) mod negotiate;
mod owners;
mod pace;
pub(crate) mod parameters;
pub(crate) mod parts;
mod patch;
mod pieces;
pub(crate) mod respond;
mod sent;
mod show;
mod table;
mod tenancy;
mod update;
mod values;
mod watch;

pub(crate) use ask::{Ask, not_allowed, serve};

#[cfg(test)]
mod endpoints_test;
#[cfg(test)]
pub(crate) mod testing;
