//! Imports between the parts of `store/src/raft` run one way.

use std::fs;
use std::path::{Path, PathBuf};

/// Each may name only those before it. The files beside them, such as `node.rs`, are above all but `service`.
const PARTS: [&str; 10] =
    ["base", "storage", "peers", "leadership", "reads", "writes", "leases", "membership", "node", "service"];

fn files(directory: &Path) -> Vec<PathBuf> {
    let paths =
        fs::read_dir(directory).expect("a readable folder").map(|entry| entry.expect("a readable folder").path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The first segment of each path in `line` that starts at `raft`, whose distance from the file is `depth`.
fn named_parts(line: &str, depth: usize) -> Vec<&str> {
    let code = line.split("//").next().unwrap_or_default();
    let starts = ["crate::raft::".to_owned(), "super::".repeat(depth)];
    let rests = starts.iter().flat_map(|start| code.split(start.as_str()).skip(1));
    rests.filter_map(|rest| rest.split(|it: char| !it.is_alphanumeric() && it != '_').next()).collect()
}

#[test]
fn a_part_of_raft_names_only_those_below_it() {
    let root = PathBuf::from("../../store/src/raft");
    let mut offenders = Vec::new();
    for (rank, part) in PARTS.iter().enumerate().filter(|(_, part)| **part != "node") {
        for file in files(&root.join(part)).iter().filter(|file| !file.to_string_lossy().ends_with("_test.rs")) {
            let path = file.strip_prefix(&root).unwrap();
            let depth = path.components().count() - usize::from(path.ends_with("mod.rs"));
            let text = fs::read_to_string(file).unwrap();
            let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
            for (number, line) in (1..).zip(product.lines()) {
                let above = named_parts(line, depth).into_iter().filter(|named| !PARTS[..=rank].contains(named));
                offenders.extend(above.map(|named| format!("{}:{number}: {named}", path.display())));
            }
        }
    }
    assert!(offenders.is_empty(), "move these to a lower part, or pass them in:\n{}", offenders.join("\n"));
}
