//! The search, the journal and the table on a subject that only pretends to run, and the harms on written histories.

use std::cell::{Cell, RefCell};

use super::*;
use crate::history::{Event, Fault, FaultStep, Figures, Header, History, Limits, Member, MemberStep, SCHEMA};

/// Has each harm from its level on.
struct Pretended {
    identity: &'static str,
    thresholds: Vec<(Harm, u64)>,
    /// The first trial of every point has every harm.
    is_flaky: bool,
    /// Trials that succeed before the harness fails.
    left: Cell<usize>,
    tried: RefCell<Vec<Point>>,
}

fn pretended(thresholds: &[(Harm, u64)]) -> Pretended {
    let (left, tried) = (Cell::new(usize::MAX), RefCell::default());
    Pretended { identity: "one", thresholds: thresholds.into(), is_flaky: false, left, tried }
}

impl Subject for Pretended {
    fn name(&self) -> &str {
        "a&b"
    }

    fn version(&self) -> String {
        "<1>".to_owned()
    }

    fn identity(&self) -> String {
        self.identity.to_owned()
    }

    fn trial<'a>(&'a self, point: Point, _: &'a Path, stem: &'a str) -> LocalBoxFuture<'a, anyhow::Result<Observed>> {
        Box::pin(async move {
            anyhow::ensure!(self.left.get() > 0, "the harness has failed");
            self.left.set(self.left.get() - 1);
            let is_fluke = self.is_flaky && !self.tried.borrow().contains(&point);
            self.tried.borrow_mut().push(point);
            let harms = self.thresholds.iter().filter(|it| is_fluke || point.level >= it.1).map(|it| it.0).collect();
            Ok(Observed {
                measured: Some(point.level + 10),
                harms,
                violated: Vec::new(),
                report: format!("{stem}.html"),
            })
        })
    }
}

/// The text, the page, and how many conditions were given up.
async fn sweep(subject: &Pretended, condition: Condition, directory: &Path) -> (String, String, usize) {
    let mut journals = [Journal::open(directory, subject).unwrap()];
    let failures = run(subject, &[condition], &mut journals[0], &|_| {}).await.unwrap();
    let conditions = [condition];
    let table = Table::new(&conditions, &journals, "default flags");
    (table.to_string(), table.html(), failures.len())
}

fn row(text: &str, harm: Harm) -> &str {
    let line = text.lines().find_map(|line| line.trim().strip_prefix(harm.describe())).unwrap();
    line.trim_start_matches([' ', '█', '·'])
}

#[test]
fn steps_differ_by_at_most_a_half() {
    for pair in Condition::ALL.iter().flat_map(|it| it.ladder().windows(2)) {
        assert!(pair[0] != pair[1] && 2 * pair[0].max(pair[1]) <= 3 * pair[0].min(pair[1]), "{pair:?}");
    }
    assert!(Condition::ALL.iter().all(|it| it.to_string().parse() == Ok(*it)));
}

#[tokio::test]
async fn each_first_level_is_found_and_a_harm_that_does_not_repeat_is_not() {
    let condition = Condition::RoundTrip;
    for (&level, is_flaky) in condition.ladder().iter().flat_map(|level| [(level, false), (level, true)]) {
        let subject = Pretended { is_flaky, ..pretended(&[(Harm::NoLeader, level), (Harm::LeaseEnds, 9_000)]) };
        let (text, ..) = sweep(&subject, condition, tempfile::tempdir().unwrap().path()).await;
        let expected = format!("{} ({})", condition.level(level), condition.level(level + 10));
        assert_eq!([Harm::NoLeader, Harm::LeaseEnds].map(|it| row(&text, it)), [&expected, "none"], "{text}");
        assert!(subject.tried.borrow().iter().filter(|it| it.kills).count() <= if is_flaky { 12 } else { 8 });
    }
}

#[test]
fn a_harm_that_comes_and_goes_is_found_below_a_level_without_it() {
    let point = |level| Point { condition: Condition::AllSyncs, level, kills: false };
    let trial = |level, is_harmed: bool| {
        let harms = Vec::from_iter(is_harmed.then_some(Harm::LeaseEnds));
        Trial { point: point(level), observed: Observed { harms, ..Observed::default() } }
    };
    let mut trials = vec![trial(1_500, false), trial(7_000, false), trial(2_200, true), trial(2_200, false)];
    assert_eq!(search::search(Condition::AllSyncs, Harm::LeaseEnds, &trials), Search::Try(point(2_200)));
    trials.push(trial(2_200, true));
    assert_eq!(search::search(Condition::AllSyncs, Harm::LeaseEnds, &trials), Search::First(&trials[2]));
}

#[tokio::test]
async fn a_sweep_resumes_only_with_the_same_program_and_flags() {
    let (directory, subject) = (tempfile::tempdir().unwrap(), pretended(&[(Harm::FailedRequests, 700)]));
    subject.left.set(5);
    let (text, _, failures) = sweep(&subject, Condition::AllSyncs, directory.path()).await;
    assert_eq!((row(&text, Harm::FailedRequests), failures), ("unfinished", 1));
    let path = directory.path().join("a&b.trials");
    let whole = std::fs::read(&path).unwrap();
    std::fs::write(&path, &whole[..whole.len() - 9]).unwrap();

    subject.left.set(usize::MAX);
    let (text, page, _) = sweep(&subject, Condition::AllSyncs, directory.path()).await;
    assert_eq!(row(&text, Harm::FailedRequests), "700 ms (710 ms)");
    assert!(page.contains("<a href=\"./a&amp;b-all-syncs-700-1.html\">") && page.contains("&lt;1&gt;"), "{page}");
    let (count, other) =
        (subject.tried.borrow().len(), Pretended { identity: "two", ..pretended(&subject.thresholds) });
    assert_eq!(sweep(&subject, Condition::AllSyncs, directory.path()).await.0, text);
    let (other_text, other_page, _) = sweep(&other, Condition::AllSyncs, directory.path()).await;
    assert!(other_text == text && other_page.contains("all-syncs-700-3.html"), "{other_page}");
    assert_eq!([subject.tried.borrow().len(), other.tried.borrow().len()], [count, count - 1]);

    let _open = Journal::open(directory.path(), &subject).unwrap();
    assert!(Journal::open(directory.path(), &subject).unwrap_err().to_string().contains("another sweep"));
}

#[test]
fn only_time_outs_and_limits_are_passed_on() {
    let parse = |line: &str, layer| Flags::parse(&Vec::from_iter(line.split(' ').map(str::to_owned)), layer);
    let flags = parse("--election-timeout 900 --request-timeout=1.5s --election-timeout=2000", Layer::Plane).unwrap();
    assert_eq!([flags.store(), flags.apiserver()], [["--election-timeout=2000"], ["--request-timeout=1.5s"]]);
    assert_eq!(flags.election_ms(), 2_000);
    for line in [
        "--data-dir=/var/lib/etcd",
        "-data-dir d",
        "--request-timeout=1s",
        "--snapshot-count --archive-to=s3://b",
        "--snapshot-count=1 d",
        "--snapshot-count",
        "--election-timeout=2s",
        "--heartbeat-interval=500",
    ] {
        assert!(parse(line, Layer::Store).is_err(), "{line}");
    }
}

/// Member 1 leads in term 2 and gets the fault. Then these members lead, each in the next term.
fn harms_of_elections(condition: Condition, level: u64, leaders: &[u64]) -> Vec<Harm> {
    let step = |id, step| Event::Member(Member { id, step });
    let leads = |id, term| {
        [MemberStep::Status { applied: 1, revision: 1, term }, MemberStep::Leader { term }].map(|it| step(id, it))
    };
    let mut events = leads(1, 2).to_vec();
    events.push(Event::Fault(Fault { id: 1, step: FaultStep::Applied { members: vec![1], figures: Figures::new() } }));
    events.extend(leaders.iter().zip(3..).flat_map(|(id, term)| leads(*id, term)));
    let (target, version, limits) = (String::new(), String::new(), Limits::default());
    let header =
        Header { schema: SCHEMA, seed: 1, target, version, argv: vec![], members: vec![1], limits, plan: None };
    let history = History::from_events(header, (0..).zip(events).collect()).unwrap();
    store::observe(&history, Point { condition, level, kills: false }, 1_000).unwrap().1
}

#[test]
fn one_hand_over_and_an_election_after_a_long_pause_are_no_harm() {
    use Harm::{AnyElection, NeedlessElection};
    for (condition, level, leaders, expected) in [
        (Condition::LeaderSync, 1_500, &[][..], &[][..]),
        (Condition::LeaderSync, 1_500, &[2], &[AnyElection]),
        (Condition::LeaderSync, 1_500, &[1], &[NeedlessElection, AnyElection]),
        (Condition::LeaderSync, 1_500, &[2, 3], &[NeedlessElection, AnyElection]),
        (Condition::LeaderPause, 700, &[2], &[NeedlessElection, AnyElection]),
        (Condition::LeaderPause, 1_000, &[2], &[AnyElection]),
        (Condition::AllSyncs, 1_500, &[2], &[NeedlessElection]),
    ] {
        assert_eq!(harms_of_elections(condition, level, leaders), expected, "{condition} {level} {leaders:?}");
    }
}
