//! The JSON gateway, CORS, profiles, traces and log rotation.

crate::flags::scenarios! {}
