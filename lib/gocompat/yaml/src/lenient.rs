//! Rewrites the three constructs that Go's YAML library accepts and our YAML 1.2 parser has no option for.
//!
//! The parser's error says where one is, so text inside scalars and comments is never touched. Line numbers do not change.

use granit_parser::{ErrorKind, ScanError};

/// `text` with the construct that caused `error` written the standard way; `None` if Go rejects it too.
pub(super) fn rewrite(text: &str, error: &ScanError) -> Option<String> {
    let (before, rest) = text.split_at_checked(error.marker().byte_offset()?)?;
    match error.kind() {
        // a: "x"# comment
        ErrorKind::CommentNotSeparated if rest.starts_with('#') => Some(format!("{before} {rest}")),
        // args: [cat, -]
        ErrorKind::PlainScalarStartsWithDashFlowIndicator => Some(format!("{before}'-'{}", rest.strip_prefix('-')?)),
        // a: "it\'s"
        ErrorKind::UnknownQuotedScalarEscape => {
            let (head, tail) = rest.split_at(escaped_apostrophe(rest)?);
            Some(format!("{before}{head}{}", &tail[1..]))
        }
        _ => None,
    }
}

/// The offset of the first `\'` in the double-quoted scalar that `text` starts with.
fn escaped_apostrophe(text: &str) -> Option<usize> {
    let mut bytes = text.bytes().enumerate().skip(1);
    loop {
        match bytes.next()? {
            (_, b'"') => return None,
            (at, b'\\') if bytes.next()?.1 == b'\'' => return Some(at),
            _ => {}
        }
    }
}
