//! The result of a sweep: for each condition and harm, the first level of each target, and a bar of the levels before it.

use std::fmt;

use maud::{Html, html};

use super::search::{Search, search};
use super::{Condition, Harm, Journal};
use crate::report::document;

const LEGEND: &str = "Each cell has the first level at which the harm appeared twice, and in brackets what was measured then. \
                      Its bar has a filled step for each milder level, so longer is better.";

/// The targets side by side.
#[derive(Clone, Copy, Debug)]
pub struct Table<'a> {
    conditions: &'a [Condition],
    journals: &'a [Journal],
    flags: &'a str,
}

struct Cell<'a> {
    text: String,
    /// The levels without the harm. `None` while the search is unfinished.
    steps: Option<usize>,
    report: Option<&'a str>,
}

fn cell(journal: &Journal, condition: Condition, harm: Harm) -> Cell<'_> {
    let ladder = condition.ladder();
    match search(condition, harm, journal.trials()) {
        Search::Try(_) => Cell { text: "unfinished".to_owned(), steps: None, report: None },
        Search::Never => Cell { text: "none".to_owned(), steps: Some(ladder.len()), report: None },
        Search::First(trial) => {
            let measured = trial.observed.measured.map(|it| format!(" ({})", condition.level(it))).unwrap_or_default();
            Cell {
                text: condition.level(trial.point.level) + &measured,
                steps: ladder.iter().position(|level| *level == trial.point.level),
                report: Some(&trial.observed.report),
            }
        }
    }
}

fn title(condition: Condition) -> String {
    let ladder = condition.ladder();
    let [first, last] = [ladder[0], ladder[ladder.len() - 1]].map(|level| condition.level(level));
    format!("{condition}: {}, from {first} to {last}", condition.describe())
}

impl<'a> Table<'a> {
    /// `flags` says what the targets were given.
    #[must_use]
    pub fn new(conditions: &'a [Condition], journals: &'a [Journal], flags: &'a str) -> Table<'a> {
        Table { conditions, journals, flags }
    }

    /// A sentence and a report for each trial that has violated a guarantee.
    #[must_use]
    pub fn violations(&self) -> Vec<(String, &'a str)> {
        let trials = self.journals.iter().flat_map(|it| it.trials().iter().map(|trial| (&it.name, trial)));
        let violating =
            trials.filter(|it| self.conditions.contains(&it.1.point.condition) && !it.1.observed.violated.is_empty());
        violating
            .map(|(name, it)| {
                (
                    format!("{name} violated {} at {}", it.observed.violated.join(", "), it.point),
                    it.observed.report.as_str(),
                )
            })
            .collect()
    }

    /// A whole page, which links to the trials' reports beside it.
    #[must_use]
    pub fn html(&self) -> String {
        let violations = self.violations();
        let body = html! {
            header {
                h1 { "The first level at which each harm appears" }
                p.soft { "With " (self.flags) ". " (LEGEND) }
                dl.facts { @for journal in self.journals { div { dt { (journal.name) } dd { (journal.version) } } } }
            }
            @for &condition in self.conditions { (self.section(condition)) }
            @if !violations.is_empty() { section {
                h2 { "Violated guarantees" }
                ul { @for (text, report) in violations { li { a href={ "./" (report) } { (text) } } } }
            } }
        };
        document("Chaos sweep", &body)
    }

    fn section(&self, condition: Condition) -> Html {
        html! { section {
            h2 { (title(condition)) }
            div.wide tabindex="0" role="region" aria-label=(condition) { table.sweep {
                thead {
                    tr { th scope="col" { "Harm" } @for journal in self.journals { th scope="col" { (journal.name) } } }
                }
                tbody { @for &harm in condition.harms() { tr {
                    th scope="row" { (harm.describe()) }
                    @for journal in self.journals { (html_cell(&cell(journal, condition, harm), condition, harm)) }
                } } }
            } }
        } }
    }
}

fn html_cell(cell: &Cell<'_>, condition: Condition, harm: Harm) -> Html {
    let ladder = condition.ladder();
    let class = |index: usize| match cell.steps {
        None => "f-soft",
        Some(steps) if index < steps => "f-ok",
        Some(_) if harm == Harm::AnyElection => "f-soft",
        Some(_) => "f-bad",
    };
    html! { td {
        @if let Some(report) = cell.report { a href={ "./" (report) } { (cell.text) } } @else { (cell.text) }
        svg.lane viewBox={ "0 0 " (ladder.len()) " 1" } preserveAspectRatio="none" aria-hidden="true" {
            @for (index, level) in ladder.iter().enumerate() {
                rect.(class(index)) x=(index) width=".9" height="1" { title { (condition.level(*level)) } }
            }
        }
    } }
}

impl fmt::Display for Table<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for journal in self.journals {
            writeln!(f, "{}: {}", journal.name, journal.version)?;
        }
        writeln!(f, "With {}. {LEGEND}", self.flags)?;
        for &condition in self.conditions {
            let width = |journal: &Journal| journal.name.chars().count().max(condition.ladder().len() + 17);
            let names: String = self.journals.iter().map(|it| format!("  {:1$}", it.name, width(it))).collect();
            writeln!(f, "\n{}\n{:25}{}", title(condition), "", names.trim_end())?;
            for &harm in condition.harms() {
                let column = |journal: &Journal| {
                    let Cell { text, steps, .. } = cell(journal, condition, harm);
                    let bar = (0..condition.ladder().len()).map(|it| if Some(it) < steps { '█' } else { '·' });
                    format!("  {:1$}", format!("{} {text}", bar.collect::<String>()), width(journal))
                };
                let columns: String = self.journals.iter().map(column).collect();
                writeln!(f, "  {:23}{}", harm.describe(), columns.trim_end())?;
            }
        }
        Ok(())
    }
}
