//! The page that links to the reports of several runs, of the store and of the control plane.

use std::path::Path;

use fairlead_chaos_markup::document;
use fairlead_chaos_tests::run::Verdict;
use maud::html;

/// One run on the page.
#[derive(Clone, Debug)]
pub struct IndexRow {
    /// The file name of its report, which lies beside the page.
    pub page: String,
    /// Its verdict.
    pub verdict: Verdict,
    /// The guarantees that it violated.
    pub violated: Vec<String>,
}

/// A relative URL for a file name.
fn link(name: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    name.bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}

/// The page, with the worst runs first.
pub fn index(runs: &[IndexRow]) -> String {
    let mut runs: Vec<&IndexRow> = runs.iter().collect();
    runs.sort_by_key(|run| std::cmp::Reverse(run.verdict));
    let row = |run: &IndexRow| {
        let (class, verdict) = match run.verdict {
            Verdict::Pass => ("ok", "passed"),
            Verdict::Inconclusive => ("unk", "inconclusive"),
            Verdict::Violated => ("bad", "violated"),
        };
        let name = Path::new(&run.page).file_stem().unwrap_or_default().to_string_lossy();
        html! {
            tr { td { a href=(link(&run.page)) { (name) } } td.(class) { (verdict) } td { (run.violated.join(", ")) } }
        }
    };
    let passed = runs.iter().filter(|run| run.verdict == Verdict::Pass).count();
    let title = format!("{passed} of {} chaos runs passed", runs.len());
    let body = html! {
        h1 { (title) }
        table {
            thead { tr { th { "Run" } th { "Verdict" } th { "Violated guarantees" } } }
            tbody { @for run in runs { (row(run)) } }
        }
    };
    document(&title, "", &body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violations_come_first_and_names_stay_text() {
        let row = |page: &str, verdict| IndexRow { page: page.to_owned(), verdict, violated: Vec::new() };
        let page = index(&[row("good.html", Verdict::Pass), row("x:\"<b>.html", Verdict::Violated)]);
        let bad = page.find("<a href=\"x%3A%22%3Cb%3E.html\">x:&quot;&lt;b&gt;</a>").unwrap();
        assert!(bad < page.find("good.html").unwrap());
        assert!(page.contains("1 of 2 chaos runs passed"));
    }
}
