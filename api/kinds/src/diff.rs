//! The difference of two values, for people who are told that they changed what stays: a unified diff over their JSON,
//! with three lines around each hunk.
//!
//! Hunks are those in kube-apiserver's messages: the longest run of lines that both sides share is kept, the earliest one on a
//! tie, and so on before and after it.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::ops::Range;

use fairlead_api::json;
use fairlead_api::object::Value;

const CONTEXT: usize = 3;
/// From here on, lines that are more than a hundredth of all are too common for a match to begin with.
const MANY_LINES: usize = 200;
/// Longer texts are not searched for what moved: that takes the square of their length, and anybody can ask for it.
const SEARCHED_LINES_MAX: usize = 2_000;

/// Lines of the old text, and those that are there instead.
#[derive(Debug)]
struct Change {
    old: Range<usize>,
    new: Range<usize>,
}

fn lines(value: &Value) -> Vec<String> {
    let indented = json::indent(&json::to_vec(value));
    // One space a level, where ours has two.
    let line = |line: &str| line[(line.len() - line.trim_start_matches(' ').len()) / 2..].to_owned();
    String::from_utf8_lossy(&indented).lines().map(line).collect()
}

impl Change {
    fn without_common_start(self, old: &[String], new: &[String]) -> Change {
        let common = self.old.clone().zip(self.new.clone()).take_while(|(a, b)| old[*a] == new[*b]).count();
        Change { old: self.old.start + common..self.old.end, new: self.new.start + common..self.new.end }
    }

    fn without_common_end(self, old: &[String], new: &[String]) -> Change {
        let common = self.old.clone().rev().zip(self.new.clone().rev()).take_while(|(a, b)| old[*a] == new[*b]).count();
        Change { old: self.old.start..self.old.end - common, new: self.new.start..self.new.end - common }
    }
}

/// Consecutive lines that both sides have: where they start on each side, and how many they are.
#[derive(Clone, Copy)]
struct Run {
    old: usize,
    new: usize,
    length: usize,
}

impl Run {
    /// All runs that cannot be extended. A line that is too frequent is part of none.
    fn all(old: &[String], new: &[String]) -> Vec<Run> {
        let mut by_line = HashMap::<&str, Vec<usize>>::new();
        new.iter().enumerate().for_each(|(at, line)| by_line.entry(line).or_default().push(at));
        let is_rare = |found: &&Vec<usize>| new.len() < MANY_LINES || found.len() <= new.len() / 100 + 1;
        let partners: Vec<&[usize]> =
            old.iter().map(|line| by_line.get(line.as_str()).filter(is_rare).map_or(&[][..], Vec::as_slice)).collect();
        let is_pair = |a: usize, b: usize| partners.get(a).is_some_and(|found| found.binary_search(&b).is_ok());
        let pairs = partners.iter().enumerate().flat_map(|(a, found)| found.iter().map(move |b| (a, *b)));
        let starts = pairs.filter(|(a, b)| *a == 0 || *b == 0 || !is_pair(a - 1, b - 1));
        starts
            .map(|(a, b)| Run { old: a, new: b, length: (0..).take_while(|n| is_pair(a + n, b + n)).count() })
            .collect()
    }

    fn clipped_to(self, area: &Change) -> Option<Run> {
        let skipped = area.old.start.saturating_sub(self.old).max(area.new.start.saturating_sub(self.new));
        let end = self.length.min(area.old.end.saturating_sub(self.old)).min(area.new.end.saturating_sub(self.new));
        (skipped < end).then(|| Run { old: self.old + skipped, new: self.new + skipped, length: end - skipped })
    }
}

fn changes(old: &[String], new: &[String]) -> Vec<Change> {
    let whole = Change { old: 0..old.len(), new: 0..new.len() };
    let mut pending = match old.len().max(new.len()) > SEARCHED_LINES_MAX {
        true => vec![(whole.without_common_end(old, new), Vec::new())],
        false => vec![(whole, Run::all(old, new))],
    };
    let mut found = Vec::new();
    while let Some((area, runs)) = pending.pop() {
        let Some(kept) = runs.iter().min_by_key(|run| (Reverse(run.length), run.old, run.new)) else {
            let change = area.without_common_start(old, new);
            found.extend(Some(change).filter(|change| !change.old.is_empty() || !change.new.is_empty()));
            continue;
        };
        let before = Change { old: area.old.start..kept.old, new: area.new.start..kept.new };
        let after = Change { old: kept.old + kept.length..area.old.end, new: kept.new + kept.length..area.new.end };
        // The earlier part is pushed last, so that changes are found in order.
        for part in [after.without_common_start(old, new), before.without_common_end(old, new)] {
            let inside = runs.iter().filter_map(|run| run.clipped_to(&part)).collect();
            pending.push((part, inside));
        }
    }
    found
}

fn place(lines: Range<usize>) -> String {
    match lines.len() {
        0 => format!("{},0", lines.start),
        1 => (lines.start + 1).to_string(),
        length => format!("{},{length}", lines.start + 1),
    }
}

/// What was, with `-` before it, and what is, with `+`; nothing where nothing differs.
pub(crate) fn unified(old: &Value, new: &Value) -> String {
    let (old, new) = (lines(old), lines(new));
    let mut out = String::new();
    for hunk in changes(&old, &new).chunk_by(|one, next| next.old.start - one.old.end <= 2 * CONTEXT) {
        let (first, last) = (&hunk[0], &hunk[hunk.len() - 1]);
        let (before, after) = (CONTEXT.min(first.old.start), CONTEXT.min(old.len() - last.old.end));
        let around = |first: usize, last: usize| place(first - before..last + after);
        let (was, is) = (around(first.old.start, last.old.end), around(first.new.start, last.new.end));
        out.push_str(&format!("@@ -{was} +{is} @@\n"));
        let mut put =
            |mark: &str, lines: &[String]| lines.iter().for_each(|line| out.extend([mark, line.as_str(), "\n"]));
        let mut at = first.old.start - before;
        for change in hunk {
            put(" ", &old[at..change.old.start]);
            put("-", &old[change.old.clone()]);
            put("+", &new[change.new.clone()]);
            at = change.old.end;
        }
        put(" ", &old[at..at + after]);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn difference(old: &str, new: &str) -> String {
        let value = |text: &str| json::decode_value(text.as_bytes()).unwrap();
        unified(&value(old), &value(new))
    }

    #[test]
    fn what_differs_stands_between_what_does_not() {
        let (old, new) = (r#"{"a":1,"b":2,"c":3}"#, r#"{"a":1,"b":4,"c":3}"#);
        assert_eq!(
            difference(old, new),
            "@@ -1,5 +1,5 @@\n {\n  \"a\": 1,\n- \"b\": 2,\n+ \"b\": 4,\n  \"c\": 3\n }\n"
        );
        assert_eq!(difference(old, old), "");
        assert_eq!(difference("{}", r#"{"a":1}"#), "@@ -1 +1,3 @@\n-{}\n+{\n+ \"a\": 1\n+}\n");
    }

    #[test]
    fn changes_far_apart_have_hunks_of_their_own() {
        let hunks = |between: &str| {
            let [old, new] = [1, 2].map(|number| format!("[{number},{between},{number}]"));
            difference(&old, &new).lines().filter(|line| line.starts_with("@@")).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(hunks("3,4,5,6,7,8"), "@@ -1,10 +1,10 @@");
        assert_eq!(hunks("3,4,5,6,7,8,9"), "@@ -1,5 +1,5 @@ @@ -7,5 +7,5 @@");
    }

    #[test]
    fn long_texts_are_compared_from_their_ends() {
        let long = |last: &str| format!("[{}{last}]", "1,".repeat(SEARCHED_LINES_MAX));
        assert!(difference(&long("1"), &long("2")).ends_with(" 1,\n- 1\n+ 2\n ]\n"));
    }
}
