//! `fairlead demo`: the store's demo, with a dashboard, a control plane and nodes added.

mod node;
mod overview;
mod plane;
mod relay;
mod start;
mod web;

use std::convert::Infallible;
use std::io;
use std::process::ExitCode;
use std::sync::Arc;

use fairlead_chaos_tests::cluster::process::Cluster;
use fairlead_plane_run::busybox;
use fairlead_store_cli::demo::{self as store, Actor, Extension, Faults, Screen, Stats};
use futures::future::LocalBoxFuture;
use tokio::sync::mpsc;

use super::dev::node::{NetworkArgs, Runtime};
use plane::{Place, Plane};
use web::Web;

const STRICT_PORTS_HELP: &str = "Fail when 2379, 22379, 32379, 6443 or 6444 is in use, instead of taking a free port";

/// Three members of the store, two apiservers, controllers, schedulers and nodes in a temporary directory, with a prompt for injecting faults.
///
/// If its input or output is a pipe, it prints one line per event, starting with `ok` or `fail`, reads commands from
/// standard input, and runs until SIGTERM.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
#[command(mut_arg("strict_ports", |arg| arg.help(STRICT_PORTS_HELP)))]
pub(crate) struct Args {
    #[command(flatten)]
    store: store::Args,
    /// Run the store alone, without apiservers and controllers.
    #[arg(long)]
    store_only: bool,
    /// The number of nodes. With 0 there are no schedulers either.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(..=20))]
    nodes: u8,
    /// What runs pods. Default: containers where they can work, otherwise fake.
    #[arg(long, value_enum)]
    runtime: Option<Runtime>,
    /// The controllers to run, as kube-controller-manager's flag of this name takes them.
    #[arg(long, value_name = "NAMES", default_value = "*", allow_hyphen_values = true)]
    controllers: String,
    #[command(flatten)]
    network: NetworkArgs,
}

/// Runs the demo to its end.
pub(crate) fn run(args: &Args) -> ExitCode {
    let demo = Demo { args: args.clone(), runtime: None, places: Vec::new(), web: None, clicks: None, plane: None };
    store::run(&args.store, Box::new(demo))
}

struct Demo {
    args: Args,
    /// What runs pods, and why it is not containers; `None` without nodes.
    runtime: Option<(Runtime, Option<String>)>,
    /// The apiservers' ports, until they start.
    places: Vec<Place>,
    web: Option<Web>,
    /// The commands of the dashboard's buttons, until the prompt takes them.
    clicks: Option<mpsc::Receiver<String>>,
    plane: Option<Plane>,
}

impl Extension for Demo {
    fn prepare(&mut self) -> anyhow::Result<Vec<(&'static str, u16, u16)>> {
        if !self.args.store_only {
            self.runtime = (self.args.nodes > 0).then(|| Runtime::choose(self.args.runtime)).transpose()?;
            self.places = plane::places()?;
        }
        Ok(self.places.iter().map(|place| (place.name, place.port.address().port(), place.wanted)).collect())
    }

    fn runs_containers(&self) -> bool {
        matches!(self.runtime, Some((Runtime::Containers, _)))
    }

    fn start<'a>(&'a mut self, cluster: &'a Cluster, screen: &'a mut Screen) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async move {
            if !self.args.store_only {
                let (places, has_nodes) = (std::mem::take(&mut self.places), self.runtime.is_some());
                let plane = start::control_plane(cluster, places, has_nodes, &self.args.controllers, screen).await?;
                let plane = self.plane.insert(plane);
                if let Some(runtime) = self.runtime.take() {
                    start::nodes(&self.args, cluster, plane, runtime, screen).await?;
                }
            }
            let (web, clicks) = Web::bind(cluster, self.plane.as_ref()).await?;
            screen.ok("dashboard", &web.dashboard.url().replace("/#", "/demo#"), None)?;
            (self.web, self.clicks) = (Some(web), Some(clicks));
            Ok(())
        })
    }

    fn client(&self) -> Option<(&'static str, String, Vec<String>)> {
        let setup = format!("export KUBECONFIG={}", self.plane.as_ref()?.kubeconfig().display());
        let example = match self.args.nodes {
            0 => "kubectl get namespaces && kubectl create configmap greeting --from-literal=to=you".to_owned(),
            _ => format!("kubectl create deployment web --image={} --replicas=3 -- httpd -f", busybox::NAME),
        };
        Some(("kubectl", setup, vec![example, "a2.kubeconfig beside it asks the other apiserver".to_owned()]))
    }

    fn attach(&mut self, screen: &mut Screen) -> Option<mpsc::Receiver<String>> {
        let page = Arc::clone(&self.web.as_ref()?.demo);
        // The lines after the first are the end of a log, which the terminal shows.
        screen.mirror_to(Box::new(move |is_ok, what, details| match details.split_once('\n') {
            Some((first, _)) => page.report(is_ok, what, &format!("{first} see the demo's terminal")),
            None => page.report(is_ok, what, details),
        }));
        self.clicks.take()
    }

    fn serve<'a>(&'a self, cluster: &'a Cluster) -> LocalBoxFuture<'a, Infallible> {
        Box::pin(self.web.as_ref().expect("the demo has started").run(cluster, self.plane.as_ref()))
    }

    fn actors(&self) -> Vec<&dyn Actor> {
        let parts = self.plane.iter().flat_map(Plane::parts).map(|part| -> &dyn Actor { part });
        parts.chain(self.plane.iter().flat_map(Plane::nodes).map(|node| -> &dyn Actor { node })).collect()
    }

    fn links(&self) -> Vec<(&str, &str)> {
        self.plane.iter().flat_map(|plane| plane.relays().links()).collect()
    }

    fn set_faults(&self, faults: &Faults) {
        if let Some(plane) = &self.plane {
            plane.relays().set_faults(faults.clone());
        }
    }

    fn set_workload(&self, stats: Option<Arc<Stats>>) {
        if let Some(web) = &self.web {
            web.writes.replace(stats);
        }
    }

    fn show_status<'a>(&'a self, has_quorum: bool, screen: &'a mut Screen) -> LocalBoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let Some(plane) = &self.plane else { return Ok(()) };
            overview::show(plane, has_quorum, screen).await
        })
    }
}
