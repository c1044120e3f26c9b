//! The command line of kube-controller-manager.
//!
//! Promises: every flag of upstream's is understood as upstream understands it (`--a=b`, `--a b`, switches alone); an unknown
//! one is an error; one that has no effect here is told of, in [`Request::Serve`]'s notices. What restricts who gets in and
//! cannot be kept is refused. Source: spf13/pflag `flag.go` for the rules and the words of errors.

use std::ffi::OsString;
use std::sync::LazyLock;

use fairlead_client::rest::Source;
use fairlead_component::flags::{self, has, list, parsed, path, switch, without_effect};
use thiserror::Error;

use super::{Config, ControllerSettings, table};
use crate::manager::CONTROLLERS;

/// What the command line asks for.
#[derive(Debug)]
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
    /// A word that is no flag.
    #[error("unknown command {0:?} for \"kube-controller-manager\"")]
    Word(String),
    /// Anything else.
    #[error(transparent)]
    Flag(flags::FlagError),
}

impl From<flags::FlagError> for FlagError {
    fn from(error: flags::FlagError) -> FlagError {
        match error {
            flags::FlagError::Word(word) => FlagError::Word(word),
            error => FlagError::Flag(error),
        }
    }
}

/// What `--help` prints.
pub fn usage() -> &'static str {
    static USAGE: LazyLock<String> = LazyLock::new(|| {
        let is_new = |name: &&str| !main_flags().contains(&format!("--{name} "));
        let others: String =
            table::WORKING.split_whitespace().filter(is_new).map(|name| format!("  --{name}\n")).collect();
        format!(
            "{}\nOther flags, with upstream's meaning (the manual has those of single controllers):\n{others}",
            main_flags()
        )
    });
    &USAGE
}

fn main_flags() -> &'static str {
    "Runs the controllers of the control plane.\n\n\
     Usage:\n  fairlead controllers [flags]      (also under the name kube-controller-manager)\n\n\
     Takes kube-controller-manager's flags; those without effect are logged at startup. The main ones:\n\
     \x20     --kubeconfig string                     the API server's address and the credentials for it\n\
     \x20     --master string                         the API server's URL; overrides the kubeconfig\n\
     \x20     --controllers strings                   controllers to run: * for the defaults, -name to disable one (default *)\n\
     \x20     --leader-elect                          elect a leader among replicas (default true)\n\
     \x20     --use-service-account-credentials       run each controller with its own service account\n\
     \x20     --root-ca-file string                   the CA published in kube-root-ca.crt (default: the kubeconfig's)\n\
     \x20     --allocate-node-cidrs, --cluster-cidr   allocate a pod CIDR to each node from these ranges\n\
     \x20     --cluster-signing-cert-file, --cluster-signing-key-file\n\
     \x20                                             the CA that signs approved certificate requests\n\
     \x20     --node-monitor-grace-period duration    time without a heartbeat before a node is not ready (default 50s)\n\
     \x20     --bind-address ip, --secure-port int    where /healthz and /metrics are served (default 0.0.0.0, 10257)\n\
     \x20     --authorization-always-allow-paths strings\n\
     \x20                                             paths served without authorization (default /healthz,/readyz,/livez)\n"
}

/// Reads the words behind the program's name.
///
/// # Errors
/// When a flag is unknown, or its value cannot be used.
pub fn parse(words: impl IntoIterator<Item = OsString>) -> Result<Request, FlagError> {
    let (mut config, mut notices, mut collects_garbage) = (Config::default(), Vec::new(), true);
    let is_switch = |name: &str| SWITCHES.contains(&name) || has(table::IDLE_SWITCHES, name);
    for flag in flags::split(words, is_switch, is_known) {
        let flag = flag?;
        let (name, value) = (flag.name.as_str(), flag.value.as_str());
        let invalid = |why| flag.invalid(why);
        if let Some(result) = config.controller_settings.set(name, value) {
            result.map_err(invalid)?;
            continue;
        }
        match name {
            "help" | "h" => return Ok(Request::Help),
            "version" => return Ok(Request::Version),
            _ if is_idle(name) => notices.push(without_effect(name)),
            _ if config.common.set(&flag)? => {}
            _ if !has(table::WORKING, name) => return Err(flags::FlagError::Unknown(name.to_owned()).into()),
            "enable-garbage-collector" => collects_garbage = switch(value).map_err(invalid)?,
            // A list's first value replaces the default, and further ones are appended.
            "controllers" if flag.is_repeated => config.controllers.extend(controllers(value).map_err(invalid)?),
            _ if set(&mut config, name, value).map_err(invalid)? => {}
            _ => return Err(flags::FlagError::Unknown(name.to_owned()).into()),
        }
    }
    if !collects_garbage {
        config.controllers.insert(0, "-garbage-collector-controller".to_owned());
    }
    notices.extend(absent(&config));
    notices.extend(config.common.finish());
    Ok(Request::Serve(Box::new(config), notices))
}

const SWITCHES: [&str; 5] = [
    "disable-force-detach-on-timeout",
    "use-service-account-credentials",
    "enable-garbage-collector",
    "allocate-node-cidrs",
    "enable-dynamic-provisioning",
];

fn is_idle(name: &str) -> bool {
    has(table::IDLE_SWITCHES, name) || has(table::IDLE_VALUES, name)
}

fn is_known(name: &str) -> bool {
    has(table::WORKING, name)
        || is_idle(name)
        || name.starts_with("tls-")
        || ControllerSettings::default().set(name, "").is_some()
}

/// Controllers that are asked for by name and are not here.
fn absent(config: &Config) -> Vec<String> {
    let named = config.controllers.iter().filter(|word| *word != "*" && !word.starts_with('-'));
    let others = ControllerSettings::default().controllers();
    let ours: Vec<&str> = others.iter().map(|(name, _)| *name).chain(CONTROLLERS.map(|(name, _)| name)).collect();
    let missing = named.filter(|word| {
        !ours.iter().any(|name| Config { controllers: vec![(*word).clone()], ..Config::default() }.runs(name))
    });
    missing.map(|word| format!("there is no controller {word:?} in this version")).collect()
}

/// Sets what a flag stands for. `Ok(false)` when it stands for nothing here.
fn set(config: &mut Config, name: &str, value: &str) -> Result<bool, String> {
    match name {
        "kube-api-qps" => config.kube_api_rate = parsed(value)?,
        "kube-api-burst" => config.kube_api_burst = parsed(value)?,
        "controllers" => config.controllers = controllers(value)?,
        "use-service-account-credentials" => config.use_service_account_credentials = switch(value)?,
        "root-ca-file" => config.root_ca = path(value).map(Source::File),
        "service-account-private-key-file" => config.service_account_private_key_file = path(value),
        "concurrent-namespace-syncs" => config.concurrent_namespace_syncs = workers(value)?,
        "concurrent-gc-syncs" => config.concurrent_gc_syncs = workers(value)?,
        "concurrent-serviceaccount-token-syncs" => config.concurrent_service_account_token_syncs = workers(value)?,
        _ => return Ok(false),
    }
    Ok(true)
}

fn workers(value: &str) -> Result<usize, String> {
    parsed::<usize>(value).and_then(|number| if number > 0 { Ok(number) } else { Err("must be above 0".to_owned()) })
}

fn controllers(value: &str) -> Result<Vec<String>, String> {
    let words = list(value);
    for word in &words {
        let name = word.strip_prefix('-').unwrap_or(word);
        let long = format!("{name}-controller");
        let known = has(table::CONTROLLERS, name) || has(table::CONTROLLERS, &long);
        if !known && name != "*" && table::alias(name).is_none() {
            return Err(format!("{name:?} is not in the list of known controllers"));
        }
    }
    Ok(words)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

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
        let (from_kubeadm, _) = config(KUBEADM);
        assert!(from_kubeadm.use_service_account_credentials && from_kubeadm.runs("namespace-controller"));
        assert_eq!(from_kubeadm.common.serving.address.to_string(), "127.0.0.1");
        let arguments = KUBEADM.split_ascii_whitespace().chain(["--controllers=ttl"]).map(OsString::from);
        let Ok(Request::Serve(_, notices)) = parse(arguments) else { panic!("kubeadm's flags are valid") };
        assert!(!notices.iter().any(|notice| notice.contains("cidr") || notice.contains("signer")), "{notices:?}");
        assert!(notices.contains(&"there is no controller \"ttl\" in this version".to_owned()), "{notices:?}");

        let (from_kwokctl, _) = config(KWOKCTL);
        assert_eq!((from_kwokctl.common.serving.port, from_kwokctl.common.serving.open_paths.len()), (32761, 4));
    }

    #[test]
    fn no_flag_of_a_controller_is_listed_as_without_effect() {
        let idle = [table::IDLE_SWITCHES, table::IDLE_VALUES].into_iter().flat_map(str::split_ascii_whitespace);
        let working: Vec<_> = idle.filter(|name| ControllerSettings::default().set(name, "").is_some()).collect();
        assert_eq!(working, [""; 0]);
    }

    #[test]
    fn flags_follow_pflags_rules() {
        let (config, _) =
            config("--leader-elect --master http://a -v2 --secure-port 0 --leader-elect-retry-period=1m0.5s");
        assert_eq!((config.common.master.as_deref(), config.common.serving.port), (Some("http://a"), 0));
        assert_eq!(config.common.leader_election.retry_period, Duration::from_millis(60_500));
        let said = |line| read(line).unwrap_err().to_string();
        assert_eq!(said("--nonsense"), "unknown flag: --nonsense");
        assert_eq!(said("--nonsense=1"), "unknown flag: --nonsense");
        assert_eq!(said("--kubeconfig"), "flag needs an argument: --kubeconfig");
        assert_eq!(
            said("--leader-elect=maybe"),
            r#"invalid argument "maybe" for "--leader-elect" flag: strconv.ParseBool: parsing "maybe": invalid syntax"#
        );
        assert!(said("--controllers=foo").ends_with(r#""foo" is not in the list of known controllers"#));
        assert!(matches!(read("--version"), Ok(Request::Version)));
    }

    #[test]
    fn tls_settings_that_do_not_take_effect_get_a_notice() {
        for (line, expected) in [
            ("--tls-cert-file=a", "serving a self-signed certificate"),
            ("--tls-cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA", "only TLS 1.3 is served"),
            ("--tls-curve-preferences=4588", "it names none of 23, 24 and 29"),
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
