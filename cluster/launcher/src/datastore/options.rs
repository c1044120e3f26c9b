//! k3s's `--datastore-*` flags, and the client that they describe.

use std::path::{Path, PathBuf};

use fairlead_assembly::ApiserverFlags;
use fairlead_errors::chain;
use fairlead_etcd_client::{self as etcd, Client, Identity, Tls};
use fairlead_tls::client::Trust;
use serde::{Deserialize, Serialize};

use crate::error::{During as _, Error, Result};
use crate::manifests::read_limited;

const HEADING: &str = "External store";
const ENDPOINTS_MAX: usize = 32;
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The other back ends of k3s.
const DATABASES: [&str; 6] = ["mysql", "postgres", "postgresql", "sqlite", "nats", "jetstream"];

/// The flags that name an external store.
#[derive(Clone, Debug, clap::Args)]
pub struct DatastoreOptions {
    /// Client URLs of a store that you run, Fairlead's or etcd, separated by commas [env: FAIRLEAD_DATASTORE_ENDPOINT].
    #[arg(long, value_name = "URLS", value_delimiter = ',', help_heading = HEADING)]
    datastore_endpoint: Vec<String>,
    /// CA that verifies that store [default: the system's CAs] [env: FAIRLEAD_DATASTORE_CAFILE].
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    datastore_cafile: Option<PathBuf>,
    /// Client certificate for that store [env: FAIRLEAD_DATASTORE_CERTFILE].
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    datastore_certfile: Option<PathBuf>,
    /// Key of --datastore-certfile [env: FAIRLEAD_DATASTORE_KEYFILE].
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    datastore_keyfile: Option<PathBuf>,
}

/// How to reach an external store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Datastore {
    /// Client URLs, each with a scheme and a port.
    pub endpoints: Vec<String>,
    /// The file of the CA.
    pub ca: Option<PathBuf>,
    /// The files of the client certificate and of its key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// The normal form of an endpoint. The error does not repeat the text, which may hold a password.
pub(crate) fn endpoint(text: &str, default_scheme: &str) -> std::result::Result<String, String> {
    let (scheme, address) = text.trim().split_once("://").unwrap_or((default_scheme, text.trim()));
    let (scheme, address) = (scheme.to_ascii_lowercase(), address.trim_end_matches('/'));
    if DATABASES.contains(&scheme.as_str()) {
        return Err(format!("is a {scheme} URL, and SQL and NATS are not supported; run `fairlead store` or etcd"));
    }
    if address.contains('@') {
        return Err("cannot have a user or a password; authenticate with --datastore-certfile".to_owned());
    }
    let is_host =
        |host: &str| !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:[]".contains(c));
    match address.parse::<http::uri::Authority>().ok().and_then(|it| Some((it.host().to_owned(), it.port_u16()?))) {
        Some((host, port @ 1..)) if is_host(&host) && ["http", "https"].contains(&scheme.as_str()) => {
            Ok(format!("{scheme}://{host}:{port}"))
        }
        _ => Err("needs URLs of the form https://HOST:2379 or http://HOST:2379, separated by commas".to_owned()),
    }
}

impl DatastoreOptions {
    pub(crate) fn is_given(&self) -> bool {
        !self.with_environment().datastore_endpoint.is_empty()
    }

    fn with_environment(&self) -> DatastoreOptions {
        let value = |name: &str| crate::options::variable(&format!("FAIRLEAD_DATASTORE_{name}"));
        let file = |flag: &Option<PathBuf>, name| flag.clone().or_else(|| value(name).map(PathBuf::from));
        let endpoints = value("ENDPOINT").filter(|_| self.datastore_endpoint.is_empty());
        let endpoints = endpoints.map(|urls| urls.split(',').map(str::to_owned).collect());
        DatastoreOptions {
            datastore_endpoint: endpoints.unwrap_or_else(|| self.datastore_endpoint.clone()),
            datastore_cafile: file(&self.datastore_cafile, "CAFILE"),
            datastore_certfile: file(&self.datastore_certfile, "CERTFILE"),
            datastore_keyfile: file(&self.datastore_keyfile, "KEYFILE"),
        }
    }

    /// The store that the flags name, if any, with absolute paths. It is not contacted.
    ///
    /// # Errors
    /// If a URL or a file cannot be used, or the flags do not fit together.
    pub fn resolve(&self) -> Result<Option<Datastore>> {
        self.with_environment().resolve_flags()
    }

    fn resolve_flags(&self) -> Result<Option<Datastore>> {
        let absolute = |path: &PathBuf| std::path::absolute(path).during(format_args!("resolve {}", path.display()));
        let invalid = |problem: &str| Error::permanent(format_args!("--datastore-endpoint {problem}"));
        let identity = match (&self.datastore_certfile, &self.datastore_keyfile) {
            (Some(certificate), Some(key)) => Some((absolute(certificate)?, absolute(key)?)),
            (None, None) => None,
            _ => return Err(Error::permanent("--datastore-certfile and --datastore-keyfile must be given together")),
        };
        let ca = self.datastore_cafile.as_ref().map(absolute).transpose()?;
        let has_files = ca.is_some() || identity.is_some();
        let is_secure = has_files || self.datastore_endpoint.iter().any(|text| text.contains("https://"));
        let endpoints = self.datastore_endpoint.iter().map(|it| endpoint(it, if is_secure { "https" } else { "http" }));
        let endpoints = endpoints.collect::<std::result::Result<Vec<_>, _>>().map_err(|problem| invalid(&problem))?;
        if endpoints.is_empty() {
            return if has_files { Err(invalid("is missing beside the other --datastore flags")) } else { Ok(None) };
        }
        if endpoints.len() > ENDPOINTS_MAX {
            return Err(invalid(&format!("takes at most {ENDPOINTS_MAX} URLs")));
        }
        if let Some(plain) = endpoints.iter().find(|url| is_secure && url.starts_with("http://")) {
            return Err(invalid(&format!(
                "has {plain}, which would not use TLS as the other settings do; write https://"
            )));
        }
        let datastore = Datastore { endpoints, ca, identity };
        datastore.tls().map(|_| Some(datastore))
    }
}

impl std::fmt::Display for Datastore {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "the store at {}", self.endpoints.join(","))
    }
}

impl Datastore {
    pub(crate) fn is_secure(&self) -> bool {
        self.endpoints.iter().any(|url| url.starts_with("https://"))
    }

    /// Each file, after the end of its flag's name.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&'static str, &Path)> {
        let (certificate, key) = self.identity.as_ref().map(|(certificate, key)| (certificate, key)).unzip();
        let all = [("cafile", self.ca.as_ref()), ("certfile", certificate), ("keyfile", key)];
        all.into_iter().filter_map(|(flag, path)| Some((flag, path?.as_path())))
    }

    pub(crate) fn read(flag: &str, path: &Path) -> Result<String> {
        read_limited(path, FILE_BYTES_MAX)
            .map_err(|error| Error::transient(format_args!("--datastore-{flag}: {error}")))
    }

    /// Its errors are transient, because a file may be in the middle of its renewal.
    fn tls(&self) -> Result<Option<Tls>> {
        if !self.is_secure() {
            return Ok(None);
        }
        let read = |flag, path| Datastore::read(flag, path).map(String::into_bytes);
        let identity = match &self.identity {
            Some((certificate, key)) => {
                Some(Identity { certificate: read("certfile", certificate)?, key: read("keyfile", key)? })
            }
            None => None,
        };
        let ca = self.ca.as_ref().map(|path| read("cafile", path)).transpose()?;
        let trust = match &ca {
            Some(ca) => Trust::Authorities(ca),
            None => Trust::Certificates(rustls_native_certs::load_native_certs().certs),
        };
        Tls::trusting(trust, identity.as_ref()).map(Some).map_err(|error| {
            let flags: Vec<_> =
                self.files().map(|(flag, path)| format!(" --datastore-{flag} {}", path.display())).collect();
            Error::transient(format_args!("cannot set up TLS for the store{}: {}", flags.concat(), chain(&error)))
        })
    }

    /// A client that connects on first use, with the files as they are now.
    pub(crate) fn connect(&self) -> Result<Client> {
        let options = etcd::Options { tls: self.tls()?, ..etcd::Options::default() };
        Client::connect(&self.endpoints, options)
            .map(|client| client.with_cluster_check(etcd::FirstCluster::Majority))
            .during("create a client of the store")
    }

    /// The flags with which an apiserver reaches the store.
    pub fn apiserver_flags(&self) -> ApiserverFlags {
        let mut flags = ApiserverFlags::default();
        flags.store(&self.endpoints);
        for (flag, path) in self.files() {
            flags.file(&format!("etcd-{flag}"), path);
        }
        flags
    }

    /// Shell commands that point `etcdctl` and `fairlead doctor` at the store.
    pub(crate) fn environment(&self) -> String {
        let export = |name: &str, value: &str| format!("export ETCDCTL_{name}='{}'\n", value.replace('\'', r"'\''"));
        let files = self.files().map(|(flag, path)| {
            let name = match flag {
                "cafile" => "CACERT",
                "certfile" => "CERT",
                _ => "KEY",
            };
            export(name, &path.to_string_lossy())
        });
        [export("ENDPOINTS", &self.endpoints.join(","))].into_iter().chain(files).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::options::ServerOptions;

    fn resolve(flags: &str) -> Result<String, String> {
        let options = ServerOptions::of_line(&format!("server {}", flags.replace("--", "--datastore-")));
        options.datastore.resolve().map(|store| store.unwrap().endpoints.join(" ")).map_err(|error| error.to_string())
    }

    #[test]
    fn endpoints_get_their_normal_form() {
        let resolved = resolve("--endpoint=a:1,\tHTTP://b:2/ --endpoint=[::1]:3");
        assert_eq!(resolved.unwrap(), "http://a:1 http://b:2 http://[::1]:3");
    }

    #[test]
    fn wrong_flags_are_named_without_their_passwords() {
        for (flags, expected) in [
            ("--endpoint=mysql://user:hunter2@tcp(db:3306)/k3s", "is a mysql URL"),
            ("--endpoint=postgres://user:a,hunter2@db/k3s", "is a postgres URL"),
            ("--endpoint=https://user:hunter2@a:1", "cannot have a user"),
            ("--endpoint=", "needs URLs"),
            ("--endpoint=http://a", "needs URLs"),
            ("--endpoint=http://a:1/hunter2", "needs URLs"),
            ("--endpoint=unix://a:1", "needs URLs"),
            ("--endpoint=http://a:1 --cafile=ca.crt", "would not use TLS"),
            ("--endpoint=https://a:1,http://b:1", "would not use TLS"),
            ("--endpoint=a:1 --certfile=a.crt", "must be given together"),
            ("--cafile=ca.crt", "--datastore-endpoint is missing"),
            ("--endpoint=a:1 --cafile=/nonexistent", "--datastore-cafile: "),
            ("--endpoint=a:1 --cafile=Cargo.toml", "cannot set up TLS for the store --datastore-cafile"),
        ] {
            let error = resolve(flags).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{flags}: {error}");
        }
    }
}
