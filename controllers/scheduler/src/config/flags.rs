//! The command line of kube-scheduler. Every flag of upstream's parses; one without effect here gets a notice.

use std::ffi::OsString;
use std::io::Read as _;
use std::path::PathBuf;
use std::sync::LazyLock;

use fairlead_component::flags::{self, Flag, FlagError, duration, has, parsed, path, without_effect};

use super::Config;
use super::file::File;

const FILE_BYTES_MAX: u64 = 1 << 20;

const IDLE_SWITCHES: &str = "
authentication-skip-lookup authentication-tolerate-lookup-failure contention-profiling emulation-forward-compatible
log-json-split-stream log-text-split-stream permit-address-sharing permit-port-sharing profiling";

const IDLE_VALUES: &str = "
allow-metric-labels allow-metric-labels-manifest authentication-token-webhook-cache-ttl
authorization-webhook-cache-authorized-ttl authorization-webhook-cache-unauthorized-ttl cert-dir
disabled-metrics emulated-version feature-gates kube-api-content-type log-flush-frequency log-json-info-buffer-size
log-text-info-buffer-size min-compatibility-version requestheader-allowed-names requestheader-client-ca-file
requestheader-extra-headers-prefix requestheader-group-headers requestheader-uid-headers requestheader-username-headers
show-hidden-metrics-for-version vmodule";

const WORKING_VALUES: &str = "
authentication-kubeconfig authorization-always-allow-paths authorization-kubeconfig bind-address client-ca-file config
http2-max-streams-per-connection kube-api-burst kube-api-qps kubeconfig leader-elect-lease-duration
leader-elect-renew-deadline leader-elect-resource-lock leader-elect-resource-name leader-elect-resource-namespace
leader-elect-retry-period logging-format master pod-max-in-unschedulable-pods-duration secure-port tls-cert-file
tls-cipher-suites tls-curve-preferences tls-min-version tls-private-key-file tls-sni-cert-key v write-config-to";

/// What the command line asks for.
#[derive(Debug)]
pub enum Request {
    /// Run, after logging these notices.
    Serve(Box<Config>, Vec<String>),
    /// Write these bytes to this file, and exit.
    WriteConfig(PathBuf, Vec<u8>),
    /// Print [`usage`].
    Help,
    /// Print the version.
    Version,
}

/// What `--help` prints.
pub fn usage() -> &'static str {
    static USAGE: LazyLock<String> = LazyLock::new(|| {
        let is_new = |name: &&str| ![' ', ','].iter().any(|end| main_flags().contains(&format!("--{name}{end}")));
        let others: String =
            WORKING_VALUES.split_whitespace().filter(is_new).map(|name| format!("  --{name}\n")).collect();
        format!("{}\nOther flags, with upstream's meaning:\n{others}", main_flags())
    });
    &USAGE
}

fn main_flags() -> &'static str {
    "Assigns pending pods to nodes.\n\n\
     Usage:\n  fairlead scheduler [flags]      (also under the name kube-scheduler)\n\n\
     Takes kube-scheduler's flags; those without effect are logged at the start. The main ones:\n\
     \x20     --kubeconfig string                     the API server's address and the credentials for it\n\
     \x20     --master string                         the API server's URL; overrides the kubeconfig\n\
     \x20     --config string                         a KubeSchedulerConfiguration file with profiles and plugins\n\
     \x20     --write-config-to string                write the configuration to this file and exit\n\
     \x20     --leader-elect                          elect a leader among replicas (default true)\n\
     \x20     --kube-api-qps, --kube-api-burst        the request rate; a negative one is unlimited (default 50, 100)\n\
     \x20     --bind-address ip, --secure-port int    where /healthz and /metrics are served (default 0.0.0.0, 10259)\n"
}

fn load(flag: &Flag) -> Result<Config, FlagError> {
    let mut text = Vec::new();
    let read = std::fs::File::open(&flag.value).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut text));
    if read.map_err(|error| flag.invalid(error.to_string()))? as u64 > FILE_BYTES_MAX {
        return Err(flag.invalid(format!("the file is larger than {FILE_BYTES_MAX} bytes")));
    }
    Config::from_yaml(&text).map_err(|why| flag.invalid(why))
}

/// Parses the arguments after the program's name, and reads the file of `--config`. Flags for leader election override the file;
/// the file overrides those for the client.
///
/// # Errors
/// When a flag is unknown, or its value or its file cannot be used.
pub fn parse(words: impl IntoIterator<Item = OsString>) -> Result<Request, FlagError> {
    let is_known = |name: &str| has(WORKING_VALUES, name) || has(IDLE_VALUES, name);
    let mut all = Vec::new();
    for flag in flags::split(words, |name| has(IDLE_SWITCHES, name), is_known) {
        let flag = flag?;
        match flag.name.as_str() {
            "help" | "h" => return Ok(Request::Help),
            "version" => return Ok(Request::Version),
            _ => all.push(flag),
        }
    }
    let file = all.iter().rfind(|flag| flag.name == "config").filter(|flag| !flag.value.is_empty());
    let mut config = file.map(load).transpose()?.unwrap_or_default();
    let (mut notices, mut write_to) = (Vec::from_iter(config.scheduling.notices()), None);
    let file_has_kubeconfig = config.common.kubeconfig.is_some();
    for flag in &all {
        let (name, value, invalid) = (flag.name.as_str(), flag.value.as_str(), |why| flag.invalid(why));
        let overridden = || format!("--{name} has no effect: the file of --config takes precedence");
        match name {
            "config" => {}
            "write-config-to" => write_to = path(value),
            "kube-api-qps" | "kube-api-burst" if file.is_some() => notices.push(overridden()),
            "kubeconfig" if file_has_kubeconfig => notices.push(overridden()),
            "kube-api-qps" => config.kube_api_rate = parsed(value).map_err(invalid)?,
            "kube-api-burst" => config.kube_api_burst = parsed(value).map_err(invalid)?,
            "pod-max-in-unschedulable-pods-duration" => {
                config.unschedulable_time_max = duration(value).map_err(invalid)?
            }
            _ if has(IDLE_SWITCHES, name) || has(IDLE_VALUES, name) => notices.push(without_effect(name)),
            _ if config.common.set(flag)? => {}
            _ => return Err(FlagError::Unknown(name.to_owned())),
        }
    }
    notices.extend(config.common.finish());
    Ok(match write_to {
        Some(path) => Request::WriteConfig(path, File::yaml(&config)),
        None => Request::Serve(Box::new(config), notices),
    })
}
