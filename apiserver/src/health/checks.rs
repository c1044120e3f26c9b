//! Checks that the process is made of.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use fairlead_api::text::quote;
use fairlead_etcd_client::pb::StatusResponse;
use fairlead_etcd_client::{Client, kv};
use http::Request;
use tokio_util::sync::CancellationToken;

use super::{Check, Done};
use crate::remote::{self, Remote};
use crate::storage::encryption::Encryption;

/// Is always well: that it answers is the test.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fine(pub &'static str);

#[async_trait]
impl Check for Fine {
    fn name(&self) -> &str {
        self.0
    }

    async fn check(&self) -> Result<(), String> {
        Ok(())
    }
}

/// Fails when the process is about to end.
#[derive(Clone, Debug)]
pub(crate) struct Stopping(pub CancellationToken);

#[async_trait]
impl Check for Stopping {
    fn name(&self) -> &str {
        "shutdown"
    }

    async fn check(&self) -> Result<(), String> {
        if self.0.is_cancelled() { Err("process is shutting down".into()) } else { Ok(()) }
    }
}

/// Fails when a key management service is not well that objects are sealed with.
#[derive(Clone, Debug)]
pub(crate) struct Keys(pub Arc<Encryption>);

#[async_trait]
impl Check for Keys {
    fn name(&self) -> &str {
        "kms-providers"
    }

    async fn check(&self) -> Result<(), String> {
        self.0.health()
    }
}

/// Something that has to be done once after the start.
#[derive(Debug)]
pub(crate) struct Hook {
    name: &'static str,
    is_done: Arc<AtomicBool>,
}

impl Hook {
    /// A check that fails until it is told.
    pub(crate) fn new(name: &'static str) -> (Hook, Done) {
        let is_done = Arc::new(AtomicBool::new(false));
        (Hook { name, is_done: Arc::clone(&is_done) }, Done::new(is_done))
    }
}

#[async_trait]
impl Check for Hook {
    fn name(&self) -> &str {
        self.name
    }

    async fn check(&self) -> Result<(), String> {
        if self.is_done.load(Ordering::Acquire) { Ok(()) } else { Err("not finished".into()) }
    }
}

/// Whether another component of this machine says that it is well, whoever it proves to be.
#[derive(Debug)]
pub(crate) struct Component {
    name: &'static str,
    url: String,
    remote: Remote,
}

impl Component {
    /// Under this name, at this port.
    ///
    /// # Errors
    /// That TLS cannot be set up.
    pub(crate) fn new(name: &'static str, port: u16) -> Result<Component, remote::Error> {
        Ok(Component { name, url: format!("https://127.0.0.1:{port}/healthz"), remote: Remote::credulous(None)? })
    }
}

#[async_trait]
impl Check for Component {
    fn name(&self) -> &str {
        self.name
    }

    async fn check(&self) -> Result<(), String> {
        let failed = |error: &dyn std::error::Error| match error.source() {
            Some(source) => format!("Get {}: {error}: {source}", quote(&self.url)),
            None => format!("Get {}: {error}", quote(&self.url)),
        };
        let request = Request::get(&self.url).body(Bytes::new()).map_err(|error| failed(&error))?;
        let answer = self.remote.send(request).await.map_err(|error| failed(&error))?;
        match answer.status().as_u16() {
            200..400 => Ok(()),
            code => Err(format!("HTTP probe failed with statuscode: {code}")),
        }
    }
}

/// Whether the store answers a read.
#[derive(Debug)]
pub(crate) struct Etcd {
    name: &'static str,
    client: Client,
    key: String,
    timeout: Duration,
}

impl Etcd {
    /// Under this name, within this time; reads a key below `prefix` that nobody writes.
    pub(crate) fn new(name: &'static str, client: Client, prefix: &str, timeout: Duration) -> Etcd {
        Etcd { name, client, key: format!("{prefix}/health"), timeout }
    }
}

#[async_trait]
impl Check for Etcd {
    fn name(&self) -> &str {
        self.name
    }

    async fn check(&self) -> Result<(), String> {
        match tokio::time::timeout(self.timeout, self.client.range(kv::key(self.key.clone()))).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(format!("error getting data from etcd: {error}")),
            Err(_) => Err("error getting data from etcd: timed out".into()),
        }
    }
}

/// Whether a member of the store responds and has a leader. Unlike a read, that does not wait for a slow disk, but it fails
/// once reads have got no response for so long that the watches end.
#[derive(Debug)]
pub(crate) struct EtcdMember {
    pub(crate) client: Client,
    pub(crate) outage: fairlead_stall::Stall,
    pub(crate) timeout: Duration,
}

#[async_trait]
impl Check for EtcdMember {
    fn name(&self) -> &str {
        "etcd-member"
    }

    async fn check(&self) -> Result<(), String> {
        if self.outage.duration() >= crate::storage::OUTAGE_PATIENCE {
            return Err("the store has stopped responding to reads".into());
        }
        match tokio::time::timeout(self.timeout, self.client.until_member_has_leader()).await {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err("timed out waiting for a member of the store that has a leader".into()),
        }
    }
}

/// Judges the status of one member of the store.
#[derive(Debug)]
pub(crate) struct EtcdStatus {
    pub(crate) name: &'static str,
    pub(crate) judge: fn(&StatusResponse) -> Result<(), String>,
    pub(crate) client: Client,
    pub(crate) timeout: Duration,
}

#[async_trait]
impl Check for EtcdStatus {
    fn name(&self) -> &str {
        self.name
    }

    async fn check(&self) -> Result<(), String> {
        match tokio::time::timeout(self.timeout, self.client.status()).await {
            Ok(Ok(status)) => (self.judge)(&status),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("timed out waiting for the status of a member of the store".into()),
        }
    }
}

/// Fails if the member reports an error, such as an alarm. `fairlead why` and the dashboard parse the failure.
pub(crate) fn has_no_alarm(status: &StatusResponse) -> Result<(), String> {
    if status.errors.is_empty() { Ok(()) } else { Err(format!("the store reports:\n{}", status.errors.join("\n"))) }
}

/// Fails if less than a tenth of the quota is free. etcd before 3.6 does not report its quota. The storage version migrator
/// parses the failure.
pub(crate) fn has_space(status: &StatusResponse) -> Result<(), String> {
    let (used, quota) = (status.db_size_in_use, status.db_size_quota);
    match quota > 0 && used > quota / 10 * 9 {
        true => Err(format!("the store is nearly full: it uses over 90 % of its quota of {} MiB", quota >> 20)),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_lacks_space_above_nine_tenths_of_a_quota_that_it_reports() {
        for (db_size_in_use, db_size_quota, is_ok) in [(90, 100, true), (91, 100, false), (91, 0, true), (91, -1, true)]
        {
            let status = StatusResponse { db_size_in_use, db_size_quota, ..Default::default() };
            assert_eq!(has_space(&status).is_ok(), is_ok, "{db_size_in_use} of {db_size_quota}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_member_check_fails_without_asking_once_reads_have_long_got_no_response() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let client = Client::connect([url], fairlead_etcd_client::Options::default()).unwrap();
        let check = EtcdMember { client, outage: fairlead_stall::Stall::default(), timeout: Duration::from_secs(1) };
        check.outage.begin();
        assert!(!check.check().await.unwrap_err().contains("stopped responding"));
        tokio::time::advance(crate::storage::OUTAGE_PATIENCE).await;
        assert!(check.check().await.unwrap_err().contains("stopped responding"));
    }
}
