//! The controllers that enforce policy: resource quotas, disruption budgets and horizontal autoscaling.

mod autoscaler;
mod catalog;
mod disruption;
mod quota;
mod settings;

use fairlead_client::controller::Start;

pub use settings::Settings;

/// The controllers, by upstream's names.
pub const CONTROLLERS: &[(&str, Start<Settings>)] = &[
    ("resourcequota-controller", |context, settings| Box::pin(quota::run(context, settings))),
    ("disruption-controller", |context, _| Box::pin(disruption::run(context))),
    ("horizontal-pod-autoscaler-controller", |context, settings| Box::pin(autoscaler::run(context, settings))),
];
