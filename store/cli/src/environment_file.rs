//! The syntax of an environment file of systemd, and of the flags in one of its variables. Source: `systemd.exec(5)`.

/// The assignments in `text`, without their quotes. A value goes on in the next line after a backslash, or inside quotes.
pub fn assignments(text: &str) -> Vec<(String, String)> {
    let (mut found, joined) = (Vec::new(), text.replace("\\\n", ""));
    let mut lines = joined.lines();
    while let Some(line) = lines.next() {
        let Some((name, value)) = line.trim().trim_start_matches("export ").split_once('=') else { continue };
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
            continue;
        }
        let mut value = value.trim().to_owned();
        if let Some(quote) = value.chars().next().filter(|c| matches!(c, '"' | '\'')) {
            value.remove(0);
            while !value.contains(quote)
                && let Some(next) = lines.next()
            {
                value = format!("{value}\n{next}");
            }
            value.truncate(value.rfind(quote).unwrap_or(value.len()));
        }
        found.push((name.to_owned(), value.replace("\\\"", "\"")));
    }
    found
}

/// The words that `$NAME` in a unit's command stands for.
pub fn words(value: &str) -> Vec<String> {
    let (mut found, mut quote) = (vec![String::new()], None);
    for c in value.chars() {
        match quote {
            Some(open) if c == open => quote = None,
            None if matches!(c, '"' | '\'') => quote = Some(c),
            None if c.is_whitespace() => found.push(String::new()),
            _ => found.last_mut().into_iter().for_each(|word| word.push(c)),
        }
    }
    found.retain(|word| !word.is_empty());
    found
}
