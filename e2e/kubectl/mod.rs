//! kubectl at home: transcripts of its commands against whole clusters, each line of output as expected.
//!
//! `fairlead demo` starts them: three members of the store, two apiservers on them, and controllers. The transcripts beside this
//! file are played at once, each in a namespace of its name, on our own store and then on a real etcd, and the same must be said.
//! `UPDATE=1` writes what was said on ours into them: read the difference before you commit it. What differs from run to run is
//! levelled first ([`level`]). No scheduler and no kubelet are there, so nothing waits for their work. `PLAY=get,apply` plays
//! these alone.
//!
//! Needs `etcd` and `kubectl` (Debian: `etcd-server`, `kubernetes-client`); says that it was skipped where kubectl is missing.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

mod cluster;
pub(crate) mod level;
pub(crate) mod player;
pub(crate) mod transcript;

use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use cluster::Cluster;
use player::Player;

const TRANSCRIPTS: [&str; 9] = ["apply", "change", "cluster", "create", "custom", "delete", "describe", "get", "pond"];
/// `make test` plays this one, on our store only.
const QUICK: &str = "apply";

fn is_quick() -> bool {
    std::env::var_os("FAIRLEAD_QUICK").is_some()
}

fn path(name: &str) -> PathBuf {
    // Not the folder of the build: clones share their target folder. Cargo runs tests in the folder of their crate.
    std::env::current_dir().unwrap().join(format!("../e2e/kubectl/{name}.txt"))
}

/// Plays all on a new cluster.
fn play_all(store: Option<&str>, update: bool) {
    let (begun, chosen) = (Instant::now(), std::env::var("PLAY").ok());
    let chosen = chosen.or_else(|| (is_quick() && !update).then(|| QUICK.to_owned()));
    let is_chosen = |name: &&str| chosen.as_ref().is_none_or(|chosen| chosen.split(',').any(|each| each == *name));
    let cluster = Cluster::start(store);
    println!("on {} after {:?}", store.unwrap_or("our own store"), begun.elapsed());
    let wrong = std::thread::scope(|scope| {
        let kubeconfig = &cluster.kubeconfig;
        let begin = |name| scope.spawn(move || Player::new(name, kubeconfig, None).play(&path(name), update));
        let plays: Vec<_> = TRANSCRIPTS.into_iter().filter(is_chosen).map(begin).collect();
        plays.into_iter().flat_map(|play| play.join().unwrap()).collect::<Vec<_>>()
    });
    println!("played after {:?}", begun.elapsed());
    let store = store.unwrap_or("our own store");
    assert!(wrong.is_empty(), "on {store} {} steps said something else:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn kubectl_says_what_it_says_of_upstreams_server_whatever_the_store() {
    if Command::new("kubectl").args(["version", "--client"]).output().is_err() {
        return fairlead_dev::skip!("there is no kubectl here");
    }
    if std::env::var_os("UPDATE").is_some() {
        return play_all(None, true);
    }
    play_all(None, false);
    if is_quick() {
        return;
    }
    let etcd = std::env::var("FAIRLEAD_ETCD_BIN").unwrap_or_else(|_| "etcd".to_owned());
    play_all(Some(&etcd), false);
}
