//! Which program the suite runs in: `fairlead`, or the store's own binary. A user may have only one of them.

use std::sync::OnceLock;

static STORE_NAME: OnceLock<String> = OnceLock::new();

/// Declares that this process is the store's own binary, started as `name`. It is then our store under test, and suggested
/// commands start with `name`.
pub fn declare_store(name: String) {
    STORE_NAME.get_or_init(|| name);
}

/// Whether [`declare_store`] was called.
#[must_use]
pub fn is_store() -> bool {
    STORE_NAME.get().is_some()
}

pub(crate) fn name() -> &'static str {
    STORE_NAME.get().map_or("fairlead", String::as_str)
}
