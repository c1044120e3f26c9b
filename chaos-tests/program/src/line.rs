//! The lines that a program appends to `$CHAOS_REPORT`. The fuzz target `chaos_report` compiles this file alone.

use std::fmt;

/// Without the newline.
pub(crate) const LINE_BYTES_MAX: usize = 1024;
const DIGEST_DIGITS: usize = 64;
/// How much of a bad line an error quotes.
const QUOTED_BYTES_MAX: usize = 120;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Line {
    /// The replica has acted as the leader of an election.
    Act { election: String, token: i64 },
    /// The replica's cache is at this revision. The digest is in lower case.
    Cache { revision: i64, digest: String },
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {number}, {quoted:?}: {problem}")]
pub(crate) struct BadLine {
    number: u64,
    quoted: String,
    problem: Problem,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Problem {
    #[error("the line is longer than {LINE_BYTES_MAX} bytes")]
    TooLong,
    #[error("the line is not UTF-8, or has a control character")]
    NotText,
    #[error("expected `act NAME TOKEN` or `cache REVISION DIGEST`")]
    Form,
    #[error("TOKEN has to be the create revision of the election key: a decimal number from 1 to 2^63-1")]
    Token,
    #[error("REVISION has to be a decimal number from 0 to 2^63-1")]
    Revision,
    #[error("DIGEST has to be a SHA-256, as {DIGEST_DIGITS} hexadecimal digits")]
    Digest,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Line::Act { election, token } => write!(f, "act {election} {token}"),
            Line::Cache { revision, digest } => write!(f, "cache {revision} {digest}"),
        }
    }
}

/// A number without a sign.
pub(crate) fn decimal(digits: &[u8]) -> Option<i64> {
    str::from_utf8(digits).ok().filter(|_| digits.iter().all(u8::is_ascii_digit))?.parse().ok()
}

/// `None` for a blank line.
fn parse(bytes: &[u8]) -> Result<Option<Line>, Problem> {
    let text = str::from_utf8(bytes).map_err(|_| Problem::NotText)?;
    let words: Vec<&str> = text.split_ascii_whitespace().collect();
    if words.iter().any(|word| word.contains(char::is_control)) {
        return Err(Problem::NotText);
    }
    match words[..] {
        [] => Ok(None),
        ["act", election, token] => {
            let token = decimal(token.as_bytes()).filter(|token| *token > 0).ok_or(Problem::Token)?;
            Ok(Some(Line::Act { election: election.to_owned(), token }))
        }
        ["cache", revision, digest] => {
            let revision = decimal(revision.as_bytes()).ok_or(Problem::Revision)?;
            if digest.len() != DIGEST_DIGITS || !digest.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                return Err(Problem::Digest);
            }
            Ok(Some(Line::Cache { revision, digest: digest.to_ascii_lowercase() }))
        }
        _ => Err(Problem::Form),
    }
}

/// Parses one file, which arrives in pieces. A last line without its newline is never returned: its writer may have been killed.
#[derive(Debug, Default)]
pub(crate) struct Parser {
    partial: Vec<u8>,
    complete_lines: u64,
}

impl Parser {
    /// The lines that `bytes` completes.
    pub(crate) fn feed(&mut self, bytes: &[u8]) -> Result<Vec<Line>, BadLine> {
        let mut lines = Vec::new();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let text = piece.strip_suffix(b"\n").unwrap_or(piece);
            self.partial.extend(text.iter().take((LINE_BYTES_MAX + 1).saturating_sub(self.partial.len())));
            if self.partial.len() > LINE_BYTES_MAX {
                return Err(self.bad(Problem::TooLong));
            }
            if piece.ends_with(b"\n") {
                lines.extend(parse(&self.partial).map_err(|problem| self.bad(problem))?);
                self.partial.clear();
                self.complete_lines += 1;
            }
        }
        Ok(lines)
    }

    fn bad(&self, problem: Problem) -> BadLine {
        let quoted = String::from_utf8_lossy(&self.partial[..self.partial.len().min(QUOTED_BYTES_MAX)]).into_owned();
        BadLine { number: self.complete_lines + 1, quoted, problem }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_the_same_wherever_the_file_is_split() {
        let file = format!("act /a/b 17\r\n\n cache\t0 {} \nact cut 1", "aF".repeat(32));
        let expected =
            [Line::Act { election: "/a/b".into(), token: 17 }, Line::Cache { revision: 0, digest: "af".repeat(32) }];
        for at in 0..=file.len() {
            let (mut parser, (first, second)) = (Parser::default(), file.as_bytes().split_at(at));
            assert_eq!([parser.feed(first).unwrap(), parser.feed(second).unwrap()].concat(), expected);
        }
    }

    #[test]
    fn a_bad_line_is_reported_with_its_number_and_its_problem() {
        let long = vec![b' '; LINE_BYTES_MAX + 1];
        let cases: [(&[u8], Problem); 11] = [
            (b"act a\n", Problem::Form),
            (b"act a b 1\n", Problem::Form),
            (b"leader a 1\n", Problem::Form),
            (b"act a 0\n", Problem::Token),
            (b"act a +1\n", Problem::Token),
            (b"act a 9223372036854775808\n", Problem::Token),
            (b"cache -1 00\n", Problem::Revision),
            (b"cache 1 00\n", Problem::Digest),
            (b"act \xff 1\n", Problem::NotText),
            (b"act \x1b[2J 1\n", Problem::NotText),
            (&long, Problem::TooLong),
        ];
        for (line, problem) in cases {
            let bad = Parser::default().feed(&[b"act a 1\n", line].concat()).unwrap_err();
            assert_eq!((bad.number, bad.problem), (2, problem));
        }
        assert_eq!(Parser::default().feed(&[&long[1..], b"\n"].concat()), Ok(Vec::new()));
    }
}
