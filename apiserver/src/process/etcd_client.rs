//! Builds the client of the store from the `--etcd-*` flags.
//!
//! Guarantees: an endpoint that is used without TLS although TLS files were given is logged.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_etcd_client::{self as etcd, Client, Credentials, Identity};

use super::reload::{File, follow_together};
use super::tasks::Tasks;
use super::{Error, content, read};
use crate::config::Etcd;
use crate::storage::etcd::client_options;

/// Returns a client that connects on first use. Without `login`, the store takes the certificate's common name for the user.
pub(super) fn connect(config: &Etcd, login: Option<(String, PathBuf)>, tasks: &mut Tasks) -> Result<Client, Error> {
    for endpoint in unexpectedly_plaintext(config) {
        tracing::warn!(
            endpoint,
            "connecting to the store without TLS: --etcd-cafile, --etcd-certfile and --etcd-keyfile apply only to https:// URLs"
        );
    }
    let tls = config.servers.iter().any(|server| is_https(server)).then(|| reloaded_tls(config, tasks)).transpose()?;
    let client = Client::connect(config.servers.clone(), etcd::Options { tls, ..client_options() })?;
    match login {
        Some((user, file)) => Ok(client.with_credentials(Credentials::new(user, password(&file)?))),
        None => Ok(client),
    }
}

/// The file's content without a byte order mark and final line ends. Spaces belong to the password.
fn password(path: &Path) -> Result<String, Error> {
    const FLAG: &str = "etcd-password-file";
    let text = String::from_utf8(read(FLAG, path)?).map_err(|_| content(FLAG, path, "the file is not UTF-8"))?;
    match text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']) {
        "" => Err(content(FLAG, path, "the file is empty")),
        password => Ok(password.to_owned()),
    }
}

fn is_https(server: &str) -> bool {
    server.starts_with("https://")
}

/// The `http://` endpoints, if TLS files were given.
fn unexpectedly_plaintext(config: &Etcd) -> impl Iterator<Item = &str> {
    let has_tls_files = config.ca.is_some() || config.pair.is_some();
    config.servers.iter().map(String::as_str).filter(move |server| has_tls_files && !is_https(server))
}

fn reloaded_tls(config: &Etcd, tasks: &mut Tasks) -> Result<etcd::Tls, Error> {
    let pair =
        config.pair.iter().flat_map(|(certificate, key)| [("etcd-certfile", certificate), ("etcd-keyfile", key)]);
    let files = pair.chain(config.ca.iter().map(|ca| ("etcd-cafile", ca))).map(|(flag, path)| File::read(flag, path));
    let (files, settings) = (files.collect::<Result<_, _>>()?, tls(config)?);
    let (replaced, config) = (settings.clone(), config.clone());
    follow_together(files, tasks, move || tls(&config).map(|new| replaced.replace(&new)));
    Ok(settings)
}

fn tls(config: &Etcd) -> Result<etcd::Tls, Error> {
    let identity = match &config.pair {
        Some((certificate, key)) => {
            Some(Identity { certificate: read("etcd-certfile", certificate)?, key: read("etcd-keyfile", key)? })
        }
        None => None,
    };
    let ca = match &config.ca {
        Some(path) => read("etcd-cafile", path)?,
        None => system_roots().into_bytes(),
    };
    Ok(etcd::Tls::new(&etcd::TlsOptions { ca, identity, server_name: None })?)
}

/// The CAs that this machine trusts, in PEM.
fn system_roots() -> String {
    let pem = |der| format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der));
    rustls_native_certs::load_native_certs().certs.into_iter().map(pem).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Request};

    #[test]
    fn password_files_are_read_as_editors_save_them() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (saved, expected) in
            [(&b"a b "[..], Some("a b ")), (b"\xef\xbb\xbfa\r\n", Some("a")), (b"\n", None), (b"\xff", None)]
        {
            std::fs::write(&file, saved).unwrap();
            assert_eq!(password(file.path()).ok().as_deref(), expected, "{saved:?}");
        }
    }

    #[test]
    fn http_endpoints_are_reported_when_tls_files_are_given() {
        for (flags, expected) in [
            ("", &[][..]),
            ("--etcd-cafile=f", &["http://a:1"]),
            ("--etcd-certfile=f --etcd-keyfile=f", &["http://a:1"]),
        ] {
            let line = format!("--etcd-servers=http://a:1,b:1 {flags}");
            let Ok(Request::Serve(config)) = Config::parse(line.split_whitespace().map(Into::into)) else {
                panic!("{line}")
            };
            assert_eq!(unexpectedly_plaintext(&config.etcd).collect::<Vec<_>>(), expected);
        }
    }
}
