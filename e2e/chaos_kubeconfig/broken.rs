//! Breaks each kind of request in turn, by errors and by silence, and requires that the run names it and does not pass.
//!
//! `make test-all` runs one cell with short bounds. `FAIRLEAD_PROOF=1` runs all with the default flags.

use std::time::Duration;

use fairlead_plane_run::{Cluster, check_file};
use fairlead_test_support::endpoints::Run;
use futures::StreamExt as _;
use serde_json::{Value, json};

use super::{assert_clean, run, start};

/// The runs mostly wait.
const CELLS_AT_ONCE: usize = 5;
const CELL_TIME_MAX: Duration = Duration::from_secs(420);

/// Each kind by its name in the reports, with the selectors of the proxy's rules for it. They spare the run's set-up and probes.
fn kinds() -> Vec<(&'static str, Vec<Value>)> {
    let named = |verb: &str, resource: &str, names: &[&str]| {
        names.iter().map(|name| json!({ "verbs": [verb], "resources": [resource], "name": name })).collect()
    };
    let read = |verb: &str, wanted: Value| {
        let mut parameters = json!({ "continue": "", "labelSelector": "", "sendInitialEvents": "" });
        parameters.as_object_mut().unwrap().extend(wanted.as_object().unwrap().clone());
        // The set-up makes one consistent list.
        let skip = u8::from(verb == "list" && wanted["resourceVersion"] == "");
        vec![json!({ "verbs": [verb], "resources": ["configmaps"], "parameters": parameters, "skip": skip })]
    };
    let any = |verb: &str, name: &str| vec![json!({ "verbs": [verb], "parameters": { name: null } })];
    let lease = |verb: &str| named(verb, "leases", &["election-1", "final-check"]);
    vec![
        ("get configmaps", named("get", "configmaps", &["*"])),
        ("create configmaps", named("create", "configmaps", &["shared-*", "election-1", "final-check"])),
        ("create configmaps (generateName)", named("create", "configmaps", &[""])),
        ("update configmaps", named("update", "configmaps", &["*"])),
        ("patch configmaps", named("patch", "configmaps", &["shared-*", "final-check"])),
        ("patch configmaps (by the leader)", named("patch", "configmaps", &["election-1"])),
        ("delete configmaps", named("delete", "configmaps", &["*"])),
        ("list configmaps", read("list", json!({ "resourceVersion": "" }))),
        ("list configmaps (resourceVersion=0)", read("list", json!({ "resourceVersion": "0" }))),
        ("list configmaps (NotOlderThan)", read("list", json!({ "resourceVersionMatch": "NotOlderThan" }))),
        ("list configmaps (Exact)", read("list", json!({ "resourceVersionMatch": "Exact" }))),
        ("list configmaps (labelSelector)", read("list", json!({ "labelSelector": null }))),
        ("list configmaps (continue)", any("list", "continue")),
        ("watch configmaps", read("watch", json!({ "resourceVersion": "" }))),
        ("watch configmaps (resourceVersion=0)", read("watch", json!({ "resourceVersion": "0" }))),
        ("watch configmaps (resourceVersion=N)", read("watch", json!({ "resourceVersion": null }))),
        ("watch configmaps (labelSelector)", read("watch", json!({ "labelSelector": null }))),
        ("watch configmaps (sendInitialEvents)", any("watch", "sendInitialEvents")),
        ("get leases", lease("get")),
        ("create leases", lease("create")),
        ("update leases", lease("update")),
        ("watch leases", named("watch", "leases", &["*"])),
    ]
}

/// A kind that the load gains must get its cells.
pub(super) fn assert_table_has_each_kind(run: &Run) {
    let (output, page) = (run.read("output"), run.saved("html"));
    let rows = output.lines().skip_while(|line| !line.starts_with("Kind ")).skip(1);
    let mut shown: Vec<_> = rows.take(kinds().len() + 2).filter_map(|row| row.split("  ").next()).collect();
    let mut wanted: Vec<_> = kinds().into_iter().map(|it| it.0).chain(["watch events", "elections"]).collect();
    shown.sort_unstable();
    wanted.sort_unstable();
    assert_eq!(shown, wanted, "{output}");
    assert!(wanted.iter().all(|kind| page.contains(&format!("<td>{kind}</td>"))));
}

struct Cell {
    kind: &'static str,
    selectors: Vec<Value>,
    action: Value,
}

fn cells() -> Vec<Cell> {
    let cells = kinds().into_iter().flat_map(|(kind, selectors)| {
        let silent_watch = kind.starts_with("watch").then(|| json!("withhold-events"));
        let actions = [json!({ "fail": "internal" }), json!("hang")].into_iter().chain(silent_watch);
        actions.map(move |action| Cell { kind, selectors: selectors.clone(), action })
    });
    cells.collect()
}

/// Returns what is wrong with the run's result.
async fn try_cell(cluster: &Cluster, client: String, cell: Cell, flags: &[&str]) -> Option<String> {
    let Cell { kind, selectors, action } = cell;
    let inject = |mut rule: Value| {
        (rule["client"], rule["action"]) = (client.as_str().into(), action.clone());
        cluster.proxy().inject(serde_json::from_value(rule).unwrap())
    };
    let _rules: Vec<_> = selectors.into_iter().map(inject).collect();
    let mut run = run(&cluster.kubeconfig(&client).await.unwrap(), None, flags);
    let exited = tokio::time::timeout(CELL_TIME_MAX, run.process.wait()).await;
    let (status, output) = (exited.ok().and_then(|it| it.unwrap().code()), run.read("output"));
    let cause = output.lines().find_map(|line| line.trim().strip_prefix("likeliest cause: ")).unwrap_or_default();
    println!("{kind}, {action}: status {status:?}: {cause}");
    let (never, lasting) = (format!("to {kind} succeeded"), format!("to {kind} and got"));
    let others: &[&str] = match kind {
        _ if action == "withhold-events" => &["had not sent", "did not send", "initial events"],
        "patch configmaps (by the leader)" => &["no new leader was elected and wrote"],
        _ => &[],
    };
    let is_named = others.iter().chain(&[&*never, &*lasting]).any(|name| cause.contains(name));
    (!(matches!(status, Some(1 | 3)) && is_named)).then(|| format!("{kind}, {action}: status {status:?}\n{output}"))
}

#[tokio::test]
async fn broken_kind_of_request_does_not_pass() {
    let (cluster, _directory) = start().await;
    let (mut cells, mut flags) = (cells(), &[][..]);
    if std::env::var_os("FAIRLEAD_PROOF").is_none() {
        cells.retain(|cell| cell.kind == "list configmaps (continue)" && cell.action != "hang");
        flags = &["--for=1s", "--recovery-timeout=16s"];
    }
    let tries =
        cells.into_iter().zip(1..).map(|(cell, number)| try_cell(&cluster, format!("cell-{number}"), cell, flags));
    let results: Vec<_> = futures::stream::iter(tries).buffer_unordered(CELLS_AT_ONCE).collect().await;
    let problems: Vec<_> = results.into_iter().flatten().collect();
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    assert_clean(cluster).await;
}

#[tokio::test]
async fn event_that_no_watch_gets_is_not_blamed_on_the_store() {
    let (cluster, _directory) = start().await;
    // The final check updates this ConfigMap once, and then deletes it.
    let rule = json!({ "client": "user", "action": "drop-events", "name": "final-check-*", "events": ["modified"] });
    let _rule = cluster.proxy().inject(serde_json::from_value(rule).unwrap());
    let mut run = run(&cluster.kubeconfig("user").await.unwrap(), None, &["--for=1s"]);
    run.finish(1, &["likeliest cause: an event was lost", "but https://127.0.0.1:"]).await;
    let report = check_file(&run.path("jsonl").unwrap()).unwrap().report;
    let violations: u64 = report.results.iter().map(|it| it.violation_count).sum();
    assert_eq!((report.violated(), violations), (vec!["watch-complete"], 1), "{}", report.text());
    assert_clean(cluster).await;
}
