//! The trial's HTML report, in the style of the chaos suite's.

use fairlead_chaos_tests::report::document;
use fairlead_trial::{Report, Table, Verdict};
use maud::{Html, html};

fn table(heading: &str, table: &Table) -> Html {
    html! { @if !table.rows.is_empty() {
        h2 { (heading) }
        div.wide { table {
            thead { tr { @for name in &table.head { th { (name) } } } }
            tbody { @for row in &table.rows { tr { @for cell in row { td { (cell) } } } } }
        } }
    } }
}

pub(super) fn render(report: &Report) -> String {
    let (class, word) = match report.verdict {
        Verdict::Pass => ("ok", "✓ passed"),
        Verdict::Different => ("bad", "✗ different"),
        _ => ("unk", "? inconclusive"),
    };
    let body = html! {
        header {
            p { span.pill.(class) { (word) } }
            h1 { "Fairlead on etcd's traffic" }
            p { (report.summary()) }
            dl.facts { @for (name, fact) in &report.facts { div { dt { (name) } dd { (fact) } } } }
        }
        @for (heading, lines) in report.sections() { h2 { (heading) } ul { @for line in lines { li { (line) } } } }
        (table("Resources", &report.resources))
        (table("Latest comparisons", &report.comparisons))
    };
    document(&format!("{word}: Fairlead on etcd's traffic"), &body)
}
