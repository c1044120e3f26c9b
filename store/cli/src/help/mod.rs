//! The layout of help pages: groups of commands, examples, and a limit on the width.
//!
//! The list of commands and their descriptions come from clap. A command that no group names appears under "Other commands".

mod examples;
mod wrap;

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};
use clap::{Command, Parser};

pub use examples::{Example, STORE_EXAMPLES};
pub(crate) use examples::{add_examples, render as render_examples};
pub use wrap::{WIDTH, wrap};

/// A heading, and the names of the commands below it, separated by spaces.
pub type Group = (&'static str, &'static str);

/// The groups with which the help of both binaries begins.
pub const STORE_GROUPS: [Group; 3] = [
    ("Run and maintain the store", "store snapshot member doctor top du get certs pod"),
    ("Test it under faults", "chaos demo bench"),
    ("Move from etcd, or back", "trial import-ahead back-to-etcd"),
];

/// Parses a command line, or prints help or an error and exits. `with_help` adds to the pages, and runs only if one may be shown.
pub fn parse<P: Parser>(args: &[OsString], with_help: impl FnOnce(Command) -> Command) -> P {
    P::try_parse_from(args).unwrap_or_else(|error| explain(with_help(P::command()), args).unwrap_or(error).exit())
}

/// The help page or the error that `args` lead to. It suggests no hidden command.
pub fn explain(mut root: Command, args: &[OsString]) -> Option<clap::Error> {
    let mut error = root.try_get_matches_from_mut(args).err()?;
    for kind in [ContextKind::SuggestedSubcommand, ContextKind::ValidSubcommand] {
        let Some(ContextValue::Strings(mut names)) = error.get(kind).cloned() else { continue };
        names.retain(|name| !root.find_subcommand(name).is_some_and(Command::is_hide_set));
        if names.is_empty() {
            error.remove(kind);
            // Without this, clap would leave an empty line for the tips.
            error.remove(ContextKind::Suggested);
        } else {
            error.insert(kind, ContextValue::Strings(names));
        }
    }
    Some(error)
}

/// Groups the commands on the first page, adds the examples to the others, and limits the width of all.
pub fn lay_out(mut root: Command, program: &str, groups: &[Group], examples: &[Example]) -> Command {
    add_examples(&mut root, program, "", examples);
    let commands = list_commands(&root, groups);
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{commands}Options:\n{{options}}\n\n\
         Run `{program} COMMAND --help` for a command's flags and examples."
    );
    root.help_template(template).max_term_width(WIDTH)
}

/// Each group's heading and commands, followed by an empty line.
pub(crate) fn list_commands(root: &Command, groups: &[Group]) -> String {
    let mut unlisted: Vec<_> = root.get_subcommands().filter(|command| !command.is_hide_set()).collect();
    let mut text = String::new();
    for (heading, names) in groups {
        let take = |name: &str| unlisted.iter().position(|it| it.get_name() == name).map(|at| unlisted.remove(at));
        text += &list(heading, &names.split(' ').filter_map(take).collect::<Vec<_>>());
    }
    text + &list("Other commands", &unlisted)
}

fn list(heading: &str, commands: &[&Command]) -> String {
    if commands.is_empty() {
        return String::new();
    }
    let ordered = commands.iter().enumerate().map(|(at, command)| Command::clone(command).display_order(at));
    let group = Command::new("group").subcommands(ordered).disable_help_subcommand(true);
    let rows = group.help_template("{subcommands}").max_term_width(WIDTH).render_help();
    format!("{heading}:\n{rows}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root() -> Command {
        let commands = ["new", "second", "first"].map(|name| Command::new(name).about("Does it"));
        Command::new("tool").subcommands(commands).subcommand(Command::new("first-hidden").hide(true))
    }

    #[test]
    fn command_without_a_group_is_listed_last_and_a_hidden_one_is_not() {
        let expected = "Known:\n  first   Does it\n  second  Does it\n\nOther commands:\n  new  Does it\n\n";
        assert_eq!(list_commands(&root(), &[("Known", "first second"), ("Empty", "absent")]), expected);
    }

    #[test]
    fn hidden_command_runs_but_is_not_suggested() {
        let args = |word: &str| ["tool", word].map(OsString::from);
        assert!(root().try_get_matches_from(args("first-h")).unwrap_err().to_string().contains("first-hidden"));
        let error = explain(root(), &args("first-h")).unwrap().to_string();
        assert!(error.contains("'first'") && !error.contains("first-hidden"), "{error}");
        let error = explain(root(), &args("t-hidden")).unwrap().to_string();
        assert!(!error.contains("first-hidden") && !error.contains("similar"), "{error}");
        assert!(explain(root(), &args("first-hidden")).is_none());
    }
}
