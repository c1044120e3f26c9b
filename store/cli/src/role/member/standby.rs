//! `fairlead member promote-standby`: makes a stopped learner a cluster of its own, after the site of its voters is lost.
//!
//! It is a salvage and a restore in place. The new token separates the two sites for good, and the jump their revisions.

use std::io::{BufRead as _, IsTerminal as _, Read as _, Write as _};
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use fairlead_destination::Destination;
use fairlead_http::resolve;
use fairlead_store::archive::timeline_of_backup;
use fairlead_store::base::config::{Config, InitialCluster, Url};
use fairlead_store::offline::recovery::{Position, Salvage, Stopped};
use fairlead_store::offline::restore::Options;
use futures::future::{join_all, try_join_all};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::Runtime;

use super::etcdctl::Flags;
use super::location::Location;
use super::recover;
use crate::etcd_flags::Connection;
use crate::program;
use crate::role::runbook;
use crate::role::snapshot::{Ends, Scratch, known_revision, note_earlier_timelines};

const CONFIRMATION: &str = "stopped";
const ANSWER_BYTES_MAX: u64 = 256;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Data directory of the stopped learner.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The learner's --wal-dir.
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
    /// Confirm that every member of the old site is stopped and cannot start again. Without it, the command asks.
    #[arg(long)]
    old_site_is_stopped: bool,
    /// Do not try the voters' peer URLs, because something other than a member responds there.
    #[arg(long)]
    skip_peer_urls: bool,
    /// The members' --archive-to. The command says whether it has newer writes, and raises the revision above them.
    #[arg(long, value_name = "DESTINATION")]
    archive: Option<String>,
    #[command(flatten)]
    connection: Flags,
}

/// The restore has a runtime of its own, so only the requests run on `runtime`.
pub(super) fn run(args: &Args, runtime: &Runtime) -> Result<()> {
    let location = Location::new(&args.data_dir, args.wal_dir.as_deref());
    let (stopped, mut connection) = (location.open()?, args.connection.settings()?);
    let position = standby(&stopped, &location)?;
    stopped.require_replaceable()?;
    let (own, others): (Vec<_>, Vec<_>) = stopped.members().into_iter().partition(|it| it.id == position.member);
    let config = cluster_of_one(&location, &position.name, &own[0].peer_ur_ls)?;
    // ETCDCTL_ENDPOINTS often names the local member.
    if !args.connection.has_endpoints() {
        connection.endpoints = others.iter().flat_map(|it| it.client_ur_ls.clone()).collect();
    }
    let voters = others.iter().filter(|it| !it.is_learner);
    let peer_urls = Vec::from_iter(voters.clone().filter(|_| !args.skip_peer_urls).flat_map(|it| &it.peer_ur_ls));
    let check = || {
        runtime.block_on(require_silence(&position, &connection))?;
        runtime.block_on(try_join_all(peer_urls.iter().map(|url| require_no_peer(url, &connection))))
    };
    check()?;

    let mut scratch = Scratch::new(Some(&location.data_dir));
    let file = scratch.path()?.join("standby.db");
    let saved = stopped.salvage(&file, Salvage::Exact).map_err(|error| scratch.explain(error.into()))?;
    let (revision, mut out) = (saved.revision, std::io::stdout());
    writeln!(out, "the standby has revision {revision}, from the log up to entry {}", position.index)?;
    saved.losses.iter().try_for_each(|loss| writeln!(out, "lost: {loss}"))?;
    writeln!(
        out,
        "may be lost: every write that the old site acknowledged after revision {revision}, and its last changes of leases, \
         users and permissions. Writes that timed out may appear."
    )?;
    let timeline = timeline_of_backup(&file);
    let ends = args.archive.as_deref().map(|it| Ends::read(Destination::open(it), timeline.as_deref()));
    let ends = ends.unwrap_or_default();
    writeln!(out, "{}", ends.compare(revision, stopped.last_index(), runbook::RESTORE_ARCHIVE))?;
    ensure!(
        !(args.old_site_is_stopped && ends.is_newer_than(revision)),
        "nothing was changed; to give up the archive's newer writes, confirm at a terminal in place of \
         --old-site-is-stopped, or leave out --archive"
    );
    if !args.old_site_is_stopped {
        confirm(&Vec::from_iter(voters.map(|it| format!("{:?} ({:x})", it.name, it.id))))?;
        check()?;
    }

    let known = revision.max(ends.revision).max(stopped.past().revision_max);
    let mut options = Options::default();
    options.known_revision = known_revision(known, location.server.is_some());
    options.compacts = true;
    location.replace(stopped, &file, &config, options)?;
    note_earlier_timelines(&location.data_dir, timeline.as_slice());
    writeln!(
        out,
        "promoted the standby to a cluster of one; at its first start, it raises revision {revision} above any of the old site"
    )?;
    Ok(writeln!(out, "next, start it as usual, point all clients at it alone, and add members")?)
}

/// The position of an intact learner that is among the members which it knows.
fn standby(stopped: &Stopped, location: &Location) -> Result<Position> {
    let (directory, program) = (location.data_dir.display(), program::name());
    stopped.require_own_log()?;
    let position = stopped.position().with_context(|| format!("{directory} has no member; check --data-dir"))?;
    if let Some(problem) = stopped.report.problems.first() {
        bail!("{problem}. If --wal-dir is right, `{program} member repair --salvage` saves what is readable");
    }
    let members = stopped.members();
    match members.iter().find(|it| it.id == position.member).filter(|_| position.has_data()) {
        None => bail!("this member has never caught up with its cluster, or was removed from it; restore a backup"),
        Some(own) if own.is_learner => Ok(position),
        Some(_) if position.voters.len() == 1 => {
            bail!("nothing was changed: this member is its cluster's only voter, as after a promotion; start it")
        }
        Some(_) => bail!("this member is a voter; after a lost quorum, run `{program} member recover`"),
    }
}

fn cluster_of_one(location: &Location, name: &str, peer_urls: &[String]) -> Result<Config> {
    let members: Vec<_> = peer_urls.iter().map(|url| format!("{name}={url}")).collect();
    Ok(Config {
        data_dir: location.data_dir.clone(),
        wal_dir: location.wal_dir.clone(),
        name: name.to_owned(),
        initial_cluster: InitialCluster::parse(&members.join(","))?,
        initial_cluster_token: format!("standby-{}", jiff::Timestamp::now().as_millisecond()),
        initial_advertise_peer_urls: Url::parse_list(&peer_urls.join(","))?,
        ..Config::default()
    })
}

/// Fails if a voter shows that it runs. Silence proves nothing, which is why the operator has to confirm.
async fn require_silence(own: &Position, connection: &Connection) -> Result<()> {
    let urls = connection.urls();
    for (url, response) in urls.iter().zip(join_all(urls.iter().map(|url| recover::running(url, connection))).await) {
        match response.map(|it| it.position).map_err(|error| format!("{error:#}")) {
            Ok(other) if other.cluster != own.cluster => eprintln!(
                "warning: a member of another cluster runs at {url}; if it is a promoted standby, keep only one of the two"
            ),
            Ok(other) => {
                ensure!(
                    !other.voters.contains(&other.member),
                    "nothing was changed: the voter {:?} runs at {url}. Stop it, and compare it with this member by \
                     `{} member recover`",
                    other.name,
                    program::name()
                );
                if (other.term, other.index) > (own.term, own.index) {
                    eprintln!("warning: the learner {:?} at {url} has more of the log than this one", other.name);
                }
            }
            Err(error) if accepts_connections(url, connection).await? => bail!(
                "nothing was changed: something runs at {url}, and cannot be asked: {error}. Check --cacert, --cert and \
                 --key; if it is no member, name the old site's other URLs by --endpoints"
            ),
            Err(error) => eprintln!("no response from {url}: {error}"),
        }
    }
    Ok(())
}

/// A standby may reach only the voters' peer ports. Any response counts, also a TLS alert, but not a proxy's error.
async fn require_no_peer(url: &str, connection: &Connection) -> Result<()> {
    let (parsed, mut response) = (Url::parse(url)?, Vec::new());
    let exchange = async {
        let mut stream = resolve::connect(parsed.host(), parsed.port()).await?;
        stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").await?;
        stream.take(12).read_to_end(&mut response).await
    };
    drop(tokio::time::timeout(connection.connect.timeout, exchange).await);
    ensure!(
        response.is_empty() || (response.starts_with(b"HTTP/") && response.get(9) == Some(&b'5')),
        "nothing was changed: something responds at {url}, the peer URL of a voter. Stop that member; if it is none, add \
         --skip-peer-urls"
    );
    Ok(())
}

async fn accepts_connections(url: &str, connection: &Connection) -> Result<bool> {
    let url = Url::parse(url.trim_end_matches('/'))?;
    let connected = tokio::time::timeout(connection.connect.timeout, resolve::connect(url.host(), url.port())).await;
    Ok(connected.is_ok_and(|it| it.is_ok()))
}

fn confirm(voters: &[String]) -> Result<()> {
    eprintln!(
        "A site that is only cut off goes on acknowledging writes, and they never reach this member. \
         These members must be stopped, and kept from starting: {}",
        voters.join(", ")
    );
    let (stdin, mut answer) = (std::io::stdin(), String::new());
    if stdin.is_terminal() {
        eprint!("Type {CONFIRMATION:?} if they are: ");
        stdin.lock().take(ANSWER_BYTES_MAX).read_line(&mut answer)?;
    }
    ensure!(answer.trim() == CONFIRMATION, "nothing was changed; once they are, add --old-site-is-stopped");
    Ok(())
}
