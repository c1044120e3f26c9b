//! Makes text from objects and logs safe for terminals and shells.

/// Escapes control characters, line breaks included, and the characters that reorder text.
pub fn printable(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for each in text.chars() {
        let reorders =
            matches!(each, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if each.is_control() || reorders {
            safe.extend(each.escape_default());
        } else {
            safe.push(each);
        }
    }
    safe
}

/// Quotes a word for a POSIX shell, if it needs that.
pub fn shell_word(word: &str) -> String {
    if !word.is_empty() && word.chars().all(|each| each.is_ascii_alphanumeric() || "-_./:=@,".contains(each)) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// The candidate that `word` is a likely misspelling of.
pub fn similar<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let distance = |each: &'a str| (strsim::osa_distance(&word.to_lowercase(), &each.to_lowercase()), each);
    let (distance, nearest) = candidates.into_iter().filter(|each| *each != word).map(distance).min()?;
    (distance <= (word.len() / 3).min(3)).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printable_escapes_what_a_terminal_acts_on() {
        assert_eq!(printable("é\x1b[2J\u{9b}\r\n\u{202e}"), r"é\u{1b}[2J\u{9b}\r\n\u{202e}");
    }

    #[test]
    fn shell_word_quotes_metacharacters() {
        assert_eq!(["a/b=c", "", "$(x)'y"].map(shell_word), ["a/b=c", "''", r"'$(x)'\''y'"]);
    }
}
