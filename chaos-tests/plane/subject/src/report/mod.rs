//! The results of a subject as JSON, JUnit XML and a page. The other two are rendered from what the JSON holds.

mod junit;
mod page;
mod timeline;

use std::fs;
use std::io::{BufReader, Read as _};
use std::path::{Path, PathBuf};

use fairlead_files::{DEFAULT_MODE, Durability};
use serde::{Deserialize, Serialize};

pub(crate) use self::timeline::{Entry, Lane, timeline};
use crate::{Error, Summary};

const SCHEMA: u32 = 1;
const JSON: &str = "controller.json";
const PAGE: &str = "controller.html";
const JUNIT: &str = "controller.xml";
const JSON_BYTES_MAX: u64 = 256 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Verdict {
    Failed,
    Inconclusive,
    #[default]
    NotTried,
    Passed,
}

/// The result of one perturbation, or of a fault-free run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Case {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) verdict: Verdict,
    pub(crate) duration_ms: u64,
    pub(crate) explanation: String,
    pub(crate) differences: Vec<String>,
    pub(crate) replay: String,
    pub(crate) timeline: Vec<Entry>,
}

/// The results that `chaos run controller` has left in a directory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Report {
    schema: u32,
    subject: String,
    pub(crate) cases: Vec<Case>,
}

/// The name of a case's own directory.
pub(crate) fn directory_name(case: &str) -> String {
    case.replace([':', '/'], "-")
}

impl Report {
    pub(crate) fn new(subject: &str, cases: Vec<Case>) -> Report {
        Report { schema: SCHEMA, subject: subject.to_owned(), cases }
    }

    /// Whether a directory has a report.
    pub fn is_in(directory: &Path) -> bool {
        directory.join(JSON).is_file()
    }

    /// The page of the report in a directory.
    pub fn page(directory: &Path) -> PathBuf {
        directory.join(PAGE)
    }

    /// Reads the report in a directory.
    ///
    /// # Errors
    /// If it is unreadable, or of a newer version.
    pub fn read(directory: &Path) -> Result<Report, Error> {
        let path = directory.join(JSON);
        let failed = |why: String| Error::Usage(format!("cannot read {}: {why}", path.display()));
        let file = fs::File::open(&path).map_err(|error| failed(error.to_string()))?;
        match serde_json::from_reader(BufReader::new(file.take(JSON_BYTES_MAX))) {
            Ok(report @ Report { schema: SCHEMA, .. }) => Ok(report),
            Ok(report) => Err(failed(format!("its schema is {}, not {SCHEMA}", report.schema))),
            Err(error) => Err(failed(error.to_string())),
        }
    }

    /// Writes `controller.json`, `controller.html` and `controller.xml` into a directory.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn write(&self, directory: &Path) -> Result<(), Error> {
        let json = serde_json::to_string_pretty(self).expect("a report has only strings and integers");
        for (name, text) in [(JSON, json), (PAGE, page::page(self, directory)), (JUNIT, junit::junit(self))] {
            let (path, partial) = (directory.join(name), directory.join(format!("{name}.partial")));
            fs::create_dir_all(directory)
                .and_then(|()| {
                    fairlead_files::replace(&path, &partial, text.as_bytes(), DEFAULT_MODE, Durability::Unsynced)
                })
                .map_err(|error| Error::Precondition(format!("cannot write {}: {error}", path.display())))?;
        }
        Ok(())
    }

    fn count(&self, verdict: Verdict) -> usize {
        self.cases.iter().filter(|case| case.verdict == verdict).count()
    }

    /// The number of perturbations with each outcome.
    pub fn summary(&self) -> Summary {
        let [passed, failed, inconclusive] =
            [Verdict::Passed, Verdict::Failed, Verdict::Inconclusive].map(|verdict| self.count(verdict));
        Summary { passed, failed, inconclusive }
    }

    /// Whether every perturbation was tried and passed.
    pub fn has_passed(&self) -> bool {
        !self.cases.is_empty() && self.count(Verdict::Passed) == self.cases.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_read_back_and_its_text_is_never_markup() {
        let (directory, text) = (tempfile::tempdir().unwrap(), "<b>".to_owned());
        let timeline = vec![Entry { at_ms: 0, lane: Lane::Subject, text: text.clone() }];
        let failed = Case { verdict: Verdict::Failed, explanation: text.clone(), timeline, ..Case::default() };
        let report = Report::new(&text, vec![failed, Case { name: text.clone(), ..Case::default() }]);
        report.write(directory.path()).unwrap();
        assert_eq!(Report::read(directory.path()).unwrap(), report);
        let [page, junit] = [PAGE, JUNIT].map(|name| fs::read_to_string(directory.path().join(name)).unwrap());
        assert!(!page.contains(&text) && !junit.contains(&text));
        assert!(junit.contains(r#"tests="2" failures="1" errors="0" skipped="1""#), "{junit}");
    }

    #[test]
    fn an_interrupted_run_has_not_passed() {
        let passed = Case { verdict: Verdict::Passed, ..Case::default() };
        assert!(Report::new("", vec![passed.clone()]).has_passed());
        assert!(!Report::new("", vec![passed, Case::default()]).has_passed());
    }
}
