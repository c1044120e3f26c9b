//! Damage to each file of a data directory, and a process that is started on the result.

pub mod cases;
pub mod subject;
