//! Rotation of the CAs, the tokens, the key that encrypts Secrets, and the key that signs ServiceAccount tokens.
//!
//! ```text
//! a command, or the store's leader ─▶ next generation of the keys, in the store ─▶ each server's cluster.json and files
//!                 ▲                                                                          │
//!                 ╰──────────────────── all servers have acknowledged it ◀───────────────────╯
//! ```
//!
//! Each generation works beside the one before, and follows only when every server has that one. So a rotation can stop anywhere, for
//! any time, and goes on by itself.

mod account_key;
mod handover;
mod keyring;
mod plan;
mod record;
#[cfg(test)]
mod rotation_test;
pub(crate) mod token_holders;

pub(crate) use account_key::AccountKeys;
pub(crate) use handover::HandoverKey;
pub(crate) use keyring::{Keyring, save};
pub(crate) use plan::{CaRotation, History};
pub(crate) use record::{KEYS, Record, Server};
