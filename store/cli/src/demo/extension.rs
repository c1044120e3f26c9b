//! What a demo can have beside its members: further processes, links that can be cut, and a dashboard.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use fairlead_chaos_tests::cluster::process::Cluster;
use futures::future::{self, LocalBoxFuture};
use tokio::sync::mpsc;

use super::{Actor, Screen, Stats};

/// The faults that have been injected, as a load balancer's health checks would see them.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    /// Clients and servers between which nothing passes.
    pub cut: BTreeSet<(String, String)>,
    pub stopped: BTreeSet<String>,
    pub paused: BTreeSet<String>,
    /// Clients of the store that are cut off from its majority.
    pub without_store: BTreeSet<String>,
}

/// Each method's default adds nothing. An extension is dropped before the members stop, which must end its processes.
pub trait Extension {
    /// Checks its prerequisites before anything starts. Returns each of its servers, with its port and its usual port.
    fn prepare(&mut self) -> anyhow::Result<Vec<(&'static str, u16, u16)>> {
        Ok(Vec::new())
    }

    /// After that, whether whoever can write to the store could run a program on this machine. The store then needs certificates.
    fn runs_containers(&self) -> bool {
        false
    }

    /// Starts its processes, once the members have a leader.
    fn start<'a>(&'a mut self, _: &'a Cluster, _: &'a mut Screen) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        Box::pin(future::ok(()))
    }

    /// A client that the user can try: its name, the command that sets it up, and further lines for a person.
    fn client(&self) -> Option<(&'static str, String, Vec<String>)> {
        None
    }

    /// Called once, before the prompt appears. Returns commands that do not come from the prompt.
    fn attach(&mut self, _: &mut Screen) -> Option<mpsc::Receiver<String>> {
        None
    }

    /// Runs beside the prompt.
    fn serve<'a>(&'a self, _: &'a Cluster) -> LocalBoxFuture<'a, Infallible> {
        Box::pin(future::pending())
    }

    fn actors(&self) -> Vec<&dyn Actor> {
        Vec::new()
    }

    /// Each pair of a client and a server whose link can be cut.
    fn links(&self) -> Vec<(&str, &str)> {
        Vec::new()
    }

    fn set_faults(&self, _: &Faults) {}

    /// Called when the workload starts or stops.
    fn set_workload(&self, _: Option<Arc<Stats>>) {}

    /// Shows its part of `status`.
    fn show_status<'a>(&'a self, _has_quorum: bool, _: &'a mut Screen) -> LocalBoxFuture<'a, io::Result<()>> {
        Box::pin(future::ok(()))
    }
}

/// The demo of the store's own binary.
pub(crate) struct StoreAlone;

impl Extension for StoreAlone {}
