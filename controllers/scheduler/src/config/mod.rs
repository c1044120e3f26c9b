//! The scheduler's settings: a struct, kube-scheduler's flags, and the `KubeSchedulerConfiguration` file.

pub(crate) mod file;
mod flags;

#[cfg(test)]
mod config_test;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use fairlead_component::flags::Common;
use fairlead_component::{LeaderElection, Serving};

pub use flags::{Request, parse, usage};

use crate::plugin::Plugin;
use crate::queue::Timings;
use file::File;

type Factory = dyn Fn(&serde_json::Value) -> Result<Arc<dyn Plugin>, String> + Send + Sync;

/// A user's plugin.
#[derive(Clone)]
pub(crate) struct Registration {
    pub(crate) name: String,
    pub(crate) create: Arc<Factory>,
}

impl fmt::Debug for Registration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// Settings of the scheduler; the defaults are kube-scheduler's.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The API server, the election, the port and logging.
    pub common: Common,
    /// Requests a second, on average; no limit unless it is positive. Default 50.
    pub kube_api_rate: f32,
    /// Requests at once. Default 100.
    pub kube_api_burst: u32,
    /// How long an unschedulable pod waits without a relevant event. Default 5 minutes.
    pub unschedulable_time_max: Duration,
    pub(crate) scheduling: File,
    pub(crate) plugins: Vec<Registration>,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            common: Common::new(LeaderElection::named("kube-scheduler"), Serving::on(10259)),
            kube_api_rate: 50.0,
            kube_api_burst: 100,
            unschedulable_time_max: Duration::from_secs(300),
            scheduling: File::default().with_default_profile(),
            plugins: Vec::new(),
        }
    }
}

impl Config {
    /// The defaults, changed by a `KubeSchedulerConfiguration` in YAML or JSON. Plugins are checked when the scheduler is built.
    ///
    /// # Errors
    /// When a field is unknown, invalid or not supported.
    pub(crate) fn from_yaml(text: &[u8]) -> Result<Config, String> {
        File::parse(text)?.into_config()
    }

    /// Adds a plugin to every profile that does not disable it, with weight 1 unless the profile says otherwise. `create` gets the
    /// `args` from the profile's `pluginConfig`, or null. A built-in plugin of the same name is replaced.
    pub fn register<P: Plugin + 'static>(
        &mut self,
        name: &str,
        create: impl Fn(&serde_json::Value) -> Result<P, String> + Send + Sync + 'static,
    ) {
        let create = move |args: &serde_json::Value| create(args).map(|plugin| Arc::new(plugin) as Arc<dyn Plugin>);
        self.plugins.retain(|each| each.name != name);
        self.plugins.push(Registration { name: name.to_owned(), create: Arc::new(create) });
    }

    pub(crate) fn timings(&self) -> Timings {
        let seconds = |value: Option<u32>, default: u32| Duration::from_secs(value.unwrap_or(default).into());
        Timings {
            backoff_first: seconds(self.scheduling.pod_initial_backoff_seconds, 1),
            backoff_max: seconds(self.scheduling.pod_max_backoff_seconds, 10),
            waiting_max: self
                .unschedulable_time_max
                .clamp(Duration::from_secs(1), Duration::from_secs(u32::MAX.into())),
        }
    }
}
