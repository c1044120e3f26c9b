//! The configuration file of `fairlead server` and `fairlead agent`, in k3s's format: each key is a flag.
//!
//! The files in `FILE.d` follow in the order of their names. A later value replaces an earlier one, unless its key ends with `+`.
//! Flags and environment variables replace what the files have.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::error::ContextKind;
use clap::parser::ValueSource;
use clap::{Args as _, Command};
use fairlead_api::object::Value;
use fairlead_api::yaml;

use crate::error::{During as _, Error, Result};
use crate::manifests::{documents, read_limited};
use crate::options::{AgentOptions, ServerOptions, TOKEN_VARIABLE, variable};

pub(crate) const DEFAULT_FILE: &str = "/etc/fairlead/config.yaml";
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The values of each key, and the last file that has set it.
#[derive(Default)]
pub(crate) struct Settings(BTreeMap<String, (Vec<String>, PathBuf)>);

fn invalid(file: &Path, problem: impl std::fmt::Display) -> Error {
    Error::permanent(format_args!("{}: {problem}", file.display()))
}

impl Settings {
    /// Only the default file may be missing.
    fn load(given: Option<PathBuf>) -> Result<Settings> {
        let given = given.or_else(|| variable("FAIRLEAD_CONFIG_FILE").map(PathBuf::from));
        let main = given.clone().unwrap_or_else(|| DEFAULT_FILE.into());
        let mut directory = main.clone();
        directory.as_mut_os_string().push(".d");
        let listed = directory.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut files: Vec<PathBuf> = match listed {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            // The default directory is for root. Other users can run a server without a node.
            Err(error) if error.kind() == ErrorKind::PermissionDenied && given.is_none() && !directory.exists() => {
                return Ok(Settings::default());
            }
            listed => listed.during(format_args!("read {}", directory.display()))?,
        };
        files.retain(|file| file.extension().is_some_and(|it| it == "yaml" || it == "yml"));
        files.sort();
        if given.is_some() || !main.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            files.insert(0, main);
        }
        let mut settings = Settings::default();
        for file in files {
            settings.read(&file, &read_limited(&file, FILE_BYTES_MAX)?)?;
        }
        Ok(settings)
    }

    pub(crate) fn read(&mut self, file: &Path, text: &str) -> Result<()> {
        for (_, document) in documents(text) {
            let converted = yaml::to_json(document.as_bytes()).map_err(|error| invalid(file, error))?;
            if let Some(duplicates) = converted.duplicates {
                return Err(invalid(file, duplicates));
            }
            match yaml::to_strings(document.as_bytes()).map_err(|error| invalid(file, error))? {
                Value::Null => {}
                Value::Map(map) => map.iter().try_for_each(|(key, value)| self.set(file, key, value))?,
                _ => return Err(invalid(file, "expected lines of the form `flag: value`")),
            }
        }
        Ok(())
    }

    fn set(&mut self, file: &Path, key: &str, value: &Value) -> Result<()> {
        let items = if let Value::List(items) = value { items.as_slice() } else { std::slice::from_ref(value) };
        let items: Option<Vec<_>> = items.iter().map(|item| item.as_str().map(str::to_owned)).collect();
        let items = items.ok_or_else(|| invalid(file, format_args!("{key} needs a value or a list of values")))?;
        let (values, source) = self.0.entry(key.trim_end_matches('+').to_owned()).or_default();
        if !key.ends_with('+') {
            values.clear();
        }
        values.extend(items);
        file.clone_into(source);
        Ok(())
    }

    /// `given`, or else the configured data directory.
    pub(crate) fn data_dir(given: Option<PathBuf>) -> Result<Option<PathBuf>> {
        if given.is_some() {
            return Ok(given);
        }
        Ok(Settings::load(None)?.0.get("data-dir").and_then(|(values, _)| values.last()).map(PathBuf::from))
    }
}

/// The flags for one key, checked.
fn flags(command: &Command, key: &str, values: &[String]) -> std::result::Result<Vec<String>, String> {
    let parse = |flags: &[String]| command.clone().try_get_matches_from(flags);
    if ["config", "restore"].contains(&key) {
        return Err(format!("{key} works only on the command line"));
    }
    let Some(argument) = command.get_arguments().find(|argument| argument.get_long() == Some(key)) else {
        let similar =
            parse(&[format!("--{key}")]).err().and_then(|it| Some(it.get(ContextKind::SuggestedArg)?.to_string()));
        let hint = similar.map(|it| format!(" (similar: {})", it.trim_start_matches('-'))).unwrap_or_default();
        return Err(format!(
            "unknown key {key:?}{hint}; the keys are the flags of `fairlead {} --help`",
            command.get_name()
        ));
    };
    if !argument.get_action().takes_values() {
        return match values.join(",").to_lowercase().as_str() {
            "true" | "yes" | "on" => Ok(vec![format!("--{key}")]),
            "false" | "no" | "off" => Ok(Vec::new()),
            _ => Err(format!("{key} must be true or false")),
        };
    }
    let flags: Vec<_> = values.iter().map(|value| format!("--{key}={value}")).collect();
    let summary =
        |error: clap::Error| error.to_string().split("\n\n").next().unwrap_or_default().replacen("error: ", "", 1);
    parse(&flags).map_err(summary).map(|_| flags)
}

/// Adds the settings of the configuration file to the command line of `fairlead server` or `fairlead agent`, program included.
/// Any other command line, or a wrong one, is returned unchanged.
///
/// # Errors
/// If a file cannot be read, or has an unknown key or an invalid value.
pub fn with_config_file(mut arguments: Vec<OsString>) -> Result<Vec<OsString>> {
    // `federation hub` is `server` with one more flag, and reads the same file.
    if arguments.get(1..3).is_some_and(|words| words == ["federation", "hub"]) {
        arguments.splice(1..3, ["server".into(), "--federation-hub".into()]);
    }
    let command = match arguments.get(1).and_then(|role| role.to_str()) {
        Some("server") => ServerOptions::augment_args(Command::new("server").no_binary_name(true)),
        Some("agent") => AgentOptions::augment_args(Command::new("agent").no_binary_name(true)),
        _ => return Ok(arguments),
    };
    let Ok(given) = command.clone().try_get_matches_from(&arguments[2..]) else { return Ok(arguments) };
    let is_given = |key: &str| given.value_source(&key.replace('-', "_")) == Some(ValueSource::CommandLine);
    let is_set = |name| variable(name).is_some();
    let mut added = Vec::new();
    for (key, (values, file)) in Settings::load(given.get_one("config").cloned())?.0 {
        let flags = flags(&command, &key, &values).map_err(|problem| invalid(&file, problem))?;
        let is_replaced = match key.as_str() {
            "token" | "token-file" => {
                is_given("token") || is_given("token-file") || is_set(TOKEN_VARIABLE) || is_set("FAIRLEAD_TOKEN_FILE")
            }
            "agent-token" | "agent-token-file" => is_given("agent-token") || is_given("agent-token-file"),
            "server" | "cluster-init" => is_given(&key) || is_given("server") || is_set("FAIRLEAD_SERVER"),
            key => is_given(key),
        };
        if !is_replaced {
            added.extend(flags.into_iter().map(OsString::from));
        }
    }
    arguments.splice(2..2, added);
    Ok(arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The flags that a file and a drop-in add to `line`.
    fn added(line: &str, main: &str, drop_in: &str) -> Result<String> {
        let directory = tempfile::TempDir::new().unwrap();
        let file = directory.path().join("config.yaml");
        std::fs::create_dir(directory.path().join("config.yaml.d")).unwrap();
        std::fs::write(directory.path().join("config.yaml.d/a.yaml"), drop_in).unwrap();
        std::fs::write(&file, main).unwrap();
        let line: Vec<_> = format!("fairlead {line} -c {}", file.display()).split(' ').map(OsString::from).collect();
        let all = with_config_file(line.clone())?;
        Ok(all[2..2 + all.len() - line.len()].join(" ".as_ref()).into_string().unwrap())
    }

    #[test]
    fn drop_ins_and_then_flags_replace_or_extend_the_file() {
        let main = "---\ntoken: 007\nnode-label: [a=b]\ncluster-init: true\ndisable-agent: false\n";
        for (line, drop_in, expected) in [
            ("server", "", "--cluster-init --node-label=a=b --token=007"),
            ("server", "node-label+: c=d\ncluster-init: no", "--node-label=a=b --node-label=c=d --token=007"),
            ("server --token-file=f", "node-label: [c=d]", "--cluster-init --node-label=c=d"),
            ("server --node-label=e=f --server=https://a", "", "--token=007"),
        ] {
            assert_eq!(added(line, main, drop_in).unwrap(), expected);
        }
    }

    #[test]
    fn an_error_names_the_file_and_the_key() {
        for (role, text, expected) in [
            ("server", "secret-encryption: true", r#"unknown key "secret-encryption" (similar: secrets-encryption)"#),
            ("agent", "tls-san: []", r#"unknown key "tls-san""#),
            ("server", "node-ip: x", "invalid value 'x' for '--node-ip"),
            ("server", "node-name: [a, b]", "cannot be used multiple times"),
            ("server", "server:", "server needs a value"),
            ("server", "node-label: {a: b}", "node-label needs a value"),
            ("server", "secrets-encryption: ture", "must be true or false"),
            ("server", "restore: backup.db", "only on the command line"),
            ("server", "token: a\ntoken: b", "\"token\" already set"),
            ("server", "token=a", "expected lines"),
        ] {
            let error = added(role, "", text).unwrap_err().to_string();
            assert!(error.contains("a.yaml: ") && error.contains(expected), "{error}");
        }
    }
}
