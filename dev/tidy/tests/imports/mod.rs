//! Crates import only what the table of folders in ARCHITECTURE.md allows.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{assert_none, top};

/// Tests that borrow from a folder that their crate may not import.
const TEST_EXCEPTIONS: [(&str, &str); 2] = [
    // It needs a network namespace.
    ("client/balancer", "nodeagent/net/nft"),
    // It checks that the bare-metal provider and the announcer agree.
    ("nodeagent/net/announce", "controllers/cloud"),
];

/// Each crate's folder, with the folders of the crates of ours that it names.
type Graph = BTreeMap<PathBuf, BTreeSet<PathBuf>>;

fn imports(with_tests: bool) -> Graph {
    let arguments = ["metadata", "--no-deps", "--offline", "--locked", "--format-version=1"];
    let output = Command::new(env!("CARGO")).args(arguments).current_dir(top()).output().expect("cargo runs");
    assert!(output.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&output.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).expect("it prints JSON");
    let root = metadata["workspace_root"].as_str().expect("it names the root");
    let relative = |path: &serde_json::Value| Some(Path::new(path.as_str()?).strip_prefix(root).ok()?.to_owned());
    let mut graph = Graph::new();
    for package in metadata["packages"].as_array().expect("it lists packages") {
        let dependencies = package["dependencies"].as_array().expect("it lists dependencies");
        let wanted = dependencies.iter().filter(|dependency| with_tests || dependency["kind"] != "dev");
        let folders = wanted.filter_map(|dependency| relative(&dependency["path"]));
        let mut folder = relative(&package["manifest_path"]).expect("a member is in the tree");
        folder.pop();
        graph.insert(folder, folders.collect());
    }
    graph
}

/// `start`, and all that those crates link.
fn linked_from(start: impl IntoIterator<Item = PathBuf>) -> BTreeSet<PathBuf> {
    let graph = imports(false);
    let mut pending = Vec::from_iter(start);
    let mut found = BTreeSet::new();
    while let Some(folder) = pending.pop() {
        if found.insert(folder.clone()) {
            pending.extend(graph.get(&folder).into_iter().flatten().cloned());
        }
    }
    found
}

/// The table's folders, each with those that it may import. "The same" repeats the row above.
fn table() -> Graph {
    let page = std::fs::read_to_string(top().join("ARCHITECTURE.md")).expect("readable");
    let (_, rows) = page.split_once("| may import |\n").expect("the page has the table");
    let quoted = |cell: &str| Vec::from_iter(cell.split('`').skip(1).step_by(2).map(PathBuf::from));
    let mut table = Graph::new();
    let mut allowed = BTreeSet::new();
    for row in rows.lines().skip(1).take_while(|line| line.starts_with('|')) {
        let [_, folders, _, imports, _] = Vec::from_iter(row.split('|'))[..] else { panic!("not three cells: {row}") };
        if !imports.trim().starts_with("the same") {
            allowed.clear();
        }
        allowed.extend(quoted(imports));
        table.extend(quoted(folders).into_iter().map(|folder| (folder, allowed.clone())));
    }
    table
}

/// A crate may import from its own top-level folder, and what its row names. The row of a subfolder goes before its parent's.
fn is_allowed(table: &Graph, from: &Path, to: &Path) -> bool {
    let row = from.ancestors().find_map(|folder| table.get(folder));
    from.iter().next() == to.iter().next() || row.is_some_and(|row| row.iter().any(|folder| to.starts_with(folder)))
}

#[test]
fn crates_import_only_what_the_table_allows() {
    let table = table();
    let linked = imports(false);
    let mut offenders = Vec::new();
    let mut exceptions = BTreeSet::from(TEST_EXCEPTIONS.map(|(from, to)| (PathBuf::from(from), PathBuf::from(to))));
    for (from, named) in imports(true) {
        for to in named.into_iter().filter(|to| !is_allowed(&table, &from, to)) {
            let is_test = !linked[&from].contains(&to);
            if !(is_test && (to.starts_with("dev") || exceptions.remove(&(from.clone(), to.clone())))) {
                offenders.push(format!("{} → {}", from.display(), to.display()));
            }
        }
    }
    assert_none(&offenders, "move the shared code into a folder that both may import; see ARCHITECTURE.md:");
    assert!(exceptions.is_empty(), "these exceptions are no longer needed: {exceptions:?}");
}

#[test]
fn the_table_keeps_the_components_apart() {
    let table = table();
    for (from, to, expected) in [
        ("controllers/apps", "client/harness", true),
        ("controllers/apps", "nodeagent/pods", false),
        ("nodeagent", "apiserver/base", false),
        ("apiserver/storage", "store", false),
        ("client", "store/client", true),
        ("store", "chaos-tests", false),
        ("store/cli", "chaos-tests", true),
        ("lib/http", "proto", false),
        ("bench", "cli", false),
    ] {
        assert_eq!(is_allowed(&table, Path::new(from), Path::new(to)), expected, "{from} → {to}");
    }
}

#[test]
fn every_top_level_folder_has_a_row() {
    let table = table();
    let folders = super::texts().into_iter().filter_map(|(path, _)| Some(path.split_once('/')?.0.to_owned()));
    let missing: BTreeSet<_> =
        folders.filter(|it| !it.starts_with('.') && !table.contains_key(Path::new(it))).collect();
    assert_none(&Vec::from_iter(missing), "give these a row in ARCHITECTURE.md, or move them:");
}

#[test]
fn the_store_and_its_tests_build_no_kubernetes_crate() {
    let tested = imports(true);
    let crates = linked_from([PathBuf::from("store/cli")]);
    let built = linked_from(crates.iter().flat_map(|folder| tested[folder].clone()));
    let is_of_the_store = |folder: &Path| {
        folder == "chaos-tests"
            || folder == "chaos-tests/markup"
            || folder == "chaos-tests/program"
            || ["store", "lib", "proto", "dev"].iter().any(|it| folder.starts_with(it))
    };
    let offenders: Vec<_> = built.iter().filter(|it| !is_of_the_store(it)).map(|it| it.display().to_string()).collect();
    assert_none(&offenders, "`make store-test` would build these crates:");
}

#[test]
fn only_the_simulation_links_the_crate_that_replaces_the_c_library() {
    let os = Path::new("chaos-tests/plane/os");
    let users = imports(true).into_iter().filter(|(from, named)| from != os && named.contains(os));
    assert_eq!(Vec::from_iter(users.map(|(from, _)| from)), [Path::new("chaos-tests/plane/sim")]);
    assert!(!linked_from([PathBuf::from("cli")]).contains(os));
}

/// Cargo refuses cycles, which orders the other layers.
#[test]
fn the_apiservers_storage_and_its_checks_of_a_request_do_not_link_each_other() {
    for (from, to) in [("storage", "auth"), ("auth", "storage"), ("admission", "storage")] {
        let linked = linked_from([Path::new("apiserver").join(from)]);
        assert!(linked.contains(Path::new("apiserver/base")));
        assert!(!linked.contains(&Path::new("apiserver").join(to)), "{from} → {to}");
    }
}
