//! F-68: clients meet a member that has started and not yet joined a quorum.

use std::time::Duration;

use anyhow::{Context as _, Result};
use fairlead_etcd_client::kv::key;
use fairlead_etcd_client::{Client, Options};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::{START_TAKES, Script, until_ok};
use crate::fault::figures;
use crate::history::admin::{self, register};
use crate::history::incident::{ANY_ENDPOINT, KEYS, WATCHED_KEY};
use crate::history::{Answer, Figures, Put, Request};
use crate::operate::call::{RETRY_AFTER, connect, record};
use crate::traffic::etcd::first_event;

/// etcdctl's default for a command.
const GET_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn staggered(script: &Script<'_>) -> Result<Figures> {
    let (hosts, first, key) = (script.hosts, script.any_voter()?, register(WATCHED_KEY, script.fault));
    for member in &script.voters {
        hosts.take_down(*member, false).await?;
    }
    hosts.bring_up(first).await?;
    let starting = async {
        sleep(script.time).await;
        script.recover(&script.peers(first), "after a restart of all members").await
    };
    let writing = async {
        sleep(script.time).await;
        let mut session = script.session(first)?;
        loop {
            let put = || Request::Put(Put { key: key.clone(), value: script.unique(), ..Put::default() });
            until_ok(&mut session, put).await;
            sleep(RETRY_AFTER).await;
        }
    };
    let watching = async {
        tokio::select! {
            biased;
            opened = first_event(&script.operator.recorder, script.seat(first), &key) => anyhow::Ok(opened?),
            failed = writing => failed,
        }
    };
    let (started, opened) =
        tokio::join!(biased; starting, timeout(script.time + START_TAKES + script.elections, watching));
    started?;
    Ok(figures([("member", first as u64 + 1), ("watches", opened.context("no watch received an event")??)]))
}

pub(super) async fn isolated(script: &Script<'_>) -> Result<Figures> {
    let (hosts, member) = (script.hosts, script.follower()?);
    hosts.take_down(member, false).await?;
    hosts.isolate(script.fault, &[member]);
    hosts.bring_up(member).await?;
    let gets = read_at_any_endpoint(script, member).await;
    hosts.reconnect(script.fault, &[member]);
    script.recover(&[], "after the member was connected again").await?;
    Ok(figures([("member", member as u64 + 1), ("gets", gets?)]))
}

/// Reads with new clients of two kinds for the fault's time. Both list `isolated` first. Returns the number of reads.
async fn read_at_any_endpoint(script: &Script<'_>, isolated: usize) -> Result<u64> {
    let endpoints = [vec![isolated], script.peers(isolated)].concat();
    let (until, mut gets) = (Instant::now() + script.time, 0);
    while Instant::now() < until {
        // Our client chooses by its own probes.
        get(script, &endpoints).await?;
        gets += 1;
        // The gRPC libraries take turns among the connections whose handshake is complete.
        let ready = join_all(endpoints.iter().map(|member| script.hosts.completes_handshake(*member))).await;
        for (member, ready) in endpoints.iter().zip(ready) {
            if ready == Some(true) {
                get(script, &[*member]).await?;
                gets += 1;
            }
        }
        sleep(RETRY_AFTER).await;
    }
    Ok(gets)
}

/// Records one linearizable read by a new client of these members.
async fn get(script: &Script<'_>, members: &[usize]) -> Result<()> {
    let mut channels = Vec::new();
    for member in members {
        channels.push((script.seat(*member).url.clone(), connect(script.seat(*member))?));
    }
    let client = Client::over(channels, Options { request_timeout: GET_TIMEOUT, ..Options::default() })?;
    let read = async { client.range(key(KEYS)).await.map_err(|error| Status::unavailable(error.to_string())) };
    let member = if let [member] = members { script.seat(*member).member } else { 0 };
    // The checker reports a failure.
    record(&script.operator.recorder, member, admin::listing(ANY_ENDPOINT), read, |_| Answer::Done).await.ok();
    Ok(())
}
