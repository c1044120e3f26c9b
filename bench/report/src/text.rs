//! Numbers and tables for people.

use crate::Verdict;

/// Three significant digits, at most three decimals, and thousands in groups.
pub fn number(value: f64) -> String {
    let decimals = [100.0, 10.0, 1.0].into_iter().filter(|limit| value.abs() < *limit).count();
    let mut text = format!("{value:.decimals$}");
    if decimals == 0 {
        for position in (1..text.len()).rev().skip(2).step_by(3) {
            text.insert(position, ',');
        }
    }
    text
}

/// Indented columns for a terminal. The first and the last hold words, and the others numbers.
pub fn aligned(lines: &[Vec<String>]) -> String {
    let width = |column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or_default();
    let mut text = String::new();
    for line in lines {
        let pad = |(column, cell): (usize, &String)| match column == 0 || column + 1 == line.len() {
            true => format!("  {cell:<0$}", width(column)),
            false => format!("  {cell:>0$}", width(column)),
        };
        text += line.iter().enumerate().map(pad).collect::<String>().trim_end();
        text.push('\n');
    }
    text
}

/// A workload's rows in a Markdown table. Only the first has its name.
pub fn markdown_rows(workload: &str, rows: impl Iterator<Item = Vec<String>>) -> String {
    let names = std::iter::once(workload).chain(std::iter::repeat(""));
    names.zip(rows).map(|(name, cells)| format!("| {name} | {} |\n", cells.join(" | "))).collect()
}

/// How many bounds are met, missed and unknown. `noun` is what the benchmark calls them.
pub fn tally(noun: &str, verdicts: impl Iterator<Item = Verdict> + Clone) -> String {
    let count = |wanted| verdicts.clone().filter(|verdict| *verdict == wanted).count();
    let [met, missed, unknown] = [Verdict::Met, Verdict::Missed, Verdict::Unknown].map(count);
    format!("{met} of {} {noun} met, {missed} missed, {unknown} unknown", met + missed + unknown)
}
