//! The page that links to the reports of several runs, of the store and of the control plane.

use std::path::Path;

use fairlead_chaos_tests::run::Verdict;

const STYLE: &str =
    concat!(include_str!("../../../../tools/dashboard/assets/base.css"), include_str!("../../../report.css"));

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

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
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
    let row = |run: &&IndexRow| {
        let (class, verdict) = match run.verdict {
            Verdict::Pass => ("ok", "passed"),
            Verdict::Inconclusive => ("unk", "inconclusive"),
            Verdict::Violated => ("bad", "violated"),
        };
        let name = escape(&Path::new(&run.page).file_stem().unwrap_or_default().to_string_lossy());
        let (link, violated) = (link(&run.page), escape(&run.violated.join(", ")));
        format!(
            "<tr><td><a href=\"{link}\">{name}</a></td><td class=\"{class}\">{verdict}</td><td>{violated}</td></tr>\n"
        )
    };
    let passed = runs.iter().filter(|run| run.verdict == Verdict::Pass).count();
    let title = format!("{passed} of {} chaos runs passed", runs.len());
    format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"><title>{title}</title>\
         <style>{STYLE}</style></head>\n<body><h1>{title}</h1>\n\
         <table><thead><tr><th>Run</th><th>Verdict</th><th>Violated guarantees</th></tr></thead><tbody>\n{}\
         </tbody></table></body></html>\n",
        runs.iter().map(row).collect::<String>()
    )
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
