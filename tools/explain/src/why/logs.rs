//! Finds the line of a log that says why a program has failed.

/// How far from the end an error may be, stack frames aside.
const LAST_LINES: usize = 5;
const ERRORS: &str = "error|fatal|exception|fail|cannot|can't|could not|couldn't|unable|denied|not found|no such|invalid|\
    missing|required|must |not set|not specified|refused|unknown|unrecognized|illegal|forbidden|in use|read-only|\
    not permitted|bad |timed out|emerg|is a directory|not a directory|not empty|no space|unbound|does not exist|\
    unset |undefined|not defined|is locked";
/// What resolvers and their callers write before a name that they cannot resolve.
pub(super) const UNRESOLVED: &str = "bad address |can't resolve |can't find |: lookup |enotfound |eai_again |\
    translate host name |resolve host: |unknownhostexception: |not found in upstream |unknown host |server host ";
const UNREACHED: &str = "connection refused|econnrefused|timed out|i/o timeout|no route to host|unreachable|\
    can't connect|cannot connect|could not connect|unable to connect|failed to connect|name or service not known|name resolution";

/// Whether the text has one of the phrases, which are in lower case and separated by `|`.
pub(super) fn mentions(text: &str, phrases: &str) -> bool {
    let text = text.to_lowercase();
    phrases.split('|').any(|phrase| text.contains(phrase))
}

pub(super) fn is_network_error(line: &str) -> bool {
    mentions(line, UNRESOLVED) || mentions(line, UNREACHED)
}

pub(super) fn tail<'a>(log: &'a [&'a str]) -> &'a [&'a str] {
    &log[log.len().saturating_sub(LAST_LINES)..]
}

fn is_frame(line: &str) -> bool {
    line.starts_with([' ', '\t', '}'])
        || ["goroutine ", "Traceback ", "at ", "created by "].iter().any(|start| line.starts_with(start))
        || line.split_once('(').is_some_and(|(function, _)| !function.contains(' ') && line.ends_with(')'))
}

pub(super) fn failure(log: &[&str]) -> Option<String> {
    // Go ends at these, with any number of stacks below.
    if let Some(line) = log.iter().rfind(|line| line.starts_with("panic: ") || line.starts_with("fatal error: ")) {
        return Some((*line).to_owned());
    }
    let plain: Vec<&str> = log.iter().copied().filter(|line| !is_frame(line)).collect();
    let last = tail(&plain);
    if let Some(pair) = last.windows(2).find(|pair| pair[0].contains("panicked at ")) {
        return Some(pair.join(" "));
    }
    let is_remark = |line: &str| {
        line.split(|each: char| !each.is_alphabetic()).any(|word| matches!(word, "INFO" | "DEBUG" | "WARN" | "WARNING"))
            || mentions(line, "warning:|level=info|level=warn|\"info\"|\"warn| 0 error|no error| 0 fail")
    };
    // The system's own words say more than a closing "startup failed".
    let errors = || last.iter().rev().filter(|line| !is_remark(line));
    let exact =
        errors().take(2).find(|line| mentions(line, "denied|read-only file|no such file|in use|is a directory"));
    exact.or_else(|| errors().find(|line| mentions(line, ERRORS))).map(|line| (*line).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_is_found_and_never_a_frame() {
        for (log, expected) in [
            ("panic: no DSN\ngoroutine 1 [running]:\nmain.fail()\n\t/app/errors.go:9", Some("panic: no DSN")),
            ("Traceback (most recent call last):\n  File \"a.py\"\nKeyError: 'DSN'", Some("KeyError: 'DSN'")),
            ("a.Exception: x\n\tat a\nCaused by: b.Exception: y\n\tat Error.b", Some("Caused by: b.Exception: y")),
            ("Error: no module\n    at f (a.js)\n}\nNode.js v20", Some("Error: no module")),
            ("thread 'main' panicked at a.rs:1:\nboom\nnote: x", Some("thread 'main' panicked at a.rs:1: boom")),
            ("main.fail(0x1)\n\t/app/errors.go:9", None),
            ("WARN cannot read the cache\nstarting", None),
        ] {
            assert_eq!(failure(&log.lines().collect::<Vec<_>>()).as_deref(), expected);
        }
    }
}
