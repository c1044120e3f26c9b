//! One apiserver with everything that it needs: a store, certificates, keys, a port, and an administrator's credentials.
//!
//! Promises: both kinds of apiserver are told the same, word for word, and are gone with their store and files when this is.

use std::time::Duration;

use fairlead_chaos_tests::cluster::process::{self, Cluster, Config, Port, Supervised};
use http::Method;
use tokio::time::{Instant, sleep};

use super::connection::{Connection, Door};
#[cfg(feature = "apiserver")]
use super::credentials::arrange;
use super::program::Program;
use crate::Error;
use crate::connect::CONNECTIONS_MAX;

/// In the line that either apiserver logs when it takes connections; one begins it with a capital.
const READY_LINE: &str = "erving securely";
/// The real one needs seconds on a quiet machine.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// How often it is asked whether it is ready; nobody can subscribe to that.
const READY_ASK_INTERVAL: Duration = Duration::from_millis(5);
const LEADER_WITHIN: Duration = Duration::from_secs(20);
/// Requests that are under way may end.
const GONE_WITHIN: Duration = Duration::from_secs(20);

/// An apiserver that serves. Dropping it kills it and its store.
pub(crate) struct Serving {
    // Dropped in this order: nobody misses a store.
    process: Supervised,
    store: Cluster,
    _port: Port,
    door: Door,
    /// From the start of its process until it said that it is ready, on an empty store.
    pub(super) ready_after: Duration,
}

impl Serving {
    /// Starts it on an empty store of so many members, and waits until it is ready.
    pub(crate) async fn start(program: &Program, members: usize) -> Result<Serving, Error> {
        let config = Config::new(program.store.program.clone());
        let store = Cluster::start(Config { members, direct_peers: true, ..config }).await?;
        store.wait_leader(LEADER_WITHIN).await?;
        let port = Port::reserve()?;
        let (flags, tls) = arrange(&store, &port).await?;
        let door = Door::new(port.address(), tls);

        let process = store.beside("apiserver", READY_LINE, READY_WITHIN);
        let mut command = program.command();
        command.args(flags);
        let begun = Instant::now();
        process.spawn(command, None)?;
        process.ready().await?;
        let mut connection = door.connect().await?;
        while let Err(refusal) = connection.ask(Method::GET, "/readyz", String::new()).await {
            if begun.elapsed() > READY_WITHIN {
                return Err(Error::request("wait until the apiserver is ready")(refusal));
            }
            sleep(READY_ASK_INTERVAL).await;
        }
        Ok(Serving { ready_after: begun.elapsed(), process, store, _port: port, door })
    }

    /// Its URL.
    pub(crate) fn url(&self) -> String {
        self.door.url()
    }

    /// Its process; the store's are not counted.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.process.pid()
    }

    /// A connection of its own.
    pub(super) async fn connect(&self) -> Result<Connection, Error> {
        self.door.connect().await
    }

    /// A connection for each of `clients`, which share [`CONNECTIONS_MAX`] of them.
    pub(super) async fn connections(&self, clients: usize) -> Result<Vec<Connection>, Error> {
        let mut connections = Vec::new();
        for _ in 0..clients.clamp(1, CONNECTIONS_MAX) {
            connections.push(self.connect().await?);
        }
        Ok(connections.into_iter().cycle().take(clients).collect())
    }

    /// Ends it, then its store.
    pub(crate) async fn end(self) -> Result<(), Error> {
        match self.process.terminate(GONE_WITHIN).await {
            Err(process::Error::TooLate { .. }) => {
                self.process.kill().await?;
            }
            ended => {
                ended?;
            }
        }
        Ok(self.store.shutdown().await?)
    }
}

#[cfg(not(feature = "apiserver"))]
async fn arrange(_: &Cluster, _: &Port) -> Result<(Vec<String>, rustls::ClientConfig), Error> {
    Err(Error::Unable("this build measures only stores; use `fairlead bench` for an apiserver".to_owned()))
}
