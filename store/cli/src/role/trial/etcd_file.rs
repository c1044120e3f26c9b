//! Finds the settings of etcd that Fairlead rejects, ignores or uses differently, by reading etcd's file as a member would.
//!
//! The file is a config file, an environment file of systemd, or a static pod. A member stops at its first error, so the
//! setting that an error names is left out, and the rest is read again.

use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use fairlead_yaml::Value;

use crate::environment_file;
use crate::etcd_flags::{self, Error, Notice, Request};

const FILE_BYTES_MAX: u64 = 256 << 10;
const ERRORS_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) rejected: Vec<String>,
    pub(super) notes: Vec<String>,
}

impl Findings {
    pub(super) fn unchecked() -> Findings {
        Findings {
            rejected: Vec::new(),
            notes: vec!["etcd's settings were not checked; name their file in --etcd-config".to_owned()],
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Form {
    Flags,
    Yaml,
}

/// A setting's name as in a flag, and its arguments, its value or its lines.
type Setting = (String, Vec<String>);

/// Precedes the value of a variable among flags, none of which is empty.
const VARIABLE: &str = "";

/// The variable whose words Debian's unit passes to etcd as flags.
const FLAGS_VARIABLE: &str = "DAEMON_ARGS";

pub(super) fn check(path: &Path) -> anyhow::Result<Findings> {
    let read = || {
        let mut text = String::new();
        std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_string(&mut text)?;
        ensure!(text.len() as u64 <= FILE_BYTES_MAX, "the file is larger than {FILE_BYTES_MAX} bytes");
        check_text(&text)
    };
    read().with_context(|| format!("--etcd-config {}", path.display()))
}

fn check_text(text: &str) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let (form, mut settings) = split(text, &mut findings.notes)?;
    while findings.rejected.len() < ERRORS_MAX {
        let invalid = match parse(form, &settings) {
            Ok(Request::Serve(serve)) => {
                findings.notes.extend(serve.notices.iter().filter_map(ignored));
                let differences = serve.launch.differences_from_every_release(&|path| read(form, &settings, path));
                findings
                    .rejected
                    .extend(differences.iter().map(|it| format!("a setting would change with the move: {it}")));
                if findings.rejected.is_empty() {
                    findings.notes.push(format!("Fairlead accepts the {} settings in etcd's file", settings.len()));
                }
                return Ok(findings);
            }
            Ok(_) => anyhow::bail!("its flags start no member"),
            Err(Error::Usage(invalid) | Error::Setting(invalid)) => invalid,
        };
        let what = invalid.what.trim_start_matches("etcd's file: ");
        findings
            .rejected
            .push(format!("Fairlead rejects a setting of etcd: {what} ({}); try {}", invalid.why, invalid.remedy));
        let words = what.to_ascii_lowercase().replace('_', "-");
        let named = settings.iter().enumerate().filter(|(_, (name, _))| words.contains(name));
        let Some((at, _)) = named.max_by_key(|(_, (name, _))| name.len()) else { break };
        settings.remove(at);
    }
    findings.notes.push("further settings of etcd may be rejected once these are changed".to_owned());
    Ok(findings)
}

fn ignored(notice: &Notice) -> Option<String> {
    match notice {
        Notice::WithoutEffect { spelt, reason, .. } => Some(format!("Fairlead ignores {spelt}: {reason}")),
        Notice::UnknownKey { key: name, .. } | Notice::UnknownVariable { variable: name, .. } => {
            Some(format!("Fairlead does not know {name:?}, and ignores it"))
        }
        _ => None,
    }
}

fn parse(form: Form, settings: &[Setting]) -> Result<Request, Error> {
    let variable = |(name, value): &Setting| {
        (format!("ETCD_{}", name.to_uppercase().replace('-', "_")).into(), value.concat().into())
    };
    let (variables, flags): (Vec<_>, Vec<_>) = match form {
        Form::Flags => settings.iter().partition(|it| it.1[0] == VARIABLE),
        Form::Yaml => Default::default(),
    };
    let flags = flags.into_iter().flat_map(|it| &it.1).map(Into::into);
    let flags = flags.chain((form == Form::Yaml).then(|| "--config-file=etcd's file".into()));
    etcd_flags::parse(flags, variables.into_iter().map(variable), |path| read(form, settings, path))
}

/// The config file: the settings themselves, or the one that they name.
fn read(form: Form, settings: &[Setting], path: &Path) -> std::io::Result<Vec<u8>> {
    let lines = settings.iter().flat_map(|(_, lines)| lines);
    if form == Form::Yaml {
        Ok(lines.flat_map(|line| line.bytes().chain(*b"\n")).collect())
    } else {
        std::fs::read(path)
    }
}

fn as_variable(name: &str, value: &str) -> Option<Setting> {
    let name = name.strip_prefix("ETCD_")?.to_ascii_lowercase().replace('_', "-");
    Some((name, vec![VARIABLE.to_owned(), value.to_owned()]))
}

fn flag_name(word: &str) -> Option<String> {
    word.strip_prefix('-').and_then(|flag| flag.trim_start_matches('-').split('=').next()).map(str::to_owned)
}

/// Adds to `notes` what it leaves out.
fn split(text: &str, notes: &mut Vec<String>) -> anyhow::Result<(Form, Vec<Setting>)> {
    let lines = || text.lines().filter(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#'));
    let assigned = environment_file::assignments(text);
    if assigned.iter().any(|(name, _)| name.starts_with("ETCD_") || name == FLAGS_VARIABLE) || lines().next().is_none()
    {
        let flags = assigned.iter().rfind(|(name, _)| name == FLAGS_VARIABLE);
        let words = flags.map(|(_, value)| environment_file::words(value)).unwrap_or_default();
        let mut settings = group(words.iter().map(String::as_str), flag_name);
        settings.extend(assigned.iter().filter_map(|(name, value)| as_variable(name, value)));
        let others = assigned.iter().filter(|(name, value)| name != FLAGS_VARIABLE && value.starts_with('-'));
        let others = others.filter(|(_, value)| value.parse::<i64>().is_err());
        notes.extend(
            others.map(|(name, _)| format!("the flags in {name} were not checked; only {FLAGS_VARIABLE} is read")),
        );
        return Ok((Form::Flags, settings));
    }
    let document = fairlead_yaml::parse_strings(text.as_bytes())?;
    ensure!(matches!(document, Value::Map(_)), "it is neither a YAML mapping nor a list of ETCD_* variables");
    if field(&document, "apiVersion").is_none() {
        let name = |line: &str| {
            line.split_once(':').filter(|_| line.starts_with(char::is_alphabetic)).map(|it| it.0.to_lowercase())
        };
        return Ok((Form::Yaml, group(lines(), name)));
    }
    let words = |container| {
        ["command", "args"].into_iter().flat_map(move |name| items(field(container, name))).filter_map(Value::as_str)
    };
    let mut containers = items(field(&document, "spec").and_then(|spec| field(spec, "containers"))).iter();
    let etcd = containers
        .find(|container| words(container).next().is_some_and(|program| Path::new(program).ends_with("etcd")));
    let etcd = etcd.context("it is no pod with a container whose command is etcd")?;
    let mut settings = group(words(etcd).skip(1), flag_name);
    settings.extend(items(field(etcd, "env")).iter().filter_map(|entry| {
        let [name, value] = ["name", "value"].map(|key| field(entry, key).and_then(Value::as_str));
        // Kubernetes fills in what has no plain value.
        as_variable(name?, value.filter(|it| !it.contains("$("))?)
    }));
    Ok((Form::Flags, settings))
}

/// Starts a setting at each part that has a name. Parts before the first get a name that no error contains.
fn group<'a>(parts: impl Iterator<Item = &'a str>, name: impl Fn(&str) -> Option<String>) -> Vec<Setting> {
    let mut settings: Vec<Setting> = Vec::new();
    for part in parts {
        match (name(part), settings.last_mut()) {
            (None, Some((_, parts))) => parts.push(part.to_owned()),
            (name, _) => settings.push((name.unwrap_or_else(|| "\0".to_owned()), vec![part.to_owned()])),
        }
    }
    settings
}

fn field<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    let Value::Map(entries) = value else { return None };
    entries.iter().find(|(key, _)| key == name).map(|(_, value)| value)
}

fn items(value: Option<&Value>) -> &[Value] {
    if let Some(Value::List(items)) = value { items } else { &[] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rejected_and_ignored_setting_is_named_in_each_form() {
        let pod = "apiVersion: v1\nspec:\n  containers:\n  - command: [etcd, --snapshot-count, many, --name=a, --max-txn-ops=all,\n      \
                   --backend-batch-limit=5]\n";
        let variables =
            "# comment\nETCD_SNAPSHOT_COUNT=\"many\"\nETCD_NAME=a\nETCD_MAX_TXN_OPS=all\nETCD_BACKEND_BATCH_LIMIT=5\n";
        let pod_with_variables = "apiVersion: v1\nspec:\n  containers:\n  - command: [etcd, --snapshot-count=many]\n    env: \
                                  [{name: ETCD_MAX_TXN_OPS, value: all}, {name: ETCD_BACKEND_BATCH_LIMIT, value: '5'}]\n";
        for text in [
            pod,
            pod_with_variables,
            variables,
            "DAEMON_ARGS=\"--snapshot-count many \\\n  --name='a b'\n  --max-txn-ops=all\"\nETCD_BACKEND_BATCH_LIMIT=5\n",
            "---\nsnapshot-count: many\nname: a\nmax-txn-ops:\n  all\nbackend-batch-limit: 5\n",
        ] {
            let Findings { rejected, notes } = check_text(text).unwrap();
            let has =
                |lines: &[String], name| lines.iter().any(|it| it.to_lowercase().replace('_', "-").contains(name));
            assert!(
                rejected.len() == 2 && has(&rejected, "snapshot-count") && has(&rejected, "max-txn-ops"),
                "{rejected:?}"
            );
            assert!(notes.len() == 1 && has(&notes, "backend-batch-limit"), "{notes:?}");
        }
        assert_eq!(check_text("name: a\n").unwrap().rejected, [""; 0]);
        check_text("apiVersion: v1\nkind: Service\n").unwrap_err();
        check_text("[Service]\nExecStart=etcd\n").unwrap_err();
    }

    #[test]
    fn what_etcd_has_ignored_or_was_not_checked_is_named() {
        let Findings { rejected, .. } = check_text("max-txn-ops: 5\ntrusted-ca-file: ca.crt\n").unwrap();
        assert!(matches!(&rejected[..], [one] if one.contains("trusted-ca-file: etcd has none")), "{rejected:?}");
        let Findings { rejected, notes } = check_text("DAEMON_ARGS=--logger=capnslog\nOPTIONS=--bogus\n").unwrap();
        assert!(rejected.is_empty() && notes[0].contains("OPTIONS were not checked"), "{rejected:?} {notes:?}");
        assert!(notes[1].contains("ignores --logger=capnslog"), "{notes:?}");
    }
}
