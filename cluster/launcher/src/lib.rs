//! `fairlead server` and `fairlead agent`: a lasting cluster on real machines.
//!
//! ```text
//! server ─▶ store, apiserver, controllers, scheduler, node agent      child processes, restarted when they exit or hang
//! agent  ─▶ node agent                                               it and its data plane each reach any server
//! ```
//!
//! A machine joins through the apiserver alone. It reads the CA from `cluster-info`, compares it with the hash in its token, and only
//! then authenticates, with a bootstrap token. A server also fetches the cluster's keys, which only a server's token decrypts.
//! Every step can be repeated after a crash. The components are reached through their flags and APIs only.
//!
//! Run these functions on the main thread: a child process is killed when the thread that started it ends.

mod address;
mod admin;
mod agent;
mod anonymous;
mod approver;
mod archive;
mod archive_health;
mod certificates;
mod clock;
mod components;
mod config;
mod datastore;
mod encryption;
mod error;
mod flags;
mod host;
mod join;
mod key_files;
mod known_servers;
mod kubeconfig_copy;
mod liveness;
mod load_balancers;
mod logs;
mod manifests;
mod membership;
mod objects;
mod options;
mod publication;
mod removed_servers;
mod restore;
mod rotation;
mod secrets;
mod server;
mod server_list;
mod setup;
mod state;
mod supervisor;
mod token;
mod trust;
mod uninstall;

pub use admin::{AdminCommand, run_admin};
pub use agent::run_agent;
pub use components::{ComponentsOptions, write_components};
pub use config::{CheckFlags, exec_with_s3_settings, exec_with_unit_settings, node_root_dirs, with_config_file};
pub use datastore::{Attachment, Datastore, DatastoreOptions};
pub use encryption::write_encryption_config;
pub use error::Error;
pub use objects::grant_controller_rights;
pub use options::{AgentOptions, ServerOptions};
pub use server::run_server;
pub use supervisor::{Supervised, run_supervised};
pub use uninstall::{Installation, UninstallOptions};

/// Parses any text as a token, a server's or a store's URL, a list of servers, a machine, a configuration file and a manifest.
/// A token, URL or list that is accepted must print as something that parses to the same value.
#[cfg(fuzzing)]
pub fn fuzz_join(text: &str) {
    config::file::fuzz(text);
    drop(manifests::parse(text));
    if let Ok(servers) = fairlead_balancer::parse_list(text) {
        assert_eq!(fairlead_balancer::parse_list(&fairlead_balancer::list_text(&servers)), Ok(servers));
    }
    drop(token::Token::of_text(token::Role::Agent, &format!("fairlead1{text}")));
    if let Ok(token) = text.parse::<token::Token>() {
        assert!(token.to_string().parse::<token::Token>().is_ok_and(|again| again == token));
    }
    drop(archive::is_in_bucket("", text));
    drop(text.parse::<components::Machine>());
    if let Ok(url) = datastore::options::endpoint(text, "http") {
        assert_eq!(datastore::options::endpoint(&url, "https"), Ok(url));
    }
    if let Ok(server) = options::server_address(text) {
        assert_eq!(options::server_address(&format!("https://{server}")), Ok(server));
    }
}
