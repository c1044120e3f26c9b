//! Ready nodes that other nodes cannot reach over the pods' network, or that the apiserver cannot connect to. No object shows
//! that, so some nodes are asked.

use fairlead_typed::core_v1::Node;

use super::{Context, Fix, Query, Report, id, names, problem, suspect};

/// How many other nodes are asked. They are the same for all nodes, which bounds the requests of a survey.
const WITNESSES: usize = 3;

/// `None` if the node cannot be asked, or does not run the built-in network.
fn unreachable_from<'f>(cx: &Context<'f>, node: &Node) -> Option<&'f [String]> {
    cx.lines_if_any(Query::UnreachableNodes { node: node.name().to_owned() })
}

fn advice(cx: &Context, node: &Node) -> Fix {
    let advice = "then check that the machine runs, and that firewalls pass the port of the network backend";
    Fix { command: "fairlead net status".to_owned(), ..cx.on("describe", node, &[]).advice(advice) }
}

/// For a node that is Ready. What cannot be read is noted, but leaves the verdict alone.
pub(super) fn node(cx: &Context, node: &Node) -> Option<Report> {
    match (pods(cx, node), connection(cx, node)) {
        (Some(pods), Some(connection)) => {
            Some(pods.evidence([connection.summary].into_iter().chain(connection.evidence)))
        }
        (pods, connection) => pods.or(connection),
    }
}

/// A node behind NAT is Ready, because it opens its own connections.
fn connection(cx: &Context, node: &Node) -> Option<Report> {
    let port = Some(node.status().daemon_endpoints().kubelet_endpoint().port()).filter(|port| *port > 0)?;
    let failure = cx.in_depth(|| cx.lines(Query::NodeConnection { node: node.name().to_owned() }).first())?;
    let summary = format!(
        "the apiserver cannot connect to port {port} of {}, so logs and exec fail there; it may be behind NAT or a firewall",
        id(node)
    );
    let advice = "then let the servers reach its address, as through a VPN; there is no reverse tunnel";
    Some(
        suspect("KubeletUnreachable", summary)
            .evidence([failure.clone()])
            .fix(cx.on("describe", node, &[]).advice(advice)),
    )
}

fn pods(cx: &Context, node: &Node) -> Option<Report> {
    cx.aside(|| {
        let all = cx.all::<Node>("")?;
        let ready = || all.iter().copied().filter(|each| each.is_ready());
        let others = || ready().filter(|other| other.name() != node.name());
        let asked = others().take(WITNESSES).filter_map(|other| Some((other, unreachable_from(cx, other)?)));
        let (asked, has) =
            (Vec::from_iter(asked), |lost: &[String], it: &Node| lost.iter().any(|name| name == it.name()));
        let mut failing = asked.clone();
        failing.retain(|(_, lost)| has(lost, node));
        let is_unanimous = failing.len() == asked.len();
        // A node that reaches no other is itself the one that is cut off.
        failing
            .retain(|(witness, lost)| is_unanimous || ready().any(|it| it.name() != witness.name() && !has(lost, it)));
        if !failing.is_empty() {
            let from = names(failing.iter().map(|(witness, _)| witness.name()));
            let summary = format!("{} is Ready, but its pods cannot be reached from {from}", id(node));
            let report = if is_unanimous { problem } else { suspect }("PodsUnreachable", summary);
            return Some(report.fix(advice(cx, node)));
        }
        others().next()?;
        let lost = cx.in_depth(|| unreachable_from(cx, node))?;
        let lost = Vec::from_iter(others().filter(|other| has(lost, other)).map(|other| other.name()));
        let summary = format!("{} cannot reach the pods on {}", id(node), names(&lost));
        (!lost.is_empty()).then(|| suspect("PeersUnreachable", summary).fix(advice(cx, node)))
    })
}

#[cfg(test)]
mod tests {
    use fairlead_typed::Instant;

    use super::super::why_test::object;
    use super::super::{Fact, Facts, Verdict};
    use super::*;

    /// Explains the first of the nodes `a` to `c`. Each has the nodes that it cannot reach, or `?` if it does not respond, or
    /// `!` if the apiserver cannot connect to it.
    fn explain(views: [&str; 3]) -> Report {
        let status =
            "status: {conditions: [{type: Ready, status: 'True'}], daemonEndpoints: {kubeletEndpoint: {Port: 10250}}}";
        let nodes = ["a", "b", "c"].map(|it| object("Node", it, "", status));
        let mut facts = Facts::new(Instant { seconds: 2_000_000_000, nanos: 0 }, "kubectl");
        loop {
            let query = match facts.explain(&nodes[0]) {
                Ok(report) => return report,
                Err(query) => *query,
            };
            let fact = match &query {
                Query::UnreachableNodes { node } => match views[usize::from(node.as_bytes()[0] - b'a')] {
                    "?" | "!" => Fact::Unavailable("no response".to_owned()),
                    view => Fact::Lines(view.chars().map(String::from).collect()),
                },
                Query::NodeConnection { .. } if views[0] == "!" => Fact::Lines(vec!["timed out".to_owned()]),
                Query::List { resource, .. } if resource.starts_with("Node.") => Fact::Objects(nodes.to_vec()),
                _ => Fact::Objects(Vec::new()),
            };
            facts.insert(query, fact);
        }
    }

    #[test]
    fn the_node_that_is_cut_off_is_blamed() {
        for (views, verdict, summary) in [
            (["bc", "a", "a"], Verdict::Problem, "cannot be reached from b, c"),
            (["?", "a", "?"], Verdict::Problem, "cannot be reached from b"),
            (["b", "a", ""], Verdict::Suspect, "cannot be reached from b"),
            (["b", "ac", "b"], Verdict::Suspect, "node/a cannot reach the pods on b"),
            (["!", "", ""], Verdict::Suspect, "behind NAT"),
            (["", "", "?"], Verdict::Healthy, "is Ready"),
        ] {
            let report = explain(views);
            assert!(report.verdict == verdict && report.summary.contains(summary), "{views:?}: {report}");
        }
        assert!(explain(["!", "a", "a"]).to_string().contains("behind NAT"));
        assert!(explain(["", "", "?"]).remarks.contains(&"not checked: no response".to_owned()));
    }
}
