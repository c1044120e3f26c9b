//! The report as aligned text and as Markdown.

use fairlead_bench_report::text::{self, aligned, markdown_rows, number};

use crate::report::{Figure, Measured, Report, Row, SIDES};

const COLUMNS: [&str; 6] = ["figure", SIDES[0], SIDES[1], "ratio", "spread", "target"];

pub(crate) fn heading(report: &Report) -> String {
    let load = report.machine.load();
    let scale = if report.scale < 1.0 {
        format!(" Scale {}: the targets are meant for 1.", report.scale)
    } else {
        String::new()
    };
    format!(
        "{}.\n{} cores, Linux {}, load average {load} at the start. Repetitions: {}.{scale}\n",
        report.versions.join("; "),
        report.machine.cores,
        report.machine.kernel,
        report.repetitions,
    )
}

pub(crate) fn workload(measured: &Measured) -> String {
    let lines: Vec<_> =
        [COLUMNS.map(str::to_owned).to_vec()].into_iter().chain(measured.rows.iter().map(cells)).collect();
    let mut text = format!("{}: {}\n{}", measured.workload, measured.description, aligned(&lines));
    text.extend(measured.invalid().map(|(side, reason)| format!("  {side}: INVALID: {reason}\n")));
    text
}

pub(crate) fn markdown(report: &Report) -> String {
    let mut text =
        format!("{}\n| workload | {} |\n|---|---|---:|---:|---:|---:|---|\n", heading(report), COLUMNS.join(" | "));
    let mut notes = String::new();
    for measured in &report.measured {
        text += &markdown_rows(measured.workload, measured.rows.iter().map(cells));
        notes += &format!("- {}: {}\n", measured.workload, measured.description);
        notes.extend(measured.invalid().map(|(side, reason)| format!("  - {side}: INVALID: {reason}\n")));
    }
    format!("{text}\n{notes}")
}

pub(crate) fn tally(report: &Report) -> String {
    text::tally(
        "targets",
        report.measured.iter().flat_map(|measured| &measured.rows).filter_map(|row| Some(row.target?.1)),
    )
}

fn cells(row: &Row) -> Vec<String> {
    let [ours, upstream] = row.medians.map(|median| median.map_or_else(|| "invalid".to_owned(), number));
    let ratio = row.ratio.map(|ratio| number(ratio.of_medians));
    let spread = row.ratio.filter(|ratio| ratio.least < ratio.most);
    let spread = spread.map(|ratio| format!("{} to {}", number(ratio.least), number(ratio.most)));
    let target = row.target.map(|(target, verdict)| format!("{target} {verdict}"));
    let [ratio, spread, target] = [ratio, spread, target].map(Option::unwrap_or_default);
    vec![label(row.figure).to_owned(), ours, upstream, ratio, spread, target]
}

fn label(figure: Figure) -> &'static str {
    match figure {
        Figure::CpuPerPod => "CPU us/pod",
        Figure::CpuPerPodAtTenth => "CPU us/pod at a tenth",
        Figure::Growth => "growth of CPU/pod",
        Figure::PodsPerSecond => "pods/s",
        Figure::ScaleUpSeconds => "scale-up s",
        Figure::RolloutSeconds => "rolling update s",
        Figure::Rss => "RSS MiB",
        Figure::Pss => "PSS MiB",
        Figure::Millicores => "CPU millicores",
        Figure::Millis => "ms",
        Figure::SlowestMillis => "slowest ms",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Figures, Sample};
    use crate::workload::Workload;

    fn report() -> Report {
        let idle = |pss, cpu| vec![Sample::Valid(Figures::from([(Figure::Pss, pss), (Figure::Millicores, cpu)]))];
        let start =
            [Sample::Valid(Figures::from([(Figure::Millis, 1234.0)])), Sample::Invalid("etcd has exited".to_owned())];
        let mut report = Report::new(vec!["fairlead 1".to_owned()], 1.0, 1);
        report.measured.push(Measured::new(Workload::Idle, 1.0, [idle(50.0, 9.0), idle(400.0, 30.0)]));
        report.measured.push(Measured::new(Workload::Start, 1.0, start.map(|sample| vec![sample])));
        report
    }

    #[test]
    fn numbers_have_three_digits_or_groups() {
        let expected = ["0.042", "1.50", "12.3", "123", "1,000", "123,456", "1,234,567"];
        assert_eq!([0.0421, 1.5, 12.34, 123.4, 1000.0, 123_456.0, 1_234_567.0].map(number), expected);
    }

    #[test]
    fn each_ratio_is_beside_its_target() {
        let expected = "idle: all processes of an idle one-node cluster, over 20 s
  figure          fairlead  upstream  ratio  spread  target
  PSS MiB             50.0       400  0.125          ≤ 0.25 × met
  CPU millicores      9.00      30.0  0.300          ≤ 0.2 × MISSED
";
        assert_eq!(workload(&report().measured[0]), expected);
    }

    #[test]
    fn an_invalid_sample_shows_its_reason_and_no_ratio() {
        let report = report();
        let markdown = markdown(&report);
        assert!(markdown.contains("| start | ms | 1,234 | invalid |  |  | ≤ 0.1 × unknown |\n"), "{markdown}");
        for text in [markdown, workload(&report.measured[1])] {
            assert!(text.ends_with("upstream: INVALID: etcd has exited\n"), "{text}");
        }
        assert_eq!(tally(&report), "1 of 3 targets met, 1 missed, 1 unknown");
        let json = serde_json::to_value(&report).unwrap();
        assert!(json["measured"][1]["rows"][0]["ratio"].is_null());
        assert_eq!(json["measured"][0]["samples"][1][0]["valid"]["pss_mib"], 400.0);
    }
}
