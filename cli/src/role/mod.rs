//! What the one binary can be: a file per subcommand.

pub(crate) mod apiserver;
pub(crate) mod backup_values;
pub(crate) mod bench;
mod bench_cluster;
pub(crate) mod chaos;
pub(crate) mod cloud;
mod component;
pub(crate) mod controllers;
pub(crate) mod dashboard;
pub(crate) mod demo;
pub(crate) mod dev;
pub(crate) mod envtest;
pub(crate) mod federation;
pub(crate) mod get;
pub(crate) mod history;
pub(crate) mod image;
pub(crate) mod launcher;
pub(crate) mod logs;
pub(crate) mod net;
pub(crate) mod nodeagent;
pub(crate) mod proxy;
pub(crate) mod reference;
mod report;
pub(crate) mod reset;
pub(crate) mod scheduler;
pub(crate) mod trace;
pub(crate) mod why;

use fairlead_store_cli::process;
