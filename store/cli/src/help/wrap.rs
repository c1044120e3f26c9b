//! Wraps the help texts that clap does not render, such as those of commands with etcd's or Kubernetes' flags.

/// The most columns that a line of help takes, also in a wider terminal and in a pipe.
pub const WIDTH: usize = 100;

/// Breaks the lines that are too long. An indented line with two columns continues in its second one, and any other at its indent.
///
/// No continuation begins with `--`, because envtest and `fairlead completion` take such a line for a flag.
pub fn wrap(text: &str) -> String {
    text.lines().map(|line| if width(line) > WIDTH { fill(line) } else { line.to_owned() } + "\n").collect()
}

fn width(text: &str) -> usize {
    text.chars().count()
}

fn fill(line: &str) -> String {
    let unindented = line.trim_start();
    let columns = unindented.split_once("  ").filter(|_| line.starts_with(' '));
    let body = columns.map_or(unindented, |(_, second)| second.trim_start());
    let head = &line[..line.len() - body.len()];
    // A flag's continuation must be indented further than the flag.
    let indent = width(head) + if columns.is_none() && body.starts_with("--") { 4 } else { 0 };
    let (mut filled, mut column) = (head.to_owned(), width(head));
    for (at, piece) in pieces(body).iter().enumerate() {
        let space = usize::from(at > 0);
        let padding = if column + space + width(piece) > WIDTH {
            filled.truncate(filled.trim_end().len());
            filled.push('\n');
            column = 0;
            indent.min(WIDTH.saturating_sub(width(piece)))
        } else {
            space
        };
        filled += &" ".repeat(padding);
        filled += piece;
        column += padding + width(piece);
    }
    filled
}

/// The words, with each flag joined to the word before it.
fn pieces(text: &str) -> Vec<String> {
    let mut pieces: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match pieces.last_mut().filter(|_| word.starts_with("--")) {
            Some(last) => *last += &format!(" {word}"),
            None => pieces.push(word.to_owned()),
        }
    }
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_continue_below_their_text() {
        let (long, wide) = ("x".repeat(85), "y".repeat(95));
        for (line, expected) in [
            ("  short   line".to_owned(), "  short   line".to_owned()),
            (format!("{wide} four five"), format!("{wide} four\nfive")),
            (format!("    {long} see also --name"), format!("    {long} see\n    also --name")),
            (format!("  --dir DIR  {long} here"), format!("  --dir DIR  {long}\n             here")),
            (format!("  --dir DIR {long} here"), format!("  --dir DIR {long}\n      here")),
            (format!("  --dir DIR  {wide}"), format!("  --dir DIR\n     {wide}")),
        ] {
            assert_eq!(wrap(&line), expected + "\n");
        }
    }
}
