//! `pod found`, `pod restore` and `pod recover`: create a cluster whose only member is this pod's. The other pods then join it.
//!
//! The pod first stops reporting that it is empty, and then checks that all others still do. So of two concurrent commands at most
//! one succeeds. The new member first runs on a Unix socket, so that no client reaches it before auth is enabled.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser;
use fairlead_etcd_client::{Channel, Client, ConnectOptions, Options as ClientOptions};
use fairlead_store::archive::timeline_of_backup;
use fairlead_store::base::config::{ClusterState, Config, InitialCluster, Tls, Url};
use fairlead_store::offline::recovery::{Salvage, Stopped};
use fairlead_store::offline::restore::set_root_password;
use fairlead_store::{Seams, Store};
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;

use super::auth::ExistingRoot;
use super::decision::{Pod, founding_obstacles};
use super::observe;
use super::settings::{self, Settings};
use super::volume::Volume;
use crate::role::member::etcdctl::time_limit;
use crate::role::process::runtime;
use crate::role::runbook;
use crate::role::snapshot::{self, Ends};

const RETRY: Duration = Duration::from_millis(250);

/// How long `pod run` may take to release the volume's lock, or to stop the member.
const HANDOVER_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub(super) struct Patience {
    /// How long to wait for pods that do not respond.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = time_limit)]
    timeout: Duration,
}

#[derive(Debug, clap::Args)]
pub(super) struct Restore {
    /// A snapshot or an archive: a path in the pod, an s3:// URL, or - for a snapshot on standard input.
    source: String,
    /// Keep the revision and the history of a snapshot. Use this only if no client has seen a later revision.
    #[arg(long)]
    keep_revision: bool,
    /// Give the restored user root the password of the chart's Secret, in place of another or of none.
    #[arg(long)]
    set_root_password: bool,
    #[command(flatten)]
    pub(super) patience: Patience,
    /// Further flags of `snapshot restore`, such as --to-time or --key-file.
    #[arg(last = true, value_name = "FLAGS")]
    flags: Vec<String>,
}

/// Where the new cluster's data comes from.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    Nothing,
    Backup(&'a Restore),
    OwnData,
}

pub(super) fn run(settings: &Settings, origin: Origin<'_>, patience: &Patience) -> Result<()> {
    let volume = Volume::of(&settings.member.config.data_dir)?;
    let lock = retry(|| volume.try_lock())?.context("another command is founding a cluster in this pod")?;
    let built = build(settings, &volume, origin, patience.timeout).context("nothing was founded")?;
    volume.commit_founding(&built)?;
    drop(lock);
    println!("founded a cluster in {}; the other pods join it now", settings.name(settings.ordinal));
    Ok(())
}

/// Repeats `attempt` until it has a result, for at most [`HANDOVER_MAX`].
fn retry<T>(mut attempt: impl FnMut() -> Result<Option<T>>) -> Result<Option<T>> {
    let began = Instant::now();
    loop {
        match attempt()? {
            None if began.elapsed() < HANDOVER_MAX => std::thread::sleep(RETRY),
            result => return Ok(result),
        }
    }
}

/// Returns the new data directory.
fn build(settings: &Settings, volume: &Volume, origin: Origin<'_>, timeout: Duration) -> Result<PathBuf> {
    match (origin, volume.has_member()) {
        (Origin::OwnData, false) => {
            bail!("this pod's volume is empty; run the command on the pod with the newest data")
        }
        (Origin::Nothing | Origin::Backup(_), true) => bail!("this pod's volume already has data"),
        _ => {}
    }
    let sets_password = matches!(origin, Origin::Backup(args) if args.set_root_password);
    ensure!(!sets_password || settings.root_password.is_some(), "--set-root-password needs auth.enabled");
    let runtime = runtime("pod")?;
    // Also before the founding begins, because that stops this pod's member.
    runtime.block_on(check_pods(settings, timeout))?;
    let (scratch, data_dir) = volume.begin_founding()?;
    runtime.block_on(check_pods(settings, timeout))?;
    let config = config(settings, &scratch, &data_dir)?;
    let file = scratch.join("snapshot.db");
    match origin {
        Origin::Nothing => {}
        Origin::Backup(args) if args.source == "-" => {
            let copied = File::create(&file).and_then(|mut to| std::io::copy(&mut std::io::stdin().lock(), &mut to));
            ensure!(copied.context("cannot store the snapshot")? > 0, "standard input is empty; use `kubectl exec -i`");
            restore(&config, &file, args.keep_revision, archive_ends(settings, None).revision, &args.flags)?;
        }
        Origin::Backup(args) => {
            let known = archive_ends(settings, None).revision;
            restore(&config, args.source.as_ref(), args.keep_revision, known, &args.flags)?;
        }
        Origin::OwnData => restore(&config, &file, false, salvage(settings, volume, &file)?, &[])?,
    }
    if let Some(password) = settings.root_password.as_ref().filter(|_| sets_password) {
        set_root_password(&data_dir, password, &settings.member.config.auth).context("cannot set root's password")?;
    }
    runtime.block_on(first_start(settings, config))?;
    // Dropping the runtime waits for the member's blocking tasks.
    Ok(data_dir)
}

async fn check_pods(settings: &Settings, timeout: Duration) -> Result<()> {
    let began = Instant::now();
    loop {
        let seen = observe::pods(settings, settings::read_size()?).await;
        let obstacles = founding_obstacles(settings.ordinal, &seen.view);
        if obstacles.is_empty() {
            return Ok(());
        }
        ensure!(
            began.elapsed() < timeout && obstacles.iter().all(|at| seen.view.pods[*at] == Pod::Silent),
            "every other pod must confirm that its volume is empty, and there must be no quorum. Now {}",
            seen.describe(settings)
        );
        tokio::time::sleep(RETRY).await;
    }
}

/// The member's settings for a new cluster of one, with no listener on the network.
fn config(settings: &Settings, scratch: &Path, data_dir: &Path) -> Result<Config> {
    let usual = &settings.member.config;
    let socket = |name| Url::parse_list(&format!("unix://{}", scratch.join(name).display()));
    Ok(Config {
        data_dir: data_dir.to_owned(),
        initial_cluster: InitialCluster::alone(&usual.name, &usual.initial_advertise_peer_urls),
        initial_cluster_state: ClusterState::New,
        // Each founding gets new ids, so that no member of an earlier cluster is admitted.
        initial_cluster_token: format!("{:x}", rand::random::<u128>()),
        listen_client_urls: socket("client")?,
        listen_peer_urls: socket("peer")?,
        listen_client_http_urls: Vec::new(),
        listen_metrics_urls: Vec::new(),
        client_tls: Tls::default(),
        peer_tls: Tls::default(),
        // This start only founds the cluster: it writes no backup and no archive, and restricts no client.
        archive: Default::default(),
        backup: Default::default(),
        cluster: Default::default(),
        http: Default::default(),
        etcd_settings: None,
        grpc_keepalive_min_time: Duration::ZERO,
        host_whitelist: Vec::new(),
        ..usual.clone()
    })
}

/// Those of the chart's archive, if it has one.
fn archive_ends(settings: &Settings, own: Option<&str>) -> Ends {
    settings.member.config.archive.destination.clone().map(|it| Ends::read(Ok(it), own)).unwrap_or_default()
}

/// Returns the highest revision that the volume and the archive show.
fn salvage(settings: &Settings, volume: &Volume, file: &Path) -> Result<i64> {
    let open = || match Stopped::open(&volume.data_dir, None) {
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => Ok(None),
        opened => Ok(Some(opened?)),
    };
    let stopped = retry(open)?.context("this pod's member has not stopped")?;
    ensure!(stopped.position().is_some_and(|it| it.has_data()), "this pod's member has never received the data");
    let saved = stopped.salvage(file, Salvage::Exact).context("cannot read this pod's data")?;
    saved.losses.iter().for_each(|loss| println!("lost: {loss}"));
    println!("continuing from revision {}; writes that never reached this member are lost", saved.revision);
    let ends = archive_ends(settings, timeline_of_backup(file).as_deref());
    println!("{}", ends.compare(saved.revision, stopped.last_index(), runbook::RESTORE_CHART));
    Ok(ends.revision.max(stopped.past().revision_max))
}

#[derive(Parser)]
#[command(name = "etcd snapshot")]
struct SnapshotLine {
    #[command(flatten)]
    snapshot: snapshot::Snapshot,
}

fn restore(config: &Config, source: &Path, keeps_revision: bool, known: i64, flags: &[String]) -> Result<()> {
    let mut line = vec!["snapshot".to_owned(), "restore".to_owned()];
    // The operator's flags come first, so that they cannot override the others.
    line.extend_from_slice(flags);
    line.push(if keeps_revision { "--keep-revision" } else { "--drop-history" }.to_owned());
    line.extend([
        format!("--known-revision={known}"),
        format!("--data-dir={}", config.data_dir.display()),
        format!("--name={}", config.name),
        format!("--initial-cluster={}", config.initial_cluster),
        format!("--initial-cluster-token={}", config.initial_cluster_token),
        format!("--initial-advertise-peer-urls={}", config.initial_advertise_peer_urls[0]),
        "--".to_owned(),
        source.display().to_string(),
    ]);
    let mut output = Vec::new();
    SnapshotLine::try_parse_from(line)?.snapshot.execute(&mut output)?;
    // The rest tells how to start a member by hand.
    String::from_utf8_lossy(&output).lines().take_while(|it| !it.starts_with("next")).for_each(|it| println!("{it}"));
    Ok(())
}

/// Runs the member until it has founded the cluster, and the pods are known to have the rights to join it.
async fn first_start(settings: &Settings, config: Config) -> Result<()> {
    let socket = config.listen_client_urls[0].address().to_owned();
    let store = Store::build(config, Seams::real()).await?;
    let (ready, stop) = (store.ready(), CancellationToken::new());
    let prepare = async {
        ready.await;
        let origin = http::Uri::from_static("http://localhost");
        let channel =
            Channel::connector(origin, ConnectOptions::default(), move || UnixStream::connect(socket.clone()));
        let options =
            ClientOptions { request_timeout: HANDOVER_MAX, read_attempt_timeout: HANDOVER_MAX, ..Default::default() };
        let anonymous = Client::over([("the new member".to_owned(), channel)], options)?;
        let had_auth = anonymous.auth_status().await?.enabled;
        let (Some(password), Some(credentials)) = (&settings.root_password, &settings.connection.credentials) else {
            ensure!(
                !had_auth,
                "the data has auth enabled; set auth.enabled, with its root password. If root has none, choose one, and \
                 add --set-root-password to `pod restore`"
            );
            return Ok(());
        };
        if !had_auth {
            super::auth::enable(&anonymous.with_credentials(credentials.clone()), password, ExistingRoot::Kept).await?;
        }
        // Also after enabling auth, since the data may have had a root already.
        anonymous.authenticate(credentials).await.map(drop).context(
            "the data has another root password, or none. Put that into the Secret, and delete the pods to restart them; or \
             add --set-root-password to `pod restore`",
        )
    };
    let mut running = std::pin::pin!(store.run(stop.clone()));
    let prepared = tokio::select! {
        ended = &mut running => return ended.map_err(anyhow::Error::from).and_then(|()| bail!("the new member has stopped")),
        prepared = prepare => prepared,
    };
    stop.cancel();
    running.await?;
    prepared
}
