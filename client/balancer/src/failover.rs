//! A balancer inside a process, for the servers that are listed in a file beside its kubeconfig.
//!
//! The file has one `HOST:PORT` on each line, and the first is used first. The balancer learns further servers from the cluster.
//! When the file changes it forgets those, and leaves a server that the file does not have.
//!
//! A file that begins with a loopback address is a server's, and nothing is learned beside it. The server knows which others
//! share its store, while the Endpoints in a restored store may name those of the original cluster, which has the same CA.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_client::rest::{self, Client};
use fairlead_errors::chain;
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep_until};

use crate::balancer::SERVERS_MAX;
use crate::{Balancer, SERVER_NAME};

const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The file that lists the servers for `kubeconfig`.
pub fn list_file(kubeconfig: &Path) -> PathBuf {
    kubeconfig.with_added_extension("servers")
}

/// The content of a [`list_file`].
pub fn list_text(servers: &[String]) -> String {
    servers.iter().flat_map(|server| [server, "\n"]).collect()
}

/// The first 16 different servers in the content of a [`list_file`].
///
/// # Errors
/// If there is no server, or one of them is not `HOST:PORT`.
pub fn parse_list(text: &str) -> Result<Vec<String>, String> {
    let mut servers: Vec<String> = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let is_host = |host: &str| {
            !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_graphic() && !b"/@?#".contains(&byte))
        };
        if !line.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok()) {
            return Err(format!("{line:?} is not HOST:PORT"));
        }
        if servers.len() < SERVERS_MAX && !servers.iter().any(|server| server == line) {
            servers.push(line.to_owned());
        }
    }
    if servers.is_empty() { Err("it lists no server".to_owned()) } else { Ok(servers) }
}

/// `config` for another address of the same cluster, without a proxy.
fn at(server: &str, config: rest::Config) -> rest::Config {
    let server_name = config.server_name.or_else(|| Some(SERVER_NAME.to_owned()));
    rest::Config { server: format!("https://{server}"), server_name, proxy: rest::Proxy::Direct, ..config }
}

/// A balancer on a free port of 127.0.0.1.
#[derive(Debug)]
pub struct Failover {
    file: PathBuf,
    listed: Vec<String>,
    listener: TcpListener,
    address: String,
}

impl Failover {
    /// `None` if `kubeconfig` has no [`list_file`]. Call it inside a runtime.
    ///
    /// # Errors
    /// If the file cannot be used, or there is no free port.
    pub fn beside(kubeconfig: &Path) -> Result<Option<Failover>, String> {
        let file = list_file(kubeconfig);
        let listed = match std::fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text.map_err(|error| error.to_string()).and_then(|text| parse_list(&text)),
        };
        let listed = listed.map_err(|error| format!("cannot use {}: {error}", file.display()))?;
        let listen = || {
            let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            listener.set_nonblocking(true)?;
            io::Result::Ok((listener.local_addr()?.to_string(), TcpListener::from_std(listener)?))
        };
        let (address, listener) = listen().map_err(|error| format!("cannot start the balancer: {error}"))?;
        Ok(Some(Failover { file, listed, listener, address }))
    }

    /// `config` with this balancer in place of its server.
    pub fn redirect(&self, config: rest::Config) -> rest::Config {
        at(&self.address, config)
    }

    /// Forwards connections, and checks their server with the CA and the credentials that `config` returns. Never returns.
    #[fairlead_task::compiled_once]
    pub async fn run(&self, config: &(dyn Fn() -> rest::Config + Sync)) {
        let balancer = self.balancer();
        let connect =
            |server: &str| Client::new(at(server, config()), rest::Options::default()).map_err(|error| chain(&error));
        let check = async {
            loop {
                let next = Instant::now() + CHECK_INTERVAL;
                balancer.check(&connect).await;
                sleep_until(next).await;
            }
        };
        tokio::join!(balancer.serve(&self.listener), check, self.follow_file(&balancer));
    }

    fn balancer(&self) -> Balancer {
        match self.listed.first().and_then(|first| first.parse::<SocketAddr>().ok()) {
            Some(first) if first.ip().is_loopback() => Balancer::restricted_to(self.listed.clone()),
            _ => Balancer::new(self.listed.clone()),
        }
    }

    /// A file that has become unusable changes nothing.
    async fn follow_file(&self, balancer: &Balancer) {
        let mut known = self.listed.clone();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Ok(Ok(listed)) = tokio::fs::read_to_string(&self.file).await.as_deref().map(parse_list)
                && listed != known
            {
                balancer.reset(listed.clone());
                known = listed;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_list_accepts_only_addresses_and_bounds_their_number() {
        assert_eq!(parse_list(" a.test:1\r\n\n[::1]:2\na.test:1").unwrap(), ["a.test:1", "[::1]:2"]);
        for text in ["", "\n", "a.test", ":1", "a:65536", "https://a:1", "user@a:1", "a:1 b:2"] {
            assert!(parse_list(text).is_err(), "{text:?}");
        }
        let many: Vec<_> = (0..40).map(|port| format!("a:{port}")).collect();
        assert_eq!(parse_list(&list_text(&many)).unwrap(), many[..SERVERS_MAX]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_changed_file_replaces_the_servers_and_a_damaged_one_does_not() {
        let directory = tempfile::tempdir().unwrap();
        let kubeconfig = directory.path().join("node.kubeconfig");
        let write = |text| std::fs::write(directory.path().join("node.kubeconfig.servers"), text).unwrap();
        assert!(Failover::beside(&kubeconfig).unwrap().is_none());
        write("a");
        assert!(Failover::beside(&kubeconfig).unwrap_err().contains("node.kubeconfig.servers"));
        write("a:1\nb:1");
        let failover = Failover::beside(&kubeconfig).unwrap().unwrap();
        let balancer = Balancer::new(failover.listed.clone());
        for (text, expected) in
            [("damaged", vec!["a:1", "b:1"]), ("c:1\na:1", vec!["a:1", "c:1"]), ("c:1", vec!["c:1"])]
        {
            write(text);
            tokio::time::timeout(CHECK_INTERVAL * 2, failover.follow_file(&balancer)).await.unwrap_err();
            assert_eq!(balancer.servers(), expected);
        }
    }

    #[tokio::test]
    async fn a_servers_node_uses_only_the_servers_in_its_file() {
        let directory = tempfile::tempdir().unwrap();
        let kubeconfig = directory.path().join("node.kubeconfig");
        for (first, expected) in [("127.0.0.1:1", vec!["127.0.0.1:1"]), ("a:1", vec!["a:1", "b:1"])] {
            std::fs::write(list_file(&kubeconfig), first).unwrap();
            let balancer = Failover::beside(&kubeconfig).unwrap().unwrap().balancer();
            balancer.learn(vec!["b:1".to_owned()]);
            assert_eq!(balancer.servers(), expected);
        }
    }
}
