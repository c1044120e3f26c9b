//! The manual's rules: every page is in an index, and the paths that programs, alerts and packages name lead somewhere.

use super::{assert_none, has_anchor, rust, texts, top};

fn read(path: &str) -> String {
    std::fs::read_to_string(top().join(path)).expect("readable")
}

/// Whether `PAGE` or `PAGE#ANCHOR` exists below `docs`.
fn is_there(named: &str) -> bool {
    let (page, anchor) = named.split_once('#').unwrap_or((named, ""));
    let file = top().join("docs").join(page);
    file.is_file() && (anchor.is_empty() || has_anchor(&file, anchor))
}

/// The pages that a text names as `docs/PAGE.md` or `docs/PAGE.md#ANCHOR`.
fn named_pages(text: &str) -> impl Iterator<Item = &str> {
    let paths = text
        .split("docs/")
        .skip(1)
        .filter_map(|rest| rest.split(|c: char| !c.is_ascii_alphanumeric() && !"/-_.#".contains(c)).next());
    paths.map(|path| path.trim_end_matches('.')).filter(|path| path.contains(".md"))
}

#[test]
fn every_page_is_in_an_index() {
    let (index, architecture) = (read("docs/README.md"), read("ARCHITECTURE.md"));
    let mut pages: Vec<_> =
        texts().into_iter().filter_map(|(path, _)| Some(path.strip_prefix("docs/")?.to_owned())).collect();
    pages.retain(|page| page.ends_with(".md") && page != "README.md");
    pages.retain(|page| !index.contains(&format!("]({page}")) && !architecture.contains(&format!("](docs/{page}")));
    assert_none(&pages, "add these pages to docs/README.md, or to the design pages in ARCHITECTURE.md:");
}

#[test]
fn pages_that_the_source_names_exist() {
    let mut offenders = Vec::new();
    let packaging = texts().into_iter().filter(|(path, _)| path.starts_with("packaging/"));
    for (path, text) in rust().chain(packaging).filter(|(path, _)| !path.starts_with("dev/tidy/")) {
        let missing = named_pages(&text).filter(|named| !is_there(named));
        offenders.extend(missing.map(|named| format!("{path}: docs/{named} is not there")));
    }
    assert_none(&offenders, "messages, comments and embedded files name only pages and headings that exist:");
}

#[test]
fn every_alert_links_to_its_runbook() {
    let rules = read("docs/alerts.yml") + &read("docs/alerts-kubernetes.yml");
    let mut offenders = Vec::new();
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap_or_default();
        let section = format!("runbooks/alerts.md#{}", name.to_lowercase());
        let url = format!("runbook_url: file:///usr/share/doc/fairlead/docs/{section}\n");
        if !rule.contains(&url) || !is_there(&section) {
            offenders.push(name.to_owned());
        }
    }
    assert_none(&offenders, "give these alerts a section in docs/runbooks/alerts.md, and a runbook_url to it:");
}

/// A package has `docs`, the pages at the top of the tree and the licence, but no source.
#[test]
fn the_manual_links_to_nothing_that_a_package_lacks() {
    let mut offenders = Vec::new();
    let is_packaged = |path: &str| {
        path.starts_with("docs/") || path == "docs" || path == "LICENSE" || !path.contains('/') && path.ends_with(".md")
    };
    let root = top().canonicalize().expect("the tree exists");
    for (path, text) in texts().into_iter().filter(|(path, _)| path.ends_with(".md") && is_packaged(path)) {
        let directory = root.join(&path).parent().expect("a file has a directory").to_owned();
        let links = text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
        // Another test reports the links that lead nowhere.
        for file in links.filter(|link| !link.is_empty()).filter_map(|link| directory.join(link).canonicalize().ok()) {
            let target = file.trim_prefix(&root).to_string_lossy();
            if !is_packaged(&target) {
                offenders.push(format!("{path}: {target}"));
            }
        }
    }
    assert_none(&offenders, "name these files of the source in backquotes, without a link:");
}
