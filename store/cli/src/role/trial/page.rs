//! The trial's HTML report, in the style of the chaos suite's.

use fairlead_chaos_tests::report::{Escaped, document};
use fairlead_trial::{Report, Table, Verdict};

fn each<T: AsRef<str>>(tag: &str, texts: &[T]) -> String {
    texts.iter().map(|text| format!("<{tag}>{}</{tag}>", Escaped(text.as_ref()))).collect()
}

fn table(heading: &str, table: &Table) -> String {
    if table.rows.is_empty() {
        return String::new();
    }
    let rows: String = table.rows.iter().map(|row| format!("<tr>{}</tr>\n", each("td", row))).collect();
    let head = each("th", &table.head);
    format!(
        "<h2>{heading}</h2>\n<div class=\"wide\"><table><thead><tr>{head}</tr></thead><tbody>\n{rows}</tbody></table></div>\n"
    )
}

pub(super) fn render(report: &Report) -> String {
    let (class, word) = match report.verdict {
        Verdict::Pass => ("ok", "✓ passed"),
        Verdict::Different => ("bad", "✗ different"),
        _ => ("unk", "? inconclusive"),
    };
    let facts = report.facts.iter().map(|(name, fact)| format!("<div><dt>{name}</dt><dd>{}</dd></div>", Escaped(fact)));
    let sections =
        report.sections().map(|(heading, lines)| format!("<h2>{heading}</h2>\n<ul>{}</ul>\n", each("li", lines)));
    let body = format!(
        "<header>\n<p><span class=\"pill {class}\">{word}</span></p>\n<h1>Fairlead on etcd's traffic</h1>\n<p>{}</p>\n\
         <dl class=\"facts\">{}</dl>\n</header>\n{}{}{}",
        Escaped(report.summary()),
        facts.collect::<String>(),
        sections.collect::<String>(),
        table("Resources", &report.resources),
        table("Latest comparisons", &report.comparisons),
    );
    document(&format!("{word}: Fairlead on etcd's traffic"), &body)
}
