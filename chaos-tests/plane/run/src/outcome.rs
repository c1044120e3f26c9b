//! What a run came to: the checks of its history and of the store's, and the files of its report.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_chaos_tests::check::Judged;
use fairlead_chaos_tests::report::{self as store_report, Files};
use fairlead_chaos_tests::run::{self as store, Verdict};
use fairlead_plane_check::{self as check, Report, Status, Violation, report};
use fairlead_plane_history::{EXTERNAL, Event, Fault, FaultStep, Recording};

use crate::cluster::store_history;
use crate::error::During as _;
use crate::{Error, Plan};

/// A run that was checked.
#[derive(Clone, Debug)]
pub struct Ran {
    /// Its scenario.
    pub scenario: String,
    /// Its seed.
    pub seed: u64,
    /// The control plane's history.
    pub history: PathBuf,
    /// The page of its report, if that was written.
    pub page: Option<PathBuf>,
    /// How long it took.
    pub took: Duration,
    /// Changes of objects in the store.
    pub writes: u64,
    /// Witnessed faults.
    pub faults: u64,
    /// The result for each guarantee of the control plane.
    pub report: Report,
    /// The same for the store, if the run had clients of the store's API.
    pub store: Option<(Verdict, Vec<Judged>)>,
}

fn open(path: &Path) -> Result<Recording, Error> {
    Recording::open(path).during(format_args!("use {}", path.display()))
}

/// The plan in a history.
///
/// # Errors
/// If the history cannot be read, or has no plan.
pub fn replay_plan(path: &Path) -> Result<Plan, Error> {
    let header = open(path)?.history.header;
    if header.scenario == EXTERNAL {
        return Err(Error::Precondition("a run with --kubeconfig has no plan to repeat".to_owned()));
    }
    serde_json::from_value(header.plan).during(format_args!("read the plan in {}", path.display()))
}

/// Checks a history, and the store's history beside it.
///
/// # Errors
/// If one cannot be read.
pub fn check_file(path: &Path) -> Result<Ran, Error> {
    Ran::of(path, &open(path)?)
}

/// The same, and writes a page, JUnit and JSON for each into `out`, or beside the history.
///
/// # Errors
/// If a history cannot be read, or a file cannot be written.
pub fn write_report(path: &Path, out: Option<&Path>) -> Result<Ran, Error> {
    let recording = open(path)?;
    let ran = Ran::of(path, &recording)?;
    let files_of = |path: &Path| match (out, path.file_name()) {
        (Some(out), Some(name)) => Files::beside(&out.join(name)),
        _ => Files::beside(path),
    };
    let files = files_of(path);
    for (file, render) in files.all().into_iter().zip([crate::external::html, report::junit, report::json]) {
        fs::write(file, render(&recording.history, &ran.report)).during(format_args!("write {}", file.display()))?;
    }
    if ran.store.is_some() {
        let path = store_history(path);
        let (history, judged) = store::judge_history(&path)?;
        store_report::write(&files_of(&path), &path, &history, &judged)?;
    }
    Ok(Ran { page: Some(files.html), ..ran })
}

/// Enters the verdict on the store into the control plane's report, so that no form of the report passes without it.
fn add_store(report: &mut Report, path: &Path, checked: Result<&(Verdict, Vec<Judged>), &Error>, last_line: usize) {
    let (is_violated, summary) = match checked {
        Ok((Verdict::Pass, _)) => return,
        Ok((Verdict::Violated, _)) => (true, format!("the store violated a guarantee: see {}", path.display())),
        Ok((Verdict::Inconclusive, _)) => (false, format!("the store's history {} is inconclusive", path.display())),
        Err(error) => (false, error.to_string()),
    };
    let name = if is_violated { "workload-assertions" } else { "coverage" };
    for result in report.results.iter_mut().filter(|result| result.guarantee.name == name) {
        if is_violated {
            (result.status, result.violation_count) = (Status::Violated, result.violation_count + 1);
            result.violations.push(Violation { summary: summary.clone(), line: last_line, chain: Vec::new() });
        } else {
            result.status = Status::Inconclusive;
            result.notes.push(summary.clone());
        }
    }
    if report.verdict != check::Verdict::Fail {
        report.verdict = if is_violated { check::Verdict::Fail } else { check::Verdict::Inconclusive };
    }
}

impl Ran {
    fn of(path: &Path, recording: &Recording) -> Result<Ran, Error> {
        let history = &recording.history;
        let count = |wanted: fn(&Event) -> bool| history.records.iter().filter(|it| wanted(&it.event)).count() as u64;
        let (mut report, mut store) = (check::check_recording(recording), None);
        if history.header.plan["layout"]["store_clients"] == true {
            let path = store_history(path);
            let checked = store::check_file(&path).during("check the store's history");
            add_store(&mut report, &path, checked.as_ref(), history.records.len() + 1);
            store = checked.ok();
        }
        Ok(Ran {
            scenario: history.header.scenario.clone(),
            seed: history.header.seed,
            history: path.to_owned(),
            page: None,
            took: Duration::from_nanos(history.records.last().map_or(0, |record| record.at)),
            writes: count(|event| matches!(event, Event::Store(_))),
            faults: count(|event| matches!(event, Event::Fault(Fault { step: FaultStep::Witness(_), .. }))),
            report,
            store,
        })
    }

    /// The worse of the verdicts on the control plane and on the store.
    pub fn verdict(&self) -> Verdict {
        match self.report.verdict {
            check::Verdict::Pass => Verdict::Pass,
            check::Verdict::Inconclusive => Verdict::Inconclusive,
            check::Verdict::Fail => Verdict::Violated,
        }
    }

    /// Removes the histories, and leaves the reports.
    pub(crate) fn remove_histories(&self) -> Result<(), Error> {
        for path in [self.history.clone(), store_history(&self.history)] {
            match fs::remove_file(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.during(format_args!("remove {}", path.display()))?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::{Header, History};

    use super::*;
    use fairlead_chaos_tests::history::is_plane_history;

    #[test]
    fn a_history_is_recognised_and_gives_its_plan_back() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("run.plane.jsonl");
        let write = |plan| {
            let history = History { header: Header { plan, ..Header::new("run", 1) }, records: Vec::new() };
            history.write(fs::File::create(&path).unwrap()).unwrap();
        };
        let plan = crate::scenario::find("plane-mixed").unwrap().plan(3);
        write(serde_json::to_value(&plan).unwrap());
        assert!(is_plane_history(&path));
        assert_eq!(replay_plan(&path).unwrap(), plan);
        assert_eq!(check_file(&path).unwrap().verdict(), Verdict::Inconclusive);

        assert!(check_file(&path).unwrap().report.text().contains("cannot check the store's history"));
        fs::copy("../../histories/watch-steps-back.jsonl", directory.path().join("run.jsonl")).unwrap();
        assert_eq!(write_report(&path, None).unwrap().verdict(), Verdict::Violated);
        for report in ["run.plane.html", "run.plane.xml", "run.plane.json"] {
            assert!(fs::read_to_string(directory.path().join(report)).unwrap().contains("the store violated"));
        }

        write(serde_json::Value::Null);
        assert!(replay_plan(&path).unwrap_err().to_string().contains("cannot read the plan"));
        assert!(!is_plane_history(Path::new("../../histories/mixed.jsonl")));
    }
}
