//! admissionregistration.k8s.io: who else judges or changes what is written.

mod binding;
mod expressions;
mod policy;
mod rules;
mod webhooks;

pub use expressions::{Expression, Returns, expressions};

use crate::strategy::{Strategy, Writes};

const WRITES: Writes = Writes { create_on_update: false, unconditional_update: false };

pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    Some(match resource {
        "mutatingwebhookconfigurations" => &webhooks::Webhooks { mutate: true },
        "validatingwebhookconfigurations" => &webhooks::Webhooks { mutate: false },
        "mutatingadmissionpolicies" => &policy::Policy { mutates: true },
        "validatingadmissionpolicies" => &policy::Policy { mutates: false },
        "mutatingadmissionpolicybindings" => &binding::Binding { mutates: true },
        "validatingadmissionpolicybindings" => &binding::Binding { mutates: false },
        _ => return None,
    })
}
