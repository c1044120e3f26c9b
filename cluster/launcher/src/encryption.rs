//! The encryption of Secrets: the keys, the apiserver's EncryptionConfiguration, and the rewriting of stored Secrets.
//!
//! Former keys and plaintext stay readable, so the newest `cluster.json` restores every backup of its cluster.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fairlead_assembly::Component;
use fairlead_client::rest::{Client, Patch, Resource};
use fairlead_client::typed::resource;
use fairlead_errors::chain;
use fairlead_etcd_client::{kv, pb};
use fairlead_pki::files;
use fairlead_typed::core_v1::Secret;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::{During as _, Error, Result};
use crate::options::ServerOptions;
use crate::rotation::Record;
use crate::secrets::{Secrets, random};

pub(crate) const CONFIG: &str = "pki/encryption-config.json";
pub(crate) const FLAG: &str = "encryption-provider-config";
/// What is encrypted, and where it is stored below the apiserver's prefix. The Works of a federation's hub hold copies of Secrets.
const STORED: [(Resource, &str); 2] = [
    (resource::<Secret>(), "secrets/"),
    (Resource::namespaced("federation.fairlead.io", "v1alpha1", "works", "Work"), "federation.fairlead.io/works/"),
];
pub(crate) const RELOAD_FLAG: &str = "encryption-provider-config-automatic-reload";
const KEYS_MAX: usize = 4096;
/// A Secret has up to 1 MiB.
const PAGE_SECRETS_MAX: i64 = 16;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Encryption {
    /// In base64. They are numbered from 1.
    keys: Vec<String>,
    /// The number of the key that encrypts; 0 for none.
    active: usize,
}

/// Whether this server lets the cluster encrypt Secrets.
pub(crate) fn is_wanted(options: &ServerOptions) -> bool {
    own_provider(options).is_none()
}

/// The operator's own EncryptionConfiguration.
pub(crate) fn own_provider(options: &ServerOptions) -> Option<String> {
    options.extra(Component::Apiserver).value(FLAG)
}

/// Whether [`CONFIG`] is written. It is before there is a key, so that the first one needs no restart.
pub(crate) fn is_configured(secrets: &Secrets, options: &ServerOptions) -> bool {
    is_wanted(options) || secrets.encryption.is_enabled()
}

/// Fails if the operator's flags for the apiserver contradict `--secrets-encryption`, or would keep it from loading a new key.
pub(crate) fn check_flags(options: &ServerOptions) -> Result<()> {
    let reloads = options.extra(Component::Apiserver).value(RELOAD_FLAG).is_none_or(|value| value == "true");
    match own_provider(options) {
        Some(_) if options.secrets_encryption => {
            Err(Error::permanent(format_args!("a server with --secrets-encryption cannot use --{FLAG}")))
        }
        None if !reloads => {
            Err(Error::permanent(format_args!("--{RELOAD_FLAG} must be true, unless you set --{FLAG}")))
        }
        _ => Ok(()),
    }
}

/// Writes an EncryptionConfiguration with a new key, for a cluster without servers.
///
/// # Errors
/// If the file cannot be written.
pub fn write_encryption_config(path: &Path, is_hub: bool) -> Result<()> {
    path.parent().map(files::create_directory).transpose()?;
    Ok(files::replace(path, &Encryption::generate()?.config(is_hub), fairlead_files::PRIVATE)?)
}

fn name(number: usize) -> String {
    format!("key-{number}")
}

impl Encryption {
    /// With one key, which encrypts.
    pub(crate) fn generate() -> Result<Encryption> {
        let mut encryption = Encryption { keys: Vec::new(), active: 1 };
        encryption.add_key().map(|()| encryption)
    }

    pub(crate) fn is_enabled(&self) -> bool {
        !self.keys.is_empty()
    }

    pub(crate) fn active_key(&self) -> Option<String> {
        (self.active > 0).then(|| name(self.active))
    }

    pub(crate) fn has_keys_of(&self, earlier: &Encryption) -> bool {
        self.keys.starts_with(&earlier.keys)
    }

    /// Whether these keys include all that an EncryptionConfiguration has.
    pub(crate) fn covers(&self, config: &str) -> bool {
        fn covers(keys: &[String], value: &Value) -> bool {
            match (value, value.get("secret")) {
                (_, Some(secret)) => keys.iter().any(|key| secret == key),
                (Value::Object(fields), _) => fields.values().all(|it| covers(keys, it)),
                (Value::Array(items), _) => items.iter().all(|it| covers(keys, it)),
                _ => true,
            }
        }
        serde_json::from_str(config).is_ok_and(|config| covers(&self.keys, &config))
    }

    /// Fails unless an apiserver with the operator's flags can read what these keys have encrypted.
    pub(crate) fn check_readable(&self, options: &ServerOptions) -> Result<()> {
        let Some(path) = own_provider(options).filter(|_| self.is_enabled()) else { return Ok(()) };
        let text = std::fs::read(&path).during(format_args!("read {path}"))?;
        let config = fairlead_api::yaml::to_json(&text).during(format_args!("read {path}"))?.json;
        let config = String::from_utf8_lossy(&config);
        let has = |text: &str| config.contains(&format!("\"{text}\""));
        let key = (1..).zip(&self.keys).find(|(number, key)| !has(&name(*number)) || !has(key));
        match key.map(|(number, _)| name(number)).or_else(|| (!has("identity")).then(|| "identity".to_owned())) {
            Some(missing) => Err(Error::permanent(format_args!(
                "{path} lacks {missing}, which stored Secrets or backups need; copy the providers from a server's {CONFIG} \
                 into it, after your own"
            ))),
            None => Ok(()),
        }
    }

    /// Adds a key that only decrypts.
    pub(crate) fn add_key(&mut self) -> Result<()> {
        if self.keys.len() >= KEYS_MAX {
            return Err(Error::permanent(format_args!(
                "the cluster has reached its limit of {KEYS_MAX} encryption keys"
            )));
        }
        self.keys.push(BASE64_STANDARD.encode(random::<32>()?));
        Ok(())
    }

    /// Lets the newest key encrypt, and returns whether that is a change.
    pub(crate) fn activate(&mut self) -> bool {
        std::mem::replace(&mut self.active, self.keys.len()) != self.keys.len()
    }

    /// Secretbox is authenticated, unlike AES-CBC, and has no practical limit on the writes under one key, unlike AES-GCM.
    pub(crate) fn config(&self, is_hub: bool) -> String {
        let mut keys: Vec<_> = (1..).zip(&self.keys).collect();
        keys.sort_by_key(|(number, _)| *number != self.active);
        let keys: Vec<_> = keys.into_iter().map(|(number, key)| json!({"name": name(number), "secret": key})).collect();
        let mut providers = vec![json!({"identity": {}})];
        if self.is_enabled() {
            providers.insert(usize::from(self.active == 0), json!({"secretbox": {"keys": keys}}));
        }
        let names = if is_hub { &["secrets", "works.federation.fairlead.io"][..] } else { &["secrets"] };
        let resources = json!([{"resources": names, "providers": providers}]);
        json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources})
            .to_string()
    }

    /// Succeeds once the store's own bytes show every Secret under the active key.
    pub(crate) async fn rewrite(&self, record: &Record, client: &Client) -> Result<()> {
        let mut failure = None;
        for (resource, stored) in STORED {
            for path in self.outdated_in(record, stored).await? {
                let (namespace, name) = path.split_once('/').unwrap_or_default();
                match client.api(&resource).within(namespace).patch(name, &Patch::Merge(Default::default())).await {
                    Err(error) if !error.is_not_found() => failure = Some(format!("{path}: {}", chain(&error))),
                    _ => {}
                }
            }
        }
        let left = self.outdated(record).await?;
        let Some(first) = left.first() else { return Ok(()) };
        let example = failure.as_ref().unwrap_or(first);
        Err(Error::transient(format_args!("{} Secrets are not under the active key, such as {example}", left.len())))
    }

    /// `NAMESPACE/NAME` of the Secrets that are not stored under the active key.
    pub(crate) async fn outdated(&self, record: &Record) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for (_, stored) in STORED {
            found.extend(self.outdated_in(record, stored).await?);
        }
        Ok(found)
    }

    async fn outdated_in(&self, record: &Record, stored: &str) -> Result<Vec<String>> {
        let Some(key) = self.active_key() else { return Ok(Vec::new()) };
        let (prefix, mut found) = (format!("k8s:enc:secretbox:v1:{key}:"), Vec::new());
        let stored = format!("/{}/{stored}", record.apiserver_prefix().trim_matches('/')).replace("//", "/");
        let mut request = pb::RangeRequest { limit: PAGE_SECRETS_MAX, ..kv::prefix(stored.clone()) };
        loop {
            let page = record.client.range(request.clone()).await.during("read the stored Secrets")?.kvs;
            let Some(last) = page.last() else { return Ok(found) };
            request.key = [&last.key[..], &[0]].concat().into();
            let outdated = page.iter().filter(|entry| !entry.value.starts_with(prefix.as_bytes()));
            found.extend(outdated.map(|entry| String::from_utf8_lossy(&entry.key[stored.len()..]).into_owned()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_own_provider_replaces_ours_only_if_it_has_our_keys() {
        let (mut encryption, file) = (Encryption::default(), tempfile::NamedTempFile::new().unwrap());
        let with = |flag: &str| ServerOptions::of_line(&format!("server --kube-apiserver-arg={flag}"));
        let own = with(&format!("{FLAG}={}", file.path().display()));
        assert!(is_wanted(&ServerOptions::of_line("server")) && is_wanted(&with("etcd-prefix=/a")) && !is_wanted(&own));
        assert!(check_flags(&with(&format!("{RELOAD_FLAG}=false"))).is_err());
        encryption.check_readable(&own).unwrap();

        encryption.add_key().unwrap();
        let first = encryption.config(false);
        encryption.add_key().unwrap();
        let both = encryption.config(false);
        for (text, lacks) in [
            (&*both, ""),
            (&first, "lacks key-2"),
            (&format!("a: b # {both}"), "lacks key-1"),
            (&both.replace("identity", "kms"), "lacks identity"),
        ] {
            std::fs::write(file.path(), text).unwrap();
            let error = encryption.check_readable(&own).err().map(|it| it.to_string()).unwrap_or_default();
            assert!(error.contains(lacks) && error.is_empty() == lacks.is_empty(), "{lacks}: {error}");
        }
    }
}
