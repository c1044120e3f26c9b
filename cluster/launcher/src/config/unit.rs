//! Gives `fairlead server --restore` the flags and variables in the environment file of the unit, which cannot run a restore itself.
//!
//! The restore's own flags and variables take precedence. A restore with another data directory or another configuration file than
//! the unit's gets nothing, so that a drill never touches the unit's `--wal-dir`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use clap::parser::ValueSource;
use fairlead_pki::files;

use super::file::{FILE_VARIABLE, RESTORE_KEYS, Settings, command, is_replaced, summary, with_plain_switches};
use super::resolved::{Resolved, UNIT_FILES, is_root};
use crate::archive::CREDENTIALS;
use crate::error::{During as _, Error, Result};
use crate::options::{SERVER_DIR, TOKEN_VARIABLE, variable};
use crate::token::Role;

const FILE: &str = UNIT_FILES[0];
const FLAGS_VARIABLE: &str = "FAIRLEAD_ARGS";
/// Variables that make up one setting. If the restore has one of a group, it takes none of that group from the unit.
const GROUPS: [&[&str]; 2] =
    [&[CREDENTIALS[0], CREDENTIALS[1], CREDENTIALS[2], "AWS_PROFILE"], &[TOKEN_VARIABLE, "FAIRLEAD_TOKEN_FILE"]];

/// The flags of a `fairlead server`.
struct Line {
    matches: ArgMatches,
    /// The switches that it turns off.
    off: Vec<String>,
}

impl Line {
    fn parse(words: Vec<OsString>) -> Result<Line> {
        let (words, off) = with_plain_switches(&command(Role::Server), words)?;
        let matches = command(Role::Server).try_get_matches_from(words);
        Ok(Line { matches: matches.map_err(|error| Error::permanent(summary(&error)))?, off })
    }

    fn has(&self, id: &str) -> bool {
        self.matches.value_source(id) == Some(ValueSource::CommandLine)
    }

    fn path(&self, id: &str) -> Option<PathBuf> {
        self.matches.get_one::<PathBuf>(id).filter(|_| self.has(id)).cloned()
    }
}

struct Unit {
    line: Line,
    variables: BTreeMap<String, String>,
}

/// A unit runs in the root directory.
fn from_root(path: impl AsRef<Path>) -> PathBuf {
    Path::new("/").join(path)
}

fn is_same(given: &Path, of_unit: &Path) -> bool {
    let resolve = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
    resolve(given) == resolve(&from_root(of_unit))
}

impl Unit {
    fn is_restored_by(&self, restore: &Line) -> Result<bool> {
        let of_variable = || self.variables.get(FILE_VARIABLE).filter(|it| !it.is_empty()).map(PathBuf::from);
        let config = self.line.path("config").or_else(of_variable);
        if let Some(given) = restore.path("config").or_else(|| variable(FILE_VARIABLE).map(PathBuf::from))
            && !config.as_ref().is_some_and(|own| is_same(&given, own))
        {
            return Ok(false);
        }
        let named = match self.line.path("data_dir") {
            None => Settings::load(config.map(from_root))?.last("data-dir").map(PathBuf::from),
            named => named,
        };
        let restored = match restore.path("data_dir") {
            None if named.is_none() => Resolved::load()?.server_dir(),
            given => given,
        };
        Ok(restored.is_none_or(|path| is_same(&path, named.as_deref().unwrap_or(Path::new(SERVER_DIR)))))
    }

    fn flags_missing_in(&self, restore: &Line) -> Vec<OsString> {
        let mut flags = Vec::new();
        for argument in command(Role::Server).get_arguments() {
            let (id, Some(key)) = (argument.get_id().as_str(), argument.get_long()) else { continue };
            let is_off = |line: &Line| line.off.iter().any(|off| off == key);
            if RESTORE_KEYS.contains(&key) || is_replaced(key, &restore.matches) || is_off(restore) {
                continue;
            }
            if !self.line.has(id) {
                flags.extend(is_off(&self.line).then(|| OsString::from(format!("--{key}=false"))));
            } else if !argument.get_action().takes_values() {
                flags.push(format!("--{key}").into());
            } else {
                for value in self.line.matches.get_raw(id).into_iter().flatten() {
                    let is_path = ["data-dir", "config"].contains(&key);
                    let value = if is_path { from_root(value).into_os_string() } else { value.to_owned() };
                    flags.push(format!("--{key}={}", value.display()).into());
                }
            }
        }
        flags
    }

    fn variables_missing_in(&self, is_set: &dyn Fn(&str) -> bool) -> Vec<(&str, &str)> {
        let is_group_set =
            |name: &str| GROUPS.iter().any(|group| group.contains(&name) && group.iter().any(|other| is_set(other)));
        let all = self.variables.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        all.filter(|(name, _)| !is_set(name) && !is_group_set(name)).collect()
    }
}

/// Replaces this process by one that also has the settings of the unit `fairlead-server`, if `arguments`, program included, restore
/// that unit's server and lack some of them. `assignments` reads an environment file, and `words` splits a variable as systemd does.
///
/// # Errors
/// If the unit's settings cannot be read, or its flags are wrong.
pub fn exec_with_unit_settings(
    arguments: &[OsString],
    assignments: fn(&str) -> Vec<(String, String)>,
    words: fn(&str) -> Vec<String>,
) -> Result<()> {
    let [program, role, given @ ..] = arguments else { return Ok(()) };
    if role != "server" || !is_root() {
        return Ok(());
    }
    let Some(restore) = Line::parse(given.to_vec()).ok().filter(|line| line.has("restore")) else { return Ok(()) };
    let Some(text) = files::read(Path::new(FILE))? else { return Ok(()) };
    let mut variables = BTreeMap::from_iter(assignments(&text));
    let flags = words(&variables.remove(FLAGS_VARIABLE).unwrap_or_default());
    let line = Line::parse(flags.into_iter().map(OsString::from).collect());
    let line = line.map_err(|error| Error::permanent(format_args!("{FILE}: {FLAGS_VARIABLE}: {error}")))?;
    let unit = Unit { line, variables };
    let flags = unit.flags_missing_in(&restore);
    let variables = unit.variables_missing_in(&|name| std::env::var_os(name).is_some());
    // The new process lacks nothing, and so returns here.
    if (flags.is_empty() && variables.is_empty()) || !unit.is_restored_by(&restore)? {
        return Ok(());
    }
    drop(writeln!(std::io::stderr(), "using the settings in {FILE}"));
    let mut process = std::process::Command::new(std::env::current_exe().during("find the path of this program")?);
    Err(process.arg0(program).arg(role).args(flags).args(given).envs(variables).exec()).during("run this program again")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(flags: &str) -> Line {
        Line::parse(flags.split_whitespace().map(OsString::from).collect()).unwrap()
    }

    fn unit(flags: &str, variables: &[&str]) -> Unit {
        Unit { line: line(flags), variables: variables.iter().map(|name| (name.to_string(), String::new())).collect() }
    }

    #[test]
    fn a_restore_gets_once_the_units_flags_that_it_lacks() {
        for (of_unit, given, expected) in [
            ("--etcd-arg wal-dir=/w --data-dir d", "", "--data-dir=/d --etcd-arg=wal-dir=/w"),
            ("--apiserver-arg --etcd-prefix=/p --node-name a", "--node-name=b", "--apiserver-arg=--etcd-prefix=/p"),
            ("--disable dns,proxy --token t", "--token-file=f", "--disable=dns --disable=proxy"),
            ("--disable-agent --etcd-s3=false", "", "--disable-agent --etcd-s3=false"),
            ("--etcd-s3", "--etcd-s3=false", ""),
            ("--restore=old --to-revision=5", "", ""),
        ] {
            let added = |given: &str| {
                let flags = unit(of_unit, &[]).flags_missing_in(&line(&format!("{given} --restore=a")));
                flags.join(" ".as_ref()).into_string().unwrap()
            };
            assert_eq!(added(given), expected);
            assert_eq!(added(&format!("{expected} {given}")), "");
        }
    }

    #[test]
    fn a_restore_never_mixes_its_credentials_with_the_units() {
        let unit = unit("", &["AWS_REGION", "AWS_SESSION_TOKEN", TOKEN_VARIABLE]);
        for (set, expected) in [
            ("AWS_REGION", ["AWS_SESSION_TOKEN", TOKEN_VARIABLE]),
            ("AWS_ACCESS_KEY_ID", ["AWS_REGION", TOKEN_VARIABLE]),
            ("FAIRLEAD_TOKEN_FILE", ["AWS_REGION", "AWS_SESSION_TOKEN"]),
        ] {
            assert_eq!(unit.variables_missing_in(&|name| name == set), expected.map(|name| (name, "")));
        }
    }

    #[test]
    fn a_restore_of_another_server_gets_nothing_from_the_unit() {
        let unit = unit("--data-dir=/a --config=/c", &[]);
        for (given, expected) in [
            ("", true),
            ("--data-dir=/a/ --config=/c", true),
            ("--data-dir=/drill", false),
            ("--config=/drill.yaml", false),
        ] {
            assert_eq!(unit.is_restored_by(&line(&format!("--restore=a {given}"))).unwrap(), expected, "{given}");
        }
    }
}
