//! The controllers that enforce policy: resource quotas, disruption budgets and horizontal autoscaling.

mod autoscaler;
mod catalog;
mod disruption;
mod quota;
mod settings;

use std::sync::Arc;

use fairlead_client::controller::{Context, Error};
use futures::future::BoxFuture;

pub use settings::Settings;

/// Runs a controller until shutdown.
pub type Start = fn(Context, Arc<Settings>) -> BoxFuture<'static, Result<(), Error>>;

/// The controllers, by upstream's names.
pub const CONTROLLERS: &[(&str, Start)] = &[
    ("resourcequota-controller", |context, settings| Box::pin(quota::run(context, settings))),
    ("disruption-controller", |context, _| Box::pin(disruption::run(context))),
    ("horizontal-pod-autoscaler-controller", |context, settings| Box::pin(autoscaler::run(context, settings))),
];
