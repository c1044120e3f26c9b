//! The agent's settings: the kubelet's flags and `KubeletConfiguration`, validated.

#[cfg(test)]
mod config_test;
mod layers;
mod logs;
mod network;
mod node;
mod resources;
mod shutdown;
mod table;
mod values;

use std::ffi::OsString;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_server::Authorization;
use fairlead_typed::Quantity;

use crate::Error;
use crate::certificate::client::IdentitySettings;
use crate::certificate::serving::ServingSource;
use crate::eviction::thresholds::Policy;
use crate::images::ImagePolicy;
use crate::machine::Demands;
use layers::CommandLine;
pub(crate) use node::NodeSettings;
use table::{Effect, SETTINGS};
use values::{Values, invalid};

const FAKE_NODES_MAX: i64 = 20_000;
const CONTAINERD: &str = "unix:///run/containerd/containerd.sock";

/// What a command line asks for.
#[derive(Debug)]
pub enum Request {
    /// Print [`usage`].
    Help,
    /// Print the version.
    Version,
    /// Run with these settings, after logging these notices.
    Run(Box<Config>, Vec<String>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RuntimeChoice {
    Embedded { image_archives: Vec<PathBuf>, insecure_registries: Vec<String> },
    Cri { endpoint: String, timeout: Duration },
    Fake,
}

/// Requests a second and at once; a rate of zero is no limit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rate(pub(crate) u32, pub(crate) u32);

/// Validated settings, from [`parse`].
#[derive(Clone, Debug)]
pub struct Config {
    /// The program and leading arguments that reach [`crate::shim_main`]. Default: this executable with `nodeagent shim`.
    pub shim_command: Vec<OsString>,
    /// The program and leading arguments that reach [`fairlead_net::data_plane::run`]. Default: the running executable, also
    /// after its file was replaced, with `nodeagent dataplane`.
    pub data_plane_command: Vec<OsString>,
    /// How much is logged.
    pub verbosity: u32,
    /// Whether logs are JSON.
    pub logs_json: bool,
    /// The OOM score adjustment for the process. The agent itself does not apply it.
    pub oom_score_adj: i32,
    pub(crate) node_names: Vec<String>,
    pub(crate) root_dir: PathBuf,
    pub(crate) cert_dir: PathBuf,
    pub(crate) local_volume_dir: Option<PathBuf>,
    pub(crate) runtime: RuntimeChoice,
    pub(crate) registries: fairlead_image::Registries,
    /// The grace periods at a shutdown, by the lowest priority that gets each. Empty if graceful shutdown is off.
    pub(crate) shutdown_periods: std::collections::BTreeMap<i64, Duration>,
    pub(crate) fake_state_dir: Option<PathBuf>,
    /// `None` in standalone mode.
    pub(crate) identity: Option<IdentitySettings>,
    pub(crate) api_rate: Rate,
    pub(crate) event_rate: Rate,
    pub(crate) https: Option<SocketAddr>,
    pub(crate) healthz: Option<SocketAddr>,
    pub(crate) serving: ServingSource,
    pub(crate) server: fairlead_server::Settings,
    pub(crate) pods: fairlead_pods::Settings,
    /// `None` if no logs are retained.
    pub(crate) logs: Option<fairlead_logs::Settings>,
    pub(crate) node: NodeSettings,
    pub(crate) attachment: fairlead_cni::Attachment,
    /// `None` without `--network`.
    pub(crate) network: Option<fairlead_net::Settings>,
    pub(crate) network_options: fairlead_net::Options,
    pub(crate) eviction: Policy,
    pub(crate) images: ImagePolicy,
    pub(crate) demands: Demands,
    pub(crate) has_systemd_cgroups: bool,
    pub(crate) limits_pods_cgroup: bool,
    pub(crate) single_process_oom_kill: bool,
    /// For `/configz`.
    pub(crate) document: serde_json::Value,
}

/// Parses a kubelet's command line, without the program's name, and reads the files that it names.
///
/// # Errors
/// For an unknown flag, an unreadable file, an invalid value, or a setting that cannot be honoured.
pub fn parse(args: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Request, Error> {
    let flags = match layers::command_line(args.into_iter().map(Into::into))? {
        CommandLine::Help => return Ok(Request::Help),
        CommandLine::Version => return Ok(Request::Version),
        CommandLine::Flags(flags) => flags,
    };
    let mut notices = Vec::new();
    let values = Values::resolve(flags, &mut notices)?;
    let config = Config::from_values(&values, &mut notices)?;
    Ok(Request::Run(Box::new(config), notices))
}

/// The text for `--help`.
pub fn usage() -> String {
    let mut text = String::from(include_str!("usage.txt"));
    let sections = [
        (Effect::Used, "Flags, with their defaults and their keys in the file"),
        (Effect::Rejected, "Rejected unless left at the default"),
        (Effect::Ignored, "Accepted without effect"),
    ];
    for (effect, title) in sections {
        let _ = writeln!(text, "\n{title}:");
        for setting in SETTINGS.iter().filter(|setting| setting.effect == effect) {
            let Some(flag) = setting.flag else { continue };
            let line = format!("  {:56} {}", format!("--{flag}={}", setting.default), setting.key.unwrap_or_default());
            let _ = writeln!(text, "{}", line.trim_end());
        }
    }
    text
}

impl Config {
    /// Parses the content of a `KubeletConfiguration` file, with no flags. Returns the notices too.
    ///
    /// # Errors
    /// As [`parse`].
    pub fn from_document(text: &[u8]) -> Result<(Config, Vec<String>), Error> {
        let mut notices = Vec::new();
        let values = Values::with_defaults(layers::document(text, Path::new("config"), &mut notices)?, &mut notices)?;
        Ok((Config::from_values(&values, &mut notices)?, notices))
    }

    /// The directories, the DNS servers and the other settings of pods.
    pub fn pod_settings(&self) -> &fairlead_pods::Settings {
        &self.pods
    }

    fn from_values(values: &Values, notices: &mut Vec<String>) -> Result<Config, String> {
        let runtime = runtime(values)?;
        let root_dir = values.path("root-dir").ok_or_else(|| invalid("root-dir", "must not be empty"))?;
        let mut has_systemd_cgroups = values.choice("cgroupDriver", &["cgroupfs", "systemd"])? == "systemd";
        if has_systemd_cgroups && !matches!(runtime, RuntimeChoice::Cri { .. }) {
            notices.push("cgroupDriver systemd applies to --runtime=cri only; using cgroupfs".to_owned());
            has_systemd_cgroups = false;
        }
        let address =
            |host, port| Ok::<_, String>(SocketAddr::new(values.parsed(host)?, values.number(port, 0, 65535)?));
        let rate = |rate, burst| {
            Ok::<_, String>(Rate(values.number(rate, 0, 1 << 30)?, values.number::<u32>(burst, 0, 1 << 30)?.max(1)))
        };
        let program = std::env::current_exe().map_or_else(|_| "/proc/self/exe".into(), OsString::from);
        let node = NodeSettings::from_values(values)?;
        let mut pods = pods(values, &root_dir, &runtime, has_systemd_cgroups)?;
        let network = network::settings(values, &runtime, &mut pods)?;
        let node_names = node_names(values)?;
        Ok(Config {
            shim_command: vec![program, "nodeagent".into(), "shim".into()],
            data_plane_command: ["/proc/self/exe", "nodeagent", "dataplane"].map(OsString::from).into(),
            verbosity: values.number("logging.verbosity", 0, i32::MAX.into())?,
            logs_json: values.choice("logging.format", &["text", "json"])? == "json",
            oom_score_adj: values.number("oomScoreAdj", -1000, 1000)?,
            logs: logs::settings(values, &node_names[0], &root_dir)?.filter(|_| runtime != RuntimeChoice::Fake),
            node_names,
            cert_dir: values.path("cert-dir").unwrap_or_else(|| root_dir.join("pki")),
            local_volume_dir: local_volume_dir(values)?,
            fake_state_dir: values.path("fake-state-dir"),
            registries: registries(values, &runtime)?,
            shutdown_periods: shutdown::periods(values)?,
            identity: identity(values)?,
            api_rate: rate("kubeAPIQPS", "kubeAPIBurst")?,
            event_rate: rate("eventRecordQPS", "eventBurst")?,
            https: values.is_on("enableServer").then_some(address("address", "port")?),
            healthz: Some(address("healthzBindAddress", "healthzPort")?).filter(|address| address.port() != 0),
            serving: serving(values)?,
            server: server(values)?,
            attachment: network::attachment(values, &runtime)?,
            network_options: network::options(values, &root_dir)?,
            eviction: resources::eviction(values)?,
            images: resources::images(values)?,
            demands: Demands {
                no_swap: values.is_on("failSwapOn"),
                cgroup_v2: values.is_on("failCgroupV1"),
                kernel_defaults: values.is_on("protectKernelDefaults"),
            },
            single_process_oom_kill: values.is_on("singleProcessOOMKill"),
            limits_pods_cgroup: resources::limits_pods_cgroup(values)?,
            document: values.document(),
            has_systemd_cgroups,
            network,
            node,
            pods,
            root_dir,
            runtime,
        })
    }
}

fn local_volume_dir(values: &Values) -> Result<Option<PathBuf>, String> {
    match values.path("local-volume-dir") {
        Some(path) if path.iter().any(|part| part == "..") => Err(invalid("local-volume-dir", "must not contain ..")),
        path => Ok(path),
    }
}

fn runtime(values: &Values) -> Result<RuntimeChoice, String> {
    let endpoint = values.string("containerRuntimeEndpoint");
    let name = match values.choice("runtime", &["", "embedded", "cri", "fake"])? {
        "" if *values.get("fake-nodes") != 0 => "fake",
        "" if endpoint.is_empty() => "embedded",
        "" => "cri",
        name => name,
    };
    if name != "fake" && *values.get("fake-nodes") != 0 {
        return Err(invalid("fake-nodes", "needs --runtime=fake"));
    }
    if name != "fake" && values.path("fake-state-dir").is_some() {
        return Err(invalid("fake-state-dir", "needs --runtime=fake"));
    }
    let (archives, insecure_registries) = (values.list("image-archive"), values.list("insecure-registry"));
    match name {
        "fake" => Ok(RuntimeChoice::Fake),
        "embedded" => {
            let image_archives = archives.into_iter().map(PathBuf::from).collect();
            Ok(RuntimeChoice::Embedded { image_archives, insecure_registries })
        }
        _ if !archives.is_empty() || !insecure_registries.is_empty() => {
            Err("--image-archive and --insecure-registry need --runtime=embedded".to_owned())
        }
        _ => {
            let endpoint = if endpoint.is_empty() { CONTAINERD } else { endpoint };
            if endpoint.contains("://") && !endpoint.starts_with("unix://") {
                return Err(invalid("containerRuntimeEndpoint", "must be a Unix socket"));
            }
            if !["", endpoint].contains(&values.string("imageServiceEndpoint")) {
                return Err(invalid("imageServiceEndpoint", "a separate image service is not supported"));
            }
            Ok(RuntimeChoice::Cri { endpoint: endpoint.to_owned(), timeout: values.period("runtimeRequestTimeout")? })
        }
    }
}

fn registries(values: &Values, runtime: &RuntimeChoice) -> Result<fairlead_image::Registries, String> {
    let mut registries = fairlead_image::Registries::default();
    registries.file = values.path("private-registry");
    registries.mirrors_only = values.is_on("disable-default-registry-endpoint");
    let given = registries.file.as_ref().filter(|_| !values.is_default("private-registry"));
    registries.is_required = given.is_some();
    if matches!(runtime, RuntimeChoice::Cri { .. }) && (given.is_some() || registries.mirrors_only) {
        return Err("--private-registry and --disable-default-registry-endpoint need --runtime=embedded".to_owned());
    }
    match given.filter(|path| !path.exists()) {
        Some(path) => Err(invalid("private-registry", format!("{} does not exist", path.display()))),
        None => Ok(registries),
    }
}

fn node_names(values: &Values) -> Result<Vec<String>, String> {
    let name = match values.string("hostname-override") {
        "" => crate::machine::hostname().to_lowercase(),
        name => name.trim().to_lowercase(),
    };
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-.".contains(letter);
    if name.len() > 253
        || !name.starts_with(|letter: char| letter.is_ascii_alphanumeric())
        || !name.chars().all(is_allowed)
    {
        return Err(invalid("hostname-override", format!("the node name {name:?} is not a DNS name")));
    }
    let count: usize = values.number("fake-nodes", 0, FAKE_NODES_MAX)?;
    if count == 0 {
        return Ok(vec![name]);
    }
    let has_certificate_of_its_own = ["rotateCertificates", "serverTLSBootstrap"].iter().any(|id| values.is_on(id));
    if has_certificate_of_its_own || values.path("bootstrap-kubeconfig").is_some() {
        return Err(invalid("fake-nodes", "fake nodes share one identity, so they cannot request certificates"));
    }
    Ok((0..count).map(|index| format!("{name}-{index}")).collect())
}

fn identity(values: &Values) -> Result<Option<IdentitySettings>, String> {
    let (bootstrap_kubeconfig, rotate) = (values.path("bootstrap-kubeconfig"), values.is_on("rotateCertificates"));
    let has_machine_key = bootstrap_kubeconfig.is_some() && !values.string("node-owner").is_empty();
    match values.path("kubeconfig") {
        Some(kubeconfig) => Ok(Some(IdentitySettings { kubeconfig, bootstrap_kubeconfig, rotate, has_machine_key })),
        None if bootstrap_kubeconfig.is_some() => Err(invalid("bootstrap-kubeconfig", "needs --kubeconfig")),
        None => Ok(None),
    }
}

fn serving(values: &Values) -> Result<ServingSource, String> {
    match (values.path("tlsCertFile"), values.path("tlsPrivateKeyFile")) {
        (Some(certificate), Some(key)) => Ok(ServingSource::Files { certificate, key }),
        (None, None) if values.is_on("serverTLSBootstrap") => Ok(ServingSource::Cluster),
        (None, None) => Ok(ServingSource::SelfSigned),
        _ => Err(invalid("tlsCertFile", "must be set together with tlsPrivateKeyFile")),
    }
}

fn server(values: &Values) -> Result<fairlead_server::Settings, String> {
    let mut settings = fairlead_server::Settings::default();
    settings.client_ca_file = values.path("authentication.x509.clientCAFile");
    settings.anonymous = values.is_on("authentication.anonymous.enabled");
    settings.token_webhook = values.is_on("authentication.webhook.enabled");
    settings.token_cache_ttl = values.duration("authentication.webhook.cacheTTL");
    settings.authorization = match values.choice("authorization.mode", &["Webhook", "AlwaysAllow"])? {
        "AlwaysAllow" => Authorization::AlwaysAllow,
        _ => Authorization::Webhook,
    };
    settings.authorized_ttl = values.duration("authorization.webhook.cacheAuthorizedTTL");
    settings.unauthorized_ttl = values.duration("authorization.webhook.cacheUnauthorizedTTL");
    settings.debugging_handlers = values.is_on("enableDebuggingHandlers");
    settings.streaming_idle_timeout = values.duration("streamingConnectionIdleTimeout");
    let versions = ["", "VersionTLS10", "VersionTLS11", "VersionTLS12", "VersionTLS13"];
    settings.tls13_only = values.choice("tlsMinVersion", &versions)? == "VersionTLS13";
    settings.cipher_suites = values.list("tlsCipherSuites");
    Ok(settings)
}

fn pods(
    values: &Values,
    root_dir: &Path,
    runtime: &RuntimeChoice,
    has_systemd_cgroups: bool,
) -> Result<fairlead_pods::Settings, String> {
    let mut settings = fairlead_pods::Settings::default();
    settings.fake = *runtime == RuntimeChoice::Fake;
    settings.standalone = values.path("kubeconfig").is_none();
    settings.root_dir = root_dir.to_owned();
    settings.pod_logs_dir = values.path("podLogsDir").ok_or_else(|| invalid("podLogsDir", "must not be empty"))?;
    settings.static_pod_path = values.path("staticPodPath");
    settings.file_check_frequency = values.period("fileCheckFrequency")?;
    let servers = values.parsed_list::<std::net::IpAddr>("clusterDNS")?;
    settings.cluster_dns = servers.iter().map(ToString::to_string).collect();
    settings.cluster_domain = values.string("clusterDomain").to_owned();
    settings.resolv_conf = values.path("resolvConf");
    settings.cgroup_root = (!settings.fake).then(|| format!("/{}", values.string("cgroupRoot").trim_matches('/')));
    settings.systemd_cgroups = has_systemd_cgroups;
    settings.cpu_cfs_quota = values.is_on("cpuCFSQuota");
    let size = Quantity::parse(values.string("containerLogMaxSize")).ok().filter(|size| size.sign() > 0);
    let size = size.ok_or_else(|| invalid("containerLogMaxSize", "must be a positive quantity"))?;
    settings.container_log_max_size = size.value().unsigned_abs();
    settings.container_log_max_files = values.number("containerLogMaxFiles", 2, i32::MAX.into())?;
    settings.allowed_unsafe_sysctls = values.list("allowedUnsafeSysctls");
    settings.seccomp_default = values.is_on("seccompDefault");
    const RESTART_PERIOD: &str = "crashLoopBackOff.maxContainerRestartPeriod";
    settings.max_container_restart_period = values.duration(RESTART_PERIOD);
    if !(1..=300).contains(&settings.max_container_restart_period.as_secs()) {
        return Err(invalid(RESTART_PERIOD, "must be from 1s to 5m"));
    }
    Ok(settings)
}
