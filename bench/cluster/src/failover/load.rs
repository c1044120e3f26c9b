//! An open loop of writes across one fault, a watch of them, and the check that each took effect once.
//!
//! A write is due every [`INTERVAL`], whatever became of earlier ones, and its times count from then. Each has a key of its own.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use fairlead_bench_common::control_plane::{self, until};
use fairlead_bench_common::error::{During as _, Error, Result, require};
use fairlead_client::cache::InformerOptions;
use fairlead_client::rest::ListOptions;
use fairlead_client::typed::{Api, Informer};
use fairlead_errors::chain;
use fairlead_etcd_client::{self as etcd, Update, kv, mvccpb};
use fairlead_typed::core_v1::ConfigMap;
use futures::StreamExt as _;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::cluster::connect;
use super::table::Round;
use crate::control_plane::api;
use crate::objects::NAMESPACE;

const INTERVAL: Duration = Duration::from_millis(5);
/// Longer than etcd's own limit of 7 s. It also bounds the writes in flight, to 2,000.
const WRITE_WITHIN: Duration = Duration::from_secs(10);
/// The cluster has recovered when so many writes that began after the fault have succeeded. A signal takes a moment to act.
const RECOVERED_WRITES: usize = 10;
/// How long the writes go on after that.
const LEAD_OUT: Duration = Duration::from_secs(1);
const EVENTS_WITHIN: Duration = Duration::from_secs(30);
/// kube-apiserver serves 100 requests at a time on a connection, and a further one would wait for them.
const APISERVER_CONNECTIONS: usize = 25;
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);

/// The writes of one round, whose names are `prefix` and an index.
pub(super) struct Writer {
    prefix: String,
    via: Via,
}

enum Via {
    /// Puts use a client for each member, and reads and the watch the one for all.
    Store { each: Vec<Member>, all: etcd::Client },
    /// One for each connection.
    Apiserver(Vec<Api<ConfigMap>>),
}

struct Member {
    client: etcd::Client,
    /// It gets no puts from a failed connect until it responds again.
    is_down: Cell<bool>,
}

pub(super) struct Write {
    due: Instant,
    /// When it succeeded or failed.
    ended: Instant,
    /// The revision of its response.
    acknowledged: Option<i64>,
    event: Option<Instant>,
}

/// The revision and the version of each stored key, by index.
type Stored = BTreeMap<usize, (i64, i64)>;

impl Writer {
    /// The watch begins at the first of `urls`.
    pub(super) fn store(urls: impl Iterator<Item = String>, round: u16) -> Result<Writer> {
        let urls: Vec<_> = urls.collect();
        let member = |url| Ok(Member { client: connect(url)?, is_down: Cell::new(false) });
        let via = Via::Store { each: urls.chunks(1).map(member).collect::<Result<_>>()?, all: connect(&urls)? };
        Ok(Writer { prefix: format!("round-{round}-"), via })
    }

    pub(super) async fn apiserver(kubeconfig: &Path, round: u16) -> Result<Writer> {
        let mut apis = Vec::new();
        for _ in 0..APISERVER_CONNECTIONS {
            let api: Api<ConfigMap> = api(&control_plane::connect(kubeconfig)?);
            api.get("none").await.during("connect to the apiserver")?;
            apis.push(api);
        }
        Ok(Writer { prefix: format!("round-{round}-"), via: Via::Apiserver(apis) })
    }

    /// Never returns.
    async fn reconnect(&self) {
        let Via::Store { each, .. } = &self.via else { return std::future::pending().await };
        loop {
            sleep(RECONNECT_INTERVAL).await;
            for member in each.iter().filter(|member| member.is_down.get()) {
                member.is_down.set(member.client.status().await.is_err());
            }
        }
    }

    fn index(&self, name: &str) -> Option<usize> {
        name.strip_prefix(&self.prefix)?.parse().ok()
    }

    fn key_index(&self, pair: &mvccpb::KeyValue) -> Option<usize> {
        self.index(std::str::from_utf8(&pair.key).ok()?)
    }

    /// Returns the write's revision, or the error's text.
    async fn write(&self, index: usize) -> std::result::Result<i64, String> {
        let name = format!("{}{index}", self.prefix);
        match &self.via {
            // As etcd's Go client: the members in turn, and another one only if none has begun the put.
            Via::Store { each, .. } => {
                for member in each.iter().cycle().skip(index % each.len()).take(each.len()) {
                    if member.is_down.get() {
                        continue;
                    }
                    match member.client.put(kv::put(name.clone(), "value")).await {
                        Ok(response) => return Ok(response.header.map_or(0, |header| header.revision)),
                        Err(etcd::Error::Unreachable { .. }) => member.is_down.set(true),
                        Err(error) => return Err(error.message().to_owned()),
                    }
                }
                Err("no member is reachable".to_owned())
            }
            Via::Apiserver(apis) => match apis[index % apis.len()].create(&ConfigMap::named(NAMESPACE, &name)).await {
                Ok(created) => Ok(revision(&created)),
                Err(error) => Err(chain(&error).replace(&name, "NAME")),
            },
        }
    }

    /// Sets `is_open` once nothing can be missed, and reports the index of each event. Returns only if it fails.
    async fn watch(&self, is_open: &Cell<bool>, seen: &dyn Fn(usize)) -> Result<()> {
        match &self.via {
            Via::Store { all, .. } => {
                let mut watch = all.watch(kv::watch_prefix(self.prefix.clone()).without_leader());
                watch.open().await.during("open the watch")?;
                is_open.set(true);
                loop {
                    if let Update::Events { events, .. } = watch.next().await.during("watch")? {
                        events.iter().filter_map(|event| self.key_index(event.kv.as_ref()?)).for_each(seen);
                    }
                }
            }
            Via::Apiserver(apis) => {
                let informer = Informer::new(&apis[0], InformerOptions::default());
                let mut changes = informer.changes(None);
                let read = async {
                    informer.synced().await;
                    is_open.set(true);
                    while let Some(change) = changes.next().await {
                        self.index(change.object().name()).into_iter().for_each(seen);
                    }
                };
                tokio::join!(informer.run(CancellationToken::new()), read);
                Err(Error::new("the watch has ended".to_owned()))
            }
        }
    }

    pub(super) async fn read_back(&self) -> Result<Stored> {
        Ok(match &self.via {
            Via::Store { all, .. } => {
                let pairs = all.range(kv::prefix(self.prefix.clone())).await.during("read the keys")?.kvs;
                pairs.iter().filter_map(|it| Some((self.key_index(it)?, (it.mod_revision, it.version)))).collect()
            }
            // A create that is applied twice meets itself, and fails.
            Via::Apiserver(apis) => {
                let objects = apis[0].list(&ListOptions::default()).await.during("list the ConfigMaps")?;
                objects.iter().filter_map(|it| Some((self.index(it.name())?, (revision(it), 1)))).collect()
            }
        })
    }
}

fn revision(object: &ConfigMap) -> i64 {
    object.resource_version().parse().unwrap_or(0)
}

/// Writes for `lead_in`, during `strike` and until the cluster has recovered. Then waits for every response and event.
pub(super) async fn across(
    writer: &Writer,
    lead_in: Duration,
    strike: LocalBoxFuture<'_, Result<()>>,
) -> Result<(Round, Vec<Write>)> {
    let (writes, mut errors) = (RefCell::new(Vec::<Write>::new()), BTreeMap::new());
    let (is_watching, is_over) = (Cell::new(false), Cell::new(false));
    let seen = |index: usize| {
        if let Some(write) = writes.borrow_mut().get_mut(index) {
            write.event.get_or_insert_with(Instant::now);
        }
    };
    let send = async {
        let (mut ticks, mut pending) = (interval(INTERVAL), FuturesUnordered::new());
        loop {
            tokio::select! {
                due = ticks.tick(), if !is_over.get() => {
                    let index = writes.borrow().len();
                    writes.borrow_mut().push(Write { due, ended: due, acknowledged: None, event: None });
                    pending.push(async move { (index, timeout(WRITE_WITHIN, writer.write(index)).await) });
                }
                Some((index, result)) = pending.next() => {
                    let write = &mut writes.borrow_mut()[index];
                    write.ended = Instant::now();
                    match result.unwrap_or_else(|_| Err("no response".to_owned())) {
                        Ok(revision) => write.acknowledged = Some(revision),
                        Err(error) => *errors.entry(error).or_insert(0) += 1,
                    }
                }
                else => return Ok(()),
            }
        }
    };
    let fault = async {
        sleep(lead_in).await;
        let struck = Instant::now();
        strike.await?;
        let first = writes.borrow().len();
        let succeeded = || writes.borrow()[first..].iter().filter(|write| write.acknowledged.is_some()).count();
        until(async || Ok(succeeded() >= RECOVERED_WRITES)).await?;
        sleep(LEAD_OUT).await;
        is_over.set(true);
        Ok::<_, Error>(struck)
    };
    let round = async {
        until(async || Ok(is_watching.get())).await?;
        let (struck, ()) = tokio::try_join!(fault, send)?;
        let has_events = async || Ok(writes.borrow().iter().all(|it| it.acknowledged.is_none() || it.event.is_some()));
        timeout(EVENTS_WITHIN, until(has_events)).await.during("watch every acknowledged write")??;
        Ok::<_, Error>(struck)
    };
    let struck = tokio::select! {
        struck = round => struck?,
        Err(error) = writer.watch(&is_watching, &seen) => return Err(error),
        () = writer.reconnect() => unreachable!("it never returns"),
    };
    let writes = writes.into_inner();
    Ok((Round { errors, ..figures(&writes, struck) }, writes))
}

/// The worst of the intervals that end after the fault.
fn figures(writes: &[Write], struck: Instant) -> Round {
    let longest = |intervals: &mut dyn Iterator<Item = (Instant, Instant)>| {
        intervals.filter(|(_, end)| *end > struck).map(|(start, end)| (end - start).as_secs_f64()).fold(0.0, f64::max)
    };
    let mut responses: Vec<_> = writes.iter().filter_map(|write| write.acknowledged.map(|_| write.ended)).collect();
    responses.extend(writes.first().map(|write| write.due));
    responses.sort();
    // A lost write has no event, and would make its store look prompt. It counts until the event of the next write that has one.
    let mut next_event = None;
    let mut events = writes.iter().rev().filter_map(|write| {
        next_event = write.event.or(next_event);
        Some((write.due, next_event?))
    });
    Round {
        gap_seconds: longest(&mut responses.windows(2).map(|pair| (pair[0], pair[1]))),
        slowest_seconds: longest(&mut writes.iter().map(|write| (write.due, write.ended))),
        watch_delay_seconds: longest(&mut events),
        writes: writes.len(),
        errors: BTreeMap::new(),
        ..Round::default()
    }
}

/// Every acknowledged write is stored with the revision of its response, and no write, failed or not, was applied twice.
pub(super) fn check_exactly_once(writes: &[Write], stored: &Stored) -> Result<()> {
    for (index, write) in writes.iter().enumerate() {
        let (revision, version) = stored.get(&index).copied().unzip();
        require(version.is_none_or(|version| version == 1), format_args!("write {index} was applied more than once"))?;
        if let Some(acknowledged) = write.acknowledged {
            let lost =
                format_args!("write {index} was acknowledged at revision {acknowledged}, and is not stored at it");
            require(revision == Some(acknowledged), lost)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_write_widens_the_gap_and_the_watch_delay() {
        let begun = Instant::now();
        let at = |seconds| begun + Duration::from_secs(seconds);
        let write = |due, done: Option<u64>| Write {
            due: at(due),
            ended: at(done.unwrap_or(due + 4)),
            acknowledged: done.map(|_| 1),
            event: done.map(|done| at(done + 1)),
        };
        // The first is slow before the fault, which does not count.
        let writes = [write(0, Some(20)), write(20, Some(21)), write(23, None), write(26, Some(28))];
        let round = figures(&writes, at(22));
        assert_eq!([round.gap_seconds, round.slowest_seconds, round.watch_delay_seconds], [7.0, 4.0, 6.0]);
    }

    #[test]
    fn a_write_that_is_lost_or_applied_twice_is_found() {
        let due = Instant::now();
        for (acknowledged, stored, is_right) in [
            (Some(5), Some((5, 1)), true),
            (None, Some((5, 1)), true),
            (None, None, true),
            (Some(5), None, false),
            (Some(5), Some((6, 1)), false),
            (Some(6), Some((6, 2)), false),
            (None, Some((6, 2)), false),
        ] {
            let write = Write { due, ended: due, acknowledged, event: None };
            let result = check_exactly_once(&[write], &stored.map(|it| (0, it)).into_iter().collect());
            assert_eq!(result.is_ok(), is_right, "{acknowledged:?} {stored:?}");
        }
    }
}
