//! Starts the demo's members, phase by phase, and says what runs.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, bail, ensure};
use fairlead_chaos_tests::cluster::process::{Cluster, Config, Target};
use fairlead_plane_run::busybox;
use futures::future::try_join_all;

use super::Args;
use super::plane::{Place, Plane, places};
use super::screen::Screen;
use super::status::Clients;
use crate::role::dev::node::{Fabric, Runtime};

/// etcd's port, and the two that its own three-member examples use (etcd `Procfile`).
const CLIENT_PORTS: [u16; 3] = [2379, 22379, 32379];
/// The workload writes the same keys again and again: a minute of history is enough.
const FLAGS: [&str; 4] = ["--auto-compaction-mode", "periodic", "--auto-compaction-retention", "1m"];
const LEADER_WITHIN: std::time::Duration = std::time::Duration::from_secs(10);

/// Three members and, unless it is not wanted, a control plane on them, ready to serve.
///
/// # Errors
/// What could not be had, and what to try.
pub(crate) async fn start(args: &Args, screen: &mut Screen) -> anyhow::Result<(Cluster, Option<Plane>)> {
    if let Some(dir) = &args.keep {
        check_empty(dir)?;
    }
    let has_nodes = !args.store_only && args.nodes > 0;
    let runtime = has_nodes.then(|| Runtime::choose(args.runtime)).transpose()?;
    let target = match &args.store_binary {
        Some(program) => Target::Etcd(program.clone()),
        None => Target::Fairlead(std::env::current_exe().context("find this program's own file")?),
    };
    let config = Config {
        dir: args.keep.clone(),
        client_ports: CLIENT_PORTS.to_vec(),
        args: FLAGS.map(str::to_owned).to_vec(),
        ..Config::new(target)
    };
    let cluster = Cluster::prepare(config).await.context("prepare three members")?;
    let places = if args.store_only { Vec::new() } else { places()? };
    ports(args, &cluster, &places, screen)?;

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
    let mut plane = match args.store_only {
        true => None,
        false => Some(control_plane(&cluster, places, has_nodes, &args.controllers, screen).await?),
    };
    if let (Some(plane), Some(runtime)) = (&mut plane, runtime) {
        nodes(args, &cluster, plane, runtime, screen).await?;
    }
    Ok((cluster, plane))
}

async fn control_plane(
    cluster: &Cluster,
    places: Vec<Place>,
    has_nodes: bool,
    controllers: &str,
    screen: &mut Screen,
) -> anyhow::Result<Plane> {
    let begun = Instant::now();
    let plane = Plane::start(cluster, places, has_nodes, controllers)
        .await
        .context("start the control plane; --store-only does without")?;
    screen.ok("kubernetes", "apiservers a1, a2 and controllers c1, c2 ready", Some(begun.elapsed()))?;
    Ok(plane)
}

async fn nodes(
    args: &Args,
    cluster: &Cluster,
    plane: &mut Plane,
    (runtime, fallback): (Runtime, Option<String>),
    screen: &mut Screen,
) -> anyhow::Result<()> {
    let begun = Instant::now();
    plane.start_schedulers(cluster).await.context("start the schedulers; --nodes 0 does without")?;
    screen.ok("schedulers", "s1, s2 ready", Some(begun.elapsed()))?;

    let begun = Instant::now();
    let has_image =
        plane.start_nodes(cluster, args, runtime).await.context("start the nodes; --nodes 0 does without")?;
    let names = plane.nodes().map(|node| node.name()).collect::<Vec<_>>().join(" ");
    let how = match (runtime, fallback) {
        (Runtime::Containers, _) => "with containers".to_owned(),
        (Runtime::Fake, None) => "fake: pods get a status, but no process".to_owned(),
        (Runtime::Fake, Some(reason)) => format!("fake, because containers cannot run here: {reason}"),
    };
    screen.ok("nodes", &format!("{names} ready, {how}"), Some(begun.elapsed()))?;
    let image = match has_image {
        true => format!("{} is on every node", busybox::NAME),
        false => format!("no {}: there is no statically linked busybox here (Debian: busybox-static)", busybox::NAME),
    };
    if runtime == Runtime::Containers {
        screen.ok("image", &image, None)?;
    }
    if let Some(fabric) = plane.fabric() {
        screen.ok("ingress", &fabric.ingress_urls(), None)?;
        if let Some(limitation) = Fabric::limitation() {
            screen.ok("network", limitation, None)?;
        }
    }
    Ok(())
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

fn ports(args: &Args, cluster: &Cluster, places: &[Place], screen: &mut Screen) -> anyhow::Result<()> {
    let members = cluster.members().iter().zip(CLIENT_PORTS).map(|(member, wanted)| {
        let url = member.client_url();
        (member.name(), url.rsplit(':').next().unwrap_or_default().to_owned(), wanted)
    });
    let servers = places.iter().map(|place| (place.name, place.port.address().port().to_string(), place.wanted));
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
    plane: Option<&Plane>,
    screen: &mut Screen,
) -> anyhow::Result<()> {
    let (folder, urls) = (cluster.dir().display(), cluster.client_urls().join(",").replace("http://", ""));
    let life = match &args.keep {
        None => "until quit, Ctrl-C or SIGTERM; nothing is left behind",
        Some(_) => "and stay there after quit, Ctrl-C or SIGTERM",
    };
    let etcdctl = format!("export ETCDCTL_API=3 ETCDCTL_ENDPOINTS={urls}");
    let kubectl = plane.map(|plane| format!("export KUBECONFIG={}", plane.kubeconfig().display()));
    if !screen.is_interactive() {
        screen.ok("folder", &format!("{folder} {life}"), None)?;
        screen.ok("etcdctl", &etcdctl, None)?;
        if let Some(kubectl) = kubectl {
            screen.ok("kubectl", &kubectl, None)?;
        }
        screen.ok("demo", "runs until SIGTERM; commands are read from standard input, `help` lists them", None)?;
        return Ok(());
    }
    let what = match &args.store_binary {
        None => format!("Fairlead {}", env!("CARGO_PKG_VERSION")),
        Some(program) => program.display().to_string(),
    };
    let example = match args.nodes {
        0 => "kubectl get namespaces && kubectl create configmap greeting --from-literal=to=you".to_owned(),
        _ => format!("kubectl create deployment web --image={} --replicas=3 -- httpd -f", busybox::NAME),
    };
    let kubectl = kubectl.map(|kubectl| {
        format!("  kubectl   {kubectl}\n            {example}\n            a2.kubeconfig beside it asks the other apiserver\n\n")
    });
    let kubectl = kubectl.unwrap_or_default();
    screen.text(&format!(
        "\nThree members of {what} on this machine's loopback; the links between them can be cut.\n\
         Data and logs live in {folder}\n{life}.\n\n  \
         etcdctl   {etcdctl}\n            etcdctl put greeting hello && etcdctl get greeting\n\n{kubectl}\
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
