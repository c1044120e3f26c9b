//! Tidy: the house's rules that a machine can check, so that no person has to.
//!
//! Arrows between crates and which room may name which library; a head on every file; sizes; words that mean unfinished
//! work or somebody's machine; links between pages. Reads the tree and `cargo metadata`, writes nothing, takes well
//! under a second. Each failure lists all offenders and says what to do.

mod architecture;
mod imports;
mod manual;
mod performance;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Libraries that only some rooms may name: (in code, where).
const ROOMS: &[(&str, &[&str])] = &[
    // Telemetry names libraries to silence them.
    ("openraft", &["store/src/raft/", "store/cli/src/telemetry.rs"]),
    (
        "tonic::",
        &[
            "lib/http/",
            "proto/",
            "apiserver/storage/src/storage/etcd/slow_test.rs",
            "store/src/raft/",
            "store/src/rpc/",
            "store/src/server/fence.rs",
            "store/src/server/http/",
            "store/src/base/net",
            "store/src/base/metrics",
            "client/",
            "store/client/",
            "lib/otlp/",
            "e2e/",
            "store/cli/tests/",
            "nodeagent/",
            "chaos-tests/",
            "bench/",
        ],
    ),
    ("rocksdb::", &["store/src/storage/engine/"]),
    (
        "axum::",
        &[
            "lib/http/",
            "store/src/rpc/",
            "store/src/base/net",
            "store/src/server/",
            "store/gateway/",
            "store/trial/src/peer/server.rs",
            "apiserver/",
        ],
    ),
    (
        "anyhow::",
        &[
            "cli/",
            "e2e/",
            "dev/tests/",
            "store/cli/",
            "chaos-tests/",
            "client/tests/",
            "client/examples/",
            "controllers/examples/",
        ],
    ),
];

/// Calls that compile another copy of hyper's connections into the calling crate.
const HTTP_CONNECTIONS: [&str; 10] = [
    ".serve_connection",
    "http1::handshake",
    "http2::handshake",
    ".handshake(TokioIo",
    "SendRequest<",
    "legacy::connect::",
    ".build_http",
    ".connect_with_connector",
    "Server::builder",
    "axum::serve",
];

/// Only a macro for traits, which says nothing about the wire.
const NOT_TONIC: &str = "tonic::async_trait";

/// Code lines a file may have, without its inline tests.
const FILE_LINES_MAX: usize = 500;
/// The same for a file of tests.
const TEST_FILE_LINES_MAX: usize = 1_000;
/// Files that may be longer, each with the reason why it is not split.
const LONG: &[(&str, &str)] = &[];

const ARCHITECTURE_LINES_MAX: usize = 250;

/// The sections that a release may have in the changelog, in their order.
const RELEASE_SECTIONS: [&str; 3] = ["Before you upgrade", "Features", "Data and security fixes"];

/// What no file may hold. Written in two halves, so that this file does not hold it either.
const FORBIDDEN: &[(&str, &str, &str)] = &[
    ("tod", "o!(", "unfinished work goes into an issue"),
    ("unimplemen", "ted!(", "unfinished work goes into an issue"),
    ("#[igno", "re", "a test that does not run proves nothing: make it fast, or part of `make proof`"),
    ("/wor", "k/", "a path of somebody's machine"),
    ("/roo", "t/", "a path of somebody's machine"),
    ("/home", "/", "a path of somebody's machine"),
    ("../sha", "red", "a path outside the tree"),
    ("pkg", ".dev", "somebody's package mirror"),
    ("artifact", "registry", "somebody's package mirror"),
    ("<<<<", "<<< ", "a merge conflict"),
    ("env!(\"CARGO_", "MANIFEST_DIR", "clones share compiled tests, so use a path from the working directory"),
];

fn top() -> PathBuf {
    // Not the folder of the build: clones share their target folder. Cargo runs tests in the folder of their crate.
    let crate_dir = std::env::current_dir().expect("a test has a folder");
    crate_dir.ancestors().nth(2).expect("tidy is in dev").to_owned()
}

/// Every text file of the tree, as (path from the top, content), but what is built, ignored or not text.
fn texts() -> Vec<(String, String)> {
    const SKIPPED: [&str; 7] = [".git", "target", "bin", "corpus", "artifacts", "__pycache__", "local.toml"];
    let (top, mut folders, mut texts) = (top(), vec![top()], Vec::new());
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a folder of the tree") {
            let path = entry.expect("an entry").path();
            let name = path.file_name().expect("not `..`").to_string_lossy().into_owned();
            if SKIPPED.contains(&name.as_str()) || name.ends_with(".etcd") {
                continue;
            }
            if path.is_dir() {
                folders.push(path);
            } else if let Ok(text) = fs::read_to_string(&path) {
                let path = path.strip_prefix(&top).expect("below the top").to_string_lossy().into_owned();
                texts.push((path, text));
            }
        }
    }
    texts.sort();
    assert!(texts.iter().any(|(path, _)| path == "Cargo.toml"), "this is not the top of the tree: {}", top.display());
    texts
}

fn rust() -> impl Iterator<Item = (String, String)> {
    texts().into_iter().filter(|(path, _)| path.ends_with(".rs"))
}

fn is_integration_test(path: &str) -> bool {
    path.starts_with("e2e/") || path.contains("/tests/")
}

fn is_test(path: &str) -> bool {
    is_integration_test(path) || path.contains("_test/") || path.ends_with("_test.rs")
}

#[track_caller]
fn assert_none(offenders: &[String], advice: &str) {
    assert!(offenders.is_empty(), "{advice}\n  {}", offenders.join("\n  "));
}

#[test]
fn libraries_are_named_only_in_their_rooms() {
    let mut offenders = Vec::new();
    for (path, text) in rust().filter(|(path, _)| path != file!()) {
        for (number, line) in text.lines().enumerate() {
            let code = line.split("//").next().unwrap_or_default().replace(NOT_TONIC, "");
            let strangers = ROOMS
                .iter()
                .filter(|(library, rooms)| code.contains(library) && !rooms.iter().any(|room| path.starts_with(room)));
            offenders.extend(strangers.map(|(library, _)| format!("{path}:{}: {library}", number + 1)));
        }
    }
    assert_none(&offenders, "a library is named outside of its room; go through the room's door instead:");
}

#[test]
fn http_connections_are_compiled_in_one_crate() {
    let mut offenders = Vec::new();
    for (path, text) in rust().filter(|(path, _)| !path.starts_with("lib/http/") && !is_integration_test(path)) {
        for (number, line) in text.lines().enumerate() {
            let calls = HTTP_CONNECTIONS.iter().filter(|call| line.contains(**call));
            offenders.extend(calls.map(|call| format!("{path}:{}: {call}", number + 1)));
        }
    }
    assert_none(&offenders, "use fairlead-http, which compiles these once:");
}

#[test]
fn tls_clients_verify_through_one_crate() {
    // The store adds its own checks to that crate's, and probes verify nothing.
    let exempt = ["lib/tls/", "store/src/base/net/tls/", "nodeagent/pods/src/any_server.rs"];
    let mut offenders = Vec::new();
    for (path, text) in rust().filter(|(path, _)| !is_test(path) && !exempt.iter().any(|it| path.starts_with(it))) {
        let code = text.split("\nmod tests {").next().unwrap_or_default();
        let has = |words: &[&str]| words.iter().any(|word| code.contains(word));
        let has_reqwest = has(&["reqwest::"]) && has(&["Client::builder(", "Client::new(", "reqwest::get("]);
        if has(&["ClientConfig::builder", "ServerCertVerifier for"]) || has_reqwest && !has(&["_preconfigured("]) {
            offenders.push(path);
        }
    }
    assert_none(&offenders, "use fairlead_tls::client::client_config:");
}

#[test]
fn every_file_opens_with_what_it_is() {
    let headless: Vec<_> = rust().filter(|(_, text)| !text.starts_with("//! ")).map(|(path, _)| path).collect();
    assert_none(&headless, "each file starts with `//! ` and says what it is, promises and does not do:");
}

#[test]
fn files_stay_readable_in_one_sitting() {
    let mut offenders = Vec::new();
    for (path, text) in rust() {
        let test = is_test(&path);
        let inline_tests = text.find("\n#[cfg(test)]\nmod tests {").filter(|_| !test);
        let lines = text[..inline_tests.unwrap_or(text.len())].lines().count();
        let max = if test { TEST_FILE_LINES_MAX } else { FILE_LINES_MAX };
        let excused = LONG.iter().any(|(long, _)| *long == path);
        match (lines > max, excused) {
            (true, false) => offenders.push(format!("{path}: {lines} lines, at most {max}")),
            (false, true) => offenders.push(format!("{path}: its row in LONG is no longer needed")),
            _ => {}
        }
    }
    assert_none(&offenders, "split by verb, or give a reason in LONG:");
}

#[test]
fn nothing_unfinished_and_nothing_of_one_machine_is_committed() {
    let mut offenders = Vec::new();
    for (path, text) in texts() {
        for (number, line) in text.lines().enumerate() {
            let found = FORBIDDEN.iter().filter(|(half, rest, _)| {
                line.match_indices(half)
                    .any(|(at, _)| line[at + half.len()..].starts_with(rest) && starts_word(line, at, half))
            });
            offenders.extend(found.map(|(half, rest, why)| format!("{path}:{}: `{half}{rest}`: {why}", number + 1)));
        }
    }
    assert_none(&offenders, "take these out:");
}

/// An absolute path counts only where it begins, and not as the tail of a relative one.
fn starts_word(line: &str, at: usize, half: &str) -> bool {
    !half.starts_with('/') || !line[..at].ends_with(|before: char| before.is_alphanumeric() || "_-.}~".contains(before))
}

#[test]
fn every_file_that_is_exempt_from_the_lint_exists() {
    let list = fs::read_to_string(top().join("dev/scripts/lint-exempt.txt")).expect("readable");
    let gone: Vec<_> = list.lines().filter(|path| !top().join(path).exists()).map(str::to_owned).collect();
    assert_none(&gone, "give these their new paths in dev/scripts/lint-exempt.txt, or delete their lines:");
}

#[test]
fn every_dependency_comes_from_the_public_registry() {
    let lock = fs::read_to_string(top().join("Cargo.lock")).expect("Cargo.lock is committed");
    let sources: BTreeSet<_> = lock.lines().filter(|line| line.starts_with("source = ")).collect();
    assert_eq!(sources, BTreeSet::from([r#"source = "registry+https://github.com/rust-lang/crates.io-index""#]));
}

#[test]
fn every_crate_takes_the_lints_and_versions_of_the_workspace() {
    let mut offenders = Vec::new();
    let is_member =
        |path: &str| !["dev/fuzz/", "store/histogram/", "dev/devdeps/"].iter().any(|it| path.starts_with(it));
    for (path, text) in
        texts().into_iter().filter(|(path, _)| path.ends_with("/Cargo.toml") && !is_test(path) && is_member(path))
    {
        if !text.contains("[lints]\nworkspace = true") {
            offenders.push(format!("{path}: `[lints] workspace = true` is missing"));
        }
        let dependencies = text.lines().skip_while(|line| !line.starts_with("[dependencies]"));
        let own =
            dependencies.filter(|line| line.contains("version = \"") || line.contains("= \"") && !line.contains('['));
        offenders.extend(own.map(|line| format!("{path}: {line}: versions stand in the workspace's Cargo.toml only")));
    }
    assert_none(&offenders, "crates follow the workspace:");
}

/// With `autotests = false`, cargo silently ignores a test file that nothing names.
#[test]
fn every_integration_test_is_part_of_a_binary() {
    let texts: BTreeMap<_, _> = texts().into_iter().collect();
    let has = |path: String, wanted: &str| texts.get(&path).is_some_and(|text| text.contains(wanted));
    let mut offenders = Vec::new();
    for path in texts.keys().filter(|path| path.ends_with(".rs")) {
        let (package, folder, file) = match (path.strip_prefix("e2e/"), path.split_once("/tests/")) {
            (Some(file), _) => ("cli", "e2e".to_owned(), file),
            (None, Some((package, file))) => (package, format!("{package}/tests"), file),
            (None, None) => continue,
        };
        let name = file.split(['/', '.']).next().unwrap_or_default();
        let is_linked = name == "main"
            || has(format!("{folder}/main.rs"), &format!("\nmod {name};"))
            || has(format!("{package}/Cargo.toml"), &format!("[[test]]\nname = \"{name}\""));
        if !is_linked && has(format!("{package}/Cargo.toml"), "autotests = false") {
            offenders.push(path.clone());
        }
    }
    assert_none(&offenders, "declare these as modules in their crate's tests/main.rs:");
}

/// Whether a heading of the Markdown file has this anchor, as GitHub derives it.
fn has_anchor(file: &Path, anchor: &str) -> bool {
    let text = fs::read_to_string(file).unwrap_or_default();
    text.lines().filter(|line| line.starts_with('#')).any(|heading| {
        let title = heading.trim_start_matches('#').trim().split("](").next().unwrap_or_default();
        let title = title.to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).eq(anchor.chars())
    })
}

#[test]
fn documents_stay_short_and_their_links_lead_somewhere() {
    let mut offenders = Vec::new();
    for (path, text) in texts().into_iter().filter(|(path, _)| path.ends_with(".md")) {
        if path == "ARCHITECTURE.md" && text.lines().count() > ARCHITECTURE_LINES_MAX {
            offenders.push(format!("{path} has more than {ARCHITECTURE_LINES_MAX} lines"));
        }
        let folder = top().join(&path).parent().expect("a file has a folder").to_owned();
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let (target, anchor) = link.split_once('#').unwrap_or((link, ""));
            let file = if target.is_empty() { top().join(&path) } else { folder.join(target) };
            let is_there = file.exists() && (anchor.is_empty() || has_anchor(&file, anchor));
            if !target.contains("://") && !is_there {
                offenders.push(format!("{path}: {link} is not there"));
            }
        }
    }
    assert_none(&offenders, "documents:");
}

#[test]
fn each_release_in_the_changelog_is_in_order() {
    let changelog = fs::read_to_string(top().join("CHANGELOG.md")).expect("readable");
    let (_, releases) = changelog.split_once("\n## ").expect("the changelog has a release");
    let mut offenders = Vec::new();
    for release in releases.split("\n## ") {
        let name = release.lines().next().unwrap_or_default();
        let (mut parts, mut allowed) = (release.split("\n### "), RELEASE_SECTIONS.into_iter());
        let has_loose_entries = parts.next().is_some_and(|lead| lead.contains("\n- "));
        if has_loose_entries || !parts.all(|part| allowed.any(|title| part.lines().next() == Some(title))) {
            offenders.push(format!("{name}: entries go under {RELEASE_SECTIONS:?}, in this order"));
        }
    }
    assert_none(&offenders, "the changelog is for someone who upgrades; other fixes stay in the commits:");
}

#[test]
fn the_readmes_commands_exist() {
    let read = |name: &str| fs::read_to_string(top().join(name)).expect("readable");
    let (readme, makefile) = (read("README.md"), read("Makefile"));
    for command in ["demo", "test", "store-demo", "store-test"] {
        assert!(readme.contains(&format!("make {command}")), "README.md does not show `make {command}`");
        assert!(makefile.contains(&format!("\n{command}:")), "the Makefile has no `{command}`");
    }
}
