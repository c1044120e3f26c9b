//! A server's files that follow from `cluster.json`: CAs, certificates, kubeconfigs and tokens.
//!
//! A certificate is issued again, for the same key, when a third of its lifetime is left or its names have changed. So one file changes,
//! and a reader never sees a certificate beside another key. Only a new CA brings new keys; until both files are written, the
//! components keep the previous pair.

use std::net::IpAddr;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fairlead_client::rest::Kubeconfig;
use fairlead_files::PRIVATE;
use fairlead_pki::files::{self, PUBLIC};
use fairlead_pki::{Credentials, MEMBER_NAME, Pair, Subject, generate_key, kubeconfig, unix_time};
use fairlead_tls::{Certificate, IssuingKey};
use ipnet::IpNet;

use crate::config::shared::{DEFAULT_DOMAIN, Shared};
use crate::error::{During as _, Result};
use crate::host::{APISERVER_PORT, LOOPBACK, https};
use crate::objects::AGENTS;
use crate::options::ServerOptions;
use crate::secrets::{Ca, Secrets};
use crate::state::{CLUSTER, DataDir, ServerState, keep_aside};
use crate::trust::Authorities;
use crate::{anonymous, encryption, key_files};

pub(crate) const ADMIN_KUBECONFIG: &str = "admin.kubeconfig";
pub(crate) const BOOTSTRAP_KUBECONFIG: &str = "pki/bootstrap.kubeconfig";
pub(crate) const NODE_KUBECONFIG: &str = "pki/node.kubeconfig";
pub(crate) const FRONT_PROXY_USER: &str = "front-proxy-client";
pub(crate) const NODE_CLIENT_USER: &str = "kube-apiserver-kubelet-client";
pub(crate) const MASTERS: Option<&str> = Some("system:masters");

pub(crate) struct Certificates<'a> {
    pub(crate) data: &'a DataDir,
    pub(crate) secrets: &'a Secrets,
    pub(crate) state: &'a ServerState,
    pub(crate) options: &'a ServerOptions,
}

/// The certificate of a CA alone, as the controllers need it for signing.
pub(crate) fn signer_file(ca: Ca) -> String {
    format!("pki/{}-signing.crt", ca.name())
}

/// It names `ca.crt` instead of holding a copy, so that the node follows a rotation without a restart.
pub(crate) fn write_bootstrap_kubeconfig(data: &DataDir, server: &str, credentials: Credentials<'_>) -> Result<()> {
    let config = kubeconfig("fairlead", server, &[], credentials);
    let mut config: serde_json::Value = serde_json::from_str(&config).during("write a kubeconfig")?;
    let ca = data.file("pki/ca.crt");
    config["clusters"][0]["cluster"] =
        serde_json::json!({"server": server, "certificate-authority": ca.to_string_lossy()});
    data.write(BOOTSTRAP_KUBECONFIG, &format!("{config:#}\n"))?;
    // An older release has left a copy. The node agent derives the file again, and keeps its certificate.
    if std::fs::read_to_string(data.file(NODE_KUBECONFIG)).is_ok_and(|old| old.contains("certificate-authority-data")) {
        data.remove(NODE_KUBECONFIG)?;
    }
    Ok(())
}

/// The kubeconfig that a server writes for the first cluster and user of `config`.
pub(crate) fn unedited(config: &str) -> Option<String> {
    let config: serde_json::Value = serde_json::from_str(config).ok()?;
    let (cluster, user) = (&config["clusters"][0]["cluster"], &config["users"][0]["user"]);
    let [ca, certificate, key] =
        [&cluster["certificate-authority-data"], &user["client-certificate-data"], &user["client-key-data"]]
            .map(|value| BASE64_STANDARD.decode(value.as_str()?).ok());
    Some(kubeconfig("fairlead", cluster["server"].as_str()?, &ca?, Credentials::Certificate(&certificate?, &key?)))
}

/// Whether the operator has put it there.
fn has_foreign_issuer(pem: &str) -> bool {
    Certificate::from_pem(pem.as_bytes()).is_ok_and(|certificate| {
        x509_parser::parse_x509_certificate(certificate.der())
            .is_ok_and(|(_, it)| !it.issuer().to_string().contains("fairlead-"))
    })
}

fn is_due(certificate: &Certificate, lifetime: Duration, now: i64) -> bool {
    certificate.not_after() - now <= (lifetime / 3).as_secs().cast_signed()
}

impl Certificates<'_> {
    /// Brings all files up to date, and returns whether a certificate was issued.
    pub(crate) fn refresh(&self) -> Result<bool> {
        self.check_copies()?;
        key_files::write(self.data, self.secrets, encryption::is_configured(self.secrets, self.options))?;
        self.refresh_certificates()
    }

    /// Leaves out the tokens and the encryption keys. The store starts without them, and may have newer ones than `cluster.json`.
    pub(crate) fn refresh_certificates(&self) -> Result<bool> {
        let (Certificates { data, secrets, state, .. }, mut is_changed) = (self, false);
        self.check_copies()?;
        for ca in Ca::ALL {
            data.write(&format!("pki/{}.key", ca.name()), &secrets.pair(ca).key)?;
            files::replace(&data.file(format!("pki/{}.crt", ca.name())), &secrets.trusted(ca), PUBLIC)?;
        }
        for ca in [Ca::Kubernetes, Ca::Nodes] {
            files::replace(&data.file(signer_file(ca)), &secrets.pair(ca).certificate, PUBLIC)?;
        }
        files::replace(&data.file("pki/sa.pub"), &secrets.account_keys.trusted()?, PUBLIC)?;
        data.write("pki/sa.key", secrets.account_keys.signing())?;
        data.write("store.env", &state.datastore(data).environment())?;

        let shared = Shared::of_server(self.options, &secrets.service_cidr).over(&Shared::saved(data)?);
        let mut hosts = self.options.tls_san.clone();
        hosts
            .extend((shared.domain() != DEFAULT_DOMAIN).then(|| format!("kubernetes.default.svc.{}", shared.domain())));
        if anonymous::may_be_off(self.options) {
            hosts.extend(anonymous::proof_names(secrets));
        }
        let mut ensure = |name, ca, subject| self.ensure(name, ca, &subject, &mut is_changed);
        ensure("apiserver", Ca::Kubernetes, apiserver_subject(secrets, &state.name, state.address, &hosts)?)?;
        if state.external().is_none() {
            ensure("store", Ca::Store, Subject::peer(MEMBER_NAME, &[state.address.to_string()]))?;
            ensure("store-client", Ca::Store, Subject::client("root", None))?;
        }
        ensure("front-proxy-client", Ca::FrontProxy, Subject::client(FRONT_PROXY_USER, None))?;
        ensure("node-client", Ca::Kubernetes, Subject::client(NODE_CLIENT_USER, MASTERS))?;
        let (local, node) = (https(LOOPBACK, APISERVER_PORT), format!("fairlead:server:{}", state.name));
        for (name, user, group, server, file) in [
            ("admin", "kubernetes-admin", MASTERS, &https(state.address, APISERVER_PORT), ADMIN_KUBECONFIG),
            ("controllers", "system:kube-controller-manager", None, &local, "pki/controllers.kubeconfig"),
            ("scheduler", "system:kube-scheduler", None, &local, "pki/scheduler.kubeconfig"),
            ("cloud", "cloud-controller-manager", MASTERS, &local, "pki/cloud.kubeconfig"),
            ("federation", "fairlead-federation", MASTERS, &local, "pki/federation.kubeconfig"),
            ("bootstrap", &node, Some(AGENTS), &local, BOOTSTRAP_KUBECONFIG),
        ] {
            if name == "federation" && !secrets.is_hub {
                continue;
            }
            let pair = ensure(name, Ca::Kubernetes, Subject::client(user, group))?;
            let credentials = Credentials::Certificate(pair.certificate.as_bytes(), pair.key.as_bytes());
            let config = kubeconfig("fairlead", server, secrets.trusted(Ca::Kubernetes).as_bytes(), credentials);
            match file {
                BOOTSTRAP_KUBECONFIG => write_bootstrap_kubeconfig(data, server, credentials)?,
                ADMIN_KUBECONFIG => self.write_admin_kubeconfigs(&config, server, &pair)?,
                _ => data.write(file, &config)?,
            }
        }
        Ok(is_changed)
    }

    /// Compares the files that repeat a part of `cluster.json` with it, before any is written.
    fn check_copies(&self) -> Result<()> {
        let Certificates { data, secrets, .. } = self;
        for ca in Ca::ALL {
            data.check_copy(&format!("pki/{}.key", ca.name()), &secrets.pair(ca).key)?;
        }
        data.check_copy("pki/sa.key", secrets.account_keys.signing())?;
        key_files::check_readable(data)?;
        // Without a checksum, either side of a difference may be the damaged one.
        if !data.has_checksum(CLUSTER)? {
            for ca in Ca::ALL {
                data.check_copy(&format!("pki/{}.crt", ca.name()), &secrets.trusted(ca))?;
            }
            data.check_copy("server-token", &format!("{}\n", secrets.token()))?;
        }
        Ok(())
    }

    fn write_admin_kubeconfigs(&self, config: &str, server: &str, pair: &Pair) -> Result<()> {
        let credentials = [pair.certificate.as_str(), &pair.key, &self.secrets.trusted(Ca::Kubernetes)];
        let is_current = |text: &str| {
            let has = |value: String| text.split(['"', '\'', ' ', '\r', '\n']).any(|word| word == value);
            text.contains(server) && credentials.iter().all(|pem| has(BASE64_STANDARD.encode(pem)))
        };
        if !self.keeps_admin_kubeconfig(&is_current)? {
            self.data.write(ADMIN_KUBECONFIG, config)?;
        }
        if let Err(error) = self.options.kubeconfig_copy.write(self.data, config, &is_current) {
            tracing::error!(%error, "cannot keep a copy of {ADMIN_KUBECONFIG}");
        }
        Ok(())
    }

    /// kubectl saves namespaces and other clusters in the file, so it stays as it is while it is current and intact.
    /// Otherwise it is copied aside, and so is an earlier copy with changes, which may hold the keys of other clusters.
    fn keeps_admin_kubeconfig(&self, is_current: &dyn Fn(&str) -> bool) -> Result<bool> {
        let path = self.data.file(ADMIN_KUBECONFIG);
        let Some(old) = files::read(&path)? else { return Ok(false) };
        if is_current(&old) && Kubeconfig::read([path]).is_ok() {
            return Ok(true);
        }
        let copy = format!("{ADMIN_KUBECONFIG}.old");
        if let Some(earlier) =
            files::read(&self.data.file(&copy))?.filter(|it| *it != old && unedited(it).as_ref() != Some(it))
        {
            keep_aside(&self.data.file(ADMIN_KUBECONFIG), &earlier, PRIVATE)?;
        }
        self.data.write(&copy, &old).map(|()| false)
    }

    /// Pods and kubeconfigs that know only an earlier CA verify the apiserver through these.
    fn apiserver_chain(&self) -> String {
        let Authorities { chain, trusted, .. } = Authorities::of(self.secrets);
        if anonymous::may_be_off(self.options) { chain + &trusted } else { self.secrets.history.chain.concat() }
    }

    fn ensure(&self, name: &str, ca: Ca, subject: &Subject, is_changed: &mut bool) -> Result<Pair> {
        let (path, key_file) = (self.data.file(format!("pki/{name}.crt")), format!("pki/{name}.key"));
        let key = files::read(&self.data.file(&key_file))?.map_or_else(generate_key, Ok)?;
        let parsed_key = IssuingKey::from_pem(key.as_bytes());
        let parsed_key = parsed_key
            .map_err(|error| self.data.error(format_args!("has a damaged {key_file}; delete it: {error}")))?;
        let (authority, lifetime) = (self.secrets.authority(ca)?, self.options.certificate_lifetime);
        let chain = if name == "apiserver" { self.apiserver_chain() } else { String::new() };
        let is_current = |text: &String| {
            text.ends_with(&chain)
                && Certificate::from_pem(text.as_bytes()).is_ok_and(|old| {
                    let expires_with_ca = Certificate::from_pem(authority.certificate().as_bytes())
                        .is_ok_and(|ca| ca.not_after() == old.not_after());
                    let is_ours =
                        authority.has_signed(&old) && parsed_key.belongs_to(&old) && Subject::of(&old) == *subject;
                    // It has not begun if the clock was set back.
                    is_ours
                        && old.not_before() <= unix_time()
                        && (expires_with_ca || !is_due(&old, lifetime, unix_time()))
                })
        };
        let old = files::read(&path)?;
        if let Some(certificate) = old.clone().filter(is_current) {
            return Ok(Pair { certificate, key });
        }
        if let Some(certificate) = old.as_ref().filter(|text| has_foreign_issuer(text)) {
            keep_aside(&self.data.file(&key_file), &key, PRIVATE)?;
            let kept = keep_aside(&path, certificate, PUBLIC)?;
            tracing::warn!(kept = %kept.display(), "replacing a certificate that is not of this cluster's CAs");
        }
        // The key may have leaked together with the CA that is being replaced.
        let old = old.and_then(|text| Certificate::from_pem(text.as_bytes()).ok());
        let has_new_ca = !self.secrets.history.cas.is_empty() && old.is_some_and(|old| !authority.has_signed(&old));
        let key = if has_new_ca { generate_key()? } else { key };
        let certificate =
            authority.sign(subject, &key, lifetime).during(format_args!("issue {}", path.display()))? + &chain;
        self.data.write(&key_file, &key)?;
        files::replace(&path, &certificate, PUBLIC)?;
        tracing::info!(file = %path.display(), "issued a certificate");
        *is_changed = true;
        Ok(Pair { certificate, key })
    }
}

/// The subject of the serving certificate of the apiserver on the machine `name`.
pub(crate) fn apiserver_subject(secrets: &Secrets, name: &str, address: IpAddr, more: &[String]) -> Result<Subject> {
    let services: IpNet = secrets.service_cidr.parse().during("read the range of Service addresses")?;
    let service = services.hosts().find(|address| *address != services.network());
    let names = ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"];
    let names = names.into_iter().chain(["localhost", name]).map(str::to_owned);
    let addresses = [LOOPBACK, address].into_iter().chain(service).map(|address| address.to_string());
    Ok(Subject::server("kube-apiserver", &Vec::from_iter(names.chain(addresses).chain(more.iter().cloned()))))
}

/// Fails if no certificate can name these hosts.
pub(crate) fn check_hosts(secrets: &Secrets, hosts: &[String]) -> Result<()> {
    let subject = apiserver_subject(secrets, "localhost", LOOPBACK, hosts)?;
    let issued = secrets.authority(Ca::Kubernetes)?.issue(&subject, std::time::Duration::from_secs(3600));
    issued
        .map(drop)
        .map_err(|error| crate::Error::permanent(format_args!("--tls-san: {}", fairlead_errors::chain(&error))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Stage;
    use crate::token::Role;

    #[test]
    fn a_refresh_keeps_an_edited_kubeconfig_and_the_keys_of_another_cluster() {
        let temporary = tempfile::TempDir::new().unwrap();
        let (data, options) =
            (&DataDir::open(temporary.path(), Role::Server).unwrap(), &ServerOptions::of_line("server"));
        let [ours, other] = [(); 2].map(|()| Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap());
        let refresh = |secrets, host| {
            let state = &ServerState { name: "a".into(), address: [10, 0, 0, host].into(), stage: Stage::Member };
            Certificates { data, secrets, state, options }.refresh()
        };
        let read = |name| std::fs::read_to_string(data.file(name)).unwrap();
        refresh(&ours, 1).unwrap();
        data.write(
            ADMIN_KUBECONFIG,
            &read(ADMIN_KUBECONFIG).replace(r#""context": {"#, r#""context": {"namespace": "staging","#),
        )
        .unwrap();
        refresh(&ours, 1).unwrap();
        assert!(read(ADMIN_KUBECONFIG).contains("staging"));
        refresh(&ours, 2).unwrap();
        assert!(read(ADMIN_KUBECONFIG).contains("https://10.0.0.2:6443"));
        for host in [3, 4] {
            refresh(&ours, host).unwrap();
        }
        assert!(read("admin.kubeconfig.old-1").contains("staging") && !data.file("admin.kubeconfig.old-2").exists());

        let theirs = rcgen::generate_simple_self_signed(["api.example".to_owned()]).unwrap().cert.pem();
        data.write("pki/apiserver.crt", &theirs).unwrap();
        refresh(&ours, 2).unwrap();
        assert_eq!(read("pki/apiserver.crt.old-1"), theirs);

        let before = ["pki/ca.key", "pki/ca.crt", "pki/sa.key", "server-token"].map(|name| (name, read(name)));
        assert!(refresh(&other, 2).unwrap_err().to_string().contains("has another key in pki/ca.key"));
        assert!(before.iter().all(|(name, content)| read(name) == *content));
    }

    #[test]
    fn a_damaged_file_is_rejected_or_derived_again_under_the_same_identity() {
        let temporary = tempfile::TempDir::new().unwrap();
        let (data, options) =
            (&DataDir::open(temporary.path(), Role::Server).unwrap(), &ServerOptions::of_line("server"));
        let state = &ServerState { name: "a".into(), address: [10, 0, 0, 1].into(), stage: Stage::Member };
        let secrets = Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap();
        let refresh = || Certificates { data, secrets: &data.read_json(CLUSTER)?.unwrap(), state, options }.refresh();
        let files = || {
            let entries = ["", "pki"].into_iter().flat_map(|name| data.file(name).read_dir().unwrap());
            let paths = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file());
            paths.map(|path| (path.clone(), std::fs::read(path).unwrap())).collect::<std::collections::BTreeMap<_, _>>()
        };
        data.write_json(CLUSTER, &secrets).unwrap();
        refresh().unwrap();
        let intact = files();
        for (path, content) in &intact {
            let mut changed = content.clone();
            changed[content.len() * 2 / 3] ^= 1;
            for damaged in [&content[..content.len() - 30], &changed] {
                std::fs::write(path, damaged).unwrap();
                let (name, before) = (path.file_name().unwrap().to_str().unwrap(), files());
                match refresh() {
                    Err(error) => assert!(error.to_string().contains(name) && files() == before, "{name}: {error}"),
                    Ok(_) => assert!(std::fs::read(path).unwrap() != damaged, "{name} stays damaged"),
                }
                let after = files();
                for kept in ["pki/ca.crt", "pki/sa.pub", "server-token"].map(|name| data.file(name)) {
                    assert!(after[&kept] == intact[&kept], "{name} has changed {}", kept.display());
                }
                for (path, content) in intact.iter().filter(|(path, content)| after[*path] != **content) {
                    std::fs::write(path, content).unwrap();
                }
            }
        }

        let without_checksum = serde_json::to_string(&secrets).unwrap();
        data.write(CLUSTER, &without_checksum).unwrap();
        refresh().unwrap();
        data.write(CLUSTER, &without_checksum.replace(r#""token_secret":""#, r#""token_secret":"0"#)).unwrap();
        assert!(refresh().unwrap_err().to_string().contains("another key in server-token"));
    }

    #[test]
    fn a_certificate_is_issued_again_only_when_it_is_due_or_its_names_change() {
        let temporary = tempfile::TempDir::new().unwrap();
        let data = DataDir::open(temporary.path(), Role::Server).unwrap();
        let secrets = Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap();
        let state = ServerState { name: "a".into(), address: [10, 0, 0, 1].into(), stage: Stage::Member };
        let refresh = |line: &str| {
            let options = ServerOptions::of_line(line);
            let is_changed =
                Certificates { data: &data, secrets: &secrets, state: &state, options: &options }.refresh();
            let read = |name| std::fs::read_to_string(data.file(name)).unwrap();
            (is_changed.unwrap(), ["pki/apiserver.crt", "pki/apiserver.key", ADMIN_KUBECONFIG].map(read))
        };
        let (_, mut before) = refresh("server --certificate-lifetime=24h");
        let hosts = Certificate::from_pem(before[0].as_bytes()).unwrap().ip_addresses().to_vec();
        assert_eq!(hosts, [[10, 0, 0, 1], [10, 43, 0, 1], [127, 0, 0, 1]].map(std::net::IpAddr::from));
        for (line, expected) in [
            ("server --certificate-lifetime=48h", [false, false, false]),
            ("server --certificate-lifetime=48h --tls-san=API.example", [true, false, false]),
            ("server --certificate-lifetime=48h --tls-san=API.example", [false, false, false]),
            ("server --certificate-lifetime=876000h --tls-san=API.example", [true, false, true]),
            ("server --certificate-lifetime=876000h --tls-san=API.example", [false, false, false]),
        ] {
            let (is_changed, after) = refresh(line);
            assert_eq!([0, 1, 2].map(|file| before[file] != after[file]), expected, "{line}");
            assert_eq!(is_changed, expected[0], "{line}");
            before = after;
        }
    }
}
