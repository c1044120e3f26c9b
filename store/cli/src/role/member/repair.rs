//! `fairlead member repair`: replaces a damaged member from its peers, or without peers salvages its data.
//!
//! Nothing changes until the cluster is known to be able to replace the member. From then on `repair.json` in the data directory
//! says which member is being replaced, so that a second run continues instead of starting over.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use fairlead_etcd_client::pb;
use fairlead_files::PRIVATE;
use fairlead_store::offline::integrity::Kind;
use fairlead_store::offline::recovery::Stopped;
use serde::{Deserialize, Serialize};

use super::etcdctl::{Flags, time_limit};
use super::location::{JOURNAL, Location, is_blank};
use super::plan::{self, Plan};
use super::replace::{self, Goal};
use super::survey::{Survey, label, survey};
use super::{recover, salvage};
use crate::etcd_flags::Connection;
use crate::program;
use crate::role::runbook;

const GIVE_UP: &str = "To give up this directory's data, add --rejoin if the cluster was restored; otherwise move its \
    contents away and repair with --name";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Data directory of the stopped member, or of its `fairlead server`.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The member's --wal-dir, if it has one.
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
    /// The member's name. Needed only if its disk or its IDENTITY file is lost.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// The member's peer URLs. Needed only if neither the cluster nor the directory lists it.
    #[arg(long, value_name = "URLS")]
    peer_urls: Option<String>,
    /// Continue although no damage is found, or files are inaccessible.
    #[arg(long)]
    force: bool,
    /// Give up the member's data, and join the new cluster that one of its peers was restored as.
    #[arg(long, conflicts_with = "is_requested")]
    rejoin: bool,
    /// Exit once the member can be started. Run the command again to promote it.
    #[arg(long)]
    no_wait: bool,
    /// The members' --max-learners. The successor begins as a learner.
    #[arg(long, value_name = "N", default_value = "1")]
    max_learners: std::num::NonZeroUsize,
    /// Time limit of the replacement.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = time_limit)]
    timeout: Duration,
    #[command(flatten)]
    salvage: salvage::Options,
    #[command(flatten)]
    connection: Flags,
}

/// A replacement that has begun.
#[derive(Serialize, Deserialize)]
struct Journal {
    cluster: u64,
    old: u64,
    name: String,
    peer_urls: Vec<String>,
    is_learner: bool,
    endpoints: Vec<String>,
    wal_dir: Option<PathBuf>,
}

impl Journal {
    fn load(data_dir: &Path) -> Result<Option<Journal>> {
        match std::fs::read(data_dir.join(JOURNAL)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => Ok(Some(serde_json::from_slice(&read?)?)),
        }
    }

    fn save(&self, data_dir: &Path) -> Result<()> {
        std::fs::create_dir_all(data_dir)?;
        Ok(fairlead_files::replace_shared(&data_dir.join(JOURNAL), &serde_json::to_vec_pretty(self)?, PRIVATE)?)
    }
}

pub(super) async fn run(args: &Args) -> Result<()> {
    ensure!(
        args.data_dir.is_dir(),
        "{} is not a directory; on a new disk, create it with `install -d -o USER -g USER -m 700 DIR`",
        args.data_dir.display()
    );
    let location = Location::new(&args.data_dir, args.wal_dir.as_deref());
    let path = location.data_dir.join(JOURNAL);
    if args.salvage.is_requested {
        let stopped = location.open()?;
        stopped.require_own_log()?;
        check_damage(&stopped, &location, true)?;
        return salvage::run(&stopped, &location, &args.salvage);
    }
    let journal = Journal::load(&location.data_dir).with_context(|| format!("cannot read {}", path.display()))?;
    if let Some(begun) = journal.as_ref().and_then(|journal| journal.wal_dir.as_ref()) {
        let is_same = args.wal_dir.as_ref().is_some_and(|given| given.canonicalize().ok() == begun.canonicalize().ok());
        ensure!(is_same, "nothing was changed: the repair in {} needs --wal-dir {}", path.display(), begun.display());
    }
    let was_voter = journal.as_ref().is_some_and(|journal| !journal.is_learner);
    let stopped = match location.open() {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock && journal.is_some() => None,
        opened => Some(opened.context("nothing was changed")?),
    };
    stopped.iter().try_for_each(Stopped::require_own_log).context("nothing was changed")?;
    let mut connection = args.connection.settings()?;
    location.add_certificates(&mut connection);
    // A successor that is damaged in its turn needs a repair of its own.
    let is_outdated = |journal: &Journal, it: &Stopped| {
        !it.report.problems.is_empty() && it.report.identity.as_ref().is_some_and(|own| own.member != journal.old)
    };
    let journal = journal.filter(|journal| !stopped.as_ref().is_some_and(|it| is_outdated(journal, it)));
    let (journal, cluster) = if let Some(journal) = journal {
        check_flags(args, &journal, &location.data_dir)?;
        eprintln!("continuing the repair in {}", path.display());
        connection.endpoints.extend(journal.endpoints.iter().cloned());
        (journal, survey(&connection).await?)
    } else {
        let stopped = stopped.as_ref().context("the member is running")?;
        if !check_damage(stopped, &location, args.force)? && !args.rejoin && !is_blank(stopped) {
            check_not_superseded(stopped, &connection).await?;
            eprintln!("no damage found: nothing to do. To replace the member anyway, add --force.");
            return Ok(());
        }
        ensure!(
            !is_blank(stopped) || args.name.is_some() || args.force || args.rejoin,
            "nothing was changed: this member has never received data. If it was started on an empty disk in place of a \
             lost one, add --name; otherwise start it"
        );
        let Some(cluster) = find_peers(stopped, &mut connection).await? else {
            ensure!(!args.rejoin, "nothing was changed: this member knows no peer to rejoin; set --endpoints");
            return salvage::run(stopped, &location, &args.salvage);
        };
        if args.rejoin {
            check_rejoin(stopped, &cluster).context("nothing was changed")?;
        } else {
            check_history(stopped, &cluster, &connection).await?;
        }
        let mut journal = identify(args, stopped, &cluster).context("nothing was changed")?;
        journal.is_learner &= !was_voter;
        (journal, cluster)
    };
    replace_member(args, &location, stopped, &journal, (connection, cluster)).await
}

/// Fails if the flags name another member than the unfinished repair, as when a mistake is corrected.
fn check_flags(args: &Args, journal: &Journal, data_dir: &Path) -> Result<()> {
    let is_same_set = |urls: &[String]| BTreeSet::from_iter(urls) == BTreeSet::from_iter(&journal.peer_urls);
    let urls = args.peer_urls.as_deref().map(replace::peer_urls).transpose()?;
    ensure!(
        args.name.as_ref().is_none_or(|name| *name == journal.name) && urls.as_deref().is_none_or(is_same_set),
        "nothing was changed: the unfinished repair in this directory is for {} at {}. To continue it, leave out --name and \
         --peer-urls. To start over, stop the member, remove its learner with `etcdctl member remove`, and move the contents \
         of {} away",
        journal.name.escape_debug(),
        journal.peer_urls.join(","),
        data_dir.display()
    );
    Ok(())
}

/// Fails if the endpoints show that a peer was restored as a new cluster, which this intact member cannot join as it is.
async fn check_not_superseded(stopped: &Stopped, connection: &Connection) -> Result<()> {
    match survey(connection).await {
        Ok(cluster) if check_rejoin(stopped, &cluster).is_ok() => bail!(
            "nothing was changed: no damage is found, but this member's peer now belongs to the new cluster {:x}. To give up \
             this directory's data and join that cluster, add --rejoin",
            cluster.cluster_id
        ),
        _ => Ok(()),
    }
}

/// Prints the damage, and returns whether there is anything to do.
fn check_damage(stopped: &Stopped, location: &Location, is_forced: bool) -> Result<bool> {
    let report = &stopped.report;
    for problem in &report.problems {
        eprintln!("found: {problem}");
        ensure!(problem.kind != Kind::NewerFormat, "a newer release wrote this directory; use its binary");
        ensure!(
            is_forced || problem.kind != Kind::Unreadable,
            "nothing was changed: check the permissions and the mount; if the disk is failing, add --force"
        );
        let log = location.wal_dir.clone().unwrap_or_else(|| location.data_dir.join("member/log"));
        let has_other_wal_dir = problem.path == log && !log.exists();
        ensure!(
            is_forced || !has_other_wal_dir,
            "nothing was changed: set --wal-dir to the member's log; if that is lost, add --force"
        );
    }
    Ok(is_forced || !report.problems.is_empty() || report.identity.is_none())
}

/// `None` if the member has no known peers.
async fn find_peers(stopped: &Stopped, connection: &mut Connection) -> Result<Option<Survey>> {
    let (members, own) = (stopped.members(), stopped.report.identity.as_ref().map(|identity| identity.member));
    let peers: Vec<_> = members.iter().filter(|it| members.len() > 1 && !it.is_learner && Some(it.id) != own).collect();
    connection.endpoints.extend(peers.iter().flat_map(|peer| peer.client_ur_ls.iter().cloned()));
    let holds_member = own.is_some() || !stopped.report.problems.is_empty();
    ensure!(
        !connection.endpoints.is_empty() || (holds_member && peers.is_empty()),
        "nothing was changed: no peer was contacted, because the directory does not have their client URLs. Set --endpoints \
         and the TLS flags, or their ETCDCTL_* variables; see {}. Without peers, restore a backup",
        runbook::CONNECTION
    );
    let lacks_certificate =
        connection.pair.is_none() && connection.urls().iter().any(|url| url.starts_with("https://"));
    let failure = match survey(connection).await {
        Ok(cluster) => return Ok(Some(cluster)),
        Err(_) if connection.endpoints.is_empty() => "set --endpoints to the client URL of a peer".to_owned(),
        Err(error) if lacks_certificate => format!(
            "{error:#}. This command has no client certificate: if the members require one, set --cacert, --cert and --key, \
             or their ETCDCTL_* variables"
        ),
        Err(error) => format!("{error:#}"),
    };
    ensure!(
        holds_member,
        "the directory holds no member, and no peer responds: {failure}. Without peers, restore a backup"
    );
    ensure!(
        peers.is_empty(),
        "nothing was changed: none of this member's peers responds: {failure}\nIf they run, check the TLS flags and \
         --user; see {}. If they are down, see {}. If all their data is lost, add --salvage",
        runbook::CONNECTION,
        runbook::LOST_QUORUM
    );
    if members.is_empty() {
        eprintln!("the list of members cannot be read, and no peer responds: {failure}");
    }
    Ok(None)
}

/// Fails if the peers began anew, as on empty disks: the directory may then be the only copy of the data.
async fn check_history(stopped: &Stopped, cluster: &Survey, connection: &Connection) -> Result<()> {
    let Some(own) = stopped.position() else { return Ok(()) };
    for url in cluster.members.iter().filter_map(|it| it.healthy_url()) {
        match recover::running(url, connection).await {
            Ok(peer) => ensure!(
                !own.has_other_history_than(&peer.position),
                "nothing was changed: the member at {url} shares no history with this one, and may lack its data. \
                 Run `{} member recover`. {GIVE_UP}",
                program::name()
            ),
            Err(_) => eprintln!("{url} does not report its position, so its history is not compared"),
        }
    }
    Ok(())
}

/// Fails unless `cluster` is a new one at the address of a former peer.
fn check_rejoin(stopped: &Stopped, cluster: &Survey) -> Result<()> {
    let id = cluster.cluster_id;
    let is_new = stopped.report.identity.as_ref().is_none_or(|own| own.cluster != id);
    ensure!(is_new, "the directory already belongs to cluster {id:x}; --rejoin is for one that was restored since");
    let known: Vec<_> = stopped.members().into_iter().flat_map(|it| it.peer_ur_ls).collect();
    let has_peer = cluster.members.iter().flat_map(|it| &it.member.peer_ur_ls).any(|url| known.contains(url));
    ensure!(has_peer || known.is_empty(), "cluster {id:x} has none of this member's peers; check --endpoints");
    Ok(())
}

/// Finds out which member the directory belongs to.
fn identify(args: &Args, stopped: &Stopped, cluster: &Survey) -> Result<Journal> {
    let (identity, remembered) = (stopped.report.identity.as_ref(), stopped.members());
    let own_name = args.name.as_ref().or(identity.map(|it| &it.name));
    ensure!(own_name.is_some(), "set --name, because the member's IDENTITY file is lost");
    // A start on an empty disk derives the ids from its flags, which an earlier repair or restore has outdated.
    let is_blank = is_blank(stopped);
    let is_listed = |id| cluster.members.iter().any(|it| it.member.id == id);
    let identity = identity.filter(|own| !is_blank || (own.cluster == cluster.cluster_id && is_listed(own.member)));
    let is_own = |id: u64, name: &String| identity.map_or(Some(name) == own_name, |own| own.member == id);
    let listed = cluster.members.iter().map(|it| &it.member).map(|it| (it.id, &it.name, &it.peer_ur_ls, it.is_learner));
    let remembered = remembered.iter().map(|it| (it.id, &it.name, &it.peer_ur_ls, it.is_learner));
    ensure!(listed.clone().filter(|it| is_own(it.0, it.1)).count() <= 1, "several members have this name");
    let own = listed.chain(remembered).find(|it| is_own(it.0, it.1));
    let given = args.peer_urls.as_deref().map(replace::peer_urls).transpose()?;
    let names = [args.name.as_ref(), own.map(|it| it.1), own_name];
    Ok(Journal {
        cluster: identity.filter(|_| !args.rejoin).map_or(cluster.cluster_id, |it| it.cluster),
        old: identity.map(|it| it.member).or(own.map(|it| it.0)).unwrap_or_default(),
        name: names.into_iter().flatten().find(|name| !name.is_empty()).context("set --name")?.clone(),
        peer_urls: given
            .or(own.map(|it| it.2.clone()))
            .context("the cluster does not list this member; if it has been removed, set --peer-urls")?,
        is_learner: own.is_some_and(|it| it.3),
        endpoints: cluster.members.iter().filter_map(|it| it.healthy_url().cloned()).collect(),
        wal_dir: args.wal_dir.as_ref().filter(|_| stopped.has_log()).map(std::path::absolute).transpose()?,
    })
}

/// The member to remove, if it is still listed.
fn check_cluster(journal: &Journal, cluster: &Survey, learners_max: usize) -> Result<Option<u64>> {
    let (ours, theirs) = (journal.cluster, cluster.cluster_id);
    ensure!(
        ours == theirs,
        "the directory belongs to cluster {ours:x}, and the endpoints to cluster {theirs:x}. {GIVE_UP}"
    );
    let Plan::Remove(old) =
        plan::plan(&cluster.members, &format!("{:016x}", journal.old), &journal.name, &journal.peer_urls)?
    else {
        return Ok(None);
    };
    if let Some(running) = cluster.members.iter().find(|it| it.member.id == old && it.status.is_ok()) {
        bail!("member {} is running on another directory", label(&running.member));
    }
    plan::check_removal(&cluster.members, old)?;
    plan::check_learners(&cluster.members, old, learners_max).map(|()| Some(old))
}

async fn replace_member(
    args: &Args,
    location: &Location,
    stopped: Option<Stopped>,
    journal: &Journal,
    (connection, cluster): (Connection, Survey),
) -> Result<()> {
    let path = location.data_dir.join(JOURNAL);
    let old = check_cluster(journal, &cluster, args.max_learners.get()).context("nothing was changed")?;
    let is_successor = |it: &&pb::Member| it.id != journal.old && plan::has_urls(it, &journal.peer_urls);
    let successor = cluster.members.iter().map(|it| &it.member).find(is_successor);
    ensure!(stopped.is_some() || successor.is_some(), "the member is running; stop it, or remove {}", path.display());
    // Unlocks a directory that has been exchanged already.
    let mut stopped =
        stopped.filter(|it| it.report.identity.as_ref().zip(successor).is_none_or(|(own, new)| own.member != new.id));
    if let Some(started) = successor.filter(|it| stopped.is_some() && !(it.is_learner && it.name.is_empty())) {
        let advice =
            if path.exists() { format!("; to start over, remove {}", path.display()) } else { format!(". {GIVE_UP}") };
        bail!("nothing was changed: member {} has taken this member's place{advice}", label(started));
    }
    stopped.iter().try_for_each(Stopped::require_replaceable).context("nothing was changed")?;
    journal
        .save(&location.data_dir)
        .with_context(|| format!("nothing was changed: cannot write {}", path.display()))?;
    let mut added = |_: &[pb::Member], new: &pb::Member| {
        if let Some(stopped) = stopped.take() {
            // The first list may have come from a member that lags.
            ensure!(new.name.is_empty(), "member {} has started meanwhile", label(new));
            let moved = match stopped.set_aside(journal.cluster, new.id, &journal.name) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    bail!("{error}: it was started too early. Stop it, and run this command again")
                }
                moved => moved.context("cannot set the data aside")?,
            };
            moved.iter().for_each(|path| eprintln!("moved the old files to {}", path.display()));
        }
        if new.name.is_empty() {
            eprintln!(
                "start the {} now, with its usual flags",
                if location.server.is_some() { "server" } else { "member" }
            );
        }
        Ok(())
    };
    let promotes = !args.no_wait && !journal.is_learner;
    let goal = Goal { old, urls: &journal.peer_urls, promotes, timeout: args.timeout, added: &mut added };
    replace::carry_out(goal, connection, &cluster).await?;
    if args.no_wait && !journal.is_learner && successor.is_none_or(|it| it.is_learner) {
        eprintln!("run this command again without --no-wait, to promote it");
        return Ok(());
    }
    std::fs::remove_file(&path).with_context(|| format!("the member is repaired, but {} remains", path.display()))
}
