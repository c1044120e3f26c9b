//! The layout of kubeadm: each apiserver uses only its own store member, and clients reach them through haproxy.
//!
//! ```text
//! client ─▶ decoding proxy ─▶ haproxy ─▶ link ─▶ apiserver-N ─▶ link ─▶ member N
//! ```
//! haproxy passes TLS through. Each apiserver therefore has its name in its certificate, by which the proxy knows where a
//! connection has arrived.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};

use fairlead_chaos_tests::cluster::process::{self, Port, State, Supervised};
use fairlead_chaos_tests::cluster::proxy::Proxy as Link;
use fairlead_plane_history::{Event, Verb};
use fairlead_plane_proxy::Proxy;

use super::{ANY_LINE, Pki, READY_WITHIN, READYZ_EVERY, RawClient, process_name, until_serving};
use crate::Error;
use crate::error::During as _;
use crate::target::Kind;

/// The name of haproxy, as a backend of the proxy and as the end of links.
pub(crate) const BALANCER: &str = "balancer";

/// The manual's configuration, and the values in it that a run replaces.
const MANUAL: &str = include_str!("../../../../../packaging/haproxy/haproxy.cfg");
const BIND: &str = "bind :6443";
const CA_FILE: &str = "/etc/haproxy/kubernetes-ca.crt";
const SERVERS: [&str; 3] = ["10.0.0.4:6443", "10.0.0.5:6443", "10.0.0.6:6443"];

/// haproxy's defaults: three failed checks 2 s apart keep new connections from an apiserver, and old ones stay.
const PLAIN: &str = "\
defaults
    log global
    mode tcp
    timeout connect 5s
    timeout client 4h
    timeout server 4h
listen kubernetes
    bind :6443
    balance roundrobin
    option httpchk GET /readyz
    default-server check check-ssl verify required ca-file /etc/haproxy/kubernetes-ca.crt
    server apiserver-1 10.0.0.4:6443
    server apiserver-2 10.0.0.5:6443
    server apiserver-3 10.0.0.6:6443
";

/// In place of the section `global` of Debian's file, which needs root.
const GLOBAL: &str = "global\n    log stderr format iso daemon\n    maxconn 400\n    nbthread 1\n";

/// How haproxy is configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Balancing {
    /// It leaves old connections alone.
    Plain,
    /// By `packaging/haproxy/haproxy.cfg`.
    Manual,
}

/// The apiserver of the last request, by client, verb and resource.
type Servers = HashMap<(String, Verb, String), String>;

/// haproxy, and the links behind it.
pub(crate) struct Balancer {
    pub(crate) process: Supervised,
    program: PathBuf,
    files: [PathBuf; 2],
    port: Port,
    servers: Arc<Mutex<Servers>>,
    _links: Vec<Link>,
}

/// Finds haproxy, which Debian installs outside an ordinary user's `PATH`.
pub(super) fn find_haproxy() -> Result<PathBuf, Error> {
    let found = fairlead_files::programs_on_path("haproxy")
        .into_iter()
        .chain([PathBuf::from("/usr/sbin/haproxy")])
        .find(|program| program.is_file());
    found.ok_or_else(|| Error::Precondition("this scenario needs haproxy, which is not installed".to_owned()))
}

/// Puts a run's addresses into a configuration. It fails if one is missing, so that haproxy stays on loopback.
fn configure(template: &str, bind: SocketAddr, ca_file: &str, servers: &[SocketAddr]) -> Result<String, Error> {
    if servers.len() != SERVERS.len() {
        return Err(Error::Precondition(format!("the balancer needs {} apiservers", SERVERS.len())));
    }
    let servers = SERVERS.into_iter().zip(servers.iter().map(SocketAddr::to_string));
    let mut values = [(BIND, format!("bind {bind}")), (CA_FILE, format!("'{ca_file}'"))].into_iter().chain(servers);
    values.try_fold(template.to_owned(), |text, (old, new)| match text.contains(old) {
        true => Ok(text.replace(old, &new)),
        false => Err(Error::Harness(format!("the configuration of haproxy lacks {old:?}"))),
    })
}

/// Gives an apiserver its own certificate, and one store member.
pub(super) fn confine(flags: &mut Vec<String>, name: &str, member: &str, pki: &Pki) -> Result<(), Error> {
    let identity = pki.server(name)?;
    let own = [
        ("--etcd-servers=", member.to_owned()),
        ("--tls-cert-file=", pki.write(&format!("{name}.crt"), &identity.certificate)?.display().to_string()),
        ("--tls-private-key-file=", pki.write(&format!("{name}.key"), &identity.key)?.display().to_string()),
    ];
    flags.retain(|flag| own.iter().all(|(prefix, _)| !flag.starts_with(prefix)));
    flags.extend(own.map(|(prefix, value)| format!("{prefix}{value}")));
    Ok(())
}

impl Balancer {
    /// Writes haproxy's files, and makes it a backend of the proxy.
    pub(super) async fn prepare(
        balancing: Balancing,
        store: &process::Cluster,
        pki: &Pki,
        proxy: &Proxy,
        apiservers: &[Port],
    ) -> Result<Balancer, Error> {
        let (port, mut links) = (Port::reserve().during("reserve a port")?, Vec::new());
        for (index, apiserver) in apiservers.iter().enumerate() {
            let name = process_name(Kind::Apiserver, index);
            links.push(store.link_to(&name, apiserver.address()).await.during(format_args!("listen for {name}"))?);
        }
        let template = if balancing == Balancing::Manual { MANUAL } else { PLAIN };
        let addresses: Vec<SocketAddr> = links.iter().map(|link| link.address().into()).collect();
        let config = configure(template, port.address().into(), &pki.file("ca.crt").to_string_lossy(), &addresses)?;
        let files = [pki.write("global.cfg", GLOBAL.as_bytes())?, pki.write("haproxy.cfg", config.as_bytes())?];

        let servers = Arc::<Mutex<Servers>>::default();
        let seen = Arc::clone(&servers);
        proxy.set_balancer(BALANCER, port.address().into());
        proxy.tap(move |event| {
            if let Event::Request(request) = event {
                let key = (request.client.clone(), request.verb, request.key.resource.clone());
                seen.lock().unwrap_or_else(PoisonError::into_inner).insert(key, request.server.clone());
            }
        });
        let process = store.beside(BALANCER, ANY_LINE, READY_WITHIN);
        Ok(Balancer { process, program: find_haproxy()?, files, port, servers, _links: links })
    }

    /// Starts haproxy, and waits until an apiserver responds through it.
    pub(crate) async fn start(&self, store: &process::Cluster, client: &RawClient) -> Result<(), Error> {
        let mut command = Command::new(&self.program);
        command.arg("-db").arg("-f").arg(&self.files[0]).arg("-f").arg(&self.files[1]);
        self.process.spawn(command, Some(store.roster())).during("start haproxy")?;
        let is_alive = || self.process.state() != State::Stopped;
        if until_serving(client, self.port.address().into(), READYZ_EVERY, is_alive).await {
            return Ok(());
        }
        let log = std::fs::read_to_string(self.process.log_path()).unwrap_or_default();
        Err(Error::Harness(format!("haproxy does not serve; its log begins with: {log:.1000}")))
    }

    /// The apiserver that a client's last request of this kind has reached.
    pub(crate) fn server_of(&self, client: &str, verb: Verb, resource: &str) -> Option<String> {
        let key = (client.to_owned(), verb, resource.to_owned());
        self.servers.lock().unwrap_or_else(PoisonError::into_inner).get(&key).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configurations_bind_and_connect_only_on_loopback() {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let configured = |template| configure(template, address(1), "ca.crt", &[2, 3, 4].map(address));
        for template in [MANUAL, PLAIN] {
            let text = configured(template).unwrap();
            let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
            let addresses: Vec<_> = lines.flat_map(str::split_whitespace).filter(|word| word.contains(':')).collect();
            assert!(addresses.len() >= 4 && addresses.iter().all(|it| it.starts_with("127.0.0.1:")), "{text}");
        }
        assert!(configured(&MANUAL.replace(BIND, "bind :443")).is_err());
    }
}
