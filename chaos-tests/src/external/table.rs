//! The table that ends a run on an external store or cluster: the successes and delays of each kind of request.
//!
//! An expected rejection, such as a failed compare or a conflict, has a column of its own and is no failure. The table only
//! counts and renders; the checkers decide whether a run passes. Its size does not grow with the length of a run.

use std::fmt;
use std::time::Duration;

use maud::{Html, html};

use crate::report::markup::ms;
use crate::report::table_section;

const HEADINGS: [&str; 8] =
    ["Kind", "Succeeded", "Rejected as expected", "Failed", "No response", "p50", "p99", "Slowest"];

/// How one request ended. Also describes something else that a client waits for, such as a watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sample {
    /// It succeeded after this delay.
    Succeeded(Duration),
    /// A healthy server rejects it too: a failed compare, a conflict, a compacted revision or an expired lease.
    Rejected,
    /// It got any other error.
    Failed,
    /// No response came.
    Unanswered,
}

/// The figures of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row {
    /// The kind of request, by the name that the target's API has for it.
    pub kind: String,
    /// The number of [`Sample::Succeeded`].
    pub succeeded: usize,
    /// The number of [`Sample::Rejected`].
    pub rejected: usize,
    /// The number of [`Sample::Failed`].
    pub failed: usize,
    /// The number of [`Sample::Unanswered`].
    pub unanswered: usize,
    /// The median, the 99th percentile and the maximum of the successes' delays. `None` without a success.
    pub delays: Option<[Duration; 3]>,
}

impl Row {
    /// Sums up the samples of one kind.
    #[must_use]
    pub fn new(kind: &str, samples: &[Sample]) -> Row {
        let (mut row, mut delays) = (Row { kind: kind.to_owned(), ..Row::default() }, Vec::new());
        for sample in samples {
            match sample {
                Sample::Succeeded(delay) => delays.push(*delay),
                Sample::Rejected => row.rejected += 1,
                Sample::Failed => row.failed += 1,
                Sample::Unanswered => row.unanswered += 1,
            }
        }
        delays.sort_unstable();
        let percentile = |percent: usize| delays[(delays.len() * percent).div_ceil(100) - 1];
        Row { succeeded: delays.len(), delays: (!delays.is_empty()).then(|| [50, 99, 100].map(percentile)), ..row }
    }

    fn cells(&self) -> Vec<String> {
        let counts = [self.succeeded, self.rejected, self.failed, self.unanswered].map(|count| count.to_string());
        let delay = |index: usize| self.delays.map_or("-".to_owned(), |all| ms(all[index].as_secs_f64() * 1e3));
        [self.kind.clone()].into_iter().chain(counts).chain([0, 1, 2].map(delay)).collect()
    }
}

/// One row for each kind. `Display` renders it for a terminal, with a newline after each row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// In the order in which they are shown.
    pub rows: Vec<Row>,
}

impl Table {
    /// A table of these rows.
    #[must_use]
    pub fn new(rows: Vec<Row>) -> Table {
        Table { rows }
    }

    /// A `<section>` for an HTML report that includes the dashboard's `base.css`.
    #[must_use]
    pub fn html(&self) -> Html {
        let rows = html! { @for row in &self.rows { tr {
            td { (row.kind) } @for cell in &row.cells()[1..] { td.n { (cell) } }
        } } };
        table_section("requests", "Successes and delays", &HEADINGS.map(|name| (name, name != HEADINGS[0])), &rows)
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = vec![HEADINGS.map(str::to_owned).to_vec()];
        lines.extend(self.rows.iter().map(Row::cells));
        let widest = |column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..HEADINGS.len()).map(widest).collect();
        for line in &lines {
            write!(f, "{:<1$}", line[0], widths[0])?;
            for (cell, width) in line.iter().zip(&widths).skip(1) {
                write!(f, "  {cell:>width$}")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_aligns_counts_and_percentiles() {
        let mut samples: Vec<_> = (1..=200).rev().map(|it| Sample::Succeeded(Duration::from_millis(it))).collect();
        samples.extend([Sample::Rejected, Sample::Rejected, Sample::Failed]);
        let table = Table::new(vec![Row::new("Txn", &samples), Row::new("LeaseGrant", &[Sample::Unanswered])]);
        let expected = "\
Kind        Succeeded  Rejected as expected  Failed  No response     p50     p99  Slowest
Txn               200                     2       1            0  100 ms  198 ms   200 ms
LeaseGrant          0                     0       0            1       -       -        -
";
        assert_eq!(table.to_string(), expected);
    }

    #[test]
    fn html_escapes_the_kind() {
        let html = Table::new(vec![Row::new("<b>", &[Sample::Failed])]).html().into_string();
        assert!(html.contains("<tr><td>&lt;b&gt;</td><td class=\"n\">0</td>"), "{html}");
    }
}
