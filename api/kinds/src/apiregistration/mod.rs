//! apiregistration.k8s.io: who serves which version of which group.

mod api_service;

use crate::strategy::Strategy;

pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    match resource {
        "apiservices" => Some(&api_service::ApiService),
        _ => None,
    }
}
