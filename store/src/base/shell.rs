//! Words of the commands that messages suggest. They mean the same in any shell and working directory.

use std::path::Path;

/// `text` as one word of a shell command.
#[must_use]
pub fn quoted(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-:=,".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// The absolute form of `path` as one word.
#[must_use]
pub fn quoted_path(path: &Path) -> String {
    quoted(&std::path::absolute(path).as_deref().unwrap_or(path).to_string_lossy())
}

/// The flags that name a member's directories.
#[must_use]
pub fn directory_flags(data_dir: &Path, wal_dir: Option<&Path>) -> String {
    let wal_flag = wal_dir.map(|path| format!(" --wal-dir {}", quoted_path(path)));
    format!("--data-dir {}{}", quoted_path(data_dir), wal_flag.unwrap_or_default())
}
