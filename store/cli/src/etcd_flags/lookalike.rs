//! Finds characters in a config file that look like a space, or like nothing, but that YAML reads as part of a word.

/// A sentence about the first such character outside a comment, to follow the reason for which the file is rejected.
pub(super) fn hint(file: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(file);
    text.lines().enumerate().find_map(|(index, line)| {
        let code = line.split('#').next().unwrap_or_default();
        let (character, name) = code.chars().find_map(|character| Some((character, name(character)?)))?;
        let (number, point) = (index + 1, u32::from(character));
        Some(format!("; line {number} has {name} (U+{point:04X}), which YAML does not read as a space"))
    })
}

fn name(character: char) -> Option<&'static str> {
    match character {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => Some("a no-break space"),
        '\u{200b}' | '\u{2060}' => Some("a zero-width space"),
        '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => Some("a typographic space"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::etcd_flags::file;
    use crate::etcd_flags::notice::Notice;
    use crate::etcd_flags::settings::Settings;

    fn read(text: &str) -> Result<Vec<Notice>, String> {
        let mut settings = Settings::default();
        file::parse(Path::new("etcd.yml"), |_| Ok(text.into()), &mut settings).map_err(|error| error.to_string())?;
        Ok(settings.into_notices())
    }

    #[test]
    fn error_names_a_no_break_space_and_its_line() {
        for (text, line) in
            [("name:\u{a0}a\ndata-dir: d\n", 1), ("name:\u{a0}a\n", 1), ("#\u{a0}\nname: a\ndata-dir:\u{a0}d\n", 3)]
        {
            let error = read(text).unwrap_err();
            assert!(error.contains(&format!("line {line} has a no-break space (U+00A0)")), "{error}");
        }
        assert!(!read("name: a: b\n").unwrap_err().contains("U+"));
    }

    #[test]
    fn warning_shows_a_no_break_space_in_a_key() {
        let warning = Notice::UnknownKey { key: "name\\u{a0}".to_owned(), nearest: Some("name".to_owned()) };
        assert_eq!(read("name\u{a0}: a\n").unwrap(), [warning]);
    }
}
