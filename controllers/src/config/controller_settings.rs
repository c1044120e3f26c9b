//! The flags of the controllers in other crates.

use std::sync::Arc;

use fairlead_client::controller::{self, Context, Error};
use futures::future::BoxFuture;

/// The settings of the controllers in other crates; defaults are kube-controller-manager's.
#[derive(Clone, Debug, Default)]
pub struct ControllerSettings {
    apps: fairlead_apps::Settings,
    batch: fairlead_batch::Settings,
    cluster: fairlead_cluster::Settings,
    policy: fairlead_policy::Settings,
    volumes: fairlead_volume_controllers::Settings,
}

/// Runs a controller until its context shuts down.
pub(crate) type Start = Box<dyn FnOnce(Context) -> BoxFuture<'static, Result<(), Error>> + Send>;

fn with_settings<S: Clone + Send + Sync>(
    table: &'static [(&'static str, controller::Start<S>)],
    settings: &S,
) -> Vec<(&'static str, Start)> {
    let settings = Arc::new(settings.clone());
    let mut controllers = Vec::<(_, Start)>::new();
    for (name, start) in table {
        let settings = Arc::clone(&settings);
        controllers.push((*name, Box::new(move |context| start(context, settings))));
    }
    controllers
}

impl ControllerSettings {
    /// Sets a controller's flag, named without leading dashes. `None` if no controller has it, an error if the value is invalid.
    pub fn set(&mut self, flag: &str, value: &str) -> Option<Result<(), String>> {
        (self.apps.set(flag, value))
            .or_else(|| self.batch.set(flag, value))
            .or_else(|| self.cluster.set(flag, value))
            .or_else(|| self.volumes.set(flag, value))
            .or_else(|| self.policy.set(flag, value))
    }

    /// Checks the flags that depend on each other.
    pub(crate) fn validate(&self) -> Result<(), String> {
        self.cluster.validate()
    }

    /// The controllers that these settings configure, by upstream's names.
    pub(crate) fn controllers(&self) -> Vec<(&'static str, Start)> {
        let mut all = with_settings(fairlead_apps::CONTROLLERS, &self.apps);
        all.extend(with_settings(fairlead_batch::CONTROLLERS, &self.batch));
        all.extend(with_settings(fairlead_cluster::CONTROLLERS, &self.cluster));
        all.extend(with_settings(fairlead_policy::CONTROLLERS, &self.policy));
        all.extend(with_settings(fairlead_volume_controllers::CONTROLLERS, &self.volumes));
        all
    }
}
