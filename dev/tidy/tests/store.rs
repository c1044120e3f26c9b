//! The modules of `store/src` import one way, in the order that ARCHITECTURE.md draws.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const SOURCE: &str = "../../store/src";

/// The modules of the drawing, the highest first. A part whose row names no modules counts as one.
fn drawn_modules() -> Vec<String> {
    let page = fs::read_to_string("../../ARCHITECTURE.md").expect("the page is readable");
    let (_, section) = page.split_once("\n### Layers\n").expect("the page has a section on the store's layers");
    let drawing = section.split("```").nth(1).expect("the section has a drawing");
    let rows = drawing.lines().filter_map(|line| line.split_once(':'));
    rows.flat_map(|(part, modules)| match modules.trim() {
        "" => vec![part.to_owned()],
        modules => modules.split_whitespace().map(|module| format!("{part}::{module}")).collect(),
    })
    .collect()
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

/// The position in `order` of the module that holds `path`.
fn rank(order: &[String], path: &str) -> Option<usize> {
    let path = if path.starts_with(char::is_uppercase) { "server::store" } else { path };
    order.iter().position(|module| format!("{path}::").starts_with(&format!("{module}::")))
}

/// What `code` in `module` names that is above it in `order`.
fn upward_imports(order: &[String], module: &[String], code: &str) -> Vec<String> {
    let after = |start: &str| code.split(start).skip(1).flat_map(|rest| expand(rest).0).collect::<Vec<_>>();
    let mut paths = [after("crate::"), after(&"super::".repeat(module.len()))].concat();
    if module.len() > 1 {
        let siblings = after(&"super::".repeat(module.len() - 1));
        paths.extend(siblings.iter().map(|path| format!("{}::{path}", module[0])));
    }
    let own = rank(order, &module.join("::")).unwrap_or(0);
    paths.retain(|path| rank(order, path).is_some_and(|rank| rank < own));
    paths
}

#[test]
fn the_drawing_names_each_module_once() {
    let order = drawn_modules();
    let modules = sources().into_iter().map(|(module, _)| module.join("::"));
    let is_part = |module: &String| order.iter().any(|drawn| drawn.starts_with(&format!("{module}::")));
    let ranks = modules.filter(|module| !is_part(module)).map(|module| rank(&order, &module).ok_or(module));
    assert_eq!(ranks.collect::<Result<BTreeSet<_>, _>>(), Ok((0..order.len()).collect()));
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
    let module = ["state", "mvcc", "writer"].map(str::to_owned);
    for (code, expected) in [
        ("use crate::storage::engine::{self, Batch};", ""),
        ("use crate::state::apply::Reply;", "state::apply::Reply"),
        ("use super::super::lease::Lessor;", "state::lease::Lessor"),
        ("use crate::{\n    storage::{engine, meta},\n    raft as r, base,\n};", "raft"),
        ("let it = super::super::super::rpc::Context::new(parts);", "rpc::Context::new"),
        ("use crate::Store;", "Store"),
    ] {
        assert_eq!(upward_imports(&drawn_modules(), &module, code).join(" "), expected, "{code}");
    }
}
