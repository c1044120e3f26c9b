//! Controllers: each looks at what the API holds, and makes true what it asks for.
//!
//! [`Manager`] runs them, in one of several replicas at a time. Each kind of work has its room: `plan` is a pure function from
//! what the listers hold to writes, which are made on the condition that the object is still the one that was looked at.
//! The loop is [`fairlead_client::controller`]. Everything goes through the API, so ours and upstream's can be mixed.
//!
//! | room | makes true |
//! |---|---|
//! | `service_account` | every namespace has its default account |
//! | `service_account_token` | secrets for tokens have one, as long as their account is there |
//! | `root_ca` | every namespace has the CA that its pods are to trust |
//! | `cluster_role` | roles that are made of others have their rules |
//! | `policy_status` | a policy's status says what is wrong with its expressions |
//! | `namespace` | a namespace that was deleted ends, and all in it before |
//! | `garbage_collector` | what belongs to nobody that is left is gone |
//!
//! The manager also runs the controllers of the crates `fairlead-apps`, `fairlead-batch`, `fairlead-cluster` and `fairlead-policy`.
//!
//! ```no_run
//! use fairlead_controllers::{Manager, config::Config};
//! use tokio_util::sync::CancellationToken;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> anyhow::Result<()> {
//! let mut config = Config::default();
//! config.common.kubeconfig = Some("admin.conf".into());
//! Manager::build(config)?.run(CancellationToken::new()).await?;
//! # Ok(())
//! # }
//! ```

mod cluster_role;
pub mod config;
mod credentials;
mod error;
mod garbage_collector;
mod manager;
mod namespace;
mod owner;
mod policy_status;
mod resources;
mod root_ca;
mod service_account;
mod service_account_token;

pub use error::Error;
pub use manager::Manager;
pub use policy_status::{TypeCheck, Warning};

#[cfg(test)]
mod controllers_test;
#[cfg(test)]
mod crash_test;
#[cfg(test)]
mod leader_test;
