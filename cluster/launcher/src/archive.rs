//! Where a server's store archives its changes: `--archive-to`, or k3s's `--etcd-s3` flags.
//!
//! The location becomes a flag of the store. All else becomes variables, which only the processes that use the bucket get. No error
//! repeats a value that may hold a credential. Source of the flags' meaning: k3s's `pkg/etcd/s3/s3.go`.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fairlead_assembly::Component;
use fairlead_files::PRIVATE;
use fairlead_pki::files;

use crate::error::{Error, Result};
use crate::manifests::read_limited;
use crate::options::{ServerOptions, duration, variable, warn_if_visible};
use crate::supervisor::Environment;
use crate::trust;

pub(crate) const CREDENTIALS: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT"];
const PROXIES: [&str; 5] = ["AWS_PROXY_URL", "HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY"];
/// `k3s` makes errors name the `etcd-s3-*` keys. With any value, `fairlead snapshot` reads no server's configuration.
pub(crate) const SETTINGS_VARIABLE: &str = "FAIRLEAD_S3_SETTINGS";
pub(crate) const KEY_FILE_VARIABLE: &str = "ETCD_ARCHIVE_KEY_FILE";
/// k3s's default, which stands for the endpoint of the region.
const AMAZON: &str = "https://s3.amazonaws.com";
const CA_FILE: &str = "s3-ca.crt";
const FILE_BYTES_MAX: u64 = 1 << 20;
/// More backups than a cluster ever makes.
pub(crate) const RETAIN_ALL: i64 = 1_000_000;
/// That of 128 bits in hexadecimal.
const ADVISED_TOKEN_LENGTH: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Lookup {
    Auto,
    Dns,
    Path,
}

#[derive(Default, PartialEq, Eq, clap::Args)]
pub(crate) struct ArchiveOptions {
    /// Archive backups and every change in a directory that all servers share, or at s3://BUCKET/FOLDER.
    #[arg(long, value_name = "LOCATION", conflicts_with = "etcd_s3", help_heading = "Archive")]
    archive_to: Option<String>,
    /// Encrypt the archive with the age keys in this file. --restore needs an identity in it.
    #[arg(long, value_name = "FILE", help_heading = "Archive")]
    archive_key_file: Option<PathBuf>,
    /// Archive backups and every change in --etcd-s3-bucket. Give all servers the same settings.
    #[arg(long, help_heading = "Archive")]
    etcd_s3: bool,
    /// Name of the bucket, which must exist.
    #[arg(long, value_name = "NAME", help_heading = "Archive")]
    etcd_s3_bucket: Option<String>,
    /// Folder in the bucket.
    #[arg(long, value_name = "PATH", help_heading = "Archive")]
    etcd_s3_folder: Option<String>,
    /// Host and port, or URL, of the S3 server [default: Amazon's].
    #[arg(long, value_name = "HOST", help_heading = "Archive")]
    etcd_s3_endpoint: Option<String>,
    /// CAs of the S3 server: PEM files or PEM in base64, separated by spaces.
    #[arg(long, value_name = "FILES", help_heading = "Archive")]
    etcd_s3_endpoint_ca: Option<String>,
    /// Accept any certificate of the S3 server.
    #[arg(long, help_heading = "Archive")]
    etcd_s3_skip_ssl_verify: bool,
    /// Reach the S3 server without TLS.
    #[arg(long, help_heading = "Archive")]
    etcd_s3_insecure: bool,
    /// Region of the bucket [default: us-east-1].
    #[arg(long, value_name = "NAME", help_heading = "Archive")]
    etcd_s3_region: Option<String>,
    /// Whether the bucket's name is in the host name or in the path [default: auto].
    #[arg(long, value_name = "TYPE", ignore_case = true, help_heading = "Archive")]
    etcd_s3_bucket_lookup_type: Option<Lookup>,
    /// ID of the access key [env: AWS_ACCESS_KEY_ID].
    #[arg(long, value_name = "ID", allow_hyphen_values = true, help_heading = "Archive")]
    etcd_s3_access_key: Option<String>,
    /// Its secret. Other users can see it in the process list [env: AWS_SECRET_ACCESS_KEY].
    #[arg(long, value_name = "SECRET", allow_hyphen_values = true, help_heading = "Archive")]
    etcd_s3_secret_key: Option<String>,
    /// Token of a temporary key [env: AWS_SESSION_TOKEN].
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true, help_heading = "Archive")]
    etcd_s3_session_token: Option<String>,
    /// Proxy for S3 in place of HTTPS_PROXY, or none.
    #[arg(long, value_name = "URL", help_heading = "Archive")]
    etcd_s3_proxy: Option<String>,
    /// How long a request to the S3 server may stall.
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = "Archive")]
    etcd_s3_timeout: Option<Duration>,
    /// Number of backups that the archive keeps, with the changes since; 0 keeps all [default: as for local backups].
    #[arg(long, value_name = "N", value_parser = retention, allow_negative_numbers = true, help_heading = "Archive")]
    etcd_s3_retention: Option<i64>,
    #[arg(long, hide = true)]
    etcd_s3_config_secret: Option<String>,
}

impl fmt::Debug for ArchiveOptions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ArchiveOptions").finish_non_exhaustive()
    }
}

/// k3s deletes no backup if the number is below 1.
pub(crate) fn retention(text: &str) -> std::result::Result<i64, std::num::ParseIntError> {
    text.parse().map(|count| if count < 1 { RETAIN_ALL } else { count })
}

/// Templates leave unused settings empty.
fn given(value: &Option<String>) -> Option<&str> {
    value.as_deref().map(str::trim).filter(|text| !text.is_empty())
}

fn is_bucket(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

/// Whether a location is in a bucket, and not a path. A URL with credentials must not reach a child's arguments.
pub(crate) fn is_in_bucket(flag: &str, location: &str) -> Result<bool> {
    let is_plain =
        |rest: &str| rest.split_terminator('/').all(|part| !["", ".", ".."].contains(&part) && !part.contains('?'));
    match location.split_once("://") {
        None | Some(("file", _)) if !location.is_empty() && !location.starts_with("s3:") => Ok(false),
        Some(("s3", rest)) if rest.split('/').next().is_some_and(is_bucket) && is_plain(rest) => Ok(true),
        _ => Err(Error::permanent(format_args!("{flag} must be a path or s3://BUCKET/PATH, without credentials"))),
    }
}

/// An HTTP or HTTPS URL without a path.
fn origin(url: &str) -> Option<http::Uri> {
    let uri = url.parse::<http::Uri>().ok()?;
    let host = uri.host().filter(|host| !host.is_empty())?;
    let has_valid_port = uri.port_u16().is_some() || uri.authority()?.as_str().ends_with(host);
    let is_bare = uri.path_and_query()? == "/" && !url.contains('#');
    (matches!(uri.scheme_str()?, "http" | "https") && has_valid_port && is_bare).then_some(uri)
}

/// For a process that does not use the bucket.
pub(crate) fn without_credentials() -> Environment {
    let mut environment = Environment::default();
    environment.remove(&CREDENTIALS);
    environment
}

impl ArchiveOptions {
    pub(crate) fn location(&self) -> Option<String> {
        let parts = [&self.etcd_s3_bucket, &self.etcd_s3_folder].into_iter().filter_map(given);
        let parts: Vec<_> = parts.flat_map(|it| it.split('/')).filter(|it| !["", "."].contains(it)).collect();
        if self.etcd_s3 { Some(format!("s3://{}", parts.join("/"))) } else { self.archive_to.clone() }
    }

    pub(crate) fn retention(&self) -> Option<i64> {
        self.etcd_s3_retention
    }

    /// An empty endpoint is an error, because the data would otherwise go to Amazon.
    fn endpoint(&self) -> Result<Option<String>> {
        let Some(text) = self.etcd_s3_endpoint.as_deref().map(str::trim) else { return Ok(None) };
        let scheme = if self.etcd_s3_insecure { "http" } else { "https" };
        let url = if text.contains("://") { text.to_owned() } else { format!("{scheme}://{text}") };
        match origin(&url).filter(|_| !url.contains('@')) {
            None => {
                Err(Error::permanent("--etcd-s3-endpoint must be HOST or HOST:PORT, without a path or credentials"))
            }
            Some(uri) if uri.scheme_str() == Some("http") && !self.etcd_s3_insecure => {
                Err(Error::permanent("an --etcd-s3-endpoint without TLS needs --etcd-s3-insecure"))
            }
            Some(_) => Ok(Some(url.trim_end_matches('/').to_owned())),
        }
    }

    fn add_endpoint(&self, environment: &mut Environment) -> Result<()> {
        let endpoint = self.endpoint()?;
        let is_in_host = match self.etcd_s3_bucket_lookup_type {
            // Alibaba's service takes no bucket in the path.
            None | Some(Lookup::Auto) => endpoint.as_ref().map(|url| url.ends_with(".aliyuncs.com")),
            Some(lookup) => Some(lookup == Lookup::Dns),
        };
        environment.set("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", is_in_host.map(|it| it.to_string()).as_deref());
        if let Some(url) = endpoint {
            environment.remove(&ENDPOINTS);
            environment.set(ENDPOINTS[0], (url != AMAZON).then_some(&url));
        }
        Ok(())
    }

    fn add_credentials(&self, environment: &mut Environment) -> Result<()> {
        let values = [&self.etcd_s3_access_key, &self.etcd_s3_secret_key, &self.etcd_s3_session_token].map(given);
        let has = |index: usize| values[index].is_some() || variable(CREDENTIALS[index]).is_some();
        if has(0) != has(1) || (values[2].is_some() && !has(0)) {
            return Err(Error::permanent("a key for S3 needs both --etcd-s3-access-key and --etcd-s3-secret-key"));
        }
        if values.iter().flatten().any(|value| value.contains(char::is_control)) {
            return Err(Error::permanent("a credential for S3 has a line break or another control character"));
        }
        if values[1].is_some() {
            // An inherited token is that of another key.
            environment.remove(&CREDENTIALS[2..]);
        }
        CREDENTIALS.into_iter().zip(values).for_each(|(name, value)| environment.set(name, value));
        Ok(())
    }

    fn add_proxy(&self, environment: &mut Environment) -> Result<()> {
        let Some(proxy) = given(&self.etcd_s3_proxy) else { return Ok(()) };
        if proxy != "none" && origin(proxy).is_none() {
            return Err(Error::permanent("--etcd-s3-proxy must be none, or a URL such as http://HOST:PORT"));
        }
        PROXIES.iter().for_each(|name| environment.remove(&[name, &name.to_lowercase()]));
        environment.set(PROXIES[0], Some(proxy).filter(|proxy| *proxy != "none"));
        Ok(())
    }

    /// In PEM. Empty if there are none.
    pub(crate) fn authorities(&self) -> Result<String> {
        let has_certificate = |pem: &String| !trust::parse(pem).is_empty();
        let read = |item: &str| {
            let inline = BASE64_STANDARD.decode(item).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            let pem = inline.filter(|text| text.contains("-----BEGIN"));
            let pem = pem.map_or_else(|| read_limited(Path::new(item), FILE_BYTES_MAX), Ok)? + "\n";
            Some(pem).filter(has_certificate).ok_or_else(|| Error::permanent("expected certificates in PEM"))
        };
        let items = given(&self.etcd_s3_endpoint_ca).filter(|_| !self.etcd_s3_skip_ssl_verify).unwrap_or_default();
        let all: Result<String> = items.split_whitespace().map(read).collect();
        all.map_err(|error| Error::permanent(format_args!("--etcd-s3-endpoint-ca: {error}")))
    }

    /// All of [`Self::environment`] but the CAs.
    pub(crate) fn variables(&self) -> Result<Environment> {
        let mut environment = Environment::default();
        self.add_endpoint(&mut environment)?;
        self.add_credentials(&mut environment)?;
        self.add_proxy(&mut environment)?;
        environment.set("AWS_REGION", given(&self.etcd_s3_region));
        environment.set("AWS_ALLOW_HTTP", self.etcd_s3_insecure.then_some("true"));
        environment.set("AWS_ALLOW_INVALID_CERTIFICATES", self.etcd_s3_skip_ssl_verify.then_some("true"));
        environment.set("AWS_TIMEOUT", self.etcd_s3_timeout.map(|it| format!("{}ms", it.as_millis())).as_deref());
        let is_from_keys = self.etcd_s3 || !environment.is_empty();
        environment.set(SETTINGS_VARIABLE, Some(if is_from_keys { "k3s" } else { "aws" }));
        Ok(environment)
    }

    /// For a process that uses the bucket. The CAs are written into `directory`.
    pub(crate) fn environment(&self, directory: &Path) -> Result<Environment> {
        warn_if_visible("--etcd-s3-secret-key", CREDENTIALS[1]);
        warn_if_visible("--etcd-s3-session-token", CREDENTIALS[2]);
        let (mut environment, authorities) = (self.variables()?, self.authorities()?);
        if !authorities.is_empty() {
            files::replace(&directory.join(CA_FILE), &authorities, PRIVATE)?;
            environment.set("AWS_CA_BUNDLE", Some(&directory.join(CA_FILE).to_string_lossy()));
        }
        Ok(environment)
    }
}

/// Where the store archives. The operator may have told it directly.
pub(crate) fn location(options: &ServerOptions) -> Option<String> {
    match options.extra(Component::Store).value("archive-to") {
        Some(own) => Some(own).filter(|it| !it.is_empty()),
        None => options.archive.location().or_else(|| variable("ETCD_ARCHIVE_TO")),
    }
}

/// The store's `--archive-key-file`. The operator may have told it directly.
pub(crate) fn key_file(options: &ServerOptions) -> Option<PathBuf> {
    match options.extra(Component::Store).value("archive-key-file") {
        Some(own) => Some(own).filter(|it| !it.is_empty()).map(PathBuf::from),
        None => options.archive.archive_key_file.clone().or_else(|| variable(KEY_FILE_VARIABLE).map(PathBuf::from)),
    }
}

/// [`key_file`] for a command that reads the archive, unless it has only recipients, which decrypt nothing.
pub(crate) fn identity_file(options: &ServerOptions) -> Option<PathBuf> {
    let is_public = |text: String| text.contains("age1") && !text.contains("AGE-SECRET-KEY-");
    // A pipe can be read only once.
    key_file(options).filter(|path| !(path.is_file() && read_limited(path, FILE_BYTES_MAX).is_ok_and(is_public)))
}

fn uses_bucket(options: &ServerOptions) -> Result<bool> {
    location(options).map_or(Ok(false), |location| is_in_bucket("the archive's location", &location))
}

/// Contacts nothing: a server must start while its bucket is away.
pub(crate) fn check_flags(options: &ServerOptions) -> Result<()> {
    let own = &options.archive;
    if own.etcd_s3 && !given(&own.etcd_s3_bucket).is_some_and(is_bucket) {
        return Err(Error::permanent(match given(&own.etcd_s3_config_secret) {
            Some(_) => {
                "--etcd-s3-config-secret is not supported, because the store starts before the API; put the Secret's keys \
                 into the configuration file"
            }
            None => "--etcd-s3 needs --etcd-s3-bucket with a bucket's name; a path in it belongs in --etcd-s3-folder",
        }));
    }
    if let Some(path) = location(options).and(key_file(options)) {
        read_limited(&path, FILE_BYTES_MAX)
            .map_err(|error| Error::permanent(format_args!("--archive-key-file: {error}")))?;
    }
    if uses_bucket(options)? { own.variables().and(own.authorities()).map(drop) } else { Ok(()) }
}

/// The environments of the store and of the other components.
pub(crate) fn environments(options: &ServerOptions, directory: &Path) -> Result<(Environment, Environment)> {
    if !uses_bucket(options)? {
        return Ok(Default::default());
    }
    // If the bucket has a key of its own, the inherited one is for something else, such as a registry's credential provider.
    let has_own_key = given(&options.archive.etcd_s3_secret_key).is_some();
    let others = if has_own_key { Environment::default() } else { without_credentials() };
    Ok((options.archive.environment(directory)?, others))
}

/// What the operator may not expect.
pub(crate) fn warnings(options: &ServerOptions) -> Result<Vec<&'static str>> {
    let is_on = location(options).is_some();
    let all = [
        (!is_on && options.archive != ArchiveOptions::default(), "nothing is archived without --etcd-s3"),
        (
            is_on && given(&options.archive.etcd_s3_config_secret).is_some(),
            "--etcd-s3-config-secret has no effect beside other settings for S3",
        ),
        (
            is_on && options.common.token_text()?.is_some_and(|text| text.trim().len() < ADVISED_TOKEN_LENGTH),
            "the configured token is short, and a reader of the archive who guesses it has all keys; see docs/cluster/archive.md#what-to-keep",
        ),
    ];
    Ok(all.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secrets::Secrets;

    const ON: &str = "server --etcd-s3 --etcd-s3-bucket=b";
    const KEY: &str = "--etcd-s3-access-key=id --etcd-s3-secret-key=hunter2";

    fn secrets() -> Secrets {
        Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap()
    }

    /// What a child has for a variable that is `inherited` in its parent.
    fn seen(environment: &Environment, name: &str) -> Option<String> {
        let mut command = tokio::process::Command::new("env");
        environment.apply(command.env(name, "inherited"));
        Some(command.as_std().get_envs().find(|(each, _)| *each == name)?.1?.to_str()?.to_owned())
    }

    #[test]
    fn flags_become_variables_of_the_store_alone() {
        for (flags, name, expected) in [
            ("--etcd-s3-endpoint=s3.test:9000", "AWS_ENDPOINT_URL", Some("https://s3.test:9000")),
            ("--etcd-s3-endpoint=s3.test --etcd-s3-insecure", "AWS_ENDPOINT_URL", Some("http://s3.test")),
            ("--etcd-s3-endpoint=https://s3.test/", "AWS_ENDPOINT_URL_S3", None),
            ("--etcd-s3-bucket-lookup-type=DNS", "AWS_VIRTUAL_HOSTED_STYLE_REQUEST", Some("true")),
            ("--etcd-s3-endpoint=s3.amazonaws.com", "AWS_ENDPOINT_URL", None),
            ("--etcd-s3-region=", "AWS_REGION", Some("inherited")),
            ("--etcd-s3-skip-ssl-verify", "AWS_ALLOW_INVALID_CERTIFICATES", Some("true")),
            ("--etcd-s3-timeout=1m30s", "AWS_TIMEOUT", Some("90000ms")),
            ("--etcd-s3-proxy=none", "https_proxy", None),
            ("--etcd-s3-proxy=http://a:hunter2@proxy.test", "AWS_PROXY_URL", Some("http://a:hunter2@proxy.test")),
            (KEY, "AWS_SECRET_ACCESS_KEY", Some("hunter2")),
            (KEY, "AWS_SESSION_TOKEN", None),
            (KEY, SETTINGS_VARIABLE, Some("k3s")),
        ] {
            let options = ServerOptions::of_line(&format!("{ON} {flags}"));
            let (store, others) = environments(&options, Path::new("/absent")).unwrap();
            assert_eq!(seen(&store, name).as_deref(), expected, "{flags}");
            assert_eq!(seen(&others, name).unwrap(), "inherited");
            assert_eq!(seen(&others, CREDENTIALS[1]).is_some(), flags == KEY);
            assert!(!format!("{options:?}").contains("hunter2"));
        }
    }

    #[test]
    fn errors_name_the_variables_if_no_key_of_k3s_is_set() {
        for (flags, expected) in [("", "aws"), (" --etcd-s3-region=r", "k3s")] {
            let options = ServerOptions::of_line(&format!("server --archive-to=s3://b{flags}"));
            assert_eq!(seen(&options.archive.variables().unwrap(), SETTINGS_VARIABLE).unwrap(), expected);
        }
    }

    #[test]
    fn a_key_file_with_only_recipients_is_not_used_to_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, is_used) in [("age1a\n", false), ("# public key: age1a\nAGE-SECRET-KEY-1A\n", true), ("typo", true)]
        {
            std::fs::write(&file, text).unwrap();
            for flag in ["--", "--etcd-arg="] {
                let options =
                    ServerOptions::of_line(&format!("server {flag}archive-key-file={}", file.path().display()));
                assert_eq!(identity_file(&options).is_some(), is_used, "{text}");
            }
        }
    }

    #[test]
    fn cas_come_from_files_and_from_base64() {
        let (directory, secrets) = (tempfile::tempdir().unwrap(), secrets());
        let (file, mut options) = (directory.path().join("ca"), ServerOptions::of_line(ON).archive);
        std::fs::write(&file, secrets.store_ca.certificate.trim()).unwrap();
        options.etcd_s3_endpoint_ca = Some(format!("{} {}", file.display(), BASE64_STANDARD.encode(secrets.ca())));
        let bundle = seen(&options.environment(directory.path()).unwrap(), "AWS_CA_BUNDLE").unwrap();
        assert_eq!(trust::parse(&std::fs::read_to_string(bundle).unwrap()).len(), 2);
    }

    #[test]
    fn a_wrong_setting_is_named_without_its_value() {
        for (start, flags, expected) in [
            ("server", "--etcd-s3 --etcd-s3-folder=f", "needs --etcd-s3-bucket"),
            ("server", "--etcd-s3 --etcd-s3-config-secret=s", "is not supported"),
            ("server", "--archive-to=s3://id:hunter2@b/f", "without credentials"),
            ("server", "--etcd-arg=archive-to=https://s3.test/b?hunter2", "must be a path or"),
            ("server", "--archive-to=", "must be a path or"),
            ("server", "--archive-to=s3:/b", "must be a path or"),
            (ON, "--etcd-s3-folder=../a", "must be a path or"),
            (ON, "--etcd-s3-endpoint=", "must be HOST"),
            (ON, "--etcd-s3-endpoint=id:hunter2@s3.test", "must be HOST"),
            (ON, "--etcd-s3-endpoint=s3.test:99999", "must be HOST"),
            (ON, "--etcd-s3-endpoint=http://s3.test", "needs --etcd-s3-insecure"),
            (ON, "--etcd-s3-proxy=a:hunter2@proxy.test", "must be none"),
            (ON, "--etcd-s3-access-key=a --etcd-s3-secret-key=hunter2\nb", "line break"),
            (ON, "--archive-key-file=/absent", "--archive-key-file: cannot read /absent"),
            (ON, "--etcd-s3-endpoint-ca=/dev/null", "expected certificates"),
        ] {
            let error = check_flags(&ServerOptions::of_line(&format!("{start} {flags}"))).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{flags}: {error}");
        }
    }

    #[test]
    fn an_absent_or_weakly_protected_archive_gets_a_warning() {
        let warned = |line: &str| warnings(&ServerOptions::of_line(line)).unwrap().concat();
        assert_eq!(warned("server") + &warned(ON), "");
        assert_eq!(warned("server --archive-to=/a --archive-key-file=/k"), "");
        assert!(warned("server --etcd-s3-bucket=b").contains("nothing is archived"));
        assert!(warned(&format!("{ON} --token=my-cluster-password")).contains("token is short"));
    }
}
