//! The command line of kube-controller-manager.
//!
//! Promises: every flag of upstream's is understood as upstream understands it (`--a=b`, `--a b`, switches alone); an unknown
//! one is an error; one that has no effect here is told of, in [`Request::Serve`]'s notices. What restricts who gets in and
//! cannot be kept is refused. Source: spf13/pflag `flag.go` for the rules and the words of errors.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use fairlead_client::rest::Source;
use thiserror::Error;

use super::{Config, ListenerLimits, table};

/// What the command line asks for.
#[derive(Debug, PartialEq)]
pub enum Request {
    /// Run, and say these things first.
    Serve(Box<Config>, Vec<String>),
    /// Print [`usage`].
    Help,
    /// Print the version.
    Version,
}

/// A command line that cannot be followed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FlagError {
    /// No such flag.
    #[error("unknown flag: --{0}")]
    Unknown(String),
    /// A word that is no flag.
    #[error("unknown command {0:?} for \"kube-controller-manager\"")]
    Word(String),
    /// The flag has a value, and the line ends.
    #[error("flag needs an argument: --{0}")]
    NoValue(String),
    /// The value is not of its kind.
    #[error("invalid argument {value:?} for \"--{flag}\" flag: {why}")]
    Invalid {
        /// Which flag.
        flag: String,
        /// Its value.
        value: String,
        /// What is wrong.
        why: String,
    },
}

/// What `--help` prints.
pub fn usage() -> &'static str {
    "Runs the controllers of the control plane: what makes the cluster's objects true.\n\n\
     Usage:\n  fairlead controllers [flags]      (also under the name kube-controller-manager)\n\n\
     Takes kube-controller-manager's flags; those without effect are told of at the start. The ones that matter:\n\
     \x20     --kubeconfig string                     where the API server is, and who we are there\n\
     \x20     --master string                         the API server's URL, whatever the kubeconfig says\n\
     \x20     --controllers strings                   which run; * for all, -name for all but one (default *)\n\
     \x20     --leader-elect                          let one of several replicas act (default true)\n\
     \x20     --use-service-account-credentials       let each controller act as its own service account\n\
     \x20     --root-ca-file string                   the CA that pods are to trust (default the kubeconfig's)\n\
     \x20     --bind-address ip, --secure-port int    where /healthz and /metrics are served (default 0.0.0.0, 10257)\n\
     \x20     --authorization-always-allow-paths strings\n\
     \x20                                             paths that anybody may read (default /healthz,/readyz,/livez)\n"
}

/// Reads the words behind the program's name. The flags of [`ListenerLimits`] get a notice, as [`Config`] does not hold them.
///
/// # Errors
/// When a flag is unknown, or its value cannot be used.
pub fn parse(words: impl IntoIterator<Item = OsString>) -> Result<Request, FlagError> {
    let (mut request, limits) = parse_with_limits(words)?;
    if let Request::Serve(_, notices) = &mut request {
        let flags = [
            ("tls-cipher-suites", !limits.cipher_suites.is_empty()),
            ("tls-curve-preferences", !limits.curves.is_empty()),
            ("disable-http2-serving", limits.http1_only),
            ("http2-max-streams-per-connection", limits.streams_max > 0),
        ];
        notices.extend(flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| without_effect(name)));
    }
    Ok(request)
}

fn without_effect(name: &str) -> String {
    format!("--{name} has no effect in this version")
}

/// Parses the arguments after the program's name, for [`Manager::build_with_limits`](crate::Manager::build_with_limits).
///
/// # Errors
/// When a flag is unknown, or its value cannot be used.
pub fn parse_with_limits(words: impl IntoIterator<Item = OsString>) -> Result<(Request, ListenerLimits), FlagError> {
    let mut words = words.into_iter().map(|word| word.to_string_lossy().into_owned());
    let (mut config, mut notices) = (Config::default(), Vec::new());
    let (mut certificate, mut key) = (None, None);
    let (mut limits, mut collects_garbage, mut seen) = (ListenerLimits::default(), true, BTreeSet::new());
    while let Some(word) = words.next() {
        let Some(flag) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')).filter(|flag| !flag.is_empty())
        else {
            return Err(FlagError::Word(word));
        };
        let (name, given) = match flag.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            // `-v2` is `-v=2`.
            None if flag.len() > 1 && !word.starts_with("--") => (flag[..1].to_owned(), Some(flag[1..].to_owned())),
            None => (flag.to_owned(), None),
        };
        match name.as_str() {
            "help" | "h" => return Ok((Request::Help, limits)),
            "version" => return Ok((Request::Version, limits)),
            _ => {}
        }
        let is_switch = SWITCHES.contains(&name.as_str()) || table::has(table::IDLE_SWITCHES, &name);
        let value = match given {
            Some(value) => value,
            None if is_switch => "true".to_owned(),
            None => match words.next() {
                Some(value) => value,
                None if is_known(&name) => return Err(FlagError::NoValue(name)),
                None => return Err(FlagError::Unknown(name)),
            },
        };
        let invalid = |why: String| FlagError::Invalid { flag: name.clone(), value: value.clone(), why };
        let is_repeated = !seen.insert(name.clone());
        match name.as_str() {
            "tls-sni-cert-key" => return Err(invalid("one certificate is served to all".to_owned())),
            _ if is_idle(&name) => notices.push(without_effect(&name)),
            _ if !table::has(table::WORKING, &name) => return Err(FlagError::Unknown(name)),
            "tls-cert-file" => certificate = path(&value),
            "tls-private-key-file" => key = path(&value),
            "tls-cipher-suites" => limits.cipher_suites.extend(list(&value)),
            "tls-curve-preferences" => limits.curves.extend(list(&value)),
            "disable-http2-serving" => limits.http1_only = switch(&value).map_err(invalid)?,
            "http2-max-streams-per-connection" => limits.streams_max = parsed(&value).map_err(invalid)?,
            "enable-garbage-collector" => collects_garbage = switch(&value).map_err(invalid)?,
            // A list's first value replaces the default, and further ones are appended.
            "controllers" if is_repeated => config.controllers.extend(controllers(&value).map_err(invalid)?),
            "authorization-always-allow-paths" if is_repeated => config.serving.open_paths.extend(list(&value)),
            _ if set(&mut config, &name, &value)? => {}
            _ => return Err(FlagError::Unknown(name)),
        }
    }
    if !collects_garbage {
        config.controllers.insert(0, "-garbage-collector-controller".to_owned());
    }
    if certificate.is_some() != key.is_some() {
        notices.push(
            "--tls-cert-file and --tls-private-key-file work only together: a self-signed certificate is served"
                .to_owned(),
        );
    }
    config.serving.certificate = certificate.zip(key);
    notices.extend(absent(&config));
    notices.extend(limits.notices());
    Ok((Request::Serve(Box::new(config), notices), limits))
}

const SWITCHES: [&str; 4] =
    ["leader-elect", "use-service-account-credentials", "enable-garbage-collector", "disable-http2-serving"];

fn is_idle(name: &str) -> bool {
    table::has(table::IDLE_SWITCHES, name) || table::has(table::IDLE_VALUES, name)
}

fn is_known(name: &str) -> bool {
    table::has(table::WORKING, name) || is_idle(name) || name.starts_with("tls-")
}

fn path(value: &str) -> Option<std::path::PathBuf> {
    Some(value).filter(|value| !value.is_empty()).map(Into::into)
}

/// Controllers that are asked for by name and are not here.
fn absent(config: &Config) -> Vec<String> {
    let named = config.controllers.iter().filter(|word| *word != "*" && !word.starts_with('-'));
    let missing = named.filter(|word| {
        !table::OURS.iter().any(|name| Config { controllers: vec![(*word).clone()], ..Config::default() }.runs(name))
    });
    missing.map(|word| format!("there is no controller {word:?} in this version")).collect()
}

/// Sets what a flag stands for. `Ok(false)` when it stands for nothing here.
fn set(config: &mut Config, name: &str, value: &str) -> Result<bool, FlagError> {
    let invalid = |why: String| FlagError::Invalid { flag: name.to_owned(), value: value.to_owned(), why };
    let (election, serving) = (&mut config.leader_election, &mut config.serving);
    match name {
        "kubeconfig" => config.kubeconfig = path(value),
        "master" => config.master = Some(value.to_owned()).filter(|master| !master.is_empty()),
        "kube-api-qps" => config.kube_api_rate = parsed(value).map_err(invalid)?,
        "kube-api-burst" => config.kube_api_burst = parsed(value).map_err(invalid)?,
        "controllers" => config.controllers = controllers(value).map_err(invalid)?,
        "use-service-account-credentials" => {
            config.use_service_account_credentials = switch(value).map_err(invalid)?;
        }
        "v" => config.verbosity = parsed(value).map_err(invalid)?,
        "logging-format" => config.logs_json = value == "json",
        "leader-elect" => election.enabled = switch(value).map_err(invalid)?,
        "leader-elect-lease-duration" => election.lease_duration = duration(value).map_err(invalid)?,
        "leader-elect-renew-deadline" => election.renew_deadline = duration(value).map_err(invalid)?,
        "leader-elect-retry-period" => election.retry_period = duration(value).map_err(invalid)?,
        "leader-elect-resource-namespace" => value.clone_into(&mut election.namespace),
        "leader-elect-resource-name" => value.clone_into(&mut election.name),
        "leader-elect-resource-lock" if value == "leases" => {}
        "leader-elect-resource-lock" => return Err(invalid("only leases can be held".to_owned())),
        "bind-address" => serving.address = parsed(value).map_err(invalid)?,
        "secure-port" => serving.port = parsed(value).map_err(invalid)?,
        "tls-min-version" => serving.only_tls13 = only_tls13(value).map_err(invalid)?,
        "authorization-always-allow-paths" => serving.open_paths = list(value),
        "authentication-kubeconfig" => serving.authentication = path(value),
        "authorization-kubeconfig" => serving.authorization = path(value),
        "root-ca-file" => config.root_ca = path(value).map(Source::File),
        "service-account-private-key-file" => config.service_account_private_key_file = path(value),
        "concurrent-namespace-syncs" => config.concurrent_namespace_syncs = workers(value).map_err(invalid)?,
        "concurrent-gc-syncs" => config.concurrent_gc_syncs = workers(value).map_err(invalid)?,
        "concurrent-serviceaccount-token-syncs" => {
            config.concurrent_service_account_token_syncs = workers(value).map_err(invalid)?;
        }
        _ => return Ok(false),
    }
    Ok(true)
}

fn parsed<T: FromStr<Err: Display>>(value: &str) -> Result<T, String> {
    value.parse().map_err(|error: T::Err| error.to_string())
}

fn workers(value: &str) -> Result<usize, String> {
    parsed::<usize>(value).and_then(|number| if number > 0 { Ok(number) } else { Err("must be above 0".to_owned()) })
}

/// Go's `strconv.ParseBool`.
fn switch(value: &str) -> Result<bool, String> {
    match value {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(format!("strconv.ParseBool: parsing {value:?}: invalid syntax")),
    }
}

fn duration(value: &str) -> Result<Duration, String> {
    let parsed = fairlead_api::time::Duration::parse(value).map_err(|error| error.to_string())?;
    u64::try_from(parsed.0).map(Duration::from_nanos).map_err(|_| "must not be below 0".to_owned())
}

fn list(value: &str) -> Vec<String> {
    value.split(',').filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

fn only_tls13(value: &str) -> Result<bool, String> {
    match value {
        "VersionTLS13" => Ok(true),
        "" | "VersionTLS10" | "VersionTLS11" | "VersionTLS12" => Ok(false),
        _ => Err(format!("unknown tls version {value:?}")),
    }
}

fn controllers(value: &str) -> Result<Vec<String>, String> {
    let words = list(value);
    for word in &words {
        let name = word.strip_prefix('-').unwrap_or(word);
        let long = format!("{name}-controller");
        let known = table::has(table::CONTROLLERS, name) || table::has(table::CONTROLLERS, &long);
        if !known && name != "*" && table::alias(name).is_none() {
            return Err(format!("{name:?} is not in the list of known controllers"));
        }
    }
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Request, FlagError> {
        parse(line.split_ascii_whitespace().map(OsString::from))
    }

    fn config(line: &str) -> (Config, Vec<String>) {
        match read(line) {
            Ok(Request::Serve(config, notices)) => (*config, notices),
            other => panic!("{other:?}"),
        }
    }

    /// As kubeadm 1.36 writes it into the static pod.
    const KUBEADM: &str = "--allocate-node-cidrs=true --authentication-kubeconfig=/etc/kubernetes/controller-manager.conf \
        --authorization-kubeconfig=/etc/kubernetes/controller-manager.conf --bind-address=127.0.0.1 \
        --client-ca-file=/etc/kubernetes/pki/ca.crt --cluster-cidr=10.244.0.0/16 --cluster-name=kubernetes \
        --cluster-signing-cert-file=/etc/kubernetes/pki/ca.crt --cluster-signing-key-file=/etc/kubernetes/pki/ca.key \
        --controllers=*,bootstrapsigner,tokencleaner --kubeconfig=/etc/kubernetes/controller-manager.conf \
        --leader-elect=true --requestheader-client-ca-file=/etc/kubernetes/pki/front-proxy-ca.crt \
        --root-ca-file=/etc/kubernetes/pki/ca.crt --service-account-private-key-file=/etc/kubernetes/pki/sa.key \
        --service-cluster-ip-range=10.96.0.0/12 --use-service-account-credentials=true";

    /// As kwokctl writes it for a binary.
    const KWOKCTL: &str = "--node-monitor-period=25s --node-monitor-grace-period=3m0s --kubeconfig=/k/kubeconfig.yaml \
        --authorization-always-allow-paths=/healthz,/readyz,/livez,/metrics --bind-address=0.0.0.0 --secure-port=32761 \
        --root-ca-file=/k/pki/ca.crt --service-account-private-key-file=/k/pki/admin.key --v=2";

    #[test]
    fn the_command_lines_of_kubeadm_and_kwokctl_are_followed() {
        let (from_kubeadm, notices) = config(KUBEADM);
        assert!(from_kubeadm.use_service_account_credentials && from_kubeadm.runs("namespace-controller"));
        assert_eq!(from_kubeadm.serving.address.to_string(), "127.0.0.1");
        assert!(notices.contains(&"--cluster-cidr has no effect in this version".to_owned()), "{notices:?}");
        assert!(
            notices.contains(&"there is no controller \"bootstrapsigner\" in this version".to_owned()),
            "{notices:?}"
        );

        let (from_kwokctl, _) = config(KWOKCTL);
        assert_eq!((from_kwokctl.serving.port, from_kwokctl.serving.open_paths.len()), (32761, 4));
    }

    #[test]
    fn flags_follow_pflags_rules() {
        let (config, _) =
            config("--leader-elect --master http://a -v2 --secure-port 0 --leader-elect-retry-period=1m0.5s");
        assert_eq!((config.master.as_deref(), config.serving.port), (Some("http://a"), 0));
        assert_eq!(config.leader_election.retry_period, Duration::from_millis(60_500));
        let said = |line| read(line).unwrap_err().to_string();
        assert_eq!(said("--nonsense"), "unknown flag: --nonsense");
        assert_eq!(said("--nonsense=1"), "unknown flag: --nonsense");
        assert_eq!(said("--kubeconfig"), "flag needs an argument: --kubeconfig");
        assert_eq!(
            said("--leader-elect=maybe"),
            r#"invalid argument "maybe" for "--leader-elect" flag: strconv.ParseBool: parsing "maybe": invalid syntax"#
        );
        assert!(said("--controllers=foo").ends_with(r#""foo" is not in the list of known controllers"#));
        assert_eq!(read("--version"), Ok(Request::Version));
    }

    #[test]
    fn tls_settings_that_do_not_take_effect_get_a_notice() {
        for (line, expected) in [
            ("--tls-cert-file=a", "a self-signed certificate is served"),
            ("--tls-cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA", "only TLS 1.3 is served"),
            ("--tls-curve-preferences=4588", "it names none of 23, 24 and 29"),
            // `parse` drops the limits.
            ("--disable-http2-serving", "--disable-http2-serving has no effect in this version"),
        ] {
            assert!(config(line).1.iter().any(|notice| notice.ends_with(expected)), "{line}");
        }
    }

    #[test]
    fn controllers_are_chosen_by_any_of_their_names() {
        let runs = |line: &str, name| config(line).0.runs(name);
        let (gc, signer) = ("garbage-collector-controller", "bootstrap-signer-controller");
        assert!(runs("", gc) && !runs("", signer) && runs("--controllers=*,bootstrapsigner", signer));
        assert!(!runs("--controllers=*,-garbagecollector", gc) && !runs("--controllers=namespace", gc));
        assert!(
            !runs("--enable-garbage-collector=false", gc) && runs("--controllers=namespace", "namespace-controller")
        );
    }
}
