//! What `docs/reference/kubernetes-compatibility.md` shows of each built-in kind: made from the table of resources and from those of tests.
//!
//! Tables of tests tell how many objects they hold where [`ASKED`] is set; the test below runs its own program so, and counts.
//! That a server does what the page says is tested where the server is (`apiserver/src/process/every_kind_test.rs`).

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use fairlead_api::schema::resources::{self, Resource};

/// Set for the tests that are run to be counted.
const ASKED: &str = "FAIRLEAD_TABLES_TELL";
const MARK: &str = "rows of a table: ";

const PAGE: &str = "../../docs/reference/kubernetes-compatibility.md";
const BEGIN: &str = "<!-- Generated from here: UPDATE=1 make test TEST=the_page_shows -->\n";
const END: &str = "<!-- End of the generated table -->";
const HEAD: &str = "| kind | version | verbs | subresources | invalid creates | invalid updates | valid objects |\n|---|---|---|---|---|---|---|\n";
const CUSTOM: &str = "| any that you define | | all | scale, status | by schema and rules | by rules | by schema |\n";

const ALL_VERBS: [&str; 8] = ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];

/// What a table of tests proves of its objects.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Proof {
    /// They are refused at creation, in upstream's words.
    Refused,
    /// They are refused as changes of good ones.
    Unchanged,
    /// They become what upstream makes of them: defaults, what clients may not set, rows, warnings.
    Made,
}

/// For the count: a table of a resource has this many objects.
pub(crate) fn tell(proof: Proof, group: &str, resource: &str, objects: usize) {
    if std::env::var_os(ASKED).is_some() {
        println!("{MARK}{} {group}/{resource} {objects}", proof as usize);
    }
}

/// How many rows say something: those that do not show what is good all the same.
pub(crate) fn complaints(rows: &[(&str, &str)]) -> usize {
    rows.iter().filter(|(_, said)| !said.is_empty()).count()
}

/// Objects by resource, and by what is proved of them.
fn counted() -> BTreeMap<String, [usize; 3]> {
    let program = std::env::current_exe().unwrap();
    let run = Command::new(program).arg("--nocapture").env(ASKED, "1").output().unwrap();
    let (said, complaints) = (String::from_utf8_lossy(&run.stdout), String::from_utf8_lossy(&run.stderr));
    assert!(run.status.success(), "tests of kinds fail: {complaints}");
    let mut counts = BTreeMap::<String, [usize; 3]>::new();
    // The harness writes between the lines.
    for (_, table) in said.lines().filter_map(|line| line.split_once(MARK)) {
        let words: Vec<&str> = table.split(' ').collect();
        let (proof, objects): (usize, usize) = (words[0].parse().unwrap(), words[2].parse().unwrap());
        counts.entry(words[1].to_owned()).or_default()[proof] += objects;
    }
    counts
}

fn row(resource: &Resource, counts: &BTreeMap<String, [usize; 3]>) -> String {
    let version = &resource.group_version;
    let is_off = ["alpha", "beta"].iter().any(|word| version.version.contains(word));
    let verbs = if resource.verbs == ALL_VERBS { "all".to_owned() } else { resource.verbs.join(", ") };
    let parts: Vec<&str> = resource.subresources.iter().map(|part| part.name.as_str()).collect();
    let of_tests = counts.get(&format!("{}/{}", version.group, resource.name)).copied().unwrap_or_default();
    let numbers = of_tests.map(|count| if count == 0 { "–".to_owned() } else { count.to_string() });
    let off = if is_off { ", off" } else { "" };
    format!("| {} | {version}{off} | {verbs} | {} | {} |\n", resource.kind.kind, parts.join(", "), numbers.join(" | "))
}

#[test]
fn the_page_shows_how_well_each_kind_is_tested() {
    if std::env::var_os(ASKED).is_some() {
        return;
    }
    let page = fs::read_to_string(PAGE).unwrap();
    let (before, rest) = page.split_once(BEGIN).expect("the page has a place for kinds");
    let (_, after) = rest.split_once(END).expect("that place has an end");
    let (counts, mut all) = (counted(), resources::builtin());
    // By name, and of one kind in the order of the table: stable versions first.
    all.sort_by_key(|resource| resource.kind.kind.to_lowercase());
    let rows: String = all.iter().map(|resource| row(resource, &counts)).collect();
    let now = format!("{before}{BEGIN}{HEAD}{rows}{CUSTOM}{END}{after}");
    if std::env::var_os("UPDATE").is_some() {
        return fs::write(PAGE, now).unwrap();
    }
    let new: Vec<&str> = now.lines().filter(|line| !page.lines().any(|other| other == *line)).collect();
    assert!(now == page, "UPDATE=1 make test TEST=the_page_shows writes into {PAGE}:\n{}", new.join("\n"));
}
