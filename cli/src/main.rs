//! The one binary. Called `etcd`, it is the store with etcd's flags, called `kube-apiserver`, the apiserver with Kubernetes';
//! called anything else, its first word says the role.
//!
//! `fairlead store` and `fairlead apiserver` hand their words over untouched, since those flags follow Go's rules and not clap's.

mod help;
mod role;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};
use fairlead_store_cli::help::parse;
use fairlead_store_cli::version::{self, Version};
use fairlead_store_cli::{Tool, etcd, etcdutl, shutdown, store, systemd, telemetry};

/// An etcd v3 compatible store and a Kubernetes-compatible cluster.
#[derive(Debug, Parser)]
#[command(name = "fairlead", version, about)]
struct Arguments {
    #[command(subcommand)]
    role: Role,
}

#[derive(Debug, Subcommand)]
enum Role {
    /// Run a server of a lasting cluster: the store, the control plane and a node. With --server, join an existing cluster.
    Server(Box<fairlead_launcher::ServerOptions>),
    /// Run a node of a cluster that `fairlead server` has created.
    Agent(fairlead_launcher::AgentOptions),
    /// Write each component's identity and flags, to run a cluster as separate processes, ours or upstream's.
    Components(fairlead_launcher::ComponentsOptions),
    #[command(flatten)]
    Admin(fairlead_launcher::AdminCommand),
    /// Stop this machine's server or agent, remove its pods, and delete its data. The configuration in /etc/fairlead stays, with its tokens.
    Uninstall(fairlead_launcher::UninstallOptions),
    #[command(hide = true)]
    Supervised(fairlead_launcher::Supervised),
    #[command(hide = true)]
    BackupValues(role::backup_values::Args),
    /// Run one member of the store; takes etcd's flags (see `fairlead store --help`).
    #[command(disable_help_flag = true)]
    Store(Words),
    /// Serve the Kubernetes API; takes kube-apiserver's flags (see `fairlead apiserver --help`).
    #[command(disable_help_flag = true)]
    Apiserver(Words),
    /// Run the controllers; takes kube-controller-manager's flags (see `fairlead controllers --help`).
    #[command(disable_help_flag = true)]
    Controllers(Words),
    /// Give LoadBalancers addresses and initialize nodes (see `fairlead cloud-controller-manager --help`).
    #[command(disable_help_flag = true)]
    CloudControllerManager(Words),
    /// Assign pods to nodes; takes kube-scheduler's flags (see `fairlead scheduler --help`).
    #[command(disable_help_flag = true)]
    Scheduler(Words),
    /// Forward traffic for Services to their endpoints; takes kube-proxy's flags (see `fairlead proxy --help`).
    #[command(disable_help_flag = true)]
    Proxy(Words),
    /// Run a node's pods; takes the kubelet's flags (see `fairlead nodeagent --help`).
    #[command(disable_help_flag = true)]
    Nodeagent(Words),
    /// Run one manifest across clusters: a hub, its members, and their status.
    #[command(subcommand)]
    Federation(role::federation::Command),
    #[command(hide = true)]
    FederationControllers(role::federation::Controllers),
    /// Run a whole cluster on this machine, for development and tests.
    Dev(role::dev::Args),
    #[command(hide = true)]
    DevNode(role::dev::node::Args),
    /// Make a directory for KUBEBUILDER_ASSETS, so that envtest suites run on Fairlead, and print its path.
    Envtest(role::envtest::Args),
    /// Run a store, a control plane and nodes on this machine, with a prompt for injecting faults.
    Demo(role::demo::Args),
    /// Find the root cause of a stuck object or a blocked connection.
    Why(role::why::Args),
    /// Show what followed from a command or from an object's change, with the time of every hop.
    Trace(role::trace::Args),
    /// List who changed which fields of an object and when, with diffs.
    History(role::history::Args),
    /// Print a key's value, as YAML if it is a Kubernetes object. Secrets are masked.
    Get(role::get::Args),
    /// Show a cluster or a store live in the browser, with your own credentials.
    Dashboard(Box<role::dashboard::Args>),
    /// Inject faults into a cluster under load and check its guarantees.
    Chaos(role::chaos::Chaos),
    /// Benchmark Fairlead against etcd or Kubernetes.
    Bench(role::bench::Args),
    #[command(flatten)]
    Tool(Tool),
    /// Import, list and remove the container images of the node on this machine.
    Image(role::image::Args),
    /// Print the logs of many pods, also deleted ones, from all nodes in the order of time.
    Logs(role::logs::Args),
    /// Inspect the built-in network of a cluster.
    #[command(subcommand)]
    Net(role::net::Command),
    /// Remove the pods, mounts, cgroups, interfaces, routes and rules that stopped or killed nodes have left. Data stays.
    Reset(role::reset::Args),
    /// Stop the pods of a stopped node gracefully, as before a shutdown. The node restarts them at its next start.
    StopPods(role::reset::StopArgs),
    /// Print the version, the commit, the etcd and Kubernetes levels, and the format versions.
    Version(version::Args),
    /// Print a shell completion script.
    Completion(role::reference::Completion),
    /// Write the man pages into a directory.
    Man(role::reference::Man),
}

// The words after a role's name. A doc comment here would replace the role's help.
#[derive(Debug, clap::Args)]
#[group(skip)]
struct Words {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<OsString>,
}

fn versions() -> Version {
    let plane_history = fairlead_plane_history::FORMAT.rsplit('/').next().and_then(|number| number.parse().ok());
    Version::of_store(option_env!("FAIRLEAD_COMMIT")).with_cluster(
        fairlead_apiserver::discovery::Version::name().chars().skip(1).take_while(|each| *each != '+').collect(),
        fairlead_chaos_tests::history::SCHEMA,
        plane_history.expect("the format's name ends with its number"),
    )
}

fn main() -> ExitCode {
    let code = dispatch();
    telemetry::flush();
    code
}

/// Runs the command that the program's name and arguments select.
fn dispatch() -> ExitCode {
    match fairlead_client::planted::from_environment() {
        Ok(None) => {}
        Ok(Some(bug)) => eprintln!("the planted bug {} is switched on: for tests only", bug.name()),
        Err(error) => {
            eprintln!("{}: {error}", fairlead_client::planted::ENVIRONMENT);
            return ExitCode::FAILURE;
        }
    }
    let mut words = std::env::args_os();
    let program = words.next().unwrap_or_default();
    match Path::new(&program).file_name().and_then(|name| name.to_str()) {
        Some("etcd") => return etcd::run(words.collect(), &versions()),
        Some("etcdutl") => return etcdutl::run(words.collect()),
        Some("kube-apiserver") => return role::apiserver::run(words),
        Some("kube-controller-manager") => return role::controllers::run(words),
        Some("cloud-controller-manager") => return role::cloud::run(words),
        Some("kube-scheduler") => return role::scheduler::run(words),
        Some("kube-proxy") => return role::proxy::run(words),
        Some("kubelet") => return role::nodeagent::run(words),
        Some(plugin @ ("kubectl-why" | "kubectl-trace" | "kubectl-history")) => {
            let arguments: Vec<_> = plugin.split('-').map(OsString::from).chain(words).collect();
            return run(parse::<Arguments>(&arguments, help::with_help).role);
        }
        _ => {}
    }
    let arguments: Vec<_> = std::env::args_os().collect();
    fairlead_launcher::exec_with_s3_settings(&arguments);
    let arguments = match role::launcher::with_config_file(arguments) {
        Ok(arguments) => arguments,
        Err(error) => {
            eprintln!("error: {error}");
            return ExitCode::from(2);
        }
    };
    run(parse::<Arguments>(&arguments, help::with_help).role)
}

fn run(role: Role) -> ExitCode {
    match role {
        Role::Server(options) => role::launcher::server(&options),
        Role::Agent(options) => role::launcher::agent(&options),
        Role::Components(options) => role::launcher::components(&options),
        Role::Admin(command) => role::launcher::admin(&command),
        Role::Uninstall(options) => role::reset::run_uninstall(&options),
        Role::Supervised(arguments) => role::launcher::supervised(&arguments),
        Role::BackupValues(args) => role::backup_values::run(&args),
        Role::Store(Words { args }) => store::run(args),
        Role::Apiserver(Words { args }) => role::apiserver::run(args),
        Role::Controllers(Words { args }) => role::controllers::run(args),
        Role::CloudControllerManager(Words { args }) => role::cloud::run(args),
        Role::Scheduler(Words { args }) => role::scheduler::run(args),
        Role::Proxy(Words { args }) => role::proxy::run(args),
        Role::Nodeagent(Words { args }) => role::nodeagent::run(args),
        Role::Federation(command) => role::federation::run(&command),
        Role::FederationControllers(args) => role::federation::controllers(&args),
        Role::Dev(args) => role::dev::run(&args),
        Role::DevNode(args) => role::dev::node::run(&args),
        Role::Envtest(args) => role::envtest::run(&args),
        Role::Demo(args) => role::demo::run(&args),
        Role::Why(args) => role::why::run(&args),
        Role::Trace(args) => role::trace::run(&args),
        Role::History(args) => role::history::run(&args),
        Role::Get(args) => role::get::run(&args),
        Role::Dashboard(args) => role::dashboard::run(&args),
        Role::Chaos(chaos) => role::chaos::run(&chaos),
        Role::Bench(args) => role::bench::run(&args),
        Role::Tool(tool) => tool.run(),
        Role::Image(args) => role::image::run(&args),
        Role::Logs(args) => role::logs::run(&args),
        Role::Net(command) => role::net::run(&command),
        Role::Reset(args) => role::reset::run(&args),
        Role::StopPods(args) => role::reset::run_stop(&args),
        Role::Version(args) => version::run(&args, &versions()),
        Role::Completion(args) => role::reference::completion(&args, Arguments::command()),
        Role::Man(args) => role::reference::man(&args, help::with_help(Arguments::command())),
    }
}
