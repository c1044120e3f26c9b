//! Users, roles, permissions and tokens.

mod cluster;
mod jwt;
mod management;
mod matrix;
mod message;
mod races;
mod revocation;
mod session;
mod settings;

crate::flags::scenarios! {
    settings::tokens_and_hashes => "auth-token auth-token-ttl bcrypt-cost";
}
