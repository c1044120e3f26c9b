//! What is found while reading settings and can be logged only afterwards, since logging is a setting.

use std::path::PathBuf;

use super::settings::Origin;

/// One log line to come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Notice {
    /// A stronger source has another value than a weaker one.
    Overridden {
        setting: &'static str,
        origin: Origin,
        value: String,
        overridden_origin: Origin,
        overridden_value: String,
    },
    /// A variable that does not count beside the config file.
    Ignored { variable: String, value: String, used: String },
    /// The config file's directory has etcd's data, but another one has Fairlead's.
    NotImported { used: PathBuf, unused: PathBuf },
    /// The config file has no settings, as when a template has failed.
    EmptyFile { path: PathBuf, data_dir: PathBuf },
    /// A value that stands for the default.
    Defaulted { spelt: String, value: String, used: &'static str },
    /// A variable of our form that no flag has.
    UnknownVariable { variable: String, nearest: Option<String> },
    /// A key of the config file that is not a setting.
    UnknownKey { key: String, nearest: Option<String> },
    /// A setting by a name it had once.
    OldName { spelt: String, name: &'static str },
    /// A setting that does nothing here.
    WithoutEffect { spelt: String, origin: Origin, reason: &'static str },
    /// A setting that other settings leave unused.
    Unused { spelt: String, reason: &'static str },
}

impl Notice {
    /// Records in etcd's directory that it was passed over, so that no later start imports it because the other is missing.
    pub(crate) fn record(&self) {
        let Notice::NotImported { used, unused } = self else { return };
        let path = unused.join(super::precedence::PASSED_OVER);
        if let Err(error) = std::fs::write(&path, format!("{}\n", used.display())) {
            tracing::warn!(path = %path.display(), %error, "cannot mark etcd's directory as outdated; move it away");
        }
    }

    /// Logs it.
    pub(crate) fn log(&self) {
        match self {
            Notice::Overridden { setting, origin, value, overridden_origin, overridden_value } => tracing::info!(
                setting,
                origin = origin.as_str(),
                value,
                "overridden-origin" = overridden_origin.as_str(),
                "overridden-value" = overridden_value,
                "a setting overrides another"
            ),
            Notice::Ignored { variable, value, used } => tracing::warn!(
                "environment-variable" = variable,
                value,
                used,
                "ignored a variable that disagrees with the config file, as etcd does"
            ),
            Notice::NotImported { used, unused } => tracing::warn!(
                "data-dir" = %used.display(),
                "etcd-data-dir" = %unused.display(),
                advice = "if clients miss etcd's keys, see docs/upgrading.md",
                "the config file's data directory has etcd's data, which is not imported because another directory has Fairlead's"
            ),
            Notice::EmptyFile { path, data_dir } => tracing::warn!(
                "config-file" = %path.display(),
                "data-dir" = %data_dir.display(),
                "the config file has no settings, so only flags, variables and defaults apply"
            ),
            Notice::Defaulted { spelt, value, used } => {
                tracing::warn!(setting = spelt, value, used, "using the default in place of a value, as etcd does")
            }
            Notice::UnknownVariable { variable, nearest } => tracing::warn!(
                "environment-variable" = variable,
                nearest = nearest.as_deref(),
                "unrecognized environment variable"
            ),
            Notice::UnknownKey { key, nearest } => {
                tracing::warn!(key, nearest = nearest.as_deref(), "ignored unknown key in the config file")
            }
            Notice::OldName { spelt, name } => tracing::info!(setting = spelt, name, "deprecated name of a setting"),
            Notice::WithoutEffect { spelt, origin, reason } => {
                tracing::warn!(
                    setting = spelt,
                    origin = origin.as_str(),
                    reason,
                    "ignored a setting that does not apply to Fairlead"
                )
            }
            Notice::Unused { spelt, reason } => {
                tracing::warn!(setting = spelt, reason, "ignored a setting that has no effect")
            }
        }
    }
}
