//! Apiservers on a cluster's members, behind one address as a load balancer gives them.
//!
//! What breaks between them is a link, as between members: apiservers are ends named `a1`, `a2` and so on, clients are
//! [`OUTSIDE`](crate::cluster::proxy::OUTSIDE). CA, keys and kubeconfig are made once, by the first apiserver, in a folder that all
//! share.
//! Does not: run controllers.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use futures::future::try_join_all;

use super::ports::Port;
use super::supervised::Supervised;
use super::{Cluster, Error, Member, Target};
use crate::cluster::proxy::{Backend, Proxy, Roster};

/// What an apiserver logs once it takes connections.
const READY_LINE: &str = "serving securely";
const READY_WITHIN: Duration = Duration::from_secs(30);
/// How long one may take to obey SIGTERM: it answers what is under way.
const GONE_WITHIN: Duration = Duration::from_secs(20);

/// An apiserver that can be started again and again.
pub struct Apiserver {
    process: Supervised,
    program: PathBuf,
    words: Vec<OsString>,
    port: Port,
    roster: Roster,
}

impl Apiserver {
    fn new(cluster: &Cluster, name: &str, program: &Path, folder: &Path, further: &[String]) -> Result<Self, Error> {
        let port = Port::reserve()?;
        // Through the proxies, so that its links can be cut.
        let servers: Vec<_> = cluster.members().iter().map(Member::client_proxy_url).collect();
        let flags = [
            format!("--cert-dir={}", folder.display()),
            format!("--etcd-servers={}", servers.join(",")),
            format!("--bind-address={}", port.address().ip()),
            format!("--secure-port={}", port.address().port()),
        ];
        let further = further.iter().map(|flag| flag.replace("{name}", name));
        let words = ["apiserver".to_owned()].into_iter().chain(flags).chain(further).map(OsString::from);
        Ok(Apiserver {
            process: cluster.beside(name, READY_LINE, READY_WITHIN),
            program: program.to_owned(),
            words: words.collect(),
            port,
            roster: cluster.roster().clone(),
        })
    }

    /// Its process, whether it runs or not.
    pub fn process(&self) -> &Supervised {
        &self.process
    }

    /// Where it serves, without a load balancer and its faults.
    pub fn url(&self) -> String {
        format!("https://{}", self.port.address())
    }

    /// Starts it and waits until it takes connections.
    ///
    /// # Errors
    /// When it runs already, cannot be started, or is not ready in time.
    pub async fn start(&self) -> Result<(), Error> {
        let mut command = Command::new(&self.program);
        command.args(&self.words);
        self.process.spawn(command, Some(&self.roster))?;
        self.process.ready().await
    }

    /// Ends it by SIGTERM, and starts it anew.
    ///
    /// # Errors
    /// When it does not end or start in time.
    pub async fn restart(&self) -> Result<(), Error> {
        self.process.terminate(GONE_WITHIN).await?;
        self.start().await
    }
}

/// Apiservers and the address that they share. Dropping it kills them.
pub struct Plane {
    apiservers: Vec<Apiserver>,
    _front: Proxy,
    kubeconfig: PathBuf,
}

impl Plane {
    /// Starts `count` apiservers, `a1` and so on, of our binary `target`, with these flags beside those that they need. In them
    /// `{name}` becomes the name of each.
    ///
    /// # Errors
    /// When ports, files or processes cannot be had.
    pub async fn start(cluster: &Cluster, target: &Target, count: usize, flags: &[String]) -> Result<Plane, Error> {
        let folder = cluster.dir().join("kubernetes");
        let names = (1..=count).map(|number| format!("a{number}"));
        let apiservers: Result<Vec<_>, _> =
            names.map(|name| Apiserver::new(cluster, &name, target.program(), &folder, flags)).collect();
        let apiservers = apiservers?;
        let backends = apiservers
            .iter()
            .map(|each| Backend { member: each.process.name().to_owned(), upstream: each.port.address() });
        let front = Proxy::balance(backends.collect(), cluster.links().clone(), cluster.roster().clone()).await;
        let front = front.map_err(|source| Error::Proxy { member: "the apiservers".to_owned(), source })?;
        // The first makes what all share.
        if let Some((first, others)) = apiservers.split_first() {
            first.start().await?;
            try_join_all(others.iter().map(Apiserver::start)).await?;
        }
        let kubeconfig = folder.join("front.kubeconfig");
        write_kubeconfig(&folder.join("admin.kubeconfig"), &kubeconfig, &front)
            .map_err(|source| Error::Files { path: kubeconfig.clone(), source })?;
        Ok(Plane { apiservers, _front: front, kubeconfig })
    }

    /// The apiservers, in order.
    pub fn apiservers(&self) -> &[Apiserver] {
        &self.apiservers
    }

    /// A kubeconfig for the address that they share, of somebody who may do everything, by a client certificate.
    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }
}

/// The administrator's kubeconfig with another server; the original changes with each start.
fn write_kubeconfig(from: &Path, to: &Path, front: &Proxy) -> io::Result<()> {
    let text = fs::read_to_string(from)?;
    let lines = text.lines().map(|line| match line.split_once("server: ") {
        Some((indent, _)) => format!("{indent}server: https://{}\n", front.address()),
        None => format!("{line}\n"),
    });
    fs::write(to, lines.collect::<String>())
}
