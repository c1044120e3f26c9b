//! The texts of `--help` and `--version`.

use fairlead_store::base::config::ETCD_VERSION;

use super::environment::variable;
use super::table::{Effect, SECTIONS};
use crate::help::{STORE_EXAMPLES, render_examples, wrap};
use crate::program;

/// The four lines of `--version`: etcd's labels, because tools read them, with our own values where etcd's would lie.
pub(crate) fn version() -> String {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!(
        "etcd Version: {ETCD_VERSION}\nGit SHA: fairlead-{}\nGo Version: none (Rust {})\nGo OS/Arch: {}/{architecture}\n",
        env!("CARGO_PKG_VERSION"),
        env!("CARGO_PKG_RUST_VERSION"),
        std::env::consts::OS,
    )
}

/// The text of a member's `--help`.
pub(crate) fn usage() -> String {
    usage_with_commands(&program::name(), "\n")
}

/// Like [`usage`], with `commands` after the lines on usage. That text ends with an empty line.
pub(crate) fn usage_with_commands(program: &str, commands: &str) -> String {
    let examples = render_examples(program, "store", STORE_EXAMPLES);
    let mut text = format!(
        "Usage:\n  etcd [flags], or fairlead store [flags]\n    Start a store member that serves the API of etcd {ETCD_VERSION}.\n  \
         etcd --version | --help\n{commands}{examples}\n\n\
         A setting comes from its flag, else from its variable ({} for --data-dir), else from the YAML file \
         of --config-file, else from its default. But no variable changes the file's directories, listeners, \
         protections or new cluster; see docs/configuration.md. Flags take the forms -x v, --x v and --x=v.\n",
        variable("data-dir")
    );
    for section in SECTIONS {
        text += &format!("\n{}:\n", section.title);
        for flag in section.flags {
            let default = if flag.default.is_empty() { String::new() } else { format!(" '{}'", flag.default) };
            let effect = match flag.effect {
                Effect::Full => String::new(),
                Effect::Inert(reason) => format!(" [no effect: {reason}]"),
            };
            text += &format!("  --{}{default}\n    {}{effect}\n", flag.name, flag.help);
        }
    }
    wrap(&text)
}
