//! Shows the settings that etcd needs in place of each member, and finds the members whose own settings would not do.
//!
//! All of it goes to standard error, like the question that follows it: standard output has the steps after the fence.

use fairlead_store::base::config::etcd_settings::EtcdSettings;

use super::remote::Seen;
use crate::role::member::survey::label;

/// Prints the settings, and names the members that have reported none.
pub(super) fn show(seen: &[Seen]) {
    for it in seen {
        let member = label(&it.member);
        let reported = match &it.report {
            Ok((_, report)) if !report.etcd_settings.is_empty() => &report.etcd_settings,
            other => {
                let reason = if other.is_ok() { "its release cannot report them" } else { "it does not respond" };
                eprintln!(
                    "warning: the settings of {member} were not checked, because {reason}; see docs/back-to-etcd.md"
                );
                continue;
            }
        };
        let forms = reported.iter().map(|it| ((it.is_file, &it.lines, &it.left_out), it));
        for ((is_file, lines, left_out), releases) in by_release(forms) {
            let form =
                if is_file { "this --config-file" } else { "these flags, and no ETCD_* variable or config file" };
            eprintln!("In place of {member}, etcd {releases} needs {form}:");
            lines.iter().for_each(|line| eprintln!("    {}", printable(line)));
            if !left_out.is_empty() {
                eprintln!("  It will run without these settings, which it lacks: {}.", printable(&left_out.join(", ")));
            }
        }
    }
}

/// One line for each way in which etcd would run differently with a member's own settings.
pub(super) fn differences(seen: &[Seen]) -> Vec<String> {
    let mut lines = Vec::new();
    for (member, report) in seen.iter().filter_map(|it| Some((label(&it.member), &it.report.as_ref().ok()?.1))) {
        let all = report.etcd_settings.iter().flat_map(|it| it.differences.iter().map(move |text| (text, it)));
        lines.extend(
            by_release(all)
                .into_iter()
                .map(|(text, releases)| format!("  {member}, etcd {releases}: {}", printable(text))),
        );
    }
    lines
}

/// Each distinct item once, with the releases that have it.
fn by_release<'a, T: PartialEq>(items: impl Iterator<Item = (T, &'a EtcdSettings)>) -> Vec<(T, String)> {
    let mut groups: Vec<(T, String)> = Vec::new();
    for (item, settings) in items {
        let release = printable(&settings.release);
        match groups.iter_mut().find(|(known, _)| *known == item) {
            Some((_, releases)) => *releases += &format!(" or {release}"),
            None => groups.push((item, release)),
        }
    }
    groups
}

fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}
