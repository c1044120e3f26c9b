//! What the one binary can be: a file per subcommand.

pub(crate) mod apiserver;
pub(crate) mod bench;
mod bench_cluster;
pub(crate) mod chaos;
pub(crate) mod cloud;
pub(crate) mod controllers;
pub(crate) mod demo;
pub(crate) mod dev;
pub(crate) mod image;
pub(crate) mod launcher;
pub(crate) mod net;
pub(crate) mod nodeagent;
pub(crate) mod proxy;
pub(crate) mod reference;
pub(crate) mod reset;
pub(crate) mod scheduler;

use fairlead_store_cli::process;
