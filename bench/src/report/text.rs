//! A report for people: aligned text for a terminal, one table for Markdown.

use std::fmt::Write;

use fairlead_bench_report::text::{self, aligned, markdown_rows};

use super::{Measured, Report, Row};

/// What a run was, in a few lines.
pub fn heading(report: &Report) -> String {
    let (machine, sizes) = (&report.machine, &report.options);
    let targets: Vec<_> = report.targets.iter().map(|it| format!("{} ({})", it.name, it.version)).collect();
    let load = |load: Option<f64>| load.map_or_else(|| "?".to_owned(), |load| format!("{load:.2}"));
    let (begin, keys) = match sizes.apiservers {
        true => (format!("{}-member stores behind", sizes.members), "pods where they are listed or"),
        false => (format!("{} members each of", sizes.members), "keys where they are"),
    };
    format!(
        "{begin} {}; {} repetitions of {} s, targets in turn; {} {keys} counted.\n\
         {} cores, Linux {}, load average {} before and {} after.\n",
        targets.join(" and "),
        sizes.repetitions,
        sizes.seconds,
        number(sizes.keys as f64),
        machine.cores,
        machine.kernel,
        load(machine.load_before),
        load(machine.load_after),
    )
}

/// One workload as aligned text; `targets` are the targets' names.
pub fn workload(measured: &Measured, targets: &[String]) -> String {
    let mut head = vec![String::new()];
    head.extend(targets.iter().cloned());
    head.extend(["ratio", "spread", "aim"].map(str::to_owned));
    let mut lines = vec![head];
    lines.extend(measured.rows.iter().map(|row| cells(row, measured)));
    let mut text = format!("{}: {}\n{}", measured.workload, measured.about, aligned(&lines));
    for (at, note) in measured.notes() {
        let name = targets.get(at).map_or("?", String::as_str);
        writeln!(text, "  {name}: {note}").expect("a string takes everything");
    }
    text
}

/// Everything as one Markdown table, with the notes below it.
pub fn markdown(report: &Report) -> String {
    let targets: Vec<_> = report.targets.iter().map(|target| target.name.clone()).collect();
    let mut text = format!("{}\n", heading(report));
    writeln!(text, "| workload | figure | {} | ratio | spread | aim |", targets.join(" | ")).expect("a string");
    writeln!(text, "|---|---|{}---:|---:|---|", "---:|".repeat(targets.len())).expect("a string");
    let mut notes = String::new();
    for measured in &report.measured {
        text += &markdown_rows(measured.workload, measured.rows.iter().map(|row| cells(row, measured)));
        for (at, note) in measured.notes() {
            writeln!(notes, "- {}, {}: {note}", measured.workload, targets[at]).expect("a string");
        }
    }
    if notes.is_empty() { text } else { format!("{text}\n{notes}") }
}

/// How many aims are met, missed and unknown.
pub fn tally(report: &Report) -> String {
    let verdicts = report.measured.iter().flat_map(|it| &it.rows).filter_map(|row| Some(row.aim?.1));
    text::tally("aims", verdicts) + "\n"
}

/// Figure, medians, ratio, spread, aim.
fn cells(row: &Row, measured: &Measured) -> Vec<String> {
    let mut cells = vec![row.figure.label(measured.counted)];
    cells.extend(row.medians.iter().map(|median| median.map_or_else(|| "-".to_owned(), number)));
    let ratio = |show: &dyn Fn(super::Ratio) -> String| row.ratio.map_or_else(String::new, show);
    cells.push(ratio(&|ratio| format!("{:.2}", ratio.of_medians)));
    cells.push(ratio(&|ratio| format!("{:.2} to {:.2}", ratio.least, ratio.most)));
    cells.push(row.aim.map_or_else(String::new, |(bound, verdict)| format!("{bound} {verdict}")));
    cells
}

fn number(value: f64) -> String {
    if value == 0.0 { "0".to_owned() } else { text::number(value) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Machine, Outcome, Sizes, TargetNamed};
    use crate::sample::{Figure, Sample};
    use crate::workload;

    fn measured() -> Measured {
        let sample = |rate| Outcome::Measured(Sample { operations: 1, ..Sample::default() }.with(Figure::Rate, rate));
        let none = Outcome::NotMeasured("gone".to_owned());
        let outcomes = vec![vec![sample(12_345.6)], vec![sample(8_230.4), none]];
        Measured::new(workload::ALL.iter().find(|it| it.name == "put-64").unwrap(), outcomes)
    }

    #[test]
    fn numbers_have_three_digits_or_groups() {
        let shown: Vec<_> = [0.0, 0.1234, 1.234, 12.34, 123.4, 1234.5, 1_234_567.0].map(number).to_vec();
        assert_eq!(shown, ["0", "0.123", "1.23", "12.3", "123", "1,234", "1,234,567"]);
    }

    #[test]
    fn a_workload_is_shown_in_columns() {
        let shown = workload(&measured(), &["ours".to_owned(), "etcd".to_owned()]);
        assert_eq!(
            shown,
            "put-64: puts of 256 B, 64 clients\n            ours   etcd  ratio        spread  aim\n  \
             puts/s  12,346  8,230   1.50  1.50 to 1.50  ≥ 2.3 × MISSED\n  etcd: not measured: gone\n"
        );
    }

    #[test]
    fn markdown_is_one_table_with_notes_below() {
        let named = |name: &str| TargetNamed { name: name.to_owned(), version: "1".to_owned() };
        let report = Report {
            machine: Machine::now(),
            targets: vec![named("ours"), named("etcd")],
            options: Sizes { members: 3, repetitions: 5, seconds: 2.0, keys: 100_000, apiservers: false },
            measured: vec![measured()],
        };
        let shown = markdown(&report);
        assert!(
            shown.contains("| put-64 | puts/s | 12,346 | 8,230 | 1.50 | 1.50 to 1.50 | ≥ 2.3 × MISSED |\n"),
            "{shown}"
        );
        assert!(shown.ends_with("\n\n- put-64, etcd: not measured: gone\n"), "{shown}");
        assert_eq!(tally(&report), "0 of 1 aims met, 1 missed, 0 unknown\n");
    }
}
