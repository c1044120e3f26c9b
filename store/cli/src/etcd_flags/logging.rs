//! The settings of logging, typed. Source: etcd `server/embed/config_logging.go`.

use std::path::PathBuf;
use std::time::Duration;

use fairlead_store::base::config::Invalid;

use super::notice::Notice;
use super::settings::Settings;
use crate::telemetry::Rotation;

/// Where logs go and how they look.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Logging {
    pub(crate) level: LogLevel,
    pub(crate) format: LogFormat,
    pub(crate) outputs: Vec<LogOutput>,
}

/// etcd's levels; `panic` and `fatal` keep errors only.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogLevel {
    Debug,
    Info,
    Warn,
    Error,
}

/// One JSON object per line, or words.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogFormat {
    Json,
    Console,
}

/// Where lines go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogOutput {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// A file that is appended to.
    File(PathBuf),
    /// A file that is rotated when it is full.
    Rotated(PathBuf, Rotation),
}

impl Logging {
    /// Replaces the outputs.
    #[must_use]
    pub fn with_outputs(self, outputs: Vec<LogOutput>) -> Logging {
        Logging { outputs, ..self }
    }

    pub(super) fn from_settings(settings: &Settings) -> Result<Logging, Invalid> {
        settings.read("logger", |text| match text {
            "zap" | "capnslog" | "" => Ok(()),
            _ => Err(Invalid::new(
                format!("unknown logger option {text:?}"),
                "only the zap logger is supported",
                "zap, or removing the flag",
            )),
        })?;
        let level = settings.read("log-level", |text| match text.to_ascii_lowercase().as_str() {
            "debug" => Ok(LogLevel::Debug),
            "info" => Ok(LogLevel::Info),
            "warn" => Ok(LogLevel::Warn),
            "error" | "dpanic" | "panic" | "fatal" => Ok(LogLevel::Error),
            _ => Err(Invalid::new(
                format!("unrecognized level {text:?}"),
                "it is not a known log level",
                "debug, info, warn, error, panic or fatal",
            )),
        })?;
        let format = settings.read("log-format", |text| match text {
            "json" | "" => Ok(LogFormat::Json),
            "console" => Ok(LogFormat::Console),
            _ => Err(Invalid::new(
                format!("unknown log format {text:?}"),
                "only two log formats are supported",
                "json or console",
            )),
        })?;
        let mut outputs: Vec<LogOutput> = Vec::new();
        for output in settings.list("log-outputs") {
            let output = match output.as_str() {
                "default" | "stderr" | "/dev/stderr" => LogOutput::Stderr,
                "stdout" | "/dev/stdout" => LogOutput::Stdout,
                // A unit passes standard error to the journal.
                "systemd/journal" => LogOutput::Stderr,
                path => LogOutput::File(path.into()),
            };
            if !outputs.contains(&output) {
                outputs.push(output);
            }
        }
        if outputs.is_empty() {
            outputs.push(LogOutput::Stderr);
        }
        if settings.flag("enable-log-rotation")? {
            rotate(&mut outputs, settings.read("log-rotation-config-json", rotation)?);
        }
        Ok(Logging { level, format, outputs })
    }
}

/// The default logger of etcd 3.4 is accepted, so that its flags start a member.
pub(super) fn note_old_logger(settings: &mut Settings) {
    if let Some(origin) = settings.origin("logger").filter(|_| settings.text("logger") == "capnslog") {
        let reason = "logs have the format of zap, as in etcd 3.5";
        settings.note(Notice::WithoutEffect {
            spelt: format!("{}=capnslog", settings.place("logger")),
            origin,
            reason,
        });
    }
}

/// Makes every file among `outputs` a rotated one.
fn rotate(outputs: &mut [LogOutput], rotation: Rotation) {
    for output in outputs {
        if let LogOutput::File(path) = output {
            *output = LogOutput::Rotated(std::mem::take(path), rotation);
        }
    }
}

/// As in etcd, keys match in any case, unknown keys are ignored, and 0 means the default size or no limit.
fn rotation(json: &str) -> Result<Rotation, Invalid> {
    let invalid = |what: &str, why: String| {
        let example = r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#;
        Invalid::new(format!("{what} log rotation config"), why, example)
    };
    let json = if json.trim().is_empty() { "{}" } else { json };
    let fields: serde_json::Map<String, serde_json::Value> =
        serde_json::from_str(json).map_err(|error| invalid("improperly formatted", error.to_string()))?;
    let field = |name: &str| {
        fields.iter().find(|(key, value)| key.eq_ignore_ascii_case(name) && !value.is_null()).map(|(_, value)| value)
    };
    let limit = |name: &str| match field(name).map_or(Some(0), serde_json::Value::as_u64) {
        Some(number) => Ok(Some(number).filter(|number| *number > 0)),
        None => Err(invalid("invalid", format!("{name} must be a whole number, 0 or more"))),
    };
    let switch = |name: &str| {
        let value = field(name).map_or(Some(false), serde_json::Value::as_bool);
        value.ok_or_else(|| invalid("invalid", format!("{name} must be true or false")))
    };
    Ok(Rotation {
        bytes_max: limit("maxsize")?.unwrap_or(100).saturating_mul(1 << 20),
        age_max: limit("maxage")?.map(|days| Duration::from_secs(days.saturating_mul(86_400))),
        backups_max: limit("maxbackups")?.and_then(|count| usize::try_from(count).ok()),
        local_time: switch("localtime")?,
        compress: switch("compress")?,
    })
}
