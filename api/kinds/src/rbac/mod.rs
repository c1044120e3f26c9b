//! rbac.authorization.k8s.io: roles and who has them.

mod binding;
mod role;

use binding::Binding;
use role::Role;

use crate::strategy::{Strategy, Writes};

const GROUP: &str = "rbac.authorization.k8s.io";

/// `kubectl auth reconcile` and bootstrap put what may not be there.
const WRITES: Writes = Writes { create_on_update: true, unconditional_update: true };

pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    Some(match resource {
        "roles" => &Role { of_cluster: false },
        "clusterroles" => &Role { of_cluster: true },
        "rolebindings" => &Binding { of_cluster: false },
        "clusterrolebindings" => &Binding { of_cluster: true },
        _ => return None,
    })
}
