//! The modules of `store/src` import one way, in the order that ARCHITECTURE.md draws.

use std::fs;
use std::path::{Path, PathBuf};

const SOURCE: &str = "../../store/src";

/// Public paths of a release whose item is defined in a higher module. The store itself uses the definition.
const RELEASED_PATHS: [(&str, &str, &[&str]); 2] =
    [("rpc", "http", &["routes"]), ("snapshot_file", "backup", &["load", "read_header", "verify"])];

/// The modules of the drawing, the highest first.
fn drawn_modules() -> Vec<String> {
    let page = fs::read_to_string("../../ARCHITECTURE.md").expect("the page is readable");
    let (_, section) = page.split_once("\n### Layers\n").expect("the page has a section on the store's layers");
    let drawing = section.split("```").nth(1).expect("the section has a drawing");
    let layers = drawing.lines().filter_map(|line| Some(line.split_once(':')?.1));
    layers.flat_map(str::split_whitespace).map(str::to_owned).collect()
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a readable folder");
    let paths = entries.map(|entry| entry.expect("a readable folder").path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The product's files, each with its module path and its code without comments and tests.
fn sources() -> Vec<(Vec<String>, String)> {
    let read = |file: &PathBuf| {
        let path = file.strip_prefix(SOURCE).expect("it was found there").with_extension("");
        let module: Vec<String> = path.iter().map(|it| it.to_string_lossy().into_owned()).collect();
        let module: Vec<String> = module.into_iter().filter(|it| it != "mod").collect();
        let text = fs::read_to_string(file).expect("a readable file");
        let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let lines: Vec<&str> = product.lines().filter_map(|line| line.split("//").next()).collect();
        (module, lines.join("\n"))
    };
    let is_product = |it: &String| !it.ends_with("_test") && it != "testing" && it != "lib";
    let files = files(Path::new(SOURCE));
    let rust = files.iter().filter(|file| file.extension().is_some_and(|it| it == "rs"));
    rust.map(read).filter(|(module, _)| module.iter().all(is_product)).collect()
}

/// The paths that the use tree or path at the start of `text` names, and the text after it.
fn expand(text: &str) -> (Vec<String>, &str) {
    let end = text.find(|it: char| !it.is_alphanumeric() && !"_:".contains(it)).unwrap_or(text.len());
    let (prefix, rest) = text.split_at(end);
    let Some(mut rest) = rest.strip_prefix('{') else { return (vec![prefix.to_owned()], rest) };
    let mut paths = Vec::new();
    loop {
        let (inner, after) = expand(rest.trim_start());
        paths.extend(inner.iter().filter(|it| !it.is_empty()).map(|it| format!("{prefix}{it}")));
        let (_, after) = after.split_at(after.find([',', '}']).expect("the group ends"));
        rest = &after[1..];
        if after.starts_with('}') {
            return (paths, rest);
        }
    }
}

/// The paths in `code` that start at the crate's root, which is `depth` modules away.
fn paths_from_root(code: &str, depth: usize) -> Vec<String> {
    let starts = ["crate::".to_owned(), "super::".repeat(depth)];
    starts.iter().flat_map(|start| code.split(start.as_str()).skip(1)).flat_map(|rest| expand(rest).0).collect()
}

/// The module that defines `path`.
fn defining_module(path: &str) -> &str {
    let mut segments = path.split("::");
    let (first, second) = (segments.next().unwrap_or_default(), segments.next().unwrap_or_default());
    let moved = RELEASED_PATHS.iter().find(|(module, _, names)| *module == first && names.contains(&second));
    match (moved, first) {
        (Some((_, defining, _)), _) => defining,
        (None, "Options") => "options",
        (None, "Error" | "Seams" | "Store") => "store",
        (None, _) => first,
    }
}

/// What `code` in `module` names that is not below it in `order`.
fn upward_imports(order: &[String], module: &[String], code: &str) -> Vec<String> {
    let own = module[0].as_str();
    let allowed: Vec<&str> = order.iter().map(String::as_str).skip_while(|it| *it != own).collect();
    let mut paths = paths_from_root(code, module.len());
    for (released, defining, names) in RELEASED_PATHS {
        if module == [released] {
            let is_last = |path: &str| path.rsplit("::").next().is_some_and(|last| names.contains(&last));
            paths.retain(|path| !(defining_module(path) == defining && is_last(path)));
        }
        let calls = names.iter().map(|name| format!("{released}::{name}"));
        paths.extend(calls.filter(|call| code.contains(&format!("{call}("))));
    }
    paths.retain(|path| !allowed.contains(&defining_module(path)));
    paths
}

#[test]
fn the_drawing_names_each_module_once() {
    let mut modules: Vec<String> = sources().into_iter().map(|(module, _)| module[0].clone()).collect();
    modules.sort();
    modules.dedup();
    let mut drawn = drawn_modules();
    drawn.sort();
    assert_eq!(drawn, modules);
}

#[test]
fn a_module_names_only_those_below_it() {
    let order = drawn_modules();
    let mut offenders = Vec::new();
    for (module, code) in sources() {
        let upward = upward_imports(&order, &module, &code);
        offenders.extend(upward.iter().map(|path| format!("{}: {path}", module.join("::"))));
    }
    assert!(offenders.is_empty(), "move these to a lower module, or pass them in:\n{}", offenders.join("\n"));
}

#[test]
fn each_form_of_an_upward_import_is_found() {
    let module = ["mvcc".to_owned(), "writer".to_owned()];
    for (code, expected) in [
        ("use crate::engine::{self, Batch};", ""),
        ("use crate::apply::Refusal;", "apply::Refusal"),
        ("use crate::{\n    engine::{Batch, Family},\n    raft as r, meta,\n};", "raft"),
        ("let it = super::super::rpc::Context::new(parts);", "rpc::Context::new"),
        ("use crate::Store;", "Store"),
    ] {
        assert_eq!(upward_imports(&drawn_modules(), &module, code).join(" "), expected, "{code}");
    }
    let raft = ["raft".to_owned()];
    assert_eq!(upward_imports(&drawn_modules(), &raft, "snapshot_file::load(path)"), ["snapshot_file::load"]);
}
