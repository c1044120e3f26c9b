//! The result of a sweep: for each condition and harm, the first level of each target, and a bar of the levels before it.

use std::fmt;

use super::search::{Search, search};
use super::{Condition, Harm, Journal};
use crate::report::{Escaped, document};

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
        let target =
            |it: &Journal| format!("<div><dt>{}</dt><dd>{}</dd></div>", Escaped(&it.name), Escaped(&it.version));
        let mut body = format!(
            "<header><h1>The first level at which each harm appears</h1>\n<p class=\"soft\">With {}. {LEGEND}</p>\n\
             <dl class=\"facts\">{}</dl></header>\n",
            Escaped(self.flags),
            self.journals.iter().map(target).collect::<String>()
        );
        body.extend(self.conditions.iter().map(|&condition| self.section(condition)));
        let item = |(text, report): (String, &str)| format!("<li>{}</li>\n", link(&text, Some(report)));
        let violations: String = self.violations().into_iter().map(item).collect();
        if !violations.is_empty() {
            body += &format!("<section><h2>Violated guarantees</h2><ul>\n{violations}</ul></section>\n");
        }
        document("Chaos sweep", &body)
    }

    fn section(&self, condition: Condition) -> String {
        let head = |it: &Journal| format!("<th scope=\"col\">{}</th>", Escaped(&it.name));
        let row = |&harm: &Harm| {
            let cells = self.journals.iter().map(|journal| html_cell(&cell(journal, condition, harm), condition, harm));
            format!("<tr><th scope=\"row\">{}</th>{}</tr>\n", Escaped(harm.describe()), cells.collect::<String>())
        };
        format!(
            "<section><h2>{}</h2><div class=\"wide\" tabindex=\"0\" role=\"region\" aria-label=\"{condition}\">\
             <table class=\"sweep\"><thead><tr><th scope=\"col\">Harm</th>{}</tr></thead><tbody>\n{}</tbody></table></div></section>\n",
            Escaped(&title(condition)),
            self.journals.iter().map(head).collect::<String>(),
            condition.harms().iter().map(row).collect::<String>()
        )
    }
}

fn link(text: &str, report: Option<&str>) -> String {
    report
        .map_or_else(|| Escaped(text).to_string(), |it| format!("<a href=\"./{}\">{}</a>", Escaped(it), Escaped(text)))
}

fn html_cell(cell: &Cell<'_>, condition: Condition, harm: Harm) -> String {
    let step = |(index, level): (usize, &u64)| {
        let class = match cell.steps {
            None => "f-soft",
            Some(steps) if index < steps => "f-ok",
            Some(_) if harm == Harm::AnyElection => "f-soft",
            Some(_) => "f-bad",
        };
        let level = condition.level(*level);
        format!("<rect class=\"{class}\" x=\"{index}\" width=\".9\" height=\"1\"><title>{level}</title></rect>")
    };
    format!(
        "<td>{}<svg class=\"lane\" viewBox=\"0 0 {} 1\" preserveAspectRatio=\"none\" aria-hidden=\"true\">{}</svg></td>",
        link(&cell.text, cell.report),
        condition.ladder().len(),
        condition.ladder().iter().enumerate().map(step).collect::<String>()
    )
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
