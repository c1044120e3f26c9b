//! Finds out whose data a store holds, and claims an empty one.

use std::time::Duration;

use fairlead_errors::chain;
use fairlead_etcd_client::{self as etcd, Client, Txn, compare, kv, pb};
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::Datastore;
use crate::error::{Error, Result, retry};

/// The command that has created the cluster, a space, and the cluster's ID.
const CLAIM: &str = "/fairlead/cluster";
const OBJECTS: &str = "/registry/";
/// An endpoint that takes longer is not compared with the others.
const COMPARISON_WITHIN: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// What a store holds. The keys of other applications do not count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Empty,
    Claimed(String),
    /// A cluster that has made no claim.
    Foreign,
}

/// A transaction that runs only if `key` was last modified at `revision`, which is 0 for an absent key.
pub(crate) fn if_unchanged(key: &str, revision: i64) -> Txn {
    Txn::new().when(compare::mod_revision(key.to_owned()).equals(revision))
}

/// The store's own cluster ID, and its content.
async fn read(client: &Client) -> std::result::Result<(u64, Content), etcd::Error> {
    let claim = client.range(kv::key(CLAIM)).await?;
    let pb::ResponseHeader { cluster_id, revision, .. } = claim.header.unwrap_or_default();
    if let Some(claim) = claim.kvs.first() {
        return Ok((cluster_id, Content::Claimed(String::from_utf8_lossy(&claim.value).into_owned())));
    }
    // At the same revision, because another server may claim the store meanwhile.
    for prefix in [OBJECTS, "/fairlead/keys", "/fairlead/names/"] {
        if client.range(pb::RangeRequest { count_only: true, revision, ..kv::prefix(prefix) }).await?.count > 0 {
            return Ok((cluster_id, Content::Foreign));
        }
    }
    Ok((cluster_id, Content::Empty))
}

impl Datastore {
    /// A failed request, with the flag to look at. The client has only the text of an error of TLS.
    pub(super) fn explain(&self, error: &etcd::Error) -> Error {
        let cause = chain(error);
        let has = |texts: &[&str]| texts.iter().any(|text| cause.contains(text));
        let advice = if has(&["invalid peer certificate"]) {
            "the store's certificate must be current, be issued by --datastore-cafile, and name the host in --datastore-endpoint"
        } else if has(&["received fatal alert"]) {
            "the store needs a current client certificate of a CA that it trusts, in --datastore-certfile and --datastore-keyfile, \
             and --datastore-endpoint must have its client port"
        } else if has(&["permission denied", "user name is empty"]) && matches!(error, etcd::Error::Refused { .. }) {
            "the common name of --datastore-certfile must be a user of the store who may read and write /registry/ and /fairlead/"
        } else {
            let scheme = if self.is_secure() { "serves TLS there" } else { "needs no TLS" };
            return Error::transient(format_args!(
                "{cause}; check that --datastore-endpoint has the store's client port, that the store {scheme}, and that a majority runs"
            ));
        };
        Error::permanent(format_args!("cannot use the store: {cause}; {advice}"))
    }

    /// Reads from the store that accounts for most endpoints. An empty one is about to be claimed, so no endpoint may disagree.
    pub(super) async fn inspect(&self, limit: Duration) -> Result<Content> {
        retry("the store", limit, async || {
            let client = self.connect()?;
            let found = read(&client).await;
            if let Ok((_, content @ Content::Claimed(_))) = found {
                return Ok(content);
            }
            let clients: Vec<_> = self.endpoints.iter().filter_map(|url| client.only(url)).collect();
            let each = join_all(clients.iter().map(|client| timeout(COMPARISON_WITHIN, read(client)))).await;
            let (mut responses, mut errors) = (Vec::new(), Vec::new());
            for (url, result) in self.endpoints.iter().zip(each) {
                match result {
                    Ok(Ok(response)) => responses.push((url, response)),
                    Ok(Err(error)) => errors.push(self.explain(&error)),
                    Err(_) => errors.push(Error::transient(format_args!("{url} does not respond"))),
                }
            }
            if let Some([(one, (id, _)), (other, (other_id, _))]) = responses.windows(2).find(|pair| pair[0].1 != pair[1].1) {
                let message = format!("--datastore-endpoint has {one} and {other}, which belong to different stores");
                let is_final = id != other_id && errors.is_empty() && (found.is_ok() || responses.iter().all(|it| it.1.1 == Content::Empty));
                return Err(if is_final { Error::permanent(message) } else { Error::transient(message) });
            }
            match (found, responses.first()) {
                (Ok((_, content)), _) => {
                    errors.iter().for_each(|error| tracing::warn!(%error, "one of the store's endpoints fails"));
                    Ok(content)
                }
                (Err(_), Some((url, _))) => Err(Error::transient(format_args!(
                    "{url} responds, but most of --datastore-endpoint do not confirm its cluster; start them, or list only the store's members"
                ))),
                (Err(error), None) => Err(errors.into_iter().find(|it| !it.is_transient()).unwrap_or_else(|| self.explain(&error))),
            }
        })
        .await
    }

    /// Writes `claim` and `entries` if the store is empty, and returns what it then holds.
    pub(super) async fn claim(&self, claim: &str, entries: &[pb::PutRequest], limit: Duration) -> Result<Content> {
        let puts = [kv::put(CLAIM, claim.to_owned())].into_iter().chain(entries.iter().cloned());
        let request = if_unchanged(CLAIM, 0).then_all(puts).build();
        retry("the store", limit, async || match self.inspect(limit).await? {
            Content::Empty => {
                self.check_writable().await?;
                self.connect()?.txn(request.clone()).await.map_err(|error| self.explain(&error))?;
                self.inspect(limit).await
            }
            content => Ok(content),
        })
        .await
    }

    /// Changes nothing: the store checks the permissions of both branches, also of one that is never taken.
    pub(super) async fn check_writable(&self) -> Result<()> {
        let puts = [OBJECTS, CLAIM].map(|key| kv::put(key, ""));
        let never = if_unchanged(CLAIM, -1).then_all(puts).build();
        self.connect()?.txn(never).await.map(drop).map_err(|error| self.explain(&error))
    }

    pub(super) async fn revision(&self) -> Result<i64> {
        let response = self.connect()?.range(kv::key(CLAIM)).await.map_err(|error| self.explain(&error))?;
        Ok(response.header.unwrap_or_default().revision)
    }

    /// Whether most endpoints respond, and none with this claim.
    async fn has_lost(&self, client: &Client, claim: &str) -> bool {
        let clients: Vec<_> = self.endpoints.iter().filter_map(|url| client.only(url)).collect();
        let responses: Vec<_> = join_all(clients.iter().map(read)).await.into_iter().flatten().collect();
        2 * responses.len() > clients.len() && responses.iter().all(|(_, content)| self.verify(content, claim).is_err())
    }

    /// Why a new cluster cannot be created in a store with this content.
    pub(super) fn occupied(&self, content: &Content) -> Error {
        let way_in = match content {
            Content::Claimed(claim) if claim.starts_with("server ") => {
                "join it with `fairlead server` and that cluster's server-token, "
            }
            Content::Claimed(claim) if claim.starts_with("dev ") => {
                "run `fairlead dev` with that cluster's --data-dir, "
            }
            Content::Claimed(claim) if claim.starts_with("components ") => {
                "run `fairlead components` with that cluster's directory, "
            }
            _ => "",
        };
        Error::permanent(format_args!(
            "{self} holds another cluster's data, so nothing was changed; {way_in}use another store, or see \
             docs/cluster/external-store.md#delete-a-cluster"
        ))
    }

    /// Why a server cannot join with a token that does not decrypt the store's keys. The cluster may still be the token's.
    pub(super) fn wrong_token(&self, content: &Content) -> Error {
        if !matches!(content, Content::Claimed(claim) if claim.starts_with("server ")) {
            return Error::permanent(format_args!("the token does not fit: {}", self.occupied(content)));
        }
        Error::permanent(format_args!(
            "the token does not fit: {self} has a cluster's keys under another token, so nothing was changed. If the store was \
             restored to before `fairlead token rotate`, first start a server that has its data directory, or copy the newest \
             cluster.json into this one, or give the token of the backup's time; see docs/cluster/external-store.md#back-up-and-restore. \
             Otherwise give the newest token, and check --datastore-endpoint"
        ))
    }

    /// Fails unless the store holds the cluster that a data directory was made for.
    pub(super) fn verify(&self, content: &Content, claim: &str) -> Result<()> {
        let found = match content {
            Content::Claimed(found) if found == claim => return Ok(()),
            Content::Empty => "no cluster",
            _ => "another cluster's data",
        };
        Err(Error::permanent(format_args!(
            "the data directory was made for another store: {self} holds {found}; correct --datastore-endpoint, restore the \
             store's backup, or use a new directory for a new cluster"
        )))
    }

    /// Returns once the store no longer holds the cluster, or `check` fails permanently. Outages are waited out.
    pub(super) async fn watch_claim(&self, claim: &str, check: impl AsyncFn(&Client) -> Result<()>) -> Error {
        loop {
            sleep(CHECK_INTERVAL).await;
            let Ok(client) = self.connect() else { continue };
            while let Ok((_, content)) = read(&client).await {
                if self.verify(&content, claim).is_err() {
                    if !self.has_lost(&client, claim).await {
                        break;
                    }
                    return Error::permanent(format_args!("{self} no longer holds this cluster; restore its backup"));
                }
                match check(&client).await {
                    Err(error) if !error.is_transient() => return error,
                    _ => sleep(CHECK_INTERVAL).await,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_from_before_a_token_rotation_is_not_called_foreign() {
        let store = Datastore { endpoints: vec!["http://a:1".into()], ca: None, identity: None };
        let error = store.wrong_token(&Content::Claimed("server 0a".into())).to_string();
        assert!(
            error.contains("restored to before `fairlead token rotate`") && error.contains("cluster.json"),
            "{error}"
        );
        assert!(!error.contains("another cluster") && !error.contains("delete"), "{error}");
        assert!(store.wrong_token(&Content::Foreign).to_string().contains("another cluster's data"));
    }
}
