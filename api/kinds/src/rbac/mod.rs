//! rbac.authorization.k8s.io: roles and who has them.

pub(crate) mod binding;
pub(crate) mod role;

use crate::strategy::Writes;

const GROUP: &str = "rbac.authorization.k8s.io";

/// `kubectl auth reconcile` and bootstrap put what may not be there.
const WRITES: Writes = Writes { create_on_update: true, unconditional_update: true };
