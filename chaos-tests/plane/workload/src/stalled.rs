//! Watchers that have much to catch up on and read nothing. They must cost other clients nothing.

use std::time::Duration;

use fairlead_client::rest::{self, Client, Config, Patch};
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{ConfigMap, Namespace};
use futures::future::join_all;
use tokio::io::AsyncReadExt as _;

use crate::{Error, raw};

const NAMESPACE: &str = "chaos-backlog";

/// Together more than the apiserver's cache keeps, so that a watch from the start is served from the store.
const OBJECT_BYTES: usize = 100_000;
const PATCHES: u32 = 400;

const WATCHERS_MAX: usize = 64;
const RECEIVE_BUFFER: u32 = 4096;
const ACCEPT_TIME_MAX: Duration = Duration::from_secs(2);
const ACCEPTED: &[u8; 12] = b"HTTP/1.1 200";

/// 40 MB of changes to one ConfigMap.
#[derive(Clone, Debug)]
pub struct Backlog {
    /// The resource version before them.
    start: String,
}

/// Open watches that are not read. Dropping this closes them.
pub struct Stalled {
    connections: Vec<(Box<dyn raw::Connection>, bool)>,
}

fn failed(error: &dyn std::error::Error) -> Error {
    Error::Start { client: "a stalled watcher".to_owned(), cause: chain(error) }
}

impl Backlog {
    /// Writes the changes, in a namespace of their own.
    ///
    /// # Errors
    /// If a write fails.
    pub async fn write(client: &Client) -> Result<Backlog, Error> {
        let written = async {
            Api::new(client).create(&Namespace::named("", NAMESPACE)).await?;
            let maps = Api::<ConfigMap>::new(client).within(NAMESPACE);
            let map = maps
                .create(&ConfigMap::named(NAMESPACE, "large").with_data([("bulk", "x".repeat(OBJECT_BYTES))]))
                .await?;
            for number in 0..PATCHES {
                let patch = ConfigMap::default().with_data([("number", number.to_string())]);
                maps.patch(map.name(), &Patch::Merge(patch.into_object().fields)).await?;
            }
            Ok(Backlog { start: map.resource_version().to_owned() })
        };
        written.await.map_err(|error: rest::Error| failed(&error))
    }

    /// Opens watches from before the changes, each on its own connection, and reads no more than their status.
    ///
    /// # Errors
    /// If there are more than 64 watchers, or one cannot connect.
    pub async fn stall(&self, config: &Config, watchers: usize) -> Result<Stalled, Error> {
        if watchers > WATCHERS_MAX {
            return Err(Error::Invalid(format!("{watchers} stalled watchers are more than {WATCHERS_MAX}")));
        }
        let path = format!("/api/v1/namespaces/{NAMESPACE}/configmaps?watch=1&resourceVersion={}", self.start);
        let open = |_| async {
            let sent = tokio::time::timeout(ACCEPT_TIME_MAX, raw::send(config, &path, Some(RECEIVE_BUFFER))).await;
            let mut connection = sent.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
            let mut status = [0; ACCEPTED.len()];
            let read = tokio::time::timeout(ACCEPT_TIME_MAX, connection.read_exact(&mut status)).await;
            Ok((connection, matches!(read, Ok(Ok(_))) && status == *ACCEPTED))
        };
        Ok(Stalled { connections: join_all((0..watchers).map(open)).await.into_iter().collect::<Result<_, Error>>()? })
    }
}

impl Stalled {
    /// How many of the watches the apiserver has accepted.
    pub fn accepted(&self) -> usize {
        self.connections.iter().filter(|(_, is_accepted)| *is_accepted).count()
    }
}
