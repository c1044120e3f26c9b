//! k3s's `registries.yaml`: mirrors, and the credentials and certificates for each host.
//!
//! The file is read for each pull. While it is invalid, pulls fail: ignoring it would bypass its mirrors.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fairlead_tls::client::{Identity, Trust, client_config};
use fairlead_tls::{Roots, pem};
use reqwest::Url;
use rustls::ClientConfig;
use serde::Deserialize;

use crate::error::{Context, Result, failed};
use crate::manifest::nullable;
use crate::reference::Reference;
use crate::registry::Credentials;

/// For `registries.yaml` and the files that it names.
const MAX_FILE: u64 = 1 << 20;
const DOCKER_HUB_HOST: &str = "registry-1.docker.io";

/// Where pulls get their mirrors, credentials and certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Registries {
    /// The path of `registries.yaml`. It need not exist, unless one of the settings below is on.
    pub file: Option<PathBuf>,
    /// A registry that has mirrors is never contacted itself.
    pub mirrors_only: bool,
    /// Pulls fail while the file is missing.
    pub is_required: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Document {
    #[serde(deserialize_with = "nullable")]
    mirrors: BTreeMap<String, Option<Mirror>>,
    #[serde(deserialize_with = "nullable")]
    configs: BTreeMap<String, Option<Host>>,
    /// An older place for credentials, by URL.
    #[serde(deserialize_with = "nullable")]
    auths: BTreeMap<String, Option<Auth>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Mirror {
    #[serde(deserialize_with = "nullable")]
    endpoint: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    rewrite: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Host {
    auth: Option<Auth>,
    tls: Option<Tls>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Auth {
    #[serde(deserialize_with = "nullable")]
    username: String,
    #[serde(deserialize_with = "nullable")]
    password: String,
    #[serde(deserialize_with = "nullable")]
    auth: String,
    #[serde(deserialize_with = "nullable", alias = "identitytoken")]
    identity_token: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Tls {
    #[serde(deserialize_with = "nullable")]
    ca_file: String,
    #[serde(deserialize_with = "nullable")]
    cert_file: String,
    #[serde(deserialize_with = "nullable")]
    key_file: String,
    #[serde(deserialize_with = "nullable")]
    pub(crate) insecure_skip_verify: bool,
}

/// A server that may have an image.
pub(crate) struct Endpoint {
    /// The root of its API, usually `/v2`.
    pub(crate) url: Url,
    /// The image's repository there.
    pub(crate) repository: String,
    /// For a mirror, the registry that it stands in for.
    pub(crate) mirror_of: Option<String>,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) tls: Tls,
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if std::fs::File::open(path)?.take(MAX_FILE + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE {
        return Err(io::Error::other(format!("it is larger than {MAX_FILE} bytes")));
    }
    Ok(bytes)
}

fn api_root(address: &str) -> Result<Url> {
    let absolute = if address.contains("://") { address.to_owned() } else { format!("https://{address}") };
    let mut url = Url::parse(&absolute).context("invalid endpoint")?;
    if !["http", "https"].contains(&url.scheme()) || url.authority().contains('@') || url.query().is_some() {
        return failed("an endpoint must be an HTTP or HTTPS URL without credentials or a query");
    }
    let path = url.path().trim_end_matches('/').to_owned();
    url.set_path(if path.is_empty() { "/v2" } else { &path });
    Ok(url)
}

impl Auth {
    fn credentials(&self) -> Result<Option<Credentials>> {
        if !self.username.is_empty() {
            return Ok(Some(Credentials::Basic(self.username.clone(), self.password.clone())));
        } else if !self.identity_token.is_empty() {
            return Ok(Some(Credentials::IdentityToken(self.identity_token.clone())));
        } else if self.auth.is_empty() {
            return Ok(None);
        }
        match String::from_utf8_lossy(&BASE64_STANDARD.decode(self.auth.trim()).unwrap_or_default()).split_once(':') {
            Some((user, password)) => Ok(Some(Credentials::Basic(user.into(), password.into()))),
            None => failed("auth must be USER:PASSWORD in base64"),
        }
    }
}

impl Tls {
    pub(crate) fn has_ca(&self) -> bool {
        !self.ca_file.is_empty()
    }

    /// Trusts the CA beside those of the machine, and presents the client certificate. Blocks on the file system.
    pub(crate) fn client_config(&self, accepts_any_certificate: bool) -> Result<ClientConfig> {
        let load = |key: &str, path: &str| read(path.as_ref()).context(format!("failed to read {key} {path:?}"));
        let mut roots = Vec::new();
        if self.has_ca() {
            roots = pem::certificates(&load("ca_file", &self.ca_file)?);
            Roots::from_parsable(&roots)
                .context(format!("ca_file {:?} is not a file of PEM certificates", self.ca_file))?;
        }
        let trust = match accepts_any_certificate {
            true => Trust::Everybody,
            false => Trust::Certificates([roots, rustls_native_certs::load_native_certs().certs].concat()),
        };
        if matches!(&trust, Trust::Certificates(all) if all.is_empty()) {
            return failed("the machine has no CA certificates; install the package ca-certificates, or set ca_file");
        }
        let identity = match self.cert_file.is_empty() && self.key_file.is_empty() {
            true => None,
            false => Some(Identity {
                certificate: load("cert_file", &self.cert_file)?,
                key: load("key_file", &self.key_file)?,
            }),
        };
        client_config(trust, identity.as_ref(), &[b"http/1.1"])
            .or_else(|error| failed(format!("{error}: {}", error.source)))
    }
}

impl Mirror {
    fn rewritten(&self, repository: &str) -> Result<String> {
        for (pattern, replacement) in &self.rewrite {
            let regex = regex::Regex::new(pattern).context("invalid rewrite")?;
            if regex.is_match(repository) {
                return Ok(regex.replace_all(repository, replacement).into_owned());
            }
        }
        Ok(repository.to_owned())
    }
}

impl Document {
    pub(crate) fn parse(text: &[u8]) -> Result<Self> {
        let json = fairlead_api::yaml::to_json(text).context("invalid YAML")?.json;
        let mut value: serde_json::Value = serde_json::from_slice(&json).context("invalid YAML")?;
        // Credentials count as they are written: 0123 is not an octal number.
        let written = fairlead_api::yaml::to_strings(text).context("invalid YAML")?;
        for (section, below) in [("configs", &["auth"][..]), ("auths", &[])] {
            for (host, entry) in value.get_mut(section).and_then(|it| it.as_object_mut()).into_iter().flatten() {
                let auth = below.iter().try_fold(entry, |it, key| it.get_mut(key)).and_then(|it| it.as_object_mut());
                for (key, secret) in auth.into_iter().flatten().filter(|(_, secret)| !secret.is_null()) {
                    let path = [&[section, host.as_str()], below, &[key.as_str()]].concat();
                    if let Some(text) = written.at(&path).and_then(|it| it.as_str()) {
                        *secret = text.into();
                    }
                }
            }
        }
        serde_json::from_value::<Option<Self>>(value).map(Option::unwrap_or_default).or_else(|error| {
            // The message reaches pods' events, and a misplaced value may be a password.
            match error.to_string().strip_prefix("invalid type").and_then(|rest| rest.rsplit_once(", expected ")) {
                Some((_, expected)) => failed(format!("a value has the wrong type: expected {expected}")),
                None => failed(error.to_string()),
            }
        })
    }

    fn endpoint(&self, url: Url, repository: String, mirror_of: Option<String>) -> Result<Endpoint> {
        let with_port = format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or(0));
        let alias = if url.authority() == DOCKER_HUB_HOST { "docker.io" } else { "*" };
        let host = [url.authority(), &with_port, alias, "*"].into_iter().find_map(|name| self.configs.get(name));
        let host = host.and_then(Option::as_ref);
        let older = self.auths.iter().find(|(key, _)| api_root(key).is_ok_and(|it| it.authority() == url.authority()));
        let auth = host.and_then(|host| host.auth.as_ref()).or(older.and_then(|(_, auth)| auth.as_ref()));
        let credentials = auth.map(Auth::credentials).transpose()?.flatten();
        let tls = host.and_then(|host| host.tls.clone()).unwrap_or_default();
        Ok(Endpoint { url, repository, mirror_of, credentials, tls })
    }

    /// The servers to try, in order. There is at least one.
    pub(crate) fn endpoints(&self, reference: &Reference, falls_back: bool) -> Result<Vec<Endpoint>> {
        let Reference { registry, repository, .. } = reference;
        let own = api_root(if registry == "docker.io" { DOCKER_HUB_HOST } else { registry })?;
        let mut endpoints = Vec::new();
        if let Some(Some(mirror)) = self.mirrors.get(registry).or(self.mirrors.get("*")) {
            for address in &mirror.endpoint {
                let url = api_root(address)?;
                let mirror_of = (url.authority() != own.authority()).then(|| registry.clone());
                // For k3s, the default port makes the registry itself a mirror, and the URL no longer shows it.
                let names_port = address.split('/').any(|part| part.ends_with(":443"));
                let repository =
                    if url == own && !names_port { repository.clone() } else { mirror.rewritten(repository)? };
                endpoints.push(self.endpoint(url, repository, mirror_of)?);
            }
        }
        let is_own = |it: &Endpoint| it.url == own && it.repository == *repository;
        if endpoints.is_empty() || (falls_back && !endpoints.iter().any(is_own)) {
            endpoints.push(self.endpoint(own, repository.clone(), None)?);
        }
        Ok(endpoints)
    }
}

impl Registries {
    /// Reads the file, and returns the first error that a pull would get from it.
    pub fn check(&self) -> Result<()> {
        self.with_document(|document| {
            for mirror in document.mirrors.values().flatten() {
                mirror.endpoint.iter().try_for_each(|address| api_root(address).map(drop))?;
                mirror.rewritten("")?;
            }
            document
                .configs
                .values()
                .flatten()
                .flat_map(|host| &host.auth)
                .chain(document.auths.values().flatten())
                .try_for_each(|auth| auth.credentials().map(drop))
        })
    }

    /// Blocks on the file system.
    pub(crate) fn endpoints(&self, reference: &Reference) -> Result<Vec<Endpoint>> {
        self.with_document(|document| document.endpoints(reference, !self.mirrors_only))
    }

    fn with_document<T>(&self, using: impl FnOnce(Document) -> Result<T>) -> Result<T> {
        let Some(path) = &self.file else { return using(Document::default()) };
        let is_optional = !self.is_required && !self.mirrors_only;
        let document = match read(path) {
            Err(error) if is_optional && error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => {
                Ok(Document::default())
            }
            text => text.context("failed to read it").and_then(|text| Document::parse(&text)),
        };
        document.and_then(using).context(path.display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_come_first_and_each_host_has_its_own_credentials() {
        let text = "
mirrors:
  docker.io: {endpoint: [a.example, 'http://b.example:5000/v2/hub/'], rewrite: {'^library/(.*)': 'base/$1'}}
  direct.example:
  '*': {endpoint: ['https://all.example']}
configs:
  a.example:443: {auth: {username: a, password: 0123, identity_token: ''}}
  docker.io: {auth: {auth: dTpw}}
auths: {'https://all.example': {username: u, password: 007}}";
        let describe = |it: Endpoint| match it.credentials {
            Some(Credentials::Basic(user, password)) => format!("{}/{} {user}:{password}", it.url, it.repository),
            _ => format!("{}/{}", it.url, it.repository),
        };
        let tried = |text: &str, image: &str, falls_back| -> Vec<String> {
            let endpoints = Document::parse(text.as_bytes()).unwrap().endpoints(&image.parse().unwrap(), falls_back);
            endpoints.unwrap().into_iter().map(describe).collect()
        };
        assert_eq!(
            tried(text, "app", true),
            [
                "https://a.example/v2/base/app a:0123",
                "http://b.example:5000/v2/hub/base/app",
                "https://registry-1.docker.io/v2/library/app u:p"
            ]
        );
        assert_eq!(tried(text, "other.example/app", false), ["https://all.example/v2/app u:007"]);
        for address in ["https://r.test:443", "r.test:443", "https://r.test:443/v2", "r.test"] {
            let text = format!("mirrors: {{r.test: {{endpoint: ['{address}'], rewrite: {{'^(.*)': 'team/$1'}}}}}}");
            let expected = ["https://r.test/v2/team/app", "https://r.test/v2/app"];
            assert_eq!(tried(&text, "r.test/app", true), expected[usize::from(address == "r.test")..]);
        }
        for text in [text, "", "auths: {}", "# nothing\n"] {
            assert_eq!(tried(text, "direct.example/app", false), ["https://direct.example/v2/app"]);
        }
    }

    #[test]
    fn errors_name_a_misspelt_key_but_no_value() {
        let error = |text: &str| Document::parse(text.as_bytes()).err().unwrap().to_string();
        assert!(error("mirrors: {a: {endpoints: []}}").contains("`endpoints`, expected `endpoint`"));
        assert!(!error("configs: {a: {auth: secret}}").contains("secret"));
    }

    #[test]
    fn a_missing_file_fails_pulls_if_a_setting_relies_on_it() {
        let directory = tempfile::tempdir().unwrap();
        let works = |(mirrors_only, is_required)| {
            let registries = Registries { file: Some(directory.path().join("missing")), mirrors_only, is_required };
            registries.endpoints(&"app".parse().unwrap()).is_ok()
        };
        assert_eq!([(false, false), (true, false), (false, true)].map(works), [true, false, false]);
    }

    #[test]
    fn check_covers_every_registry_and_a_dangling_link() {
        let directory = tempfile::tempdir().unwrap();
        let [link, file] = ["link", "file"].map(|name| directory.path().join(name));
        std::os::unix::fs::symlink(&file, &link).unwrap();
        let registries = Registries { file: Some(link), ..Registries::default() };
        assert!(registries.check().is_err());
        for (scheme, is_valid) in [("ftp", false), ("https", true)] {
            std::fs::write(&file, format!("mirrors: {{a.example: {{endpoint: ['{scheme}://b.example']}}}}")).unwrap();
            assert_eq!(registries.check().is_ok(), is_valid);
        }
    }
}
