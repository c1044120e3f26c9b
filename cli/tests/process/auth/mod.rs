//! Users, roles, permissions and tokens.

crate::flags::scenarios! {}
