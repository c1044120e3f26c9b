//! A client of the Kubernetes API, for our server as well as for upstream's.
//!
//! [`Config`] says where a server is and who we are there; [`Client`] sends requests; [`Api`] is what they are about: the
//! objects of one [`Resource`]. Objects are [`fairlead_api::object::Object`]s, of built-in kinds and custom ones alike.
//!
//! - a **read** that gets no answer is sent again, a **write** only when it was certainly not done ([`Error`] tells which);
//! - a [`Watch`] goes on at whatever server answers, without gap or repeat, or says that changes are lost;
//! - a [`Permit`] can stand before all writes of a client, as the one of a leader does.
//!
//! ```no_run
//! use fairlead_client::rest::{Client, Config, ListOptions, Options, Resource};
//!
//! const PODS: Resource = Resource::namespaced("", "v1", "pods", "Pod");
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> anyhow::Result<()> {
//! let client = Client::new(Config::of_component(None, None)?, Options::default())?;
//! let pods = client.api(&PODS).within("kube-system");
//! for pod in pods.list_all(&ListOptions::default()).await?.items {
//!     println!("{}", pod.name());
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Does not: cache ([`crate::cache`] does).

mod activity;
mod api;
mod client;
mod config;
mod connect;
mod deadline;
mod dials;
pub mod discovery;
mod error;
mod impersonation;
mod lanes;
mod login;
mod options;
mod permit;
mod pinned_user;
mod protobuf;
mod proxy;
mod raw;
mod refusal;
mod resource;
mod response;
mod retry;
mod unknown_fields;
mod watch;

#[doc(hidden)]
pub use activity::Activity;
pub(crate) use activity::Reporter;
pub use api::{Api, List};
pub use client::{Client, Observer, Options};
pub use config::{
    Config, ConfigError, Context, Impersonation, Kubeconfig, Login, Plugin, SharedLogin, Source, TokenSource, Tokens,
};
pub use connect::Pipe;
pub use error::{BoxError, Error, found};
pub use options::{AsOf, DeleteOptions, ListOptions, Patch, Propagation, Selection, WatchOptions};
pub use permit::{FENCE_HEADER, FENCE_HOLDER_HEADER, FENCED_MEDIA_TYPE, Permit};
pub use proxy::Proxy;
pub use raw::Chunks;
pub use resource::Resource;
pub use watch::{Event, Events, Gap, Watch};

/// Reads `bytes` as a kubeconfig, a plugin's output, an ID token and the proxy variables. It runs and sends nothing.
#[cfg(any(test, fuzzing))]
pub fn fuzz(bytes: &[u8]) {
    let (mut kubeconfig, text) = (Kubeconfig::default().interactive(), String::from_utf8_lossy(bytes));
    let _ = kubeconfig.add("config".as_ref(), bytes).and_then(|()| kubeconfig.config(None));
    login::fuzz(&text);
    for server in ["https://a.test", "https://[fd00::1]:1"].map(http::Uri::from_static) {
        let _ = proxy::of_environment(&server, &|_| Some(text.to_string())).and_then(|url| proxy::parse(&url));
    }
}

#[cfg(test)]
mod balancer_test;
#[cfg(test)]
mod login_test;
#[cfg(test)]
mod protobuf_test;
#[cfg(test)]
mod rest_test;
#[cfg(test)]
mod slow_link_test;
