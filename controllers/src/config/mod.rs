//! What the controllers are told when they start: a struct, and upstream's flags for it.

mod controller_settings;
mod flags;
#[cfg(test)]
mod flags_test;
mod table;

use std::path::PathBuf;

use fairlead_client::rest::Source;
use fairlead_component::flags::Common;
use fairlead_component::{LeaderElection, Serving};

pub use controller_settings::ControllerSettings;
pub use flags::{FlagError, Request, parse, usage};

/// Settings of the controllers; defaults are kube-controller-manager's.
#[derive(Clone, Debug)]
pub struct Config {
    /// The API server, the election, the port and logging.
    pub common: Common,
    /// Requests a second, on average. Default 20.
    pub kube_api_rate: f32,
    /// Requests at once. Default 30.
    pub kube_api_burst: u32,
    /// Which controllers run: `*` for all that do by default, a name, or a name behind `-`. The first word that fits counts.
    pub controllers: Vec<String>,
    /// Whether each controller acts as its own service account, with no more rights than it needs. Default no.
    pub use_service_account_credentials: bool,
    /// The CA that pods are to trust; the kubeconfig's when `None`.
    pub root_ca: Option<Source>,
    /// The key that signs the tokens of service accounts; without it no secrets are filled with tokens.
    pub service_account_private_key_file: Option<PathBuf>,
    /// Namespaces that end at the same time. Default 10.
    pub concurrent_namespace_syncs: usize,
    /// Objects that the garbage collector looks at at the same time. Default 20.
    pub concurrent_gc_syncs: usize,
    /// Secrets and accounts that are looked at at the same time. Default 5.
    pub concurrent_service_account_token_syncs: usize,
    /// The settings of the controllers in other crates.
    pub controller_settings: ControllerSettings,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            common: Common::new(LeaderElection::named("kube-controller-manager"), Serving::on(10257)),
            kube_api_rate: 20.0,
            kube_api_burst: 30,
            controllers: vec!["*".to_owned()],
            use_service_account_credentials: false,
            root_ca: None,
            service_account_private_key_file: None,
            concurrent_namespace_syncs: 10,
            concurrent_gc_syncs: 20,
            concurrent_service_account_token_syncs: 5,
            controller_settings: ControllerSettings::default(),
        }
    }
}

impl Config {
    /// Whether a controller runs; `name` is upstream's, with `-controller` at its end.
    pub fn runs(&self, name: &str) -> bool {
        let short = name.trim_end_matches("-controller");
        let fits = |word: &str| {
            word == name || word.trim_end_matches("-controller") == short || table::alias(word) == Some(name)
        };
        for word in &self.controllers {
            match word.strip_prefix('-') {
                Some(word) if fits(word) => return false,
                None if fits(word) => return true,
                _ => {}
            }
        }
        self.controllers.iter().any(|word| word == "*") && !table::OFF_BY_DEFAULT.contains(&name)
    }
}
