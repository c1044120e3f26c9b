//! Damages each file of a stopped server, by the rules of `store/cli/tests/process/damage`.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

#[path = "../../store/cli/tests/process/damage/cases.rs"]
mod cases;
mod server;
#[path = "../../store/cli/tests/process/damage/subject.rs"]
mod subject;
