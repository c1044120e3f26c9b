//! The Kubernetes half of `status`: components and their leaders, nodes and pods.

use std::io;
use std::time::Duration;

use fairlead_client::rest::{Client, ListOptions};
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_store_cli::demo::{Actor, Child as _, Screen, describe};
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Node, Pod};
use fairlead_typed::{Kind as _, ResourceKind};

use super::plane::{Part, Plane};
use crate::role::report::aligned;

/// How long to wait for the API. On a busy machine a late response must not be taken for an outage.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// How long to wait for the API while the store has no quorum, when no response is expected.
const NO_QUORUM_ANSWER_WITHIN: Duration = Duration::from_secs(2);
const PODS_SHOWN_MAX: usize = 50;

/// Things of one kind. The first column is the name.
struct Table {
    columns: &'static [&'static str],
    rows: Vec<Vec<String>>,
}

impl Table {
    /// For people; `None` without rows.
    fn text(&self) -> Option<String> {
        let header: Vec<String> = self.columns.iter().map(|column| (*column).to_owned()).collect();
        let rows = [&[header][..], &self.rows].concat();
        (!self.rows.is_empty()).then(|| aligned(&rows, 3, usize::MAX).map(|line| format!("\n  {line}")).collect())
    }

    /// For programs: a line for each row.
    fn lines(&self) -> impl Iterator<Item = String> {
        self.rows.iter().map(|row| {
            let fields = self.columns.iter().zip(row).skip(1).map(|(column, cell)| format!(" {column}={cell}"));
            row[0].clone() + &fields.collect::<String>()
        })
    }
}

/// Shows the tables and their summary.
pub(crate) async fn show(plane: &Plane, has_quorum: bool, screen: &mut Screen) -> io::Result<()> {
    let (tables, summary) = overview(plane, has_quorum).await;
    for table in tables {
        if !screen.is_interactive() {
            table.lines().try_for_each(|line| screen.ok(table.columns[0], &line, None))?;
        } else if let Some(text) = table.text() {
            screen.text(&text)?;
        }
    }
    match summary {
        Ok(summary) => screen.ok("api", &summary, None),
        Err(error) => screen.fail("api", &error),
    }
}

/// The tables, and a last line: `Err` if the API does not respond, and then only the processes are listed.
async fn overview(plane: &Plane, has_quorum: bool) -> (Vec<Table>, Result<String, String>) {
    let client = plane.client();
    let lists = async {
        tokio::try_join!(list::<Lease>(client, "kube-system"), list::<Node>(client, ""), list::<Pod>(client, ""))
    };
    let within = if has_quorum { ANSWER_WITHIN } else { NO_QUORUM_ANSWER_WITHIN };
    let lists = tokio::time::timeout(within, lists).await;
    let lists = lists.unwrap_or_else(|_| Err(format!("no response within {within:?}")));
    let cut: Vec<_> = plane.relays().faults().cut.iter().map(|(client, server)| format!("{client}→{server}")).collect();
    let cut = if cut.is_empty() { String::new() } else { format!("; cut: {}", cut.join(" ")) };
    match lists {
        Ok((leases, nodes, pods)) => {
            let ready = nodes.iter().filter(|node| node.is_ready()).count();
            let shown = if pods.len() > PODS_SHOWN_MAX { format!(" ({PODS_SHOWN_MAX} shown)") } else { String::new() };
            let summary = format!("{ready} of {} nodes are Ready, {} pods{shown}{cut}", nodes.len(), pods.len());
            (vec![components(plane, &leases), node_table(plane, &nodes, &pods), pod_table(&pods)], Ok(summary))
        }
        Err(error) => (vec![components(plane, &[]), node_table(plane, &[], &[])], Err(format!("{error}{cut}"))),
    }
}

/// The processes that hold a Lease, each with its identity there; `None` if the API does not respond.
pub(crate) async fn leaders(plane: &Plane) -> Option<Vec<(&str, String)>> {
    let leases = tokio::time::timeout(ANSWER_WITHIN, list::<Lease>(plane.client(), "kube-system")).await.ok()?.ok()?;
    let leaders = plane.parts().iter().filter(|part| role(part, &leases) == "leader").filter_map(|part| {
        let lease = leases.iter().find(|lease| lease.name() == part.program())?;
        Some((part.name(), lease.spec().holder_identity()?.to_owned()))
    });
    Some(leaders.collect())
}

async fn list<K: ResourceKind>(client: &Client, namespace: &str) -> Result<Vec<K>, String> {
    Api::<K>::new(client).within(namespace).list(&ListOptions::default()).await.map_err(|error| chain(&error))
}

/// A replica's identity is random, and it logs it when it stands for election.
fn role(part: &Part, leases: &[Lease]) -> &'static str {
    let Some(lease) = leases.iter().find(|lease| lease.name() == part.program()) else { return "-" };
    let holder = lease.spec().holder_identity().filter(|holder| !holder.is_empty());
    let log = std::fs::read(part.log()).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let candidacy = log.lines().rev().find(|line| line.contains(super::plane::CANDIDATE_READY));
    match holder.zip(candidacy) {
        Some((holder, candidacy)) if candidacy.contains(holder) => "leader",
        _ => "standby",
    }
}

fn components(plane: &Plane, leases: &[Lease]) -> Table {
    let row = |part: &Part| {
        let pid = part.supervised().pid().filter(|_| !part.is_stopped()).map_or("-".to_owned(), |pid| pid.to_string());
        let role = role(part, leases);
        let role = if part.is_stopped() && role != "leader" { "-" } else { role };
        let url = part.url().unwrap_or("-".to_owned());
        [part.name(), part.program(), describe(part.state()), role, &pid, &url].map(str::to_owned).to_vec()
    };
    Table {
        columns: &["component", "program", "state", "role", "pid", "url"],
        rows: plane.parts().iter().map(row).collect(),
    }
}

fn node_table(plane: &Plane, nodes: &[Node], pods: &[Pod]) -> Table {
    let row = |actor: &dyn Actor| {
        let status = match nodes.iter().find(|node| node.name() == actor.name()) {
            None => "-",
            Some(node) if !node.is_ready() => "NotReady",
            Some(node) if node.spec().unschedulable() => "Ready,SchedulingDisabled",
            Some(_) => "Ready",
        };
        let pods = pods.iter().filter(|pod| pod.spec().node_name() == actor.name() && !pod.is_finished()).count();
        [actor.name(), describe(actor.state()), status, &pods.to_string()].map(str::to_owned).to_vec()
    };
    Table { columns: &["node", "agent", "status", "pods"], rows: plane.nodes().map(|node| row(node)).collect() }
}

fn pod_table(pods: &[Pod]) -> Table {
    let row = |pod: &Pod| {
        let containers = pod.status().container_statuses();
        let ready = containers.iter().filter(|container| container.ready()).count();
        let node = pod.spec().node_name();
        vec![
            format!("{}/{}", pod.namespace(), pod.name()),
            if pod.is_terminating() { "Terminating" } else { pod.status().phase() }.to_owned(),
            format!("{ready}/{}", pod.spec().containers().iter().count()),
            containers.iter().map(|container| container.restart_count()).sum::<i64>().to_string(),
            if node.is_empty() { "-" } else { node }.to_owned(),
        ]
    };
    Table {
        columns: &["pod", "phase", "ready", "restarts", "node"],
        rows: pods.iter().take(PODS_SHOWN_MAX).map(row).collect(),
    }
}
