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
const NO_REPORT: &str = "only Fairlead's node agent reports its network";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Show the peers, routes and NetworkPolicies of nodes. Exits with 1 if a node has a problem or does not respond.
    Status(StatusArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct StatusArgs {
    /// The nodes to show. Default: all but those with another kubelet than Fairlead's node agent.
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
        let (others, ours): (Vec<&Node>, Vec<&Node>) = nodes.iter().partition(|node| runs_other_kubelet(node));
        others.iter().for_each(|node| eprintln!("{} is left out: {NO_REPORT}", node.name()));
        anyhow::ensure!(others.is_empty() || !ours.is_empty(), "no node runs Fairlead's node agent");
        names.extend(ours.iter().map(|node| node.name().to_owned()));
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

/// A node that has reported no version yet may be ours.
fn runs_other_kubelet(node: &Node) -> bool {
    let version = node.status().node_info().kubelet_version();
    !version.is_empty() && !version.contains("+fairlead")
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
    let response = match api.untyped().subresource("proxy/network").get(name).await {
        Ok(response) => response,
        Err(error) if error.is_not_found() => {
            let is_other = api.get(name).await.is_ok_and(|node| node.as_ref().is_some_and(runs_other_kubelet));
            return Err(if is_other { format!("it runs another kubelet, and {NO_REPORT}") } else { chain(&error) });
        }
        Err(error) => return Err(chain(&error)),
    };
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_reports_another_version_runs_another_kubelet() {
        for (version, expected) in [("v1.34.3", true), ("v1.34.4+fairlead-0.6.0", false), ("", false)] {
            let mut node = Node::default();
            node.status_mut().node_info_mut().set_kubelet_version(version);
            assert_eq!(runs_other_kubelet(&node), expected, "{version}");
        }
    }
}
