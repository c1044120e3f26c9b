//! Tidy: the house's rules that a machine can check, so that no person has to.
//!
//! Arrows between crates and which room may name which library; a head on every file; sizes; words that mean unfinished
//! work or somebody's machine; links between pages. Reads the tree and `cargo metadata`, writes nothing, takes well
//! under a second. Each failure lists all offenders and says what to do.

mod architecture;
mod manual;
mod performance;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Which of our crates each may use, at run time or in tests. A new crate gets a row; `cli` may use all, nothing uses `cli`.
const ARROWS: &[(&str, &[&str])] = &[
    ("tidy", &[]),
    ("gocompat", &[]),
    ("http", &[]),
    ("metrics", &[]),
    ("stall", &[]),
    ("store-health", &[]),
    ("task", &["task-macros"]),
    ("task-macros", &[]),
    ("proto", &[]),
    ("yaml", &[]),
    ("api", &["proto", "yaml"]),
    ("tls", &[]),
    ("pki", &["tls"]),
    ("federation-api", &["api", "client", "typed"]),
    ("federation", &["api", "client", "component", "federation-api", "services", "typed"]),
    (
        "federation-chaos",
        &["api", "assembly", "chaos-tests", "client", "federation", "federation-api", "plane-run", "typed"],
    ),
    ("destination", &["tls"]),
    ("diagnostics", &[]),
    ("etcdfile", &[]),
    ("gateway", &[]),
    ("store", &["proto", "tls", "pki", "destination", "diagnostics", "etcdfile", "gateway"]),
    ("etcd-client", &["proto", "tls"]),
    (
        "store-cli",
        &["yaml", "tls", "pki", "store", "destination", "etcd-client", "discovery", "chaos-tests", "proto", "trial"],
    ),
    ("trial", &["store", "etcdfile", "etcd-client", "proto"]),
    ("discovery", &["etcd-client"]),
    ("typed", &["api"]),
    ("streams", &[]),
    ("journal", &[]),
    ("cause", &[]),
    ("otlp", &[]),
    ("client", &["etcd-client", "cause", "proto", "api", "typed", "tls"]),
    // Controllers, scheduler and node agent speak the Kubernetes API only, so that each can be swapped for upstream's.
    ("harness", &["api", "typed", "client", "kinds"]),
    ("apps", &["api", "typed", "client", "harness"]),
    ("batch", &["api", "typed", "client", "harness"]),
    ("policy", &["api", "typed", "client", "harness"]),
    ("cluster", &["api", "typed", "tls", "client", "harness"]),
    ("volume-controllers", &["typed", "client", "harness"]),
    ("balancer", &["typed", "client", "nft"]),
    ("component", &["api", "typed", "tls", "client", "harness"]),
    (
        "controllers",
        &[
            "proto",
            "api",
            "typed",
            "tls",
            "client",
            "component",
            "apps",
            "batch",
            "policy",
            "cluster",
            "volume-controllers",
            "harness",
        ],
    ),
    ("cloud", &["api", "typed", "client", "component", "services", "harness"]),
    ("scheduler", &["api", "typed", "client", "component", "harness"]),
    ("cri", &["proto"]),
    ("fake", &["cri"]),
    ("remote", &["cri", "streams"]),
    ("nft", &[]),
    ("services", &["api", "typed", "client"]),
    ("dns", &["typed", "tls", "client", "services", "harness"]),
    ("ingress", &["api", "typed", "tls", "client", "services"]),
    ("proxy", &["api", "typed", "client", "component", "nft", "services", "harness"]),
    ("policy-rules", &["api", "typed", "client", "nft", "services", "harness"]),
    ("net-bench", &["typed", "client", "nft", "dns", "ingress", "bench-common"]),
    ("image", &["api", "tls"]),
    ("log-format", &[]),
    ("log-query", &["api", "client"]),
    ("logs", &["api", "typed", "tls", "client", "log-format", "log-query", "harness"]),
    ("logs-bench", &["typed", "logs", "bench-common"]),
    ("tree", &[]),
    ("cni", &["nft"]),
    ("overlay", &["nft", "cni"]),
    ("bgp", &["nft"]),
    ("announce", &["typed", "client", "nft", "cni", "services", "proxy", "cloud", "harness"]),
    (
        "net",
        &[
            "services",
            "api",
            "typed",
            "client",
            "nft",
            "cni",
            "overlay",
            "balancer",
            "bgp",
            "announce",
            "proxy",
            "policy-rules",
            "dns",
            "ingress",
        ],
    ),
    ("runtime", &["cause", "cni", "cri", "image", "tree", "fake", "remote"]),
    ("csi", &["proto", "api", "typed", "client", "harness"]),
    ("volume", &["api", "typed", "client", "csi", "tree", "harness"]),
    ("pods", &["services", "proto", "api", "typed", "client", "cri", "volume", "fake", "harness"]),
    ("server", &["api", "typed", "tls", "client", "component", "streams", "cri", "fake", "harness"]),
    (
        "nodeagent",
        &[
            "api", "typed", "tls", "client", "cri", "fake", "remote", "runtime", "net", "volume", "pods", "server",
            "logs", "harness", "balancer",
        ],
    ),
    // It speaks etcd through the client, so that a real etcd can stand in for the store.
    ("kinds", &["api", "tls"]),
    ("cel", &["api", "kinds"]),
    ("crd", &["api", "kinds", "cel"]),
    // The apiserver's layers, in the reverse order of a request's path. Storage and auth do not know each other.
    ("apiserver-base", &["api", "tls", "client", "kinds"]),
    ("apiserver-storage", &["proto", "api", "client", "kinds", "apiserver-base"]),
    ("apiserver-auth", &["api", "typed", "tls", "client", "kinds", "cel", "apiserver-base"]),
    ("apiserver-journal", &["api", "tls", "client", "journal", "otlp", "apiserver-base", "apiserver-auth"]),
    ("apiserver-admission", &["api", "typed", "client", "kinds", "cel", "apiserver-base", "apiserver-auth"]),
    (
        "apiserver-registry",
        &[
            "api",
            "typed",
            "kinds",
            "crd",
            "apiserver-base",
            "apiserver-storage",
            "apiserver-auth",
            "apiserver-admission",
        ],
    ),
    (
        "apiserver",
        &[
            "proto",
            "api",
            "tls",
            "client",
            "kinds",
            "crd",
            "typed",
            "streams",
            "apiserver-base",
            "apiserver-storage",
            "apiserver-auth",
            "apiserver-admission",
            "apiserver-registry",
            "apiserver-journal",
            "journal",
        ],
    ),
    ("chaos-tests", &["proto", "pki", "etcd-client", "store"]),
    ("micro-bench", &["proto", "store"]),
    ("plane-history", &[]),
    ("plane-check", &["plane-history"]),
    ("plane-proxy", &["api", "typed", "tls", "client", "plane-history"]),
    ("plane-workload", &["api", "typed", "client", "plane-history", "plane-proxy", "harness"]),
    // Of the apiserver only the maker of certificates.
    ("bench", &["proto", "client", "apiserver", "chaos-tests", "store-cli"]),
    (
        "plane-run",
        &[
            "api",
            "journal",
            "image",
            "pki",
            "typed",
            "client",
            "chaos-tests",
            "plane-history",
            "plane-check",
            "plane-proxy",
            "plane-workload",
            "assembly",
        ],
    ),
    // It replaces functions of the C library, so only the simulation may link it.
    ("plane-os", &[]),
    (
        "plane-sim",
        &[
            "federation-chaos",
            "federation",
            "store",
            "client",
            "apiserver",
            "controllers",
            "scheduler",
            "nodeagent",
            "chaos-tests",
            "plane-history",
            "plane-os",
            "plane-proxy",
            "plane-run",
            "plane-workload",
        ],
    ),
    (
        "plane-subject",
        &["api", "typed", "client", "chaos-tests", "plane-check", "plane-history", "plane-proxy", "plane-run"],
    ),
    ("explain", &["api", "typed", "journal"]),
    ("inspect", &["api", "typed", "journal", "otlp", "client", "explain", "federation-api"]),
    ("dashboard", &["api", "typed", "streams", "client", "explain", "inspect", "log-query", "federation-api"]),
    ("assembly", &[]),
    ("bench-common", &["typed", "client", "assembly"]),
    (
        "launcher",
        // Of batch only the parser of cron schedules.
        &[
            "api",
            "typed",
            "tls",
            "pki",
            "client",
            "harness",
            "logs",
            "net",
            "nodeagent",
            "assembly",
            "federation-api",
            "batch",
            "balancer",
        ],
    ),
    ("cluster-bench", &["federation-api", "federation", "api", "typed", "client", "assembly", "bench-common"]),
    (
        "testing",
        &[
            "pki",
            "typed",
            "store",
            "client",
            "apiserver",
            "controllers",
            "scheduler",
            "nodeagent",
            "assembly",
            "launcher",
        ],
    ),
    (
        "cli",
        &[
            "federation",
            "federation-api",
            "federation-chaos",
            "proto",
            "api",
            "typed",
            "store",
            "etcd-client",
            "client",
            "apiserver",
            "apiserver-base",
            "controllers",
            "scheduler",
            "nodeagent",
            "net",
            "testing",
            "harness",
            "chaos-tests",
            "plane-check",
            "plane-history",
            "plane-run",
            "plane-subject",
            "bench",
            "cloud",
            "cluster-bench",
            "dashboard",
            "explain",
            "inspect",
            "log-query",
            "logs",
            "logs-bench",
            "net-bench",
            "proxy",
            "store-cli",
            "tls",
            "pki",
            "launcher",
            "assembly",
        ],
    ),
];

/// Small crates without dependencies of ours, which any other may use.
const SHARED: [&str; 7] = ["gocompat", "http", "metrics", "stall", "store-health", "task", "task-macros"];

/// The crates of `make store` and `make store-test`, besides the shared ones.
const STORE_ONLY: &[&str] = &[
    "store-cli",
    "chaos-tests",
    "store",
    "destination",
    "diagnostics",
    "discovery",
    "etcdfile",
    "gateway",
    "trial",
    "etcd-client",
    "proto",
    "tls",
    "pki",
    "yaml",
];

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
            "store/src/http/",
            "store/src/net",
            "store/src/metrics",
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
    ("rocksdb::", &["store/src/engine/"]),
    (
        "axum::",
        &[
            "lib/http/",
            "store/src/rpc/",
            "store/src/http/",
            "store/src/net",
            "store/src/store.rs",
            "store/src/serving.rs",
            "store/gateway/",
            "store/trial/src/peer/server.rs",
            "apiserver/",
        ],
    ),
    (
        "anyhow::",
        &["cli/", "e2e/", "store/cli/", "chaos-tests/", "client/tests/", "client/examples/", "controllers/examples/"],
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

/// Our packages, by folder, with the folders of ours they depend on directly. `with_tests` adds dev-dependencies.
fn packages(with_tests: bool) -> BTreeMap<String, BTreeSet<String>> {
    let out = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--locked", "--format-version", "1"])
        .current_dir(top())
        .output()
        .expect("cargo runs");
    assert!(out.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&out.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&out.stdout).expect("cargo metadata is JSON");
    let ours =
        |name: &serde_json::Value| name.as_str().and_then(|name| name.strip_prefix("fairlead-")).map(str::to_owned);
    let packages = metadata["packages"].as_array().expect("packages");
    packages
        .iter()
        .map(|package| {
            let name = ours(&package["name"]).expect("our packages are named fairlead-…");
            let uses = package["dependencies"].as_array().expect("dependencies");
            let uses = uses.iter().filter(|dependency| with_tests || dependency["kind"] != "dev");
            (name, uses.filter_map(|dependency| ours(&dependency["name"])).filter(|used| used != "dev").collect())
        })
        .collect()
}

/// The packages of `from`, and all that they link.
fn reached<'a>(
    linked: &'a BTreeMap<String, BTreeSet<String>>,
    from: impl Iterator<Item = &'a String>,
) -> BTreeSet<String> {
    let (mut pending, mut reached) = (Vec::from_iter(from), BTreeSet::new());
    while let Some(used) = pending.pop() {
        if reached.insert(used.clone()) {
            pending.extend(&linked[used]);
        }
    }
    reached
}

#[test]
fn arrows_between_crates_go_one_way() {
    let mut offenders = Vec::new();
    let (linked, tested) = (packages(false), packages(true));
    for (package, uses) in &tested {
        // Tests also name the crate itself and those that it links anyway, to give them their features.
        let is_implied = |used: &String| {
            let others = uses.iter().filter(|other| *other != used && *other != package);
            used == package
                || !linked[package].contains(used) && reached(&linked, others.flat_map(|it| &linked[it])).contains(used)
        };
        let uses: Vec<_> = uses.iter().filter(|used| !is_implied(used)).collect();
        match ARROWS.iter().find(|(name, _)| name == package) {
            None => offenders.push(format!("{package} has no row")),
            Some((_, allowed)) => {
                let shared = if SHARED.contains(&package.as_str()) { &[][..] } else { &SHARED };
                let forbidden = uses.iter().filter(|used| !allowed.iter().chain(shared).any(|name| name == *used));
                offenders.extend(forbidden.map(|used| format!("{package} → {used}")));
            }
        }
    }
    assert_none(&offenders, "arrows that ARROWS does not allow; see ARCHITECTURE.md before adding one:");
}

#[test]
fn store_only_binary_depends_on_no_kubernetes_crate() {
    let packages = packages(true);
    let allowed: BTreeSet<&str> = STORE_ONLY.iter().chain(&SHARED).copied().collect();
    let mut offenders = Vec::new();
    for package in &allowed {
        let forbidden = packages[*package].iter().filter(|used| !allowed.contains(used.as_str()));
        offenders.extend(forbidden.map(|used| format!("{package} → {used}")));
    }
    assert_none(&offenders, "`make store-test` would build these crates; move the shared code into one of STORE_ONLY:");
}

/// The packages in a top-level directory.
fn packages_in(directory: &str) -> BTreeSet<String> {
    let manifest = fs::read_to_string(top().join("Cargo.toml")).expect("the workspace has a manifest");
    let paths = manifest.lines().filter_map(|line| line.strip_prefix("fairlead-")?.split_once(" = { path = \""));
    let inside = paths.filter(|(_, path)| path.split(['/', '"']).next() == Some(directory));
    inside.map(|(name, _)| name.to_owned()).collect()
}

#[test]
fn controllers_and_nodeagent_do_not_depend_on_each_other() {
    let (linked, mut tested) = (packages(false), packages(true));
    // One test runs the bare-metal provider against the announcer, to check that they agree.
    assert!(tested.get_mut("announce").is_some_and(|uses| uses.remove("cloud")), "this exception is no longer needed");
    let mut offenders = Vec::new();
    for (from, to) in [("controllers", "nodeagent"), ("nodeagent", "controllers")] {
        let forbidden = packages_in(to);
        assert!(forbidden.contains(to), "Cargo.toml has no path for {to}");
        for package in packages_in(from) {
            let reached = reached(&linked, tested[&package].union(&linked[&package]));
            offenders.extend(reached.intersection(&forbidden).map(|used| format!("{package} → {used}")));
        }
    }
    assert_none(&offenders, "direct or indirect dependencies; move the shared code into a crate under client/:");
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
    let exempt = ["lib/tls/", "store/src/net/tls/", "nodeagent/pods/src/any_server.rs"];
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
