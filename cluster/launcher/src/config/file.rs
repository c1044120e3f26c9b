//! The configuration file of `fairlead server` and `fairlead agent`, in k3s's format: each key is a flag, or one of k3s's.
//!
//! The files in `FILE.d` follow in the order of their names. A later value replaces an earlier one, unless its key ends with `+`.
//! Flags and environment variables replace what the files have.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use clap::error::ContextKind;
use clap::parser::ValueSource;
use clap::{ArgAction, ArgMatches, Args as _, Command, FromArgMatches as _};
use fairlead_api::object::Value;
use fairlead_api::yaml;

use super::check::{self, CheckFlags};
use super::extra::Extra;
use super::{k3s, resolved};
use crate::error::{During as _, Error, Result};
use crate::manifests::{documents, read_limited};
use crate::options::{AgentOptions, ServerOptions, TOKEN_VARIABLE, server_address, variable};
use crate::token::{Role, Token};
use crate::{datastore, host};

const DEFAULT_FILE: &str = "/etc/fairlead/config.yaml";
pub(super) const FILE_VARIABLE: &str = "FAIRLEAD_CONFIG_FILE";
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The flags that describe one restore, and so are never taken from a file.
pub(super) const RESTORE_KEYS: &[&str] =
    &["restore", "restore-keys", "to-time", "to-revision", "to-point", "timeline", "max-index"];

#[derive(Default)]
pub(crate) struct Settings {
    /// The values of each key, and the last file that has set it.
    keys: BTreeMap<String, (Vec<String>, PathBuf)>,
    /// What is wrong with single keys.
    obstacles: Vec<String>,
}

fn invalid(file: &Path, problem: impl std::fmt::Display) -> Error {
    Error::permanent(format_args!("{}: {problem}", file.display()))
}

impl Settings {
    /// Only the default file may be missing.
    pub(super) fn load(given: Option<PathBuf>) -> Result<Settings> {
        let given = given.or_else(|| variable(FILE_VARIABLE).map(PathBuf::from));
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

    fn read(&mut self, file: &Path, text: &str) -> Result<()> {
        for (_, document) in documents(text) {
            let converted = yaml::to_json(document.as_bytes()).map_err(|error| invalid(file, error))?;
            if let Some(duplicates) = converted.duplicates {
                self.obstacles.push(invalid(file, duplicates).to_string());
            }
            match yaml::to_strings(document.as_bytes()).map_err(|error| invalid(file, error))? {
                Value::Null => {}
                Value::Map(map) => map.iter().for_each(|(key, value)| self.set(file, key, value)),
                _ => return Err(invalid(file, "expected lines of the form `flag: value`")),
            }
        }
        Ok(())
    }

    fn set(&mut self, file: &Path, key: &str, value: &Value) {
        let items = match value {
            Value::Null => &[],
            Value::List(items) => items.as_slice(),
            value => std::slice::from_ref(value),
        };
        let items: Option<Vec<_>> = items.iter().map(|item| item.as_str().map(str::to_owned)).collect();
        let Some(items) = items else {
            return self.obstacles.push(format!("{}: {key} needs a value or a list of values", file.display()));
        };
        let (values, source) = self.keys.entry(key.trim_end_matches('+').to_owned()).or_default();
        if !key.ends_with('+') {
            values.clear();
        }
        values.extend(items);
        file.clone_into(source);
    }

    pub(super) fn last(&self, key: &str) -> Option<&str> {
        self.keys.get(key)?.0.last().map(String::as_str)
    }

    /// The operator's flags for the node agent.
    pub(super) fn node_flags(&self) -> Extra {
        self.component_flags("kubelet-arg", "nodeagent-arg")
    }

    /// The operator's flags for the store.
    pub(super) fn store_flags(&self) -> Extra {
        self.component_flags("etcd-arg", "store-arg")
    }

    fn component_flags(&self, k3s_key: &str, own_key: &str) -> Extra {
        let values = |key: &str| self.keys.get(key).map(|(values, _)| values.clone()).unwrap_or_default();
        let dashed = values(k3s_key).into_iter().map(|flag| format!("--{flag}"));
        Extra(dashed.chain(values(own_key)).map(OsString::from).collect())
    }

    /// The options of a server that has only the keys with one of these prefixes, and no flags.
    pub(super) fn server_options(mut self, prefixes: &[&str]) -> Result<ServerOptions> {
        self.keys.retain(|key, _| prefixes.iter().any(|prefix| key.starts_with(prefix)));
        let rejected = |error| Error::permanent(summary(&error));
        let parse = |flags: &[String]| command(Role::Server).try_get_matches_from(flags).map_err(rejected);
        let outcome = Outcome::of(&self, Role::Server, &parse(&[])?);
        match outcome.obstacles.first() {
            Some(obstacle) => Err(Error::permanent(obstacle)),
            None => ServerOptions::from_arg_matches(&parse(&outcome.flags)?).map_err(rejected),
        }
    }

    /// `given`, or else the configured data directory.
    pub(crate) fn data_dir(given: Option<PathBuf>) -> Result<Option<PathBuf>> {
        if given.is_some() {
            return Ok(given);
        }
        Ok(Settings::load(None)?.last("data-dir").map(PathBuf::from))
    }
}

pub(super) fn switch(key: &str, values: &[String]) -> std::result::Result<bool, String> {
    match values.join(",").to_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err(format!("{key} must be true or false")),
    }
}

pub(super) fn command(role: Role) -> Command {
    match role {
        Role::Server => ServerOptions::augment_args(Command::new("server").no_binary_name(true)),
        Role::Agent => AgentOptions::augment_args(Command::new("agent").no_binary_name(true)),
    }
}

fn has_flag(command: &Command, key: &str) -> bool {
    command.get_arguments().any(|argument| argument.get_long() == Some(key))
}

pub(super) fn summary(error: &clap::Error) -> String {
    let text = error.to_string();
    let first = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
    first.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// What a start would find wrong with a value that the flag's parser takes as any text.
fn problem(key: &str, value: &str) -> Option<String> {
    let problem = match key {
        "token" | "agent-token" => Token::of_text(Role::Server, value).err()?.to_string(),
        "server" => server_address(value).err()?,
        "node-name" => host::name(Some(value)).err()?.to_string(),
        "datastore-endpoint" => value.split(',').find_map(|url| datastore::options::endpoint(url, "http").err())?,
        _ => return None,
    };
    Some(format!("{key}: {problem}"))
}

/// The flags for one key, checked.
fn flags(command: &Command, key: &str, values: &[String]) -> std::result::Result<Vec<String>, String> {
    let parse = |flags: &[String]| command.clone().try_get_matches_from(flags);
    if key == "config" || RESTORE_KEYS.contains(&key) {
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
        return Ok(Vec::from_iter(switch(key, values)?.then(|| format!("--{key}"))));
    }
    // A template that has left `server` or the store's URL out must not create a new cluster.
    if values.is_empty() && (key == "datastore-endpoint" || !matches!(argument.get_action(), ArgAction::Append)) {
        return Err(format!("{key} needs a value"));
    }
    let flags: Vec<_> = values.iter().map(|value| format!("--{key}={value}")).collect();
    match parse(&flags) {
        // Another key may be the required one.
        Err(error) if error.kind() != clap::error::ErrorKind::MissingRequiredArgument => Err(summary(&error)),
        _ => Ok(flags),
    }
}

/// Rewrites Go's `--switch=true` and `--switch=false`, of which the last counts. Also returns the switches that are off.
pub(super) fn with_plain_switches(command: &Command, line: Vec<OsString>) -> Result<(Vec<OsString>, Vec<String>)> {
    let (mut words, mut plain, mut off) = (line.into_iter(), Vec::<Vec<OsString>>::new(), Vec::new());
    while let Some(word) = words.next() {
        let flag = word.to_str().and_then(|it| it.strip_prefix("--")).unwrap_or_default().to_owned();
        let (key, value) = flag.split_once('=').map_or((flag.as_str(), None), |(key, value)| (key, Some(value)));
        match command.get_arguments().find(|it| it.get_long() == Some(key)).map(|it| it.get_action().takes_values()) {
            Some(false) => {
                let bare = vec![OsString::from(format!("--{key}"))];
                plain.retain(|earlier| *earlier != bare);
                match switch(&format!("--{key}"), &[value.unwrap_or("true").to_owned()]).map_err(Error::permanent)? {
                    true => plain.push(bare),
                    false => off.push(key.to_owned()),
                }
            }
            Some(true) if value.is_none() => plain.push([word].into_iter().chain(words.next()).collect()),
            _ => plain.push(vec![word]),
        }
    }
    Ok((plain.concat(), off))
}

/// Whether a flag or a variable takes the place of a key.
pub(super) fn is_replaced(key: &str, given: &ArgMatches) -> bool {
    let is_given = |key: &str| given.value_source(&key.replace('-', "_")) == Some(ValueSource::CommandLine);
    let is_set = |name| variable(name).is_some();
    match key {
        "token" | "token-file" => {
            is_given("token") || is_given("token-file") || is_set(TOKEN_VARIABLE) || is_set("FAIRLEAD_TOKEN_FILE")
        }
        "agent-token" | "agent-token-file" => is_given("agent-token") || is_given("agent-token-file"),
        "server" | "cluster-init" => is_given(key) || is_given("server") || is_set("FAIRLEAD_SERVER"),
        key => is_given(key),
    }
}

/// What the files come to.
#[derive(Default)]
struct Outcome {
    flags: Vec<String>,
    warnings: Vec<String>,
    obstacles: Vec<String>,
}

impl Outcome {
    fn of(settings: &Settings, role: Role, given: &ArgMatches) -> Outcome {
        let mut outcome = Outcome { obstacles: settings.obstacles.clone(), ..Outcome::default() };
        for (key, (values, file)) in &settings.keys {
            let located = |text: &String| format!("{}: {text}", file.display());
            match k3s::translate(key, values, settings).and_then(|it| outcome.add(key, it, role, given)) {
                Ok(warnings) => outcome.warnings.extend(warnings.iter().map(located)),
                Err(obstacle) => outcome.obstacles.push(located(&obstacle)),
            }
        }
        outcome
    }

    /// Adds the flags for the key `written`, and returns its warnings.
    fn add(
        &mut self,
        written: &str,
        translation: k3s::Translation,
        role: Role,
        given: &ArgMatches,
    ) -> std::result::Result<Vec<String>, String> {
        let (own, server) = (command(role), command(Role::Server));
        let is_for_servers = |key: &str| has_flag(&server, key) && !has_flag(&own, key);
        if translation.keys.first().is_some_and(|(key, _)| is_for_servers(key)) {
            return Ok(vec![format!("{written} has no effect: it is for servers")]);
        }
        for (key, values) in translation.keys.iter().filter(|(key, _)| !is_for_servers(key)) {
            let flags = flags(&own, key, values)?;
            if key != written && key != "node-ip" {
                // These extend a list, and come first so that the list's own values win.
                self.flags.splice(0..0, flags);
            } else if !is_replaced(key, given) {
                values.iter().find_map(|value| problem(key, value)).map_or(Ok(()), Err)?;
                self.flags.extend(flags);
            }
        }
        Ok(translation.warnings)
    }
}

/// The obstacles in the whole command line.
fn check_line(role: Role, line: &[OsString], check: CheckFlags) -> Result<Vec<String>> {
    let checked = command(role).try_get_matches_from(line).and_then(|matches| {
        Ok(match role {
            Role::Server => check::server(&ServerOptions::from_arg_matches(&matches)?, check),
            Role::Agent => check::agent(&AgentOptions::from_arg_matches(&matches)?.common),
        })
    });
    checked.unwrap_or_else(|error| Ok(vec![summary(&error)]))
}

/// Adds the settings of the configuration file to the command line of `fairlead server` or `fairlead agent`, program included.
/// Any other command line, or a wrong one, gets none. Keys without effect are named on standard error.
///
/// # Errors
/// If a file cannot be read, or with all unknown keys, invalid values and wrong flags. `check` judges those of the components
/// other than the node agent.
pub fn with_config_file(mut arguments: Vec<OsString>, check: CheckFlags) -> Result<Vec<OsString>> {
    // `federation hub` is `server` with one more flag, and reads the same file.
    if arguments.get(1..3).is_some_and(|words| words == ["federation", "hub"]) {
        arguments.splice(1..3, ["server".into(), "--federation-hub".into()]);
    }
    let role = match arguments.get(1).and_then(|role| role.to_str()) {
        Some("server") => Role::Server,
        Some("agent") => Role::Agent,
        _ => return Ok(arguments),
    };
    let (line, off) = with_plain_switches(&command(role), arguments.split_off(2))?;
    arguments.extend(line);
    let Ok(given) = command(role).try_get_matches_from(&arguments[2..]) else { return Ok(arguments) };
    let mut settings = Settings::load(given.get_one("config").cloned())?;
    settings.keys.retain(|key, _| !off.contains(key));
    // The interval of backups depends on it.
    if let Ok(Some(count)) = given.try_get_one::<i64>("etcd_s3_retention") {
        settings.keys.entry("etcd-s3-retention".to_owned()).or_default().0 = vec![count.to_string()];
    }
    let Outcome { flags, warnings, mut obstacles } = Outcome::of(&settings, role, &given);
    for warning in warnings {
        drop(writeln!(std::io::stderr(), "warning: {warning}"));
    }
    arguments.splice(2..2, flags.into_iter().map(OsString::from));
    if role == Role::Agent || !given.contains_id("restore") {
        obstacles.extend(check_line(role, &arguments[2..], check)?);
    } else if settings.last("data-dir").is_none()
        && !is_replaced("data-dir", &given)
        && let Some(directory) = resolved::restored_dir()?
    {
        arguments.splice(2..2, ["--data-dir".into(), directory.into()]);
    }
    match &obstacles[..] {
        [] => Ok(arguments),
        [only] => Err(Error::permanent(only)),
        all => {
            Err(Error::permanent(format_args!("the configuration has {} errors:\n  {}", all.len(), all.join("\n  "))))
        }
    }
}

#[cfg(fuzzing)]
pub(crate) fn fuzz(text: &str) {
    let mut settings = Settings::default();
    drop(settings.read(Path::new("fuzz"), text));
    drop(settings.node_flags().value("root-dir"));
    for (key, (values, _)) in &settings.keys {
        drop(k3s::translate(key, values, &settings));
    }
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
        let all = with_config_file(line.clone(), |_, _| None)?;
        Ok(all[2..2 + all.len() - line.len()].join(" ".as_ref()).into_string().unwrap())
    }

    #[test]
    fn drop_ins_and_then_flags_replace_or_extend_the_file() {
        let main = "---\ntoken: 0000000000000007\nnode-label: [a=b]\ncluster-init: true\ndisable-agent: false\n";
        for (line, drop_in, expected) in [
            ("server", "", "--cluster-init --node-label=a=b --token=0000000000000007"),
            (
                "server",
                "node-label+: c=d\ncluster-init: no",
                "--node-label=a=b --node-label=c=d --token=0000000000000007",
            ),
            ("server --token-file=f", "node-label: [c=d]", "--cluster-init --node-label=c=d"),
            ("server --node-label=e=f --server=https://a", "", "--token=0000000000000007"),
        ] {
            assert_eq!(added(line, main, drop_in).unwrap(), expected);
        }
    }

    #[test]
    fn a_switch_takes_a_value_that_replaces_the_files() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "etcd-s3: true\netcd-s3-bucket: b").unwrap();
        let start = format!("-c {}", file.path().display());
        let parsed = |flags: &str| {
            let all = with_config_file(
                format!("fairlead server {start} {flags}").split(' ').map(Into::into).collect(),
                |_, _| None,
            );
            all.map(|all| all[2..].join(" ".as_ref()).into_string().unwrap())
        };
        for (flags, expected) in [
            ("--etcd-s3=true --secrets-encryption=1", " --etcd-s3 --secrets-encryption"),
            ("--etcd-s3 --etcd-s3=false", ""),
            ("--etcd-s3=false --etcd-s3", " --etcd-s3"),
            ("--store-arg --etcd-s3=true --etcd-s3=false", " --store-arg --etcd-s3=true"),
        ] {
            assert_eq!(parsed(flags).unwrap(), format!("--etcd-s3-bucket=b {start}{expected}"));
        }
        assert_eq!(parsed("--etcd-s3=").unwrap_err().to_string(), "--etcd-s3 must be true or false");
    }

    #[test]
    fn harmless_keys_of_k3s_are_translated_or_left_out() {
        for (role, text, expected) in [
            ("server", "debug: true\nselinux: false\nrootless: 0\nbind-address: 0.0.0.0\nnode-label:\nnode-ip: ''", ""),
            ("server", "write-kubeconfig-mode: 0644", "--write-kubeconfig-mode=0644"),
            ("server", "tls-san: a, b", "--tls-san=a --tls-san=b"),
            ("agent", "write-kubeconfig-mode: 0644", ""),
            ("server", "disable: 'local-storage, metrics-server, helm-controller'", "--disable=local-storage"),
            ("server --disable=dns", "disable-kube-proxy: true\ndisable-network-policy: false", "--disable=proxy"),
            ("server", "etcd-snapshot-schedule-cron: 5 */8 * * *", "--etcd-arg=backup-interval=8h"),
            (
                "server",
                "etcd-snapshot-schedule-cron: '@daily'\nsnapshot-compress: true",
                "--etcd-arg=backup-interval=24h",
            ),
            (
                "server",
                "etcd-snapshot-schedule-cron: 0 3 * * 0\netcd-s3-retention: 8",
                "--etcd-arg=backup-interval=168h --etcd-s3-retention=8",
            ),
            // Friday's backup was the newest until Monday.
            (
                "server --etcd-s3-retention=1",
                "etcd-snapshot-schedule-cron: 0 3 * * 1-5",
                "--etcd-arg=backup-interval=72h",
            ),
            ("server", "etcd-snapshot-retention: 0", "--etcd-arg=backup-retention=1000000"),
            ("server", "etcd-snapshot-retention: 7", "--etcd-arg=backup-retention=7"),
            ("server", "etcd-s3: true\netcd-s3-bucket: b\netcd-s3-timeout: ''", "--etcd-s3 --etcd-s3-bucket=b"),
            ("server", "etcd-s3: false\netcd-s3-bucket:\netcd-s3-endpoint:", "--etcd-s3-endpoint="),
            ("agent", "etcd-s3: true\netcd-s3-secret-key: a", ""),
            ("server", "server: https://a\ncluster-init: true", "--server=https://a"),
            ("agent", "tls-san: a\nnode-external-ip: 192.0.2.9", "--kubelet-arg=node-external-ip=192.0.2.9"),
            ("agent", "flannel-iface: lo", "--node-ip=127.0.0.1"),
        ] {
            assert_eq!(added(role, text, "").unwrap(), expected);
        }
    }

    #[test]
    fn all_obstacles_are_named_at_once() {
        let cases = [
            ("selinux: true", "SELinux"),
            ("cluster-cidr: 10.42.0.0/16,fd00::/56", "IPv6"),
            ("bind-address: 10.0.0.1", "chosen addresses"),
            ("token: hunter2", "token is malformed"),
            ("datastore-endpoint: mysql://a:hunter2@b", "SQL"),
            ("node-label: {a: b}", "needs a value"),
            ("kubelet-arg: [no-such-flag]", "--no-such-flag"),
            ("kube-apiserver-arg: [secure-port=443]", "--secure-port cannot"),
        ];
        let error = added("server", &cases.map(|(line, _)| line).join("\n"), "").unwrap_err().to_string();
        assert!(error.contains("8 errors") && !error.contains("hunter2"), "{error}");
        assert!(cases.iter().all(|(_, expected)| error.contains(expected)), "{error}");
    }

    #[test]
    fn an_error_names_the_file_and_the_key() {
        for (role, text, expected) in [
            ("server", "secret-encryption: true", r#"unknown key "secret-encryption" (similar: secrets-encryption)"#),
            ("server", "datastore-endpoint:", "needs a value"),
            ("server", "node-ip: x", "invalid value 'x' for '--node-ip"),
            ("server", "node-name: [a, b]", "cannot be used multiple times"),
            ("server", "server:", "server needs a value"),
            ("server", "node-label: {a: b}", "node-label needs a value"),
            ("server", "secrets-encryption: ture", "must be true or false"),
            ("server", "restore: backup.db", "only on the command line"),
            ("server", "to-revision: 5", "only on the command line"),
            ("server", "to-point: a@1.0", "only on the command line"),
            ("server", "token: a\ntoken: b", "\"token\" already set"),
            ("server", "token=a", "expected lines"),
        ] {
            let error = added(role, "", text).unwrap_err().to_string();
            assert!(error.contains("a.yaml: ") && error.contains(expected), "{error}");
        }
    }
}
