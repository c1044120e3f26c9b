//! Damages each file of a stopped server, by the rules of `dev/tests/support/src/damage`.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

mod server;
