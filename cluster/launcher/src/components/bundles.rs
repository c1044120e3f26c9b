//! The content of each component's directory. Paths in its flags are relative, so the directory works wherever it is copied.

use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_assembly::{Component, PairFiles};
use fairlead_files::PRIVATE;
use fairlead_pki::files::{self, PUBLIC};
use fairlead_pki::{Credentials, Subject, generate_key, kubeconfig};

use super::Machine;
use crate::admin::print;
use crate::certificates::{ADMIN_KUBECONFIG, FRONT_PROXY_USER, MASTERS, NODE_CLIENT_USER, apiserver_subject};
use crate::datastore::Datastore;
use crate::error::{During as _, Result};
use crate::host::{APISERVER_PORT, LOOPBACK, https};
use crate::secrets::{Ca, Secrets};
use crate::state::keep_aside;
use crate::{encryption, flags, objects};

const PKI: &str = "pki";
const VOLUMES: &str = "/var/lib/fairlead/volumes";
/// Our defaults, where upstream's differ.
const UPSTREAM_APISERVER: &[&str] = &[
    "--allow-privileged=true",
    "--requestheader-username-headers=X-Remote-User",
    "--requestheader-group-headers=X-Remote-Group",
    "--requestheader-extra-headers-prefix=X-Remote-Extra-",
];
const UPSTREAM_KUBELET: &[&str] =
    &["--anonymous-auth=false", "--authorization-mode=Webhook", "--read-only-port=0", "--cluster-domain=cluster.local"];

pub(super) struct Bundles<'a> {
    pub(super) root: &'a Path,
    pub(super) secrets: &'a Secrets,
    /// The URL for nodes and kubectl.
    pub(super) server: &'a str,
    /// Whether `--server` gave it. Then controllers and schedulers use it too, and outlast their own machine's apiserver.
    pub(super) is_balanced: bool,
    pub(super) lifetime: Duration,
}

/// The directory of one component.
struct Bundle<'a> {
    all: &'a Bundles<'a>,
    path: PathBuf,
}

/// Writes a file that the operator may have edited. What it replaces is kept under the first free name `FILE.old-N`.
fn replace_editable(path: &Path, content: &str, mode: u32) -> Result<()> {
    if let Some(old) = files::read(path)?.filter(|old| old != content) {
        let aside = keep_aside(path, &old, mode)?;
        print(format_args!("Kept the previous {} as {}", path.display(), aside.display()));
    }
    Ok(files::replace(path, content, mode)?)
}

impl Bundles<'_> {
    fn bundle(&self, machine: &Machine, component: &str) -> Result<Bundle<'_>> {
        let path = self.root.join(&machine.name).join(component);
        files::create_directory(&path.join(PKI))?;
        Ok(Bundle { all: self, path })
    }

    fn kubeconfig(&self, server: &str, subject: &Subject) -> Result<String> {
        let pair = self.secrets.authority(Ca::Kubernetes)?.issue(subject, self.lifetime)?;
        let credentials = Credentials::Certificate(pair.certificate.as_bytes(), pair.key.as_bytes());
        Ok(kubeconfig("fairlead", server, self.secrets.ca().as_bytes(), credentials))
    }

    pub(super) fn apiserver(&self, machine: &Machine, hosts: &[String], datastore: &Datastore) -> Result<()> {
        let bundle = self.bundle(machine, Component::Apiserver.command())?;
        bundle.trust(&[Ca::Kubernetes, Ca::Nodes, Ca::FrontProxy])?;
        bundle.issue(
            "apiserver",
            Ca::Kubernetes,
            &apiserver_subject(self.secrets, &machine.name, machine.address, hosts)?,
        )?;
        bundle.issue("node-client", Ca::Kubernetes, &Subject::client(NODE_CLIENT_USER, None))?;
        bundle.issue("front-proxy-client", Ca::FrontProxy, &Subject::client(FRONT_PROXY_USER, None))?;
        bundle.write("sa.key", self.secrets.account_keys.signing())?;
        bundle.write("sa.pub", &self.secrets.account_keys.trusted()?)?;
        let mut datastore = datastore.clone();
        if let Some(ca) = &mut datastore.ca {
            *ca = bundle.write("store-ca.crt", &Datastore::read("cafile", ca)?)?;
        }
        if let Some((certificate, key)) = &mut datastore.identity {
            *certificate = bundle.write("store-client.crt", &Datastore::read("certfile", certificate)?)?;
            *key = bundle.write("store-client.key", &Datastore::read("keyfile", key)?)?;
        }
        let mut common = flags::common_apiserver(Path::new(PKI), machine.address, self.secrets, &datastore);
        if self.secrets.encryption.is_enabled() {
            common.file(
                encryption::FLAG,
                &bundle.write("encryption-config.json", &self.secrets.encryption.config(false))?,
            );
        }
        bundle.finish(&common.strings(), &["--journal-dir=journal", "--etcd-require-majority=true"], UPSTREAM_APISERVER)
    }

    /// The controllers get no key of a CA, with which they could issue an administrator's certificate.
    pub(super) fn managers(&self, machine: &Machine) -> Result<()> {
        let local = https(LOOPBACK, APISERVER_PORT);
        let server = if self.is_balanced { self.server } else { &local };
        for (component, common) in [
            (Component::Controllers, flags::common_controllers(Path::new(PKI), self.secrets)),
            (Component::Scheduler, flags::common_manager(Path::new(PKI), Component::Scheduler.command())),
        ] {
            let bundle = self.bundle(machine, component.command())?;
            let subject = Subject::client(&format!("system:{}", component.upstream()), None);
            let config = self.kubeconfig(server, &subject)?;
            bundle.write(&format!("{}.kubeconfig", component.command()), &config)?;
            bundle.trust(&[Ca::Kubernetes])?;
            if component == Component::Controllers {
                bundle.write("sa.key", self.secrets.account_keys.signing())?;
            }
            bundle.finish(&common.strings(), &[], &[])?;
        }
        Ok(())
    }

    pub(super) fn node(&self, machine: &Machine) -> Result<()> {
        let Machine { name, address } = machine;
        let (bundle, user) = (self.bundle(machine, Component::NodeAgent.command())?, format!("system:node:{name}"));
        bundle.trust(&[Ca::Kubernetes])?;
        bundle.issue("node", Ca::Nodes, &Subject::server(&user, &[name, &address.to_string()]))?;
        bundle
            .write("node.kubeconfig", &self.kubeconfig(self.server, &Subject::client(&user, Some("system:nodes")))?)?;
        let mut common = flags::common_node(Path::new(PKI), name, Some(*address));
        common.pair("tls-cert-file", "tls-private-key-file", &PairFiles::new(Path::new(PKI), "node"));
        let pods = format!("--cluster-cidr={}", self.secrets.cluster_cidr);
        let ours = ["--network=true", &pods, &format!("--local-volume-dir={VOLUMES}")];
        bundle.finish(&common.strings(), &ours, UPSTREAM_KUBELET)?;

        let bundle = self.bundle(machine, "proxy")?;
        let config = self.kubeconfig(self.server, &Subject::client("system:kube-proxy", None))?;
        let config = format!("--kubeconfig={}", bundle.write("proxy.kubeconfig", &config)?.display());
        bundle.finish(&[config, format!("--hostname-override={name}"), pods], &[], &[])
    }

    pub(super) fn administrator(&self) -> Result<()> {
        let config = self.kubeconfig(self.server, &Subject::client("kubernetes-admin", MASTERS))?;
        replace_editable(&self.root.join(ADMIN_KUBECONFIG), &config, PRIVATE)?;
        let document = |object| {
            let json = fairlead_api::json::indent(&fairlead_api::json::encode(&object, None));
            format!("---\n{}\n", String::from_utf8_lossy(&json).trim_end())
        };
        let rights: String = objects::component_rights().into_iter().map(document).collect();
        replace_editable(&self.root.join("rights.yaml"), &rights, PUBLIC)
    }
}

impl Bundle<'_> {
    /// Writes a file into `pki`, and returns its path for a flag.
    fn write(&self, name: &str, content: &str) -> Result<PathBuf> {
        let relative = Path::new(PKI).join(name);
        files::replace(&self.path.join(&relative), content, PRIVATE)?;
        Ok(relative)
    }

    fn trust(&self, cas: &[Ca]) -> Result<()> {
        cas.iter()
            .try_for_each(|ca| self.write(&format!("{}.crt", ca.name()), &self.all.secrets.trusted(*ca)).map(drop))
    }

    /// The key stays, so that a component that reloads both files never finds a mixed pair.
    fn issue(&self, name: &str, ca: Ca, subject: &Subject) -> Result<()> {
        let path = PairFiles::new(&self.path.join(PKI), name).key;
        let key = files::read(&path)?.map_or_else(generate_key, Ok)?;
        let certificate = self.all.secrets.authority(ca)?.sign(subject, &key, self.all.lifetime);
        let certificate = certificate.during(format_args!("issue a certificate for {}", path.display()))?;
        self.write(&format!("{name}.key"), &key)?;
        self.write(&format!("{name}.crt"), &certificate).map(drop)
    }

    /// Writes the flags of our program and of upstream's, one on each line. None has a space.
    fn finish(&self, common: &[String], ours: &[&str], upstream: &[&str]) -> Result<()> {
        for (file, own) in [("flags", ours), ("upstream-flags", upstream)] {
            let lines: Vec<_> = common.iter().map(String::as_str).chain(own.iter().copied()).collect();
            replace_editable(&self.path.join(file), &(lines.join("\n") + "\n"), PUBLIC)?;
        }
        print(format_args!("Wrote {}", self.path.display()));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn managers_use_the_balancer_if_there_is_one_and_else_their_own_machine() {
        let secrets = Secrets::generate("10.42.0.0/16".to_owned(), "10.43.0.0/16".to_owned()).unwrap();
        let machine = Machine { name: "n".to_owned(), address: [10, 0, 0, 4].into() };
        let (root, server) = (tempfile::tempdir().unwrap(), "https://10.0.0.9:6443");
        let (root, lifetime) = (root.path(), Duration::from_secs(3600));
        for (is_balanced, expected) in [(false, "https://127.0.0.1:6443"), (true, server)] {
            Bundles { root, secrets: &secrets, server, is_balanced, lifetime }.managers(&machine).unwrap();
            for name in ["controllers", "scheduler"] {
                let config = std::fs::read_to_string(root.join(format!("n/{name}/pki/{name}.kubeconfig"))).unwrap();
                assert!(config.contains(expected), "{name}");
            }
        }
    }
}
