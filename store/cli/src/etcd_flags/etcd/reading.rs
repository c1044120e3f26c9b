//! What one release of etcd makes of flags, variables and a file.
//!
//! With a file, etcd still parses its flags, but then uses neither them nor any variable. It ignores the keys that it does not
//! know, and exits at a value of another type than its key has.
//! Does not: check what Fairlead's own start checks too, such as the URLs.
//! Source: etcd `server/etcdmain/config.go`, `server/embed/config{,_logging}.go`, `pkg/flags/flag.go`.

use std::ffi::OsString;
use std::path::Path;

use fairlead_gocompat::flag::{Args, Syntax};
use fairlead_yaml::Value;

use super::{ReadFile, Release};
use crate::etcd_flags::environment::variable;
use crate::etcd_flags::file::nested_keys;
use crate::etcd_flags::settings::{Origin, Settings};
use crate::etcd_flags::table::{self, Flag, Kind};
use crate::etcd_flags::value;

pub(super) struct Reading {
    release: Release,
    /// What etcd runs with, once the reasons in `exits` are gone.
    pub(super) settings: Settings,
    /// Why it does not start.
    pub(super) exits: Vec<String>,
}

impl Reading {
    pub(super) fn of(
        release: Release,
        args: &[OsString],
        variables: &[(String, String)],
        read: ReadFile<'_>,
    ) -> Reading {
        let mut reading = Reading { release, settings: Settings::default(), exits: Vec::new() };
        let given = reading.flags(args);
        let by_variable = variables.iter().find(|(name, path)| name == "ETCD_CONFIG_FILE" && !path.is_empty());
        match reading.settings.path("config-file").or_else(|| by_variable.map(|(_, path)| path.into())) {
            Some(path) => reading.file(&path, read),
            None => reading.variables(variables, &given),
        }
        reading.check_logging();
        reading.check_combinations();
        reading
    }

    /// Returns their names.
    fn flags(&mut self, args: &[OsString]) -> Vec<String> {
        let (mut args, mut given) = (Args::new(Syntax::Standard, args.iter().cloned()), Vec::new());
        // Fairlead has accepted them, so they are well-formed, and in the table.
        while let Ok(Some(found)) = args.next_flag() {
            let Some(flag) = table::find(&found.name) else { break };
            let Ok(text) = args.value(&found, flag.is_boolean()) else { break };
            if self.release.has_flag(&found.name) {
                self.set_text(flag, Origin::Flag, &format!("--{}", found.name), text);
                given.push(found.name);
            } else {
                self.exits.push(format!("it has no flag --{}", found.name));
            }
        }
        given
    }

    fn variables(&mut self, variables: &[(String, String)], flags: &[String]) {
        let release = self.release;
        for name in table::names().filter(|name| name != "version" && release.has_flag(name)) {
            let spelt = variable(&name);
            let Some(((_, text), flag)) = variables.iter().rfind(|it| it.0 == spelt).zip(table::find(&name)) else {
                continue;
            };
            if flags.contains(&name) {
                self.exits.push(format!("it has both --{name} and {spelt}"));
            } else if !text.is_empty() {
                self.set_text(flag, Origin::Environment, &spelt, text.clone());
            }
        }
    }

    fn set_text(&mut self, flag: &'static Flag, origin: Origin, spelt: &str, text: String) {
        if matches!(flag.kind, Kind::Bytes | Kind::Millis | Kind::Number) && value::integer(&text).is_err() {
            self.exits.push(format!("{spelt}={text} is not a plain number"));
        }
        if self.release.understands(flag, &text) {
            self.set(flag, origin, spelt, text);
        }
    }

    fn set(&mut self, flag: &'static Flag, origin: Origin, spelt: &str, text: String) {
        self.exits.extend(self.release.objection(flag, &text).map(|why| format!("it rejects {spelt}: {why}")));
        if let Err(invalid) = self.settings.set(flag, origin, spelt, text) {
            self.exits.push(invalid.what);
        }
    }

    fn file(&mut self, path: &Path, read: ReadFile<'_>) {
        self.settings = Settings::default();
        let text = read(path).map_err(|error| error.to_string());
        match text.and_then(|text| fairlead_yaml::parse(&text).map_err(|error| error.to_string())).map(|it| it.root) {
            Ok(Value::Null) => {}
            Ok(Value::Map(mapping)) => self.mapping("", &mapping),
            Ok(_) => self.exits.push(format!("{} is not a YAML mapping", path.display())),
            Err(error) => self.exits.push(format!("it cannot read {}: {error}", path.display())),
        }
    }

    fn mapping(&mut self, prefix: &str, mapping: &[(String, Value)]) {
        // A key with a dot is no path into a block.
        for (key, value) in mapping.iter().filter(|(key, _)| !key.contains('.')) {
            let path = format!("{prefix}{}", key.to_ascii_lowercase());
            let name = nested_keys().find(|(nested, _)| *nested == path).map_or(path.as_str(), |(_, name)| name);
            match (table::find(name), value) {
                (_, Value::Null) => {}
                (Some(flag), _) if self.release.has_key(&path, flag) => match text_of(flag, value) {
                    Ok(text) if text.is_empty() => {}
                    Ok(text) => self.set(flag, Origin::File, &path, text),
                    Err(expected) => self.exits.push(format!("{path} in the file is not {expected}")),
                },
                (None, Value::Map(block)) => self.mapping(&format!("{path}."), block),
                _ => {}
            }
        }
    }

    fn check_combinations(&mut self) {
        let settings = &self.settings;
        let is_on = |name| settings.flag(name).unwrap_or(false);
        let is_write_only = settings.is_set("v2-deprecation") && settings.text("v2-deprecation") != "not-yet";
        let is_never_valid = settings.text("self-signed-cert-validity") == "0";
        let conflicts = [
            (
                is_on("enable-lease-checkpoint-persist") && !is_on("enable-lease-checkpoint"),
                "enable-lease-checkpoint-persist needs enable-lease-checkpoint",
            ),
            (is_on("enable-v2") && is_write_only, "enable-v2 contradicts v2-deprecation"),
            ((is_on("auto-tls") || is_on("peer-auto-tls")) && is_never_valid, "self-signed-cert-validity is 0"),
            (
                !settings.text("discovery-srv").is_empty() && settings.is_set("initial-cluster"),
                "it has both discovery-srv and initial-cluster",
            ),
        ];
        self.exits.extend(conflicts.into_iter().filter(|(holds, _)| *holds).map(|(_, reason)| reason.to_owned()));
    }

    fn check_logging(&mut self) {
        let (is_3_4, outputs) = (self.release.minor == 4, self.settings.list("log-outputs"));
        let is_capnslog =
            if self.settings.is_set("logger") { self.settings.text("logger") == "capnslog" } else { is_3_4 };
        let is_stream = matches!(&outputs[..], [one] if ["default", "stderr", "stdout"].contains(&one.as_str()));
        let reason = match is_capnslog {
            true if !is_3_4 => "it has no logger capnslog",
            true if !is_stream => "this value of log-outputs needs the logger zap",
            false if outputs.len() > 1 && outputs.iter().any(|it| it == "default") => {
                "log-outputs has both default and another output"
            }
            _ => return,
        };
        self.exits.push(reason.to_owned());
    }
}

/// Whether the file has a sequence for `flag`, and not a string with commas.
pub(super) fn is_sequence(flag: &Flag) -> bool {
    flag.kind == Kind::List && !matches!(flag.name, "cors" | "host-whitelist") || flag.name == "log-output"
}

/// The value as a flag has it, or the type that etcd expects.
fn text_of(flag: &Flag, value: &Value) -> Result<String, &'static str> {
    let number = match value {
        Value::Int(number) => Some(*number),
        Value::Float(number) => number.to_string().parse().ok(),
        _ => None,
    };
    match (flag.kind, value) {
        (Kind::Bool, Value::Bool(on)) => Ok(on.to_string()),
        (Kind::Bool, _) => Err("true or false, without quotes"),
        (Kind::Duration, _) => number.map(|nanos| format!("{nanos}ns")).ok_or("a number of nanoseconds"),
        (Kind::Int | Kind::Uint | Kind::Number | Kind::Bytes | Kind::Millis, _) => {
            number.map(|number| number.to_string()).ok_or("a plain number")
        }
        (_, Value::List(items)) if is_sequence(flag) => {
            let items: Option<Vec<&str>> = items.iter().map(Value::as_str).collect();
            items.map(|items| items.join(",")).ok_or("a list of strings")
        }
        _ if is_sequence(flag) => Err("a list of strings"),
        _ => value.as_str().map(str::to_owned).ok_or("one string; put it in quotes"),
    }
}
