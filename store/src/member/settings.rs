//! Settings of membership changes and of the checks between members.

/// Settings of membership changes and of the checks between members.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Settings {}
