//! The normal form in which paths are matched, and the other ways in which backends read them. No I/O.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Whether a byte means the same in a segment with and without percent-encoding.
fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'&'..=b'.' | b'_' | b'~' | b'!' | b'$' | b'=' | b':' | b'@')
}

/// Merges slashes, decodes what needs no encoding, and encodes all else in uppercase. `%2F` and `%3B` are not delimiters.
pub(crate) fn normalize(path: &str) -> Cow<'_, str> {
    if path.bytes().all(|byte| is_plain(byte) || byte == b'/') && !path.contains("//") {
        return path.into();
    }
    let (mut normal, mut rest) = (String::with_capacity(path.len()), path.as_bytes());
    while let [first, after @ ..] = rest {
        let digit = |at: usize| char::from(*after.get(at).filter(|_| *first == b'%')?).to_digit(16);
        let decoded = digit(0).zip(digit(1)).map(|(high, low)| (high * 16 + low) as u8);
        rest = if decoded.is_some() { &after[2..] } else { after };
        match (*first, decoded.unwrap_or(*first)) {
            (b'/', _) if normal.ends_with('/') => {}
            (b'/' | b';', byte) => normal.push(byte.into()),
            (_, byte) if is_plain(byte) => normal.push(byte.into()),
            (_, byte) => _ = write!(normal, "%{byte:02X}"),
        }
    }
    normal.into()
}

/// The bytes that a normal path stands for, with slashes merged. Regular expressions see this form, as in nginx.
pub(crate) fn decode(normal: &str) -> Cow<'_, [u8]> {
    let Some((start, rest)) = normal.split_once('%') else { return normal.as_bytes().into() };
    let mut bytes = Vec::from(start);
    for (digits, plain) in rest.split('%').filter_map(|part| part.split_at_checked(2)) {
        bytes.extend(u8::from_str_radix(digits, 16).into_iter().chain(plain.bytes()));
    }
    bytes.dedup_by(|a, b| (*a, *b) == (b'/', b'/'));
    bytes.into()
}

/// What precedes the first operator, if a path is a regular expression.
pub(crate) fn literal_prefix(path: &str) -> &str {
    path.find(['(', '[', '*', '+', '?', '$', '\\', '|', '{']).map_or(path, |at| path[..at].trim_end_matches('.'))
}

/// How the paths that match a regular expression begin. For `/a(/|$)` that is `/a/`, which leaves out `/a` itself.
pub(crate) fn common_start(pattern: &str) -> String {
    let mut start = literal_prefix(pattern).to_owned();
    let (rest, mut depth) = (&pattern[start.len()..], 0);
    let has_alternatives = rest.chars().any(|it| {
        depth += i32::from(it == '(') - i32::from(it == ')');
        it == '|' && depth <= 0
    });
    if has_alternatives {
        start.clear();
    } else if rest.starts_with("(/|$)") {
        start.push('/');
    } else if rest.starts_with(['*', '?', '{']) {
        start.pop();
    }
    start
}

/// Like [`common_start`], for what is certain to be a regular expression and need not begin with a slash.
pub(crate) fn regex_start(pattern: &str) -> String {
    let pattern = pattern.trim_start_matches("(?i)").trim_start_matches('^').replace("\\/", "/");
    let mut start = common_start(&pattern);
    start.truncate(if start.starts_with('/') { start.find('.').unwrap_or(literal_prefix(&pattern).len()) } else { 0 });
    start
}

fn without_parameters(path: &str) -> String {
    path.split('/').filter_map(|segment| segment.split(';').next()).collect::<Vec<_>>().join("/")
}

/// What else a backend may take a normal path for, after its `matched` prefix. Some split at an encoded slash or at a backslash,
/// and some drop what follows a `;` in a segment, before or after decoding. Many regular expressions stop at a line feed.
/// There are fewer than 64 readings.
pub(crate) fn other_readings(normal: &str, matched: &str) -> Vec<String> {
    let Some(rest) = normal.strip_prefix(matched).filter(|rest| rest.contains(['%', ';'])) else { return Vec::new() };
    let steps: [fn(&str) -> String; 6] = [
        without_parameters,
        |path| path.replace("%2F", "/"),
        |path| path.replace("%5C", "/"),
        |path| path.replace("%3B", ";"),
        without_parameters,
        |path| path.split("%0A").next().unwrap_or(path).into(),
    ];
    let mut readings = vec![rest.to_owned()];
    for step in steps {
        let new: Vec<_> = readings.iter().map(|each| step(each)).filter(|each| !readings.contains(each)).collect();
        readings.extend(new);
    }
    readings[1..].iter().map(|rest| normalize(&[matched, rest].concat()).into_owned()).collect()
}

/// Replaces the segments of `path` that have matched a prefix by that prefix. The rest stays as it was sent, since signatures and
/// the keys of object stores depend on it.
pub(crate) fn with_prefix(path: &str, matched: &str) -> String {
    let rest =
        matched.matches('/').fold(path, |rest, _| rest.trim_start_matches('/').trim_start_matches(|it| it != '/'));
    [matched, rest].concat()
}
