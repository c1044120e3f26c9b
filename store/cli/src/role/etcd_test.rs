//! The help pages of the store-only binary.

use super::*;
use crate::etcd_flags::Request;

#[test]
fn every_example_parses() {
    for (_, args) in help::STORE_EXAMPLES {
        let words: Vec<_> = args.split_whitespace().map(OsString::from).collect();
        if words[0] != "store" {
            let parsed = Command::try_parse_from(std::iter::once("etcd".into()).chain(words.clone()));
            assert!(parsed.is_ok(), "{args}: {parsed:?}");
        }
        // clap passes these on unread.
        if ["store", "doctor", "import-ahead"].iter().any(|it| words[0] == *it) && !args.contains("--endpoints") {
            let parsed = etcd_flags::parse(words[1..].to_vec(), std::iter::empty(), |_| Ok(b"name: a".to_vec()));
            assert!(matches!(parsed, Ok(Request::Serve(_))), "{args}: {parsed:?}");
        }
    }
}

#[test]
fn first_page_has_every_command_and_an_example() {
    let page = usage("etcd");
    for command in Command::command().get_subcommands() {
        assert!(page.contains(&format!("\n  {}  ", command.get_name())), "{}: {page}", command.get_name());
    }
    assert!(page.contains("\n  etcd --data-dir data\n"), "{page}");
    assert!(page.lines().all(|line| line.chars().count() <= help::WIDTH), "{page}");
}

#[test]
fn every_page_fits() {
    let mut root = with_help(Command::command(), "etcd");
    root.build();
    let mut commands: Vec<_> = root.get_subcommands().cloned().collect();
    while let Some(mut command) = commands.pop() {
        let pages = format!("{}{}", command.render_help(), command.render_long_help());
        let long: Vec<_> = pages.lines().filter(|line| line.chars().count() > help::WIDTH).collect();
        assert!(long.is_empty(), "{}: {long:#?}", command.get_name());
        commands.extend(command.get_subcommands().cloned());
    }
}
