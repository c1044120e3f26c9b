//! The federation's decisions, as functions of their inputs. No I/O, and no clock.

mod divide;
pub(crate) mod fleet;
pub(crate) mod manifest;
pub(crate) mod orders;
#[cfg(test)]
mod plan_test;
pub(crate) mod readiness;
pub(crate) mod report;
mod select;
pub(crate) mod sum;
