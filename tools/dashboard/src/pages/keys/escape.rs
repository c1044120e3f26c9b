//! Bytes as text in which every byte can be seen, so that two different keys or values never look alike.

/// A line of an escaped value ends once it has this many bytes, so that a diff shows only the part that has changed.
const LINE_BYTES: usize = 128;

/// Whether a character leaves no mark of its own, or moves others. The space is left to the callers.
fn is_hidden(each: char) -> bool {
    // Unicode's Default_Ignorable_Code_Point, without the variation selectors that emoji need.
    let is_ignorable = matches!(each,
        '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}'
        | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{3164}' | '\u{feff}'
        | '\u{ffa0}' | '\u{fff0}'..='\u{fff8}' | '\u{1bca0}'..='\u{1bca3}' | '\u{1d173}'..='\u{1d17a}'
        | '\u{e0000}'..='\u{e0fff}');
    each.is_control() || is_ignorable || (each.is_whitespace() && each != ' ')
}

/// The text, if a page shows all of it as it is, apart from a final line break.
pub(super) fn plain(bytes: &[u8]) -> Option<&str> {
    let text = str::from_utf8(bytes).ok()?;
    let is_plain =
        |line: &str| !line.ends_with([' ', '\t']) && line.chars().all(|each| each == '\t' || !is_hidden(each));
    text.split('\n').all(is_plain).then_some(text)
}

/// Each character or invalid byte, as it is or as an escape.
fn units(bytes: &[u8]) -> impl Iterator<Item = String> {
    let unit = |each: char| match each {
        '\\' | '\n' | '\r' | '\t' => each.escape_default().to_string(),
        _ if each.is_ascii_control() => format!("\\x{:02x}", u32::from(each)),
        _ if is_hidden(each) => each.escape_unicode().to_string(),
        _ => each.to_string(),
    };
    bytes.utf8_chunks().flat_map(move |chunk| {
        chunk.valid().chars().map(unit).chain(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")))
    })
}

/// Escapes the spaces that a page drops or merges.
fn with_visible_spaces(line: &str) -> String {
    let line = line.replace("  ", r" \x20");
    let line = line.strip_prefix(' ').map_or(line.clone(), |rest| format!(r"\x20{rest}"));
    line.strip_suffix(' ').map_or(line.clone(), |rest| format!(r"{rest}\x20"))
}

/// A key, or a part of one, on one line.
pub(super) fn name(bytes: &[u8]) -> String {
    with_visible_spaces(&units(bytes).collect::<String>())
}

/// A value in lines. Their breaks are not part of it, since its own are escaped.
pub(super) fn lines(bytes: &[u8]) -> String {
    let (mut text, mut line_start) = (String::new(), 0);
    let end_line = |text: &mut String| {
        if text.ends_with(' ') {
            text.replace_range(text.len() - 1.., r"\x20");
        }
        text.push('\n');
        text.len()
    };
    for unit in units(bytes) {
        text.push_str(&unit);
        if unit == r"\n" || text.len() - line_start >= LINE_BYTES {
            line_start = end_line(&mut text);
        }
    }
    if text.len() > line_start {
        end_line(&mut text);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_differ_look_different() {
        for (key, shown) in [
            (&b"sp"[..], "sp"),
            (b"sp ", r"sp\x20"),
            (b" ", r"\x20"),
            (b"a b  c", r"a b \x20c"),
            (b"\xff", r"\xff"),
            (br"\xff", r"\\xff"),
            ("é\u{a0}\u{200b}\u{202e}".as_bytes(), r"é\u{a0}\u{200b}\u{202e}"),
        ] {
            assert_eq!(name(key), shown);
        }
    }

    #[test]
    fn a_value_is_plain_only_if_nothing_in_it_is_hidden() {
        for text in ["", "a\n\tb \\ \"c\"\n", "हिन्दी 日本語"] {
            assert_eq!(plain(text.as_bytes()), Some(text));
        }
        let number = 42_u64.to_be_bytes();
        for (value, shown) in
            [(&number[..], "\\x00\\x00\\x00\\x00\\x00\\x00\\x00*\n"), (b"a ", "a\\x20\n"), (b"a\r\nb", "a\\r\\n\nb\n")]
        {
            assert_eq!((plain(value), lines(value).as_str()), (None, shown));
        }
    }
}
