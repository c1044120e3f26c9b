//! What differs from run to run, made the same: times, ids, revisions, addresses and ports that are handed out.

use std::sync::LazyLock;

use regex::{Captures, Regex};

/// What to look for, and what stands for it. With ` *` or `  +` at its end a pattern is a cell of a table, whose width is kept.
const RULES: [(&str, &str); 18] = [
    (r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b", "UID"),
    (r"\b\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z| [+-]\d{4})", "TIME"),
    (r"\b\w{3}, \d\d \w{3} \d{4} \d\d:\d\d:\d\d [+-]\d{4}", "TIME"),
    (r#"(resourceVersion"?: ?)"\d+""#, "$1\"…\""),
    (r"(Resource Version: +)\d+", "$1…"),
    (r"\bkube-api-access-\w{5}\b", "kube-api-access-XXXXX"),
    // Its column is as wide as the longest age.
    (r"\bAGE {4,5}\b", "AGE   "),
    // Whole minutes are an age only where a cell follows: they may be a quantity, too.
    (r"\b(\d+m)?\d+m?s\b *|\b[2-9]m  +", "…"),
    // The same in a table's last column.
    (r"(?m)(\S  +)[2-9]m$", "$1…"),
    (r"\b10\.0\.0\.\d+\b *", "IP"),
    (r"\b127\.0\.0\.1:\d+", "SERVER"),
    (r"\b3[0-2]\d{3}\b", "PORT"),
    (r"\b(LIVE|MERGED)-\d+", "DIFF"),
    (r"\bkubectl-edit-\w+", "EDITED"),
    (r"\bX509SHA256=[0-9a-f]{64}", "CERTIFICATE"),
    (r"\bnamed-[a-z0-9]{5}\b", "named-XXXXX"),
    // kubectl sometimes logs this when its own `--timeout=1s` cancels its watch.
    (r"(?m)^W\d{4} .* very short watch: .*\n", ""),
    // Newer ones say whence they delete.
    (r" from \S+ namespace\b", ""),
];

static LEVELS: LazyLock<Vec<(Regex, &str)>> =
    LazyLock::new(|| RULES.map(|(pattern, name)| (Regex::new(pattern).unwrap(), name)).into());

/// The text as it is in every run, without blanks at the ends of lines.
pub(crate) fn level(text: &str) -> String {
    let mut text = text.to_owned();
    for (pattern, name) in LEVELS.iter() {
        let keep_width = |found: &Captures<'_>| match (found[0].ends_with(' '), found[0].chars().count()) {
            (true, 7..=8) if *name == "…" => format!("{name:6}"),
            (true, width) => format!("{name:width$}"),
            (false, _) => (*name).to_owned(),
        };
        text = match pattern.as_str().ends_with(" *") || pattern.as_str().ends_with("  +") {
            true => pattern.replace_all(&text, keep_width).into_owned(),
            false => pattern.replace_all(&text, *name).into_owned(),
        };
    }
    text.trim_end().lines().map(|line| format!("{}\n", line.trim_end())).collect()
}

#[test]
fn an_ephemeral_port_is_not_taken_for_a_node_port() {
    assert_eq!(level("127.0.0.1:32800 80:30080"), "SERVER 80:PORT\n");
}
