//! The start-up protocol of Debian's `etcd.service`, played without systemd.
//!
//! The unit has `Type=notify`, sets `ETCD_NAME` and `ETCD_DATA_DIR`, reads further variables from `/etc/default/etcd`, and runs
//! `etcd $DAEMON_ARGS`. It has no `SuccessExitStatus`, so a stop must not end with status 143.

use fairlead_etcd_client::kv;
use fairlead_test_support::wait::PATIENCE;
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::UnixDatagram;
use tokio::process::{Child, Command};

use super::{etcdctl, url};
use crate::node::Node;

/// Like `systemctl start`: returns once the member has reported that it is ready. `defaults` has lines of `NAME="value"`.
async fn start_unit(node: &Node, host: &str, defaults: &str) -> Child {
    let (program, socket) = (node.path("etcd"), node.path("notify"));
    std::os::unix::fs::symlink(crate::PROGRAM, &program).unwrap();
    let notifications = UnixDatagram::bind(&socket).unwrap();
    let (client, peer, daemon_args) =
        (url(node.client_port), url(node.peer_port), "--log-outputs member.log --unsafe-no-fsync");
    let mut command = Command::new(program);
    command
        .env_clear()
        .env("NOTIFY_SOCKET", socket)
        .env("ETCD_NAME", host)
        .env("ETCD_DATA_DIR", node.path("lib/default"));
    command.envs([("ETCD_LISTEN_CLIENT_URLS", &client), ("ETCD_ADVERTISE_CLIENT_URLS", &client)]);
    command.envs([("ETCD_LISTEN_PEER_URLS", &peer), ("ETCD_INITIAL_ADVERTISE_PEER_URLS", &peer)]);
    let variables = defaults.lines().filter_map(|line| line.split_once('='));
    command.envs(variables.map(|(name, value)| (name, value.trim_matches('"'))));
    command.env("DAEMON_ARGS", daemon_args).args(daemon_args.split(' '));
    let process = command.current_dir(node.path("")).kill_on_drop(true).spawn().unwrap();
    let mut state = [0; 64];
    let received = tokio::time::timeout(PATIENCE, notifications.recv(&mut state)).await;
    assert_eq!(&state[..received.unwrap_or_else(|_| panic!("not ready: {}", node.log())).unwrap()], b"READY=1");
    process
}

#[tokio::test]
async fn a_founder_and_a_learner_start_and_stop_as_the_unit_expects() {
    let [founder, learner] = [(); 2].map(|()| Node::new("http", ""));
    let founding = start_unit(&founder, "host-1", "").await;
    founder.client().put(kv::put("key", "value")).await.unwrap();
    assert!(founder.path("lib/default/member").exists());

    let add = format!("member add host-2 --learner --peer-urls={}", url(learner.peer_port));
    let defaults = etcdctl(&format!("--endpoints={} {add}", url(founder.client_port))).await;
    let joining = start_unit(&learner, "host-2", &defaults).await;
    assert!(learner.client().status().await.unwrap().is_learner);
    for mut process in [joining, founding] {
        kill_process(Pid::from_raw(process.id().unwrap().try_into().unwrap()).unwrap(), Signal::TERM).unwrap();
        assert_eq!(process.wait().await.unwrap().code(), Some(0));
    }
}

#[tokio::test]
async fn a_stop_that_is_cut_short_does_not_fail_the_unit() {
    let node = Node::new("http", "");
    let mut process = start_unit(&node, "host-1", "").await;
    let pid = Pid::from_raw(process.id().unwrap().try_into().unwrap()).unwrap();
    // Both signals arrive together, and the second ends the process as the time limit of a stop would.
    for signal in [Signal::STOP, Signal::TERM, Signal::INT, Signal::CONT] {
        kill_process(pid, signal).unwrap();
    }
    assert_eq!(process.wait().await.unwrap().code(), Some(0));
}
