//! Starts the demo's members, phase by phase, and says what runs.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, bail, ensure};
use fairlead_chaos_tests::cluster::process::{Certificates, Cluster, Config, Target};
use fairlead_store::base::shell::quoted;
use futures::future::try_join_all;

use super::{Args, Clients, Extension, Screen};

/// etcd's port, and the two that its own three-member examples use (etcd `Procfile`).
const CLIENT_PORTS: [u16; 3] = [2379, 22379, 32379];
/// The workload writes the same keys again and again: a minute of history is enough.
const FLAGS: [&str; 4] = ["--auto-compaction-mode", "periodic", "--auto-compaction-retention", "1m"];
const LEADER_WITHIN: std::time::Duration = std::time::Duration::from_secs(10);

/// Three members and the extension on them, ready to serve.
///
/// # Errors
/// What could not be had, and what to try.
pub(crate) async fn start(
    args: &Args,
    mut extension: Box<dyn Extension>,
    screen: &mut Screen,
) -> anyhow::Result<(Box<dyn Extension>, Cluster)> {
    if let Some(dir) = &args.keep {
        check_empty(dir)?;
    }
    let servers = extension.prepare()?;
    let target = match &args.store_binary {
        Some(program) => Target::Etcd(program.clone()),
        None => Target::Fairlead(std::env::current_exe().context("find this program's own file")?),
    };
    let config = Config {
        dir: args.keep.clone(),
        client_ports: CLIENT_PORTS.to_vec(),
        args: FLAGS.map(str::to_owned).to_vec(),
        has_tls: extension.runs_containers(),
        ..Config::new(target)
    };
    let cluster = Cluster::prepare(config).await.context("prepare three members")?;
    // Declared after the cluster, so that an error or a signal drops it first.
    let mut extension = extension;
    ports(args, &cluster, &servers, screen)?;

    let begun = Instant::now();
    for member in cluster.members() {
        member.spawn()?;
    }
    try_join_all(cluster.members().iter().map(|member| member.ready())).await?;
    screen.ok("store", "n1 n2 n3 ready, a process each", Some(begun.elapsed()))?;

    let begun = Instant::now();
    let leader = cluster.wait_leader(LEADER_WITHIN).await?;
    let report = Clients::of(&cluster)?.ask(&cluster).await;
    let term = report.leader().map_or(0, |(_, term)| term);
    screen.ok("leader", &format!("{leader} in term {term}"), Some(begun.elapsed()))?;
    extension.start(&cluster, screen).await?;
    Ok((extension, cluster))
}

/// Peers reach each other through proxies on other ports at each start, so members cannot take up an earlier demo's data.
fn check_empty(dir: &Path) -> anyhow::Result<()> {
    match std::fs::read_dir(dir) {
        Ok(mut entries) => ensure!(
            entries.next().is_none(),
            "{} is not empty: a demo cannot reuse data, so give --keep an empty or a new directory",
            dir.display()
        ),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(error).with_context(|| format!("read {}", dir.display())),
    }
    Ok(())
}

fn ports(args: &Args, cluster: &Cluster, servers: &[(&str, u16, u16)], screen: &mut Screen) -> anyhow::Result<()> {
    let members = cluster.members().iter().zip(CLIENT_PORTS).map(|(member, wanted)| {
        let url = member.client_url();
        (member.name(), url.rsplit(':').next().unwrap_or_default().to_owned(), wanted)
    });
    let servers = servers.iter().map(|&(name, port, wanted)| (name, port.to_string(), wanted));
    let (mut all, mut busy) = (Vec::new(), Vec::new());
    for (name, port, wanted) in members.chain(servers) {
        if port != wanted.to_string() {
            busy.push(wanted.to_string());
        }
        all.push(format!("{name} {port}"));
    }
    let (all, busy) = (all.join(", "), busy.join(", "));
    match (busy.is_empty(), args.strict_ports) {
        (true, _) => screen.ok("ports", &all, None)?,
        (false, false) => screen.ok("ports", &format!("{all} (in use by others: {busy})"), None)?,
        (false, true) => bail!("port {busy} is in use: stop what listens there, or leave out --strict-ports"),
    }
    Ok(())
}

pub(crate) fn introduce(
    args: &Args,
    cluster: &Cluster,
    extension: &dyn Extension,
    screen: &mut Screen,
) -> anyhow::Result<()> {
    let (folder, urls) = (cluster.dir().display(), cluster.client_urls().join(",").replace("http://", ""));
    let life = match &args.keep {
        None => "until quit, Ctrl-C or SIGTERM; nothing is left behind",
        Some(_) => "and stay there after quit, Ctrl-C or SIGTERM",
    };
    let files = cluster.certificates().into_iter().flat_map(Certificates::client_files);
    let files: String = (["CACERT", "CERT", "KEY"].into_iter().zip(files))
        .map(|(name, path)| format!(" ETCDCTL_{name}={}", quoted(&path.to_string_lossy())))
        .collect();
    let etcdctl = format!("export ETCDCTL_API=3 ETCDCTL_ENDPOINTS={urls}{files}");
    let client = extension.client();
    if !screen.is_interactive() {
        screen.ok("folder", &format!("{folder} {life}"), None)?;
        screen.ok("etcdctl", &etcdctl, None)?;
        if let Some((name, setup, _)) = client {
            screen.ok(name, &setup, None)?;
        }
        screen.ok("demo", "runs until SIGTERM; commands are read from standard input, `help` lists them", None)?;
        return Ok(());
    }
    let what = match &args.store_binary {
        None => format!("Fairlead {}", env!("CARGO_PKG_VERSION")),
        Some(program) => program.display().to_string(),
    };
    let client = client.map(|(name, setup, lines)| {
        let lines: String = lines.iter().map(|line| format!("            {line}\n")).collect();
        format!("  {name:10}{setup}\n{lines}\n")
    });
    let client = client.unwrap_or_default();
    screen.text(&format!(
        "\nThree members of {what} on this machine's loopback; the links between them can be cut.\n\
         Data and logs live in {folder}\n{life}.\n\n  \
         etcdctl   {etcdctl}\n            etcdctl put greeting hello && etcdctl get greeting\n\n{client}\
         Try:  failover   workload on   kill leader   status   restart n1   partition n1 | n2 n3   heal   help\n"
    ))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_with_something_in_it_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        check_empty(dir.path()).unwrap();
        check_empty(&dir.path().join("new")).unwrap();
        std::fs::write(dir.path().join("mine"), "").unwrap();
        assert!(check_empty(dir.path()).unwrap_err().to_string().contains("is not empty"));
    }
}
