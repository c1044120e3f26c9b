//! JUnit's XML, in the form that Jenkins' xunit plugin and GitLab read.

use maud::{Html, html};

const DECLARATION: Html = Html::from_already_escaped_const("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n");

/// The one suite of a file.
pub struct Suite<'a> {
    /// The suite's name.
    pub name: &'a str,
    /// The `classname` of every case.
    pub class: &'a str,
    /// How long the run took.
    pub seconds: Option<f64>,
    /// Names and values.
    pub properties: &'a [(&'a str, &'a str)],
    /// In the order in which they are shown.
    pub cases: Vec<Case>,
}

/// One test case.
pub struct Case {
    /// The case's name.
    pub name: String,
    /// How it ended.
    pub outcome: Outcome,
    /// How long it took.
    pub seconds: Option<f64>,
    /// Its `system-out`.
    pub output: Option<String>,
}

/// How a case ended.
pub enum Outcome {
    /// It passed.
    Passed,
    /// It did not run, for this reason.
    Skipped(String),
    /// It failed, with a message and details.
    Failure(String, String),
    /// It was inconclusive, with a message and details.
    Error(String, String),
}

impl Case {
    /// A case without a time or output.
    pub fn new(name: String, outcome: Outcome) -> Case {
        Case { name, outcome, seconds: None, output: None }
    }
}

impl Suite<'_> {
    /// The whole file.
    pub fn xml(&self) -> String {
        let count = |is: fn(&Outcome) -> bool| self.cases.iter().filter(|case| is(&case.outcome)).count();
        let tests = self.cases.len();
        let failures = count(|outcome| matches!(outcome, Outcome::Failure(..)));
        let errors = count(|outcome| matches!(outcome, Outcome::Error(..)));
        let skipped = count(|outcome| matches!(outcome, Outcome::Skipped(_)));
        let time = |seconds: Option<f64>| seconds.map(|seconds| format!("{seconds:.3}"));
        crate::render(html! {
            (DECLARATION)
            testsuites tests=(tests) failures=(failures) errors=(errors) skipped=(skipped) time=[time(self.seconds)] {
                "\n"
                testsuite name=(self.name) tests=(tests) failures=(failures) errors=(errors) skipped=(skipped)
                    time=[time(self.seconds)] {
                    "\n"
                    @if !self.properties.is_empty() {
                        properties { @for (name, value) in self.properties { property name=(name) value=(value) {} } }
                        "\n"
                    }
                    @for case in &self.cases {
                        testcase classname=(self.class) name=(case.name) time=[time(case.seconds)] {
                            @match &case.outcome {
                                Outcome::Passed => {},
                                Outcome::Skipped(message) => { skipped message=(message) {} },
                                Outcome::Failure(message, details) => { failure message=(message) { (details) } },
                                Outcome::Error(message, details) => { error message=(message) { (details) } },
                            }
                            @if let Some(output) = &case.output { system-out { (output) } }
                        }
                        "\n"
                    }
                }
            }
            "\n"
        })
    }
}
