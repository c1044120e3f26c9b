//! The encryption of Secrets: the keys, the apiserver's EncryptionConfiguration, and the rewriting of stored Secrets.
//!
//! Former keys and plaintext stay readable, so the newest `cluster.json` restores every backup of its cluster.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fairlead_assembly::Component;
use fairlead_client::etcd::{self, kv, pb};
use fairlead_client::rest::{Client, Patch, Resource, chain};
use fairlead_client::typed::resource;
use fairlead_typed::core_v1::Secret;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::{During as _, Error, Result};
use crate::options::ServerOptions;
use crate::secrets::{Secrets, random};

pub(crate) const CONFIG: &str = "pki/encryption-config.json";
pub(crate) const FLAG: &str = "encryption-provider-config";
/// What is encrypted, and where it is stored. The Works of a federation's hub hold copies of Secrets.
const STORED: [(Resource, &str); 2] = [
    (resource::<Secret>(), "/registry/secrets/"),
    (
        Resource::namespaced("federation.fairlead.io", "v1alpha1", "works", "Work"),
        "/registry/federation.fairlead.io/works/",
    ),
];
const PREFIX_FLAG: &str = "etcd-prefix";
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

/// The operator's first flag for the apiserver with which our encryption would not work.
fn conflict(options: &ServerOptions) -> Option<String> {
    let extra = options.extra(Component::Apiserver);
    extra.flags().map(|(name, _)| name).find(|name| name.starts_with(FLAG) || name == PREFIX_FLAG)
}

/// Whether this server lets the cluster encrypt Secrets.
pub(crate) fn is_wanted(options: &ServerOptions) -> bool {
    conflict(options).is_none()
}

/// The operator's own EncryptionConfiguration.
pub(crate) fn own_provider(options: &ServerOptions) -> Option<String> {
    options.extra(Component::Apiserver).value(FLAG)
}

/// Whether [`CONFIG`] is written. It is before there is a key, so that the first one needs no restart.
pub(crate) fn is_configured(secrets: &Secrets, options: &ServerOptions) -> bool {
    is_wanted(options) || secrets.encryption.is_enabled()
}

/// Fails if the operator's flags for the apiserver contradict `--secrets-encryption`.
pub(crate) fn check_flags(options: &ServerOptions) -> Result<()> {
    match conflict(options).filter(|_| options.secrets_encryption) {
        Some(flag) => Err(Error::permanent(format_args!("a server with --secrets-encryption cannot use --{flag}"))),
        None => Ok(()),
    }
}

fn name(number: usize) -> String {
    format!("key-{number}")
}

impl Encryption {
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
        let Some(flag) = conflict(options).filter(|_| self.is_enabled()) else { return Ok(()) };
        let Some(path) = own_provider(options).filter(|_| !options.extra(Component::Apiserver).has(PREFIX_FLAG)) else {
            return Err(Error::permanent(format_args!("a cluster that encrypts its Secrets cannot use --{flag}")));
        };
        let config = std::fs::read_to_string(&path).during(format_args!("read {path}"))?;
        match (1..).zip(&self.keys).find(|(number, key)| !config.contains(&name(*number)) || !config.contains(*key)) {
            Some((number, _)) => Err(Error::permanent(format_args!(
                "{path} lacks {}, under which this cluster has encrypted Secrets; copy the provider secretbox from a server's \
                 {CONFIG} into it, after your own",
                name(number)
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
    pub(crate) async fn rewrite(&self, store: &etcd::Client, client: &Client) -> Result<()> {
        let mut failure = None;
        for (resource, stored) in STORED {
            for path in self.outdated_in(store, stored).await? {
                let (namespace, name) = path.split_once('/').unwrap_or_default();
                match client.api(&resource).within(namespace).patch(name, &Patch::Merge(Default::default())).await {
                    Err(error) if !error.is_not_found() => failure = Some(format!("{path}: {}", chain(&error))),
                    _ => {}
                }
            }
        }
        let left = self.outdated(store).await?;
        let Some(first) = left.first() else { return Ok(()) };
        let example = failure.as_ref().unwrap_or(first);
        Err(Error::transient(format_args!("{} Secrets are not under the active key, such as {example}", left.len())))
    }

    /// `NAMESPACE/NAME` of the Secrets that are not stored under the active key.
    pub(crate) async fn outdated(&self, store: &etcd::Client) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for (_, stored) in STORED {
            found.extend(self.outdated_in(store, stored).await?);
        }
        Ok(found)
    }

    async fn outdated_in(&self, store: &etcd::Client, stored: &'static str) -> Result<Vec<String>> {
        let Some(key) = self.active_key() else { return Ok(Vec::new()) };
        let (prefix, mut found) = (format!("k8s:enc:secretbox:v1:{key}:"), Vec::new());
        let mut request = pb::RangeRequest { limit: PAGE_SECRETS_MAX, ..kv::prefix(stored) };
        loop {
            let page = store.range(request.clone()).await.during("read the stored Secrets")?.kvs;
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
        let (own, prefixed) = (with(&format!("{FLAG}={}", file.path().display())), with("etcd-prefix=/a"));
        assert!(is_wanted(&ServerOptions::of_line("server")) && !is_wanted(&own) && !is_wanted(&prefixed));
        assert!(encryption.check_readable(&own).is_ok() && encryption.check_readable(&prefixed).is_ok());

        encryption.add_key().unwrap();
        std::fs::write(file.path(), encryption.config(false)).unwrap();
        encryption.check_readable(&own).unwrap();
        assert!(encryption.check_readable(&prefixed).unwrap_err().to_string().contains("cannot use --etcd-prefix"));
        encryption.add_key().unwrap();
        assert!(encryption.check_readable(&own).unwrap_err().to_string().contains("lacks key-2"));
    }
}
