//! The table of successes and delays that ends the output and the page of a run on an external cluster.

use fairlead_chaos_tests::external::{Row, Sample, Table};
use fairlead_plane_check::{Report, Tally, report, tallies};
use fairlead_plane_history::{EXTERNAL, History};

pub(super) fn table(history: &History) -> Table {
    let row = |tally: Tally| {
        let successes: Vec<_> = tally.delays.into_iter().map(Sample::Succeeded).collect();
        let mut row = Row::new(&tally.kind, &successes);
        (row.rejected, row.failed, row.unanswered) = (tally.rejected, tally.failed, tally.unanswered);
        row
    };
    Table::new(tallies(history).into_iter().map(row).collect())
}

/// The page of any run. That of a run on an external cluster has the table.
pub(crate) fn html(history: &History, checked: &Report) -> String {
    report::html(history, checked, (history.header.scenario == EXTERNAL).then(|| table(history).html()))
}
