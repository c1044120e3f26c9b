//! `fairlead net status`: each node's peers, routes and policies, as its agent reports them through the apiserver.
//!
//! Exit status: 0 if every node has responded and none has a problem, otherwise 1.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use fairlead_client::rest::{Client, ListOptions, Options};
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_net::Status;
use fairlead_typed::core_v1::Node;
use futures::StreamExt as _;

use super::process::{exit_code, runtime};

const REQUESTS_AT_ONCE: usize = 16;
const RESPOND_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Show the peers, routes and NetworkPolicies of nodes. Exits with 1 if a node has a problem or does not respond.
    Status(StatusArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct StatusArgs {
    /// The nodes to show. Default: all.
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    /// The output format.
    #[arg(short, long, default_value = "text", value_parser = ["text", "json"])]
    output: String,
    #[command(flatten)]
    cluster: fairlead_inspect::Flags,
}

pub(crate) fn run(Command::Status(args): &Command) -> ExitCode {
    exit_code(runtime("net").and_then(|runtime| runtime.block_on(status(args))))
}

async fn status(args: &StatusArgs) -> anyhow::Result<u8> {
    let options = Options { request_time_max: RESPOND_WITHIN, rate: 0.0, ..Options::default() };
    let api = Api::<Node>::new(&Client::new(args.cluster.config()?, options)?);
    let mut names = args.nodes.clone();
    if names.is_empty() {
        let nodes = api.list(&ListOptions::default()).await.context("cannot list the nodes")?;
        names.extend(nodes.iter().map(|node| node.name().to_owned()));
    }
    let reports = futures::stream::iter(names).map(|name| async {
        let status = fetch(&api, &name).await.unwrap_or_else(|error| Status {
            problems: [("agent".to_owned(), vec![error])].into(),
            ..Status::default()
        });
        (name, status)
    });
    let mut reports: BTreeMap<String, Status> = reports.buffer_unordered(REQUESTS_AT_ONCE).collect().await;
    compare_backends(&mut reports);
    let text = if args.output == "json" { serde_json::to_string_pretty(&reports)? + "\n" } else { render(&reports) };
    // A reader that has seen enough closes the pipe.
    drop(std::io::stdout().write_all(text.as_bytes()));
    let is_well = |status: &Status| status.problems.is_empty() && status.peers.iter().all(|peer| peer.is_up());
    Ok(u8::from(!reports.values().all(is_well)))
}

/// Pods reach only the nodes with the same backend, which no node can see by itself.
fn compare_backends(reports: &mut BTreeMap<String, Status>) {
    let mut known = reports.iter_mut().filter(|(_, status)| !["", "none"].contains(&status.backend.as_str()));
    let Some((name, first)) = known.next() else { return };
    for (_, status) in known.filter(|(_, status)| status.backend != first.backend) {
        let problem = format!("it uses {} and {name} uses {}; all nodes need the same", status.backend, first.backend);
        status.problems.entry("backend".to_owned()).or_default().push(problem);
    }
}

async fn fetch(api: &Api<Node>, name: &str) -> Result<Status, String> {
    let response = api.untyped().subresource("proxy/network").get(name).await.map_err(|error| chain(&error))?;
    let mut json = Vec::new();
    fairlead_api::json::encode_value(&mut json, response.fields.get("status").ok_or("its response has no status")?);
    serde_json::from_slice(&json).map_err(|error| format!("cannot read its response: {error}"))
}

fn render(reports: &BTreeMap<String, Status>) -> String {
    let mut tables = [
        vec!["NODE", "ADDRESS", "POD CIDR", "BACKEND", "MTU", "SERVICES"],
        vec!["NODE", "PEER", "ADDRESS", "STATE"],
        vec!["NODE", "ROUTE", "VIA"],
        vec!["NODE", "POLICY", "PODS"],
        vec!["NODE", "PART", "PROBLEM"],
    ]
    .map(|head| vec![head.into_iter().map(str::to_owned).collect::<Vec<_>>()]);
    let [nodes, peers, routes, policies, problems] = &mut tables;
    for (node, status) in reports {
        let row = |cells: &[&str]| [&[node.as_str()], cells].concat().into_iter().map(cell).collect::<Vec<_>>();
        let backend = status.backend.clone() + if status.user_space_tunnel { " (TUN)" } else { "" };
        let [mtu, services] = [Some(status.mtu as usize).filter(|mtu| *mtu > 0), status.services]
            .map(|n| n.map(|n| n.to_string()).unwrap_or_default());
        nodes.push(row(&[&status.address, &status.pod_cidr, &backend, &mtu, &services]));
        peers.extend(status.peers.iter().map(|peer| row(&[&peer.name, &peer.address, &peer.state])));
        routes.extend(status.routes.iter().map(|(to, via)| row(&[to, via])));
        policies.extend(status.policies.iter().flatten().map(|(name, pods)| row(&[name, &pods.to_string()])));
        for (part, messages) in &status.problems {
            problems.extend(messages.iter().map(|message| row(&[part, message])));
        }
    }
    tables.iter().filter(|rows| rows.len() > 1).map(|rows| table(rows)).collect::<Vec<_>>().join("\n")
}

/// A node's text must not control the terminal.
fn cell(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.trim().replace(char::is_control, " ") }
}

fn table(rows: &[Vec<String>]) -> String {
    super::report::aligned(rows, 3, usize::MAX).map(|line| line + "\n").collect()
}
