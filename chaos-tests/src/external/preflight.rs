//! Connects to each endpoint and checks, before any load, that it serves, belongs to the same cluster and grants the rights.
//!
//! Nothing is written until every endpoint has served a read.

use std::time::Duration;

use fairlead_etcd_client::{Channel, Client, Error, Options, kv, pb};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::Settings;
use crate::traffic::etcd::Seat;
use crate::traffic::etcd::token::{NOT_ENABLED, Token};

const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Before this version etcd sends wrong progress notifications even without a fault (etcd#15220, etcd#20221).
const PROGRESS_SINCE: [u32; 3] = [3, 6, 2];
const QUOTA_PERCENT_MAX: i64 = 90;
/// For requests in flight and the final writes, which a tenth of a small quota does not hold.
const FREE_BYTES_MIN: i64 = 1 << 20;
const DENIED: &str = "permission denied";

/// An endpoint of a voting member. The load and the probes share its one connection.
#[derive(Clone, Debug)]
pub(super) struct Endpoint {
    pub(super) seat: Seat,
    /// For requests that are not recorded.
    pub(super) client: Client,
    /// Of the first response.
    pub(super) header: pb::ResponseHeader,
    /// `None` if the user may not call Status.
    pub(super) version: Option<String>,
}

impl Endpoint {
    pub(super) fn has_reliable_progress(&self) -> bool {
        let numbers = self.version.iter().flat_map(|it| it.split(['.', '-'])).map_while(|it| it.parse::<u32>().ok());
        numbers.ge(PROGRESS_SINCE)
    }
}

/// The endpoints without learners, or a message that names each unusable one. Writes nothing.
pub(super) async fn connect(settings: &Settings, prefix: &str) -> Result<Vec<Endpoint>, String> {
    let each = join_all((0..settings.endpoints.len()).map(|index| connect_one(settings, index, prefix))).await;
    let (mut endpoints, mut problems) = (Vec::<Endpoint>::new(), Vec::new());
    for (url, connected) in settings.endpoints.iter().zip(each) {
        match connected {
            Ok((_, Some(problem))) => problems.push(format!("{url} {problem}")),
            Ok((endpoint, None)) => endpoints.push(endpoint),
            Err(error) if error.message().contains("not supported for learner") => {
                (settings.schedule.show)(&format!("{url} is a learner: it gets no load and is not checked"));
            }
            Err(error) => problems.push(explain("read from", url, &error, settings)),
        }
    }
    if let Some(pair) = endpoints.windows(2).find(|pair| pair[0].header.cluster_id != pair[1].header.cluster_id) {
        problems.push(different_clusters(&pair[0], &pair[1]));
    }
    if endpoints.is_empty() && problems.is_empty() {
        problems.push("--endpoints has no voting member".to_owned());
    }
    if endpoints.iter().any(|it| it.version.is_none()) && settings.schedule.faults.has_targets() {
        problems.push("a fault has a `target`, but this user may not call Status to find the leader".to_owned());
    }
    if !problems.is_empty() {
        return Err(problems.join("\n"));
    }
    check_members(settings, &endpoints).await.map(|()| endpoints)
}

/// A voter without an endpoint could stay down unnoticed, and the next fault would then take the quorum.
async fn check_members(settings: &Settings, endpoints: &[Endpoint]) -> Result<(), String> {
    let why = match endpoints[0].client.member_list(false).await {
        Ok(list) => {
            let is_listed = |id| endpoints.iter().any(|endpoint| endpoint.header.member_id == id);
            let unlisted = list.members.iter().filter(|member| !member.is_learner && !is_listed(member.id));
            let names: Vec<_> = unlisted.map(|member| format!("{:?}", member.name)).collect();
            if names.is_empty() {
                return Ok(());
            }
            format!("--endpoints lacks the members {}", names.join(", "))
        }
        Err(error) => format!("cannot list the members: {error}"),
    };
    if !settings.schedule.faults.0.is_empty() {
        return Err(format!("{why}; --faults needs the client URL of every voting member"));
    }
    (settings.schedule.show)(&format!("{why}; only members that respond at an endpoint are checked"));
    Ok(())
}

/// The endpoint, and why its member should get no load. Like etcdctl, it waits for a member that is starting.
async fn connect_one(settings: &Settings, index: usize, prefix: &str) -> Result<(Endpoint, Option<String>), Error> {
    let (url, limit) = (&settings.endpoints[index], settings.client.request_timeout);
    let channel = Channel::to(url, settings.client.tls.as_ref(), settings.client.connect)?;
    let options = Options { read_attempt_timeout: limit, ..settings.client.clone() };
    let mut client = Client::over([(url.clone(), channel.clone())], options)?;
    if let Some(credentials) = &settings.credentials {
        client = client.with_credentials(credentials.clone());
    }
    let deadline = Instant::now() + limit;
    let read = loop {
        match client.range(pb::RangeRequest { count_only: true, ..kv::prefix(prefix.to_owned()) }).await {
            Err(error) if error.is_transient() && !error.message().contains("learner") && Instant::now() < deadline => {
                sleep(RETRY_PAUSE).await;
            }
            read => break read?,
        }
    };
    let status = match client.status().await {
        Err(error) if error.message().contains(DENIED) => None,
        status => Some(status?),
    };
    let token = log_in(&client, settings).await?;
    let seat = Seat { way: Some(channel), token, ..Seat::at(index as u64 + 1, url.clone()) };
    let taken = (read.count > 0).then(|| format!("already has keys below {prefix}"));
    let problem = taken.or(status.as_ref().and_then(|status| lacks_space(status, 0)));
    let version = status.map(|status| status.version);
    Ok((Endpoint { seat, client, header: read.header.unwrap_or_default(), version }, problem))
}

/// The load starts with a token: without one, a member would take the client certificate's name for the user.
async fn log_in(client: &Client, settings: &Settings) -> Result<Token, Error> {
    let Some(credentials) = &settings.credentials else { return Ok(Token::manual()) };
    let token = Token::user(client.clone(), credentials.clone());
    match client.authenticate(credentials).await {
        Err(error) if error.message().contains(NOT_ENABLED) => {}
        first => token.set(Some(&first?)),
    }
    Ok(token)
}

/// Why more writes could stop the store for its other clients. etcd reports its quota from 3.6 on.
///
/// Deletions take space too, so the clean-up's `removal_bytes` count as used.
pub(super) fn lacks_space(status: &pb::StatusResponse, removal_bytes: i64) -> Option<String> {
    let (quota, used) = (status.db_size_quota, status.db_size.saturating_add(removal_bytes));
    let is_full = quota > 0 && used > (quota / 100 * QUOTA_PERCENT_MAX).min(quota - FREE_BYTES_MIN);
    (is_full || status.errors.iter().any(|error| error.contains("NOSPACE")))
        .then(|| "is too close to its quota; compact and defragment it, or raise --quota-backend-bytes".to_owned())
}

/// Writes and watches through each endpoint. On failure, also returns whether anything may have been written.
pub(super) async fn check_rights(
    settings: &Settings,
    endpoints: &[Endpoint],
    prefix: &str,
) -> Result<(), (String, bool)> {
    for (index, endpoint) in endpoints.iter().enumerate() {
        let (url, client) = (&endpoint.seat.url, &endpoint.client);
        let put = pb::PutRequest { prev_kv: true, ..kv::put(format!("{prefix}probe"), "") };
        let put = client.put(put).await;
        let put = put.map_err(|it| (explain("write to", url, &it, settings), index > 0 || it.is_outcome_unknown()))?;
        // Clusters that were started with the same flags have the same ID.
        if index > 0 && put.prev_kv.is_none() {
            return Err((different_clusters(&endpoints[0], endpoint), true));
        }
        let mut watch = client.watch(kv::watch_prefix(prefix.to_owned()));
        let opened = timeout(settings.client.request_timeout, watch.open()).await;
        let opened = opened.map_err(|_| (format!("cannot watch {url}: no response in time"), true))?;
        opened.map_err(|error| (explain("watch", url, &error, settings), true))?;
    }
    Ok(())
}

fn different_clusters(one: &Endpoint, other: &Endpoint) -> String {
    format!("{} and {} belong to different clusters", one.seat.url, other.seat.url)
}

fn explain(operation: &str, url: &str, error: &Error, settings: &Settings) -> String {
    let cause = match (std::error::Error::source(error), error.message()) {
        (Some(source), _) => source.to_string(),
        (None, "") => error.to_string(),
        (None, message) => message.to_owned(),
    };
    let advice = if cause.contains(DENIED) {
        format!("the user needs readwrite permission on the prefix {}, or another --prefix", settings.prefix)
    } else if cause.contains("user name is empty") || cause.contains("authentication failed") {
        "check --user and its password".to_owned()
    } else if url.starts_with("http://") {
        // A TLS port ends a plain connection with errors that do not name TLS, such as a broken pipe.
        "use https:// and --cacert if the members use TLS, or else check that the URL has the client port and that the cluster has a leader"
            .to_owned()
    } else {
        "check that the URL has the client port, --cacert, --cert and --key, and that the cluster has a leader"
            .to_owned()
    };
    format!("cannot {operation} {url}: {cause}; {advice}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_must_leave_room_for_the_clean_up() {
        for (quota_kib, used_kib, removal_kib, is_lacking) in [
            (0, 900, 0, false),
            (512, 20, 0, true),
            (4_096, 3_000, 0, false),
            (4_096, 3_100, 0, true),
            (100_000, 85_000, 4_000, false),
            (100_000, 85_000, 6_000, true),
        ] {
            let status =
                pb::StatusResponse { db_size_quota: quota_kib << 10, db_size: used_kib << 10, ..Default::default() };
            assert_eq!(lacks_space(&status, removal_kib << 10).is_some(), is_lacking, "{quota_kib} {used_kib}");
        }
    }
}
