//! A member that is built and does not run yet.

use std::path::Path;

use super::*;
use crate::base::config::Url;

/// Its first clients were refused as a learner's are, which no client tries again.
#[tokio::test]
async fn a_member_that_has_no_membership_yet_is_no_learner() {
    let folder = tempfile::tempdir().expect("a folder");
    let config = Config {
        data_dir: folder.path().join("member"),
        listen_client_urls: vec![Url::localhost(0)],
        listen_peer_urls: vec![Url::localhost(0)],
        ..Config::default()
    };
    let store = Store::build(config, crate::Seams::real()).await.expect("it is built");
    let status = store.running.handle.status();
    assert_eq!((status.last_index, status.learner), (0, false));
    let backup = store.context.confirm_state_is_whole().await.expect_err("an empty state is no backup");
    assert!(backup.message().contains("has not caught up"), "{backup}");
    let over = CancellationToken::new();
    over.cancel();
    store.run(over).await.expect("it ends in order");
}

fn on_free_ports(data_dir: &Path) -> Config {
    let (listen_client_urls, listen_peer_urls) = (vec![Url::localhost(0)], vec![Url::localhost(0)]);
    Config { data_dir: data_dir.into(), listen_client_urls, listen_peer_urls, ..Config::default() }
}

/// Runs a member until it has committed an entry.
async fn run_until_ready(config: Config) {
    let (store, stop) = (Store::build(config, crate::Seams::real()).await.unwrap(), CancellationToken::new());
    let ready = store.ready().map(|()| stop.cancel());
    let run = futures::future::join(store.run(stop.clone()), ready);
    tokio::time::timeout(Duration::from_secs(60), run).await.unwrap().0.unwrap();
}

#[tokio::test]
async fn a_member_starts_although_the_disks_of_its_data_and_its_log_are_full() {
    use std::io::Read as _;
    use std::process::{Command, Stdio};

    let directory = tempfile::tempdir().unwrap();
    let under = |root: &Path| Config { wal_dir: Some(root.join("log")), ..on_free_ports(&root.join("data")) };
    run_until_ready(under(directory.path())).await;
    // The mounts last until the shell's input is closed.
    let script = "for it in data log; do mkdir -p full/$it && mount -t tmpfs -o size=16m tmpfs full/$it \
        && cp -r --sparse=never $it/. full/$it && ! cat /dev/zero >full/$it/filler 2>&- || exit; done; echo; read it";
    let mut shell = Command::new("unshare");
    shell.args(["-rm", "sh", "-c", script]).current_dir(&directory).stdin(Stdio::piped()).stdout(Stdio::piped());
    let Ok(mut shell) = shell.spawn() else { return fairlead_dev::skip!("unshare is not installed") };
    if shell.stdout.take().unwrap().read_exact(&mut [0]).is_ok() {
        run_until_ready(under(Path::new(&format!("/proc/{}/cwd/full", shell.id())))).await;
    } else {
        fairlead_dev::skip!("cannot mount a tmpfs");
    }
    shell.wait().unwrap();
}
