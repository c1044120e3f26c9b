//! The README's figures are those of the performance page, and the script that writes both passes its tests.
//!
//! `dev/scripts/performance/page.py` reads the page's tables by the same rules.

use std::process::Command;

use super::{assert_none, top};

const BEGIN: &str = "<!-- make performance: ";
const END: &str = "<!-- end -->";
const WORST: &str = "The worst ratio: ";
/// A column with one of these titles has Fairlead's figure divided by the other program's.
const RATIO_COLUMNS: [&str; 8] = ["ratio", "rate", "time", "p50", "p99", "CPU", "memory", "growth"];

/// A cell of the page in a column of ratios.
struct Ratio {
    /// The first three cells of a README row that repeats it.
    headline: [String; 3],
    /// Above 1 where Fairlead is worse.
    cost: Option<f64>,
    /// The text of its region, which names the other program.
    region: String,
}

/// The name and the text of each generated region.
fn regions(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split(BEGIN).skip(1).filter_map(|rest| rest.split(END).next()?.split_once(" -->"))
}

/// The rows of a table, with its titles first and without bold marks.
fn rows(paragraph: &str) -> Vec<Vec<String>> {
    let lines = paragraph.lines().filter(|line| line.starts_with("| "));
    lines.map(|line| line[1..].split_terminator('|').map(|cell| cell.trim().replace("**", "")).collect()).collect()
}

fn ratio(anchor: &str, region: &str, row: &[String], column: &str, cell: &str) -> Ratio {
    let is_rate = column == "rate" || column == "ratio" && row[1].ends_with("/s");
    let written = cell.split(' ').next().unwrap_or_default();
    let value = written.replace(',', "").parse::<f64>().ok();
    let shown = match (value, if is_rate { "rate" } else { column }) {
        (None, _) => String::new(),
        (_, "ratio") => format!("{written} ×"),
        (_, column) => format!("{written} × the {column}"),
    };
    Ratio {
        headline: [format!("[{}](docs/performance.md#{anchor})", row[0]), row[1].clone(), shown],
        cost: value.map(|value| if is_rate { 1.0 / value } else { value }),
        region: region.to_owned(),
    }
}

fn ratios(page: &str) -> Vec<Ratio> {
    let mut ratios = Vec::new();
    for (anchor, region) in regions(page) {
        for table in region.split("\n\n").map(rows) {
            for row in table.iter().skip(1) {
                let cells = table[0].iter().zip(row).filter(|(column, _)| RATIO_COLUMNS.contains(&column.as_str()));
                ratios.extend(cells.map(|(column, cell)| ratio(anchor, region, row, column, cell)));
            }
        }
    }
    ratios
}

fn disagreements(readme: &str, page: &str) -> Vec<String> {
    let ratios = ratios(page);
    let highest = ratios.iter().filter_map(|ratio| ratio.cost).reduce(f64::max);
    let headlines = regions(readme).next().map_or_else(Vec::new, |(_, region)| rows(region));
    let (mut offenders, mut has_worst) = (Vec::new(), false);
    for row in headlines.iter().skip(1) {
        let label = row[0].strip_prefix(WORST).unwrap_or(&row[0]);
        let agrees = |ratio: &&Ratio| {
            row.len() == 4 && ratio.headline == [label, &row[1], &row[2]] && ratio.region.contains(&row[3])
        };
        match ratios.iter().find(agrees) {
            Some(ratio) => has_worst |= row[0].starts_with(WORST) && ratio.cost >= highest,
            None => offenders.push(format!("the page has no row {}", row.join(" | "))),
        }
    }
    if !has_worst {
        offenders.push("the README does not have the page's worst ratio".to_owned());
    }
    offenders
}

#[test]
fn the_readmes_figures_are_those_of_the_performance_page() {
    let read = |path: &str| std::fs::read_to_string(top().join(path)).expect("readable");
    let offenders = disagreements(&read("README.md"), &read("docs/performance.md"));
    assert_none(&offenders, "`make performance ARGS=--derive` writes the README's figures from the page:");
}

#[test]
fn a_changed_figure_or_a_worse_ratio_is_a_disagreement() {
    let page = "<!-- make performance: store -->\n\nCompared with etcd 3.5.1.\n\n\
                | workload | Fairlead | rate | CPU |\n|---|---|---|---|\n| put | 5 puts/s | **2.00** (≥ 3) | 0.50 |\n\n\
                | figure | Fairlead | etcd | ratio |\n|---|---|---|---|\n| hash | 3 s | 2 s | 1.50 |\n| get | 9/s | 1/s | 9.00 |\n\n\
                <!-- end -->";
    let readme = "<!-- make performance: headlines -->\n\n| figure | Fairlead | ratio | compared with |\n|---|---|---|---|\n\
                  | [put](docs/performance.md#store) | 5 puts/s | 2.00 × the rate | etcd 3.5.1 |\n\
                  | **The worst ratio:** [hash](docs/performance.md#store) | 3 s | 1.50 × | etcd 3.5.1 |\n\n<!-- end -->";
    assert_none(&disagreements(readme, page), "these agree:");
    for (old, new) in [("5 puts", "6 puts"), ("2.00", "2.01"), ("3.5.1", "3.5.2"), ("0.50", "1.60"), ("9.00", "0.60")] {
        assert!(!disagreements(readme, &page.replace(old, new)).is_empty(), "{old} became {new}");
    }
    assert!(!disagreements("", page).is_empty());
}

#[test]
fn the_script_of_make_performance_passes_its_tests() {
    let script = top().join("dev/scripts/performance/test_performance.py");
    let output = Command::new("python3").arg("-B").arg(script).output().expect("python3 runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
