//! v3 discovery: members register in another cluster and wait there until enough have.
//!
//! The keys are those of etcd 3.6. `/_etcd/registry/TOKEN/_config/size` holds the number of members, and
//! `/_etcd/registry/TOKEN/members/ID` holds `name=url,…` for each. The first `size` registrations by creation revision are the cluster.
//!
//! Guarantees: a member that restarts keeps its place, and an unavailable service is retried without end.

use std::time::Duration;

use fairlead_etcd_client::{self as etcd, Client, kv};

const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);
/// While members are missing, the registry is read and the count logged at least this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Responses that the same credentials will get again.
const DENIALS: [&str; 3] = ["permission denied", "user name is empty", "authentication failed"];

/// Why this member cannot be part of the cluster.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The token would name keys of another directory.
    #[error("discovery: the token must not be empty or contain \"..\"")]
    Token,
    /// The cluster has not been declared.
    #[error("discovery: size key not found; create it with `etcdctl put {0} 3`")]
    NoSize(String),
    /// The size is not a positive number.
    #[error("discovery: size key is bad: {0} must hold a positive number")]
    BadSize(String),
    /// Enough other members registered first.
    #[error("discovery: cluster is full; join it with `etcdctl member add`, or use a new token for a new cluster")]
    Full,
    /// Two registrations have one name.
    #[error("discovery: the name {name:?} is registered with other peer URLs; choose another --name, or delete {key}")]
    DuplicateName {
        /// The name.
        name: String,
        /// The key of the other registration.
        key: String,
    },
    /// The service has rejected a request.
    #[error("discovery: check --discovery-user, --discovery-password and the user's permissions")]
    Service(#[from] etcd::Error),
}

#[derive(Debug)]
struct Registration {
    key: String,
    /// `name=url,…`
    value: String,
}

impl Registration {
    fn name(&self) -> &str {
        self.value.split('=').next().unwrap_or_default()
    }
}

/// Registers a member as `name=url,…` under its id, and returns all members in that form once there are enough.
///
/// # Errors
/// See [`Error`].
///
/// # Cancel safety
/// The registration stays, and a later call finds it.
pub async fn join(client: &Client, token: &str, id: u64, member: &str) -> Result<String, Error> {
    let directory = directory(token)?;
    let own = Registration { key: format!("{directory}/members/{id:x}"), value: member.to_owned() };
    let mut pause = RETRY_PAUSE_MIN;
    loop {
        match advance(client, &directory, &own).await {
            Ok(Some(cluster)) => return Ok(cluster),
            Ok(None) => pause = RETRY_PAUSE_MIN,
            Err(Error::Service(error)) if !DENIALS.iter().any(|denial| error.message().contains(denial)) => {
                let cause = std::error::Error::source(&error).map(ToString::to_string);
                tracing::warn!(%error, cause, ?pause, "retry connecting to discovery service");
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(RETRY_PAUSE_MAX);
            }
            Err(error) => return Err(error),
        }
    }
}

/// etcd joins the parts as a path, which drops empty segments.
fn directory(token: &str) -> Result<String, Error> {
    let segments: Vec<_> = token.split('/').filter(|segment| !matches!(*segment, "" | ".")).collect();
    if segments.is_empty() || segments.contains(&"..") {
        return Err(Error::Token);
    }
    Ok(format!("/_etcd/registry/{}", segments.join("/")))
}

/// Reads the registry, and then registers or waits for a change. Returns the cluster if it is complete.
async fn advance(client: &Client, directory: &str, own: &Registration) -> Result<Option<String>, Error> {
    let size = size(client, directory).await?;
    let prefix = format!("{directory}/members/");
    let (registered, revision) = registrations(client, &prefix).await?;
    match next_step(&registered, size, own)? {
        Step::Done(cluster) => return Ok(Some(cluster)),
        Step::Register => drop(client.put(kv::put(own.key.clone(), own.value.clone())).await?),
        Step::Wait => {
            tracing::info!(found = registered.len(), size, "waiting for peers from discovery service");
            let mut watch = client.watch(kv::watch_prefix(prefix).from(revision + 1));
            if let Ok(changed) = tokio::time::timeout(REPORT_INTERVAL, watch.next()).await {
                changed?;
            }
        }
    }
    Ok(None)
}

async fn size(client: &Client, directory: &str) -> Result<usize, Error> {
    let key = format!("{directory}/_config/size");
    let Some(found) = client.range(kv::key(key.clone())).await?.kvs.pop() else { return Err(Error::NoSize(key)) };
    String::from_utf8_lossy(&found.value).trim().parse().ok().filter(|size| *size > 0).ok_or(Error::BadSize(key))
}

/// The registrations, oldest first, and the revision at which they were read.
async fn registrations(client: &Client, prefix: &str) -> Result<(Vec<Registration>, i64), Error> {
    let mut response = client.range(kv::prefix(prefix.to_owned())).await?;
    response.kvs.sort_by_key(|entry| entry.create_revision);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    let all = response.kvs.iter().map(|entry| Registration { key: text(&entry.key), value: text(&entry.value) });
    let (valid, invalid): (Vec<_>, Vec<_>) = all.partition(|registration| registration.value.contains('='));
    for Registration { key, .. } in invalid {
        tracing::warn!(key, "ignored a registration that is not of the form name=url");
    }
    Ok((valid, response.header.map_or(0, |header| header.revision)))
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Register,
    Wait,
    Done(String),
}

fn next_step(registered: &[Registration], size: usize, own: &Registration) -> Result<Step, Error> {
    let members = &registered[..size.min(registered.len())];
    let duplicate = |one: &Registration| {
        let other = members.iter().find(|other| other.key != one.key && other.name() == one.name())?;
        Some(Error::DuplicateName { name: one.name().to_owned(), key: other.key.clone() })
    };
    let place = members.iter().find(|member| member.key == own.key);
    if place.is_none() && members.len() == size {
        return Err(Error::Full);
    }
    if place.is_none_or(|place| place.value != own.value) {
        return duplicate(own).map_or(Ok(Step::Register), Err);
    }
    // Two members of one name can register at the same moment. They would be taken for one member with two URLs.
    if let Some(error) = members.iter().find_map(duplicate) {
        return Err(error);
    }
    let cluster: Vec<_> = members.iter().map(|member| member.value.as_str()).collect();
    Ok(if members.len() < size { Step::Wait } else { Step::Done(cluster.join(",")) })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A registration is written as its key, a colon and its value.
    fn step(registered: &str, own: &str) -> Result<Step, String> {
        let parse =
            |text: &str| text.split_once(':').map(|(key, value)| Registration { key: key.into(), value: value.into() });
        let registered: Vec<_> = registered.split(' ').filter_map(parse).collect();
        next_step(&registered, 2, &parse(own).unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn the_first_registrations_are_the_cluster() {
        assert_eq!(step("", "1:a=x"), Ok(Step::Register));
        assert_eq!(step("1:a=x", "1:a=x"), Ok(Step::Wait));
        assert_eq!(step("1:old-name=x 2:b=y", "1:a=x"), Ok(Step::Register));
        assert_eq!(step("2:b=y 1:a=x 3:b=z", "1:a=x"), Ok(Step::Done("b=y,a=x".into())));
        for registered in ["2:b=y 3:c=z", "2:b=y 3:c=z 1:a=x"] {
            assert!(step(registered, "1:a=x").unwrap_err().contains("cluster is full"));
        }
    }

    #[test]
    fn a_name_is_registered_once() {
        for registered in ["2:a=y", "2:a=y 1:a=x"] {
            assert!(step(registered, "1:a=x").unwrap_err().contains("the name \"a\" is registered"));
        }
    }

    #[test]
    fn a_token_stays_within_the_registry() {
        assert_eq!(directory("/a//b/").unwrap(), "/_etcd/registry/a/b");
        assert!(directory("../a").is_err() && directory("/").is_err());
    }
}
