//! `fairlead version`: what this binary is, which APIs it serves, which formats it writes, and its worker threads.
//!
//! The commit comes from `FAIRLEAD_COMMIT` at compile time, which `make` sets for optimized builds. The binaries read it and pass
//! it in, so that a new commit rebuilds no library.

use std::process::ExitCode;

use fairlead_store::base::config::ETCD_VERSION;
use fairlead_store::state::formats;
use serde::Serialize;

use super::process::{exit_code, print};

/// The arguments of `version`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Output {
    Text,
    Json,
}

/// The versions of a binary.
#[derive(Debug, Serialize)]
pub struct Version {
    version: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    commit: Option<&'static str>,
    etcd: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    kubernetes: Option<String>,
    formats: Formats,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Formats {
    cluster: u32,
    identity: u32,
    log: u32,
    state: u32,
    snapshot: u32,
    archive: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    store_history: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    plane_history: Option<u32>,
}

impl Version {
    /// The versions of the store, built from `commit`.
    pub fn of_store(commit: Option<&'static str>) -> Version {
        Version {
            version: env!("CARGO_PKG_VERSION"),
            commit: commit.filter(|commit| !commit.is_empty()),
            etcd: ETCD_VERSION,
            kubernetes: None,
            formats: Formats {
                cluster: formats::CLUSTER,
                identity: formats::IDENTITY,
                log: formats::LOG,
                state: formats::STATE,
                snapshot: formats::SNAPSHOT,
                archive: formats::ARCHIVE,
                store_history: Some(fairlead_chaos_tests::history::SCHEMA),
                plane_history: None,
            },
        }
    }

    /// Adds the Kubernetes API level and the formats of the chaos suites' histories.
    #[must_use]
    pub fn with_cluster(self, kubernetes: String, store_history: u32, plane_history: u32) -> Version {
        let formats =
            Formats { store_history: Some(store_history), plane_history: Some(plane_history), ..self.formats };
        Version { kubernetes: Some(kubernetes), formats, ..self }
    }

    fn text(&self) -> String {
        let Version { version, commit, etcd, kubernetes, formats } = self;
        let Formats { cluster, identity, log, state, snapshot, archive, store_history, plane_history } = formats;
        let commit = commit.map(|commit| format!("Commit:           {commit}\n")).unwrap_or_default();
        let kubernetes = kubernetes.as_ref().map(|level| format!("Kubernetes API:   {level}\n")).unwrap_or_default();
        let plane = plane_history.map(|plane| format!(", plane {plane}")).unwrap_or_default();
        let histories =
            store_history.map(|store| format!("Chaos histories:  store {store}{plane}\n")).unwrap_or_default();
        format!(
            "Fairlead:         {version}\n{commit}\
             etcd API:         {etcd}\n\
             {kubernetes}\
             Store formats:    cluster {cluster}, identity {identity}, log {log}, state {state}, snapshot {snapshot}, archive {archive}\n\
             {histories}"
        )
    }
}

/// Prints `version`.
pub fn run(args: &Args, version: &Version) -> ExitCode {
    render(args.output, version).map_or_else(|error| exit_code(Err(error)), |text| print(&text))
}

fn render(output: Output, version: &Version) -> anyhow::Result<String> {
    #[derive(Serialize)]
    struct WithWorkers<'a> {
        #[serde(flatten)]
        version: &'a Version,
        workers: usize,
    }
    let workers = super::workers::count()?;
    Ok(match output {
        Output::Text => format!("{}Worker threads:   {workers}\n", version.text()),
        Output::Json => serde_json::to_string_pretty(&WithWorkers { version, workers })? + "\n",
    })
}
