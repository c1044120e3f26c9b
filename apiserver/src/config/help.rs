//! The texts of `--help` and `--version`.

use std::fmt::Write as _;

use super::table::{Effect, SECTIONS};
use crate::discovery::Version;

/// As kube-apiserver says it, because tools read it.
pub(super) fn version() -> String {
    format!("Kubernetes {}\n", Version::name())
}

pub(super) fn usage() -> String {
    let mut text = format!(
        "Usage:\n  kube-apiserver [flags], or fairlead apiserver [flags]\n    \
         Serve the Kubernetes API ({}) from an etcd v3 store.\n\n\
         Only --etcd-servers is required: certificates, keys and admin.kubeconfig are generated in --cert-dir.\n",
        Version::name(),
    );
    for section in SECTIONS {
        put(&mut text, format_args!("\n{}:\n", section.title));
        for flag in section.flags {
            let default = if flag.default.is_empty() { String::new() } else { format!(" '{}'", flag.default) };
            let effect = match flag.effect {
                Effect::Full => "",
                Effect::Later => " [no effect]",
                Effect::Unsafe => " [not supported: rejected if set]",
            };
            put(&mut text, format_args!("  --{}{default}\n    {}{effect}\n", flag.name, flag.help));
        }
    }
    text
}

fn put(text: &mut String, line: std::fmt::Arguments<'_>) {
    text.write_fmt(line).expect("writing to a string cannot fail");
}
