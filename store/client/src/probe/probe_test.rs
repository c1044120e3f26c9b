//! A client of three members that pause, lose their leader or slow down; time is paused.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use prost::Message;
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;

use super::*;
use crate::{FirstCluster, Options, Update};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Healthy,
    Paused,
    /// Its process has ended.
    Dead,
    Leaderless,
    /// Serves local reads only, as when its disk hangs.
    Stuck,
    Slow(Duration),
    OfOtherCluster,
}

struct Member {
    mode: watch::Sender<Mode>,
    puts: AtomicUsize,
    watches: AtomicUsize,
}

fn frame(message: &impl Message) -> Result<Frame<Bytes>, Infallible> {
    let length = u32::try_from(message.encoded_len()).unwrap().to_be_bytes();
    Ok(Frame::data([&[0][..], &length, &message.encode_to_vec()].concat().into()))
}

impl Member {
    async fn serve(self: Arc<Self>, request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
        let method = request.uri().path().rsplit('/').next().unwrap().to_owned();
        self.puts.fetch_add(usize::from(method == "Put"), Ordering::Relaxed);
        let needs_leader = request.headers().contains_key("hasleader");
        let is_local = method == "MemberList"
            || method == "Range" && {
                let message = request.into_body().collect().await.unwrap().to_bytes();
                pb::RangeRequest::decode(&message[5..]).unwrap().serializable
            };
        let runs = |mode: &Mode| *mode != Mode::Paused && (*mode != Mode::Stuck || is_local);
        let mode = *self.mode.subscribe().wait_for(runs).await.unwrap();
        match mode {
            Mode::Dead => return Ok(Status::unavailable("there is no connection available").into_http()),
            Mode::Leaderless if method != "MemberList" || needs_leader => {
                return Ok(Status::unavailable("etcdserver: no leader").into_http());
            }
            Mode::Slow(delay) => sleep(delay).await,
            _ => {}
        }
        let body = if method == "Watch" {
            self.watches.fetch_add(1, Ordering::Relaxed);
            let created = pb::WatchResponse { created: true, ..Default::default() };
            let frames = stream::iter([frame(&created), frame(&pb::WatchResponse::default())]);
            Body::new(StreamBody::new(frames.chain(stream::pending())))
        } else {
            let ok = http::HeaderMap::from_iter([(Status::GRPC_STATUS, http::HeaderValue::from_static("0"))]);
            let header =
                pb::ResponseHeader { cluster_id: u64::from(mode == Mode::OfOtherCluster), ..Default::default() };
            let size = if mode == Mode::OfOtherCluster { 1 } else { 3 };
            let members = vec![pb::Member::default(); if method == "MemberList" { size } else { 0 }];
            let response = pb::MemberListResponse { header: Some(header), members };
            Body::new(StreamBody::new(stream::iter([frame(&response), Ok(Frame::trailers(ok))])))
        };
        Ok(http::Response::new(body))
    }

    fn set(&self, mode: Mode) {
        self.mode.send_replace(mode);
    }
}

/// Three members, and a client that has used each of them once.
async fn cluster() -> ([Arc<Member>; 3], Client) {
    let members = std::array::from_fn(|_| {
        Arc::new(Member { mode: watch::Sender::new(Mode::Healthy), puts: 0.into(), watches: 0.into() })
    });
    let channels = members.iter().cloned().enumerate().map(|(at, member)| {
        (format!("n{at}"), Channel::service(tower::service_fn(move |request| Arc::clone(&member).serve(request))))
    });
    let client = Client::over(channels, Options::default()).unwrap();
    assert_eq!(puts(&members, &client, 3).await, [1, 1, 1]);
    (members, client)
}

/// Sends puts one after another, all of which must succeed; returns how many each member received.
async fn puts(members: &[Arc<Member>; 3], client: &Client, count: usize) -> [usize; 3] {
    members.iter().for_each(|member| member.puts.store(0, Ordering::Relaxed));
    for _ in 0..count {
        client.put(kv::put("a", "1")).await.unwrap();
    }
    members.each_ref().map(|member| member.puts.load(Ordering::Relaxed))
}

#[tokio::test(start_paused = true)]
async fn idle_client_avoids_a_paused_or_leaderless_member_until_a_probe_succeeds() {
    for mode in [Mode::Paused, Mode::Leaderless] {
        let (members, client) = cluster().await;
        members[1].set(mode);
        for _ in 0..40 {
            sleep(Duration::from_secs(2)).await;
            assert_eq!(puts(&members, &client, 3).await[1], 0);
        }
        members[1].set(Mode::Healthy);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(puts(&members, &client, 3).await, [1, 1, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn writes_reach_another_cluster_only_if_most_endpoints_belong_to_it() {
    const MODES: [Mode; 4] = [Mode::Healthy, Mode::Leaderless, Mode::Paused, Mode::OfOtherCluster];
    for (case, has_run) in (0..64).flat_map(|case| [(case, false), (case, true)]) {
        let modes = [1, 4, 16].map(|digit| MODES[case / digit % 4]);
        let (members, client) = cluster().await;
        let client = client.with_cluster_check(if has_run { FirstCluster::Any } else { FirstCluster::Majority });
        if has_run {
            puts(&members, &client, 3).await;
            // No other process can have a member's address while its connection lasts.
            members.iter().for_each(|member| member.set(Mode::Dead));
            sleep(Duration::from_secs(3)).await;
        }
        let is_restored = modes.iter().filter(|mode| **mode == Mode::OfOtherCluster).count() > 1;
        let (store, stray) =
            if is_restored { (Mode::OfOtherCluster, Mode::Healthy) } else { (Mode::Healthy, Mode::OfOtherCluster) };
        members.iter().zip(modes).for_each(|(member, mode)| member.set(mode));
        if is_restored {
            sleep(Duration::from_secs(3)).await;
        }
        puts(&members, &client, 0).await;
        let mut serves = false;
        for _ in 0..6 {
            serves = client.put(kv::put("a", "1")).await.is_ok();
            sleep(Duration::from_secs(1)).await;
        }
        let mut strays = members.iter().zip(modes).filter(|(_, mode)| *mode == stray);
        assert!(strays.all(|(member, _)| member.puts.load(Ordering::Relaxed) == 0), "{modes:?} {has_run}");
        assert_eq!(serves, modes.contains(&store), "{modes:?} {has_run}");
    }
}

#[tokio::test(start_paused = true)]
async fn write_to_a_paused_member_fails_within_five_seconds_and_is_not_resent() {
    let (members, client) = cluster().await;
    members[0].set(Mode::Paused);
    let paused = Instant::now();
    assert!(client.put(kv::put("a", "1")).await.unwrap_err().is_outcome_unknown());
    assert!(paused.elapsed() < Duration::from_secs(5), "{:?}", paused.elapsed());
    assert_eq!(members.each_ref().map(|member| member.puts.load(Ordering::Relaxed)), [2, 1, 1]);
    assert_eq!(puts(&members, &client, 30).await[0], 0);
}

#[tokio::test(start_paused = true)]
async fn write_survives_a_short_pause_of_its_member() {
    let (members, client) = cluster().await;
    members[0].set(Mode::Paused);
    let (put, ()) = tokio::join!(client.put(kv::put("a", "1")), async {
        sleep(Duration::from_secs(3)).await;
        members[0].set(Mode::Healthy);
    });
    put.unwrap();
}

#[tokio::test(start_paused = true)]
async fn read_leaves_a_paused_member_within_two_seconds() {
    let (members, client) = cluster().await;
    members[0].set(Mode::Paused);
    timeout(Duration::from_secs(2), client.range(kv::key("a"))).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn watch_leaves_a_paused_member_within_two_seconds() {
    let (members, client) = cluster().await;
    let mut watch = client.watch(kv::watch_key("a"));
    assert_eq!(watch.next().await.unwrap(), Update::Progress { revision: 0 });
    members[0].set(Mode::Paused);
    timeout(Duration::from_secs(2), watch.next()).await.unwrap().unwrap();
    assert_eq!(members.each_ref().map(|member| member.watches.load(Ordering::Relaxed)), [1, 1, 0]);
}

#[tokio::test(start_paused = true)]
async fn member_that_failed_a_write_needs_a_linearizable_probe_to_return() {
    let (members, client) = cluster().await;
    members[0].set(Mode::Stuck);
    assert!(client.put(kv::put("a", "1")).await.unwrap_err().is_outcome_unknown());
    sleep(Duration::from_secs(30)).await;
    assert_eq!(puts(&members, &client, 6).await[0], 0);
}

#[tokio::test(start_paused = true)]
async fn cluster_that_is_too_slow_for_every_probe_still_gets_requests() {
    let (members, client) = cluster().await;
    members.iter().for_each(|member| member.set(Mode::Slow(Duration::from_secs(5))));
    sleep(Duration::from_secs(10)).await;
    assert_eq!(puts(&members, &client, 6).await.iter().sum::<usize>(), 6);
}

#[tokio::test(start_paused = true)]
async fn members_that_slow_down_together_keep_their_watches_and_take_one_round_trip() {
    for seconds in [2, 5, 9] {
        let (members, client) = cluster().await;
        let client = client.with_cluster_check(FirstCluster::Any).with_stall_timeouts(Duration::ZERO);
        let mut watch = client.watch(kv::watch_key("a"));
        watch.next().await.unwrap();
        for _ in 0..3 {
            puts(&members, &client, 1).await;
            sleep(QUIET / 3).await;
        }
        members.iter().for_each(|member| member.set(Mode::Slow(Duration::from_secs(seconds))));
        let requests = async {
            for _ in 0..6 {
                let begun = Instant::now();
                client.range(kv::key("a")).await.unwrap();
                puts(&members, &client, 1).await;
                assert_eq!(begun.elapsed().as_secs(), 2 * seconds);
            }
        };
        tokio::select! {
            () = requests => {}
            next = watch.receive() => panic!("the watch has left its member: {next:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn check_for_a_leader_needs_one_member_but_not_its_disk() {
    use Mode::{Dead, Healthy, Leaderless, Paused, Stuck};
    for (modes, expected) in [
        ([Paused, Dead, Healthy], Some(true)),
        ([Stuck; 3], Some(true)),
        ([Dead; 3], Some(false)),
        ([Paused, Dead, Leaderless], None),
    ] {
        let (members, client) = cluster().await;
        members.iter().zip(modes).for_each(|(member, mode)| member.set(mode));
        let result = timeout(TIMEOUT, client.until_member_has_leader()).await;
        assert_eq!(result.ok().map(|result| result.is_ok()), expected, "{modes:?}");
    }
}
