//! etcdctl's connection flags and the clients that they describe, for commands outside this crate.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fairlead_etcd_client::{Client, ConnectOptions, Credentials, Options};
use rustls::ClientConfig;

use crate::etcd_flags::Connection;
use crate::role::EtcdctlFlags;

/// etcdctl's connection flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct AccessFlags {
    #[command(flatten)]
    flags: EtcdctlFlags,
}

impl AccessFlags {
    /// Whether the command line itself has `--endpoints`.
    pub fn has_endpoints(&self) -> bool {
        self.flags.has_endpoints()
    }

    /// Whether `--command-timeout` or its variable is set.
    pub(crate) fn has_command_timeout(&self) -> bool {
        self.flags.has_command_timeout()
    }

    /// `None` if no endpoint is set.
    ///
    /// # Errors
    /// If a flag is invalid, or if there are credentials without an endpoint.
    pub fn access(&self) -> anyhow::Result<Option<Access>> {
        let connection = self.flags.settings()?;
        let has_credentials = connection.ca.is_some() || connection.pair.is_some() || connection.credentials.is_some();
        let has_endpoints = !connection.endpoints.is_empty();
        anyhow::ensure!(
            has_endpoints || !has_credentials,
            "--cacert, --cert, --user and their ETCDCTL_* variables are for the store: add --endpoints"
        );
        Ok(has_endpoints.then_some(Access(connection)))
    }
}

/// The endpoints of a store, and the credentials for them.
#[derive(Clone, Debug)]
pub struct Access(Connection);

impl Access {
    /// `pair` names the files of the client certificate and its key.
    pub fn new(endpoints: Vec<String>, ca: Option<PathBuf>, pair: Option<(PathBuf, PathBuf)>) -> Access {
        Access(Connection {
            endpoints,
            ca,
            pair,
            insecure_transport: true,
            skip_verify: false,
            credentials: None,
            connect: ConnectOptions::default(),
            request_timeout: Duration::from_secs(5),
        })
    }

    /// The endpoints, each with a scheme.
    pub fn urls(&self) -> Vec<String> {
        self.0.urls()
    }

    /// A client of `urls`, which connects on first use.
    ///
    /// # Errors
    /// If a URL or a TLS file cannot be used.
    pub fn client(&self, urls: &[String]) -> anyhow::Result<Client> {
        self.0.client(urls)
    }

    /// The TLS settings and time limits, for a caller that opens its own channels.
    ///
    /// # Errors
    /// If a TLS file cannot be used.
    pub fn options(&self) -> anyhow::Result<Options> {
        self.0.options(&self.urls())
    }

    /// The user and password, if any.
    pub fn credentials(&self) -> Option<Credentials> {
        self.0.credentials.clone()
    }

    /// The TLS settings for HTTP/1.1 requests, such as for `/metrics`; `None` if no endpoint uses TLS.
    ///
    /// # Errors
    /// If a TLS file cannot be used.
    pub fn https(&self) -> anyhow::Result<Option<Arc<ClientConfig>>> {
        if !self.urls().iter().any(|url| url.starts_with("https://")) {
            return Ok(None);
        }
        self.0.with_material(|trust, identity| {
            Ok(Some(Arc::new(fairlead_tls::client::client_config(trust, identity, &[b"http/1.1"])?)))
        })
    }
}
