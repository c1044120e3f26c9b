//! Sums the nodes' progress into the status of each LogDestination.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use fairlead_client::cache::Informer;
use fairlead_client::rest::{self, Client, ListOptions, Patch};
use fairlead_client::typed::resource;
use fairlead_errors::chain;
use fairlead_typed::core_v1::Node;
use futures::StreamExt as _;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::Archive;
use crate::destination::{self, Destination, field_json};
use crate::report::{Progress, Report, brief};

const PERIOD: Duration = Duration::from_secs(5);
/// Added to the period for each node, which bounds the rate of requests.
const PERIOD_PER_NODE: Duration = Duration::from_millis(50);
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
const NODES_AT_A_TIME: usize = 32;
const LISTED_NODES_MAX: usize = 20;

/// A node's last report, and why there is no newer one.
type Reports = BTreeMap<String, (Report, Option<String>)>;

async fn read_report(admin: Client, node: String) -> (String, Result<Report, String>) {
    let request = admin.get_raw(format!("/api/v1/nodes/{node}/proxy/logShipping"), String::new(), "application/json");
    let report = match timeout(NODE_TIMEOUT, request).await {
        Ok(Ok(body)) => serde_json::from_slice(&body).map_err(|error| format!("malformed report: {error}")),
        Ok(Err(error)) if error.is_not_found() => Err("the node does not retain logs".to_owned()),
        Ok(Err(error)) => Err(format!("the node does not respond: {}", chain(&error))),
        Err(_) => Err("the node does not respond".to_owned()),
    };
    (node, report)
}

async fn read_reports(admin: &Client, reports: &mut Reports) -> Result<(), rest::Error> {
    let nodes = admin.api(&resource::<Node>()).metadata().list_all(&ListOptions::default()).await?.items;
    let requests: Vec<_> = nodes.iter().map(|node| read_report(admin.clone(), node.name().to_owned())).collect();
    let (mut responses, mut earlier) =
        (futures::stream::iter(requests).buffer_unordered(NODES_AT_A_TIME), std::mem::take(reports));
    while let Some((node, report)) = responses.next().await {
        let entry = report
            .map_or_else(|error| (earlier.remove(&node).unwrap_or_default().0, Some(error)), |report| (report, None));
        reports.insert(node, entry);
    }
    Ok(())
}

fn add(sum: &mut Progress, node: &Progress) {
    let add = |sum: &mut u64, count: u64| *sum = sum.saturating_add(count).min(1 << 53);
    add(&mut sum.sent_lines, node.sent_lines);
    add(&mut sum.pending_lines, node.pending_lines);
    add(&mut sum.simplified_lines, node.simplified_lines);
    add(&mut sum.failed_requests, node.failed_requests);
    node.dropped_lines.iter().for_each(|(reason, lines)| add(sum.dropped_lines.entry(*reason).or_default(), *lines));
    sum.lag_seconds = sum.lag_seconds.max(node.lag_seconds);
}

fn status(destination: &Destination, reports: &Reports, old: &Value, now: &str) -> Value {
    let (mut sum, mut nodes) =
        (Progress { observed_generation: destination.generation, ..Progress::default() }, Vec::new());
    for (node, (report, failure)) in reports {
        let mut progress = report.get(&destination.name).cloned().unwrap_or_default();
        (progress.error, progress.warning) =
            (brief(failure.as_ref().unwrap_or(&progress.error)), brief(&progress.warning));
        add(&mut sum, &progress);
        nodes.push((node, progress));
    }
    nodes.sort_by_key(|(_, it)| {
        (it.error.is_empty(), it.dropped_lines.is_empty(), it.warning.is_empty(), Reverse(it.lag_seconds))
    });
    let failing = nodes.iter().filter(|(_, it)| !it.error.is_empty()).count();
    let behind = nodes.iter().find(|(_, it)| it.observed_generation != destination.generation);
    let (ready, reason, message) = match (&destination.spec, behind) {
        (Err(error), _) => ("False", "InvalidSpec", error.clone()),
        _ if failing > 0 => {
            ("False", "Failing", format!("{failing} of {} nodes; {}: {}", nodes.len(), nodes[0].0, nodes[0].1.error))
        }
        (_, Some((node, _))) => ("Unknown", "Starting", format!("waiting for {node}")),
        _ => {
            let warned = nodes.iter().find(|(_, it)| !it.warning.is_empty());
            let warning = warned.map(|(node, it)| format!("last warning of {node}: {}", it.warning));
            ("True", "Shipping", warning.unwrap_or_default())
        }
    };
    let (mut status, old) = (json!(sum), &old["conditions"][0]);
    let since = old["lastTransitionTime"].as_str().filter(|_| old["status"] == ready).unwrap_or(now);
    status["droppedLinesTotal"] = sum.dropped_lines.values().sum::<u64>().into();
    status["conditions"] = json!([{
        "type": "Ready", "status": ready, "reason": reason, "message": message,
        "lastTransitionTime": since, "observedGeneration": destination.generation,
    }]);
    status["nodes"] =
        nodes.iter().take(LISTED_NODES_MAX).map(|(node, progress)| (node.as_str(), json!(progress))).collect();
    status
}

async fn write_status(informer: &Informer, destination: &Destination, reports: &Reports) -> Result<(), rest::Error> {
    let object = informer.lister().list().into_iter().find(|object| object.uid() == destination.uid);
    let old: Value =
        object.and_then(|object| serde_json::from_slice(&field_json(&object, "status")).ok()).unwrap_or_default();
    let new = status(destination, reports, &old, &format!("{:.0}", jiff::Timestamp::now()));
    if new == old {
        return Ok(());
    }
    let operation = json!({"op": "add", "path": "/status", "value": new}).to_string();
    let patch = Patch::Json(fairlead_api::json::decode_value(operation.as_bytes()).into_iter().collect());
    informer.api().subresource("status").patch(&destination.name, &patch).await.map(drop)
}

/// Never returns.
pub(super) async fn maintain(admin: &Client, informer: &Informer, own: Option<&Archive>) {
    let (admin, mut reports) = (admin.with_own_rate(), Reports::new());
    loop {
        let mut result = read_reports(&admin, &mut reports).await;
        if result.is_ok() {
            reports.extend(own.map(|archive| (archive.settings.node.clone(), (archive.progress(), None))));
            for destination in destination::list(informer) {
                result = result.and(write_status(informer, &destination, &reports).await);
            }
        }
        if let Err(error) = result {
            tracing::warn!(error = chain(&error), "cannot update the status of LogDestinations");
        }
        sleep(PERIOD + PERIOD_PER_NODE * reports.len() as u32).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::destination::Spec;
    use crate::report::Reason;

    #[test]
    fn the_status_sums_all_nodes_and_names_one_that_fails() {
        let spec = Spec::parse(br#"{"type": "Loki", "url": "http://127.0.0.1:1"}"#);
        let mut destination = Destination { name: "d".into(), uid: "u".into(), generation: 1, spec };
        let progress = Progress {
            observed_generation: 1,
            sent_lines: 2,
            dropped_lines: [(Reason::Expired, 1)].into(),
            ..Progress::default()
        };
        let mut reports: Reports =
            (10..40).map(|node| (format!("n{node}"), ([("d".into(), progress.clone())].into(), None))).collect();
        let ready = status(&destination, &reports, &Value::Null, "then");
        assert_eq!((&ready["sentLines"], &ready["droppedLines"]), (&json!(60), &json!({"Expired": 30})));
        assert_eq!(ready["conditions"][0]["status"], "True");
        assert_eq!(status(&destination, &reports, &ready, "now"), ready);

        destination.generation = 2;
        assert_eq!(status(&destination, &reports, &ready, "now")["conditions"][0]["reason"], "Starting");
        reports.get_mut("n39").unwrap().1 = Some("down".into());
        let failing = status(&destination, &reports, &ready, "now");
        assert_eq!(failing["conditions"][0]["message"], "1 of 30 nodes; n39: down");
        assert_eq!(
            (&failing["nodes"]["n39"]["sentLines"], failing["nodes"].as_object().unwrap().len()),
            (&json!(2), LISTED_NODES_MAX)
        );
    }
}
