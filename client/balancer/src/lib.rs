//! Leads a node's connections to an apiserver that works, and moves them when that one dies, hangs or loses its store.
//!
//! A [`Balancer`] forwards TCP connections and chooses their server. [`Failover`] runs one inside a process, for that process's
//! own clients, so that it depends on no other process of its machine.

mod balancer;
mod failover;
mod probe;
mod source;

pub use balancer::Balancer;
pub use failover::{Failover, list_file, list_text, parse_list};
pub use probe::{Connect, SERVER_NAME, list_servers};
