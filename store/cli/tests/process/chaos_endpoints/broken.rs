//! A run does not pass on a store that breaks one kind of request, or its events or expiries, and names what is broken.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::time::Duration;

use fairlead_chaos_tests::check::judge;
use fairlead_chaos_tests::history::{Event, History, Outcome, Request};
use fairlead_chaos_tests::report::Report;
use fairlead_test_support::endpoints::{Run, config, start};
use futures::{StreamExt as _, stream};
use tokio::process::Command;
use tokio::time::timeout;

use super::proxy::{self, Break, How};
use crate::PROGRAM;

/// The kinds of request, as the run's table names them.
const KINDS: [&str; 15] = [
    "Put",
    "Range",
    "Range (serializable)",
    "Range (at a revision)",
    "DeleteRange",
    "Txn",
    "LeaseGrant",
    "LeaseKeepAlive",
    "LeaseTimeToLive",
    "LeaseRevoke",
    "Lock",
    "Unlock",
    "Campaign",
    "Resign",
    "Watch",
];
const LATE: Break = Break::LateEvents(Duration::from_secs(40));
/// Runs side by side. They mostly wait.
const CELLS_AT_ONCE: usize = 6;
/// A run that waits for the recovery, the final reads and the clean-up in turn takes four minutes.
const CELL_PATIENCE: Duration = Duration::from_secs(420);

/// Runs the command through a proxy, and returns its exit status and its output.
async fn run_through(store: &str, broken: Break, flags: &[&str]) -> (Option<i32>, String, Run) {
    let (address, _proxy) = proxy::start(store, broken).await;
    let directory = tempfile::tempdir().unwrap();
    let output = File::create(directory.path().join("output")).unwrap();
    let mut command = Command::new(PROGRAM);
    command.args(["chaos", "run", "--out=out", "--endpoints", &address]).args(flags);
    command.env_remove("ETCDCTL_COMMAND_TIMEOUT").current_dir(directory.path()).kill_on_drop(true);
    let process = command.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap();
    let mut run = Run { process, directory };
    let status = timeout(CELL_PATIENCE, run.process.wait()).await.ok().and_then(|status| status.unwrap().code());
    (status, run.read("output"), run)
}

/// The output of the run, if it did not end as it should.
async fn check_cell(store: &str, broken: Break, flags: &[&str]) -> Option<String> {
    let (status, output, _) = run_through(store, broken, flags).await;
    let cause = output.lines().find_map(|line| line.strip_prefix("likeliest cause: ")).unwrap_or_default();
    println!("{broken:?}: status {status:?}: {cause}");
    let is_named = match broken {
        Break::Nothing => return (status != Some(0)).then_some(output),
        Break::Requests(kind, _) => names(cause, kind),
        Break::Events(_) | Break::LateEvents(_) => cause.ends_with("(I-27)"),
        Break::Progress => cause.ends_with("(I-25)"),
        Break::PrevKv => cause.contains("but prev_kv is missing"),
        Break::EventLease => cause.contains(", lease "),
        Break::FalseCompaction => cause.contains("no client had compacted"),
        Break::LongLeases(_) => cause.ends_with("(I-30)"),
    };
    (!(is_named && matches!(status, Some(1 | 3)))).then(|| format!("{broken:?}: status {status:?}\n{output}"))
}

fn names(cause: &str, kind: &str) -> bool {
    let phrases = ["requests in a row", "requests failed", "never succeeded", "succeeded at"];
    phrases.iter().any(|phrase| format!(" {cause}").contains(&format!(" {kind} {phrase}")))
}

/// Several runs can share a store, so all cells do.
async fn check_cells(cells: Vec<Break>, flags: &[&str]) {
    let (_cluster, store, _) = start(config(1)).await;
    let checked = stream::iter(cells).map(|broken| check_cell(&store, broken, flags)).buffer_unordered(CELLS_AT_ONCE);
    let wrong: Vec<String> = checked.collect::<Vec<_>>().await.into_iter().flatten().collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[tokio::test]
async fn no_broken_kind_passes_with_default_flags() {
    let mut cells = vec![Break::Nothing, LATE, Break::Progress, Break::LongLeases(1), Break::LongLeases(2)];
    for how in [How::Errors, How::Silence] {
        cells.extend(KINDS.map(|kind| Break::Requests(kind, how)));
        cells.push(Break::Events(how));
    }
    check_cells(cells, &[]).await;
}

#[tokio::test]
async fn short_run_finds_failing_txns_late_events_and_long_leases() {
    check_cells(vec![Break::Requests("Txn", How::Errors), LATE, Break::LongLeases(1)], &["--for=1s"]).await;
}

#[tokio::test]
async fn events_without_prev_kv_or_lease_and_a_false_compaction_are_found() {
    check_cells(vec![Break::PrevKv, Break::EventLease, Break::FalseCompaction], &["--for=3s"]).await;
}

/// The name of a request's row in the table.
fn kind(request: &Request) -> &'static str {
    match request {
        Request::Range(range) if range.revision != 0 => "Range (at a revision)",
        Request::Range(range) if range.serializable => "Range (serializable)",
        Request::Range(_) => "Range",
        Request::Put(_) => "Put",
        Request::Delete(_) => "DeleteRange",
        Request::Txn(_) => "Txn",
        Request::Compact(_) => "Compact",
        Request::Grant(_) => "LeaseGrant",
        Request::KeepAlive(_) => "LeaseKeepAlive",
        Request::TimeToLive(_) => "LeaseTimeToLive",
        Request::Revoke(_) => "LeaseRevoke",
        Request::Lock(_) => "Lock",
        Request::Unlock(_) => "Unlock",
        Request::Campaign(_) => "Campaign",
        Request::Resign(_) => "Resign",
    }
}

/// The history in which no request of a kind gets its response. Its effects stay, as when a proxy breaks responses.
fn without_responses(history: &History, broken: &str, error: &str) -> History {
    let (mut records, mut kinds) = (history.records().to_vec(), BTreeMap::new());
    records.retain(|record| !(broken == "Watch" && matches!(record.event, Event::Watch(_))));
    for record in &mut records {
        match &mut record.event {
            Event::Invoke(invoke) => {
                kinds.insert(invoke.op, kind(&invoke.request));
                // No client continues after an unknown result.
                invoke.client = invoke.op;
            }
            Event::Return(back) if kinds[&back.op] == broken => back.outcome = Outcome::Unknown(error.to_owned()),
            _ => {}
        }
    }
    History::new(history.header().clone(), records).unwrap()
}

#[tokio::test]
async fn passing_history_does_not_pass_without_the_responses_to_any_one_kind() {
    let (_cluster, store, _) = start(config(1)).await;
    let (status, output, run) = run_through(&store, Break::Nothing, &["--for=2s"]).await;
    assert_eq!(status, Some(0), "{output}");
    // Each row has a success, and the table has no kind that these tests do not break.
    let rows: Vec<_> = output.lines().skip_while(|line| !line.starts_with("Kind ")).skip(1).collect();
    let kinds: Vec<_> = rows.iter().map(|row| row.split("  ").next().unwrap()).collect();
    assert_eq!(kinds, [&KINDS[..], &["watch event", "lease expiry, after the TTL"]].concat(), "{output}");
    assert!(rows.iter().all(|row| row.ends_with('s')), "{output}");

    let history = History::read(BufReader::new(File::open(run.path("jsonl").unwrap()).unwrap())).unwrap();
    let cause = |history: &History| Report::of(history, &judge(history), "").unwrap().summary.likeliest_cause();
    assert_eq!(cause(&without_responses(&history, "none", "")), None);
    for kind in KINDS {
        for error in ["unavailable", "no answer in time"] {
            let cause = cause(&without_responses(&history, kind, error)).unwrap_or_default();
            assert!(names(&cause, kind), "{kind}, {error}: {cause:?}");
        }
    }
}
