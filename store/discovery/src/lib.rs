//! Finds the members of a new cluster, by DNS SRV records ([`srv`]) or through another cluster ([`registry`]).
//!
//! Both return the members in the form of `--initial-cluster`. Does not: read flags, or decide whether a start is the first.

pub mod dns;
pub mod registry;
pub mod srv;
