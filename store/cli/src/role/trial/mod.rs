//! `trial`: its flags, its exit status and its report's file. The trial itself is the crate `fairlead-trial`.
//!
//! It reads no `ETCD_*` variable and no config file for its own settings, because those name etcd's directory and ports.

mod console;
mod etcd_file;
mod page;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use fairlead_store::base::config::{Tls, Url};
use fairlead_trial::{Console as _, Error, Settings, Verdict};

use super::EtcdctlFlags;
use super::process::{complain, raise_open_files_limit};
use crate::chaos::{self, INCONCLUSIVE, INTERRUPTED, PRECONDITION, USAGE, VIOLATED};
use crate::etcd_flags::Connection;
use console::Terminal;
use fairlead_store::base::shell::quoted;

const STATUSES: &str = "\
Exit status:
  0    Fairlead's state equals that of every etcd member
  1    there is a difference
  2    invalid command line
  3    inconclusive: the trial ended early, saw no write, or could not remove its member
  4    the trial did not join: the cluster or this machine is not suitable, or you declined
  130  interrupted by Ctrl-C or SIGTERM, after removing the member
The manual's page docs/trial.md states the risks to etcd.";

const LENGTH_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);

/// The arguments of `trial`.
#[derive(Debug, clap::Args)]
#[command(after_help = STATUSES)]
pub struct Args {
    /// Empty directory for the trial's copy of etcd's data, which is deleted at the end.
    #[arg(long, value_name = "DIR", default_value = "trial.etcd")]
    data_dir: PathBuf,
    /// URLs at which etcd's members reach the trial, separated by commas.
    #[arg(long, value_name = "URLS", required = true, value_delimiter = ',')]
    initial_advertise_peer_urls: Vec<Url>,
    /// URLs to listen on for the members [default: the advertised ones].
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    listen_peer_urls: Vec<Url>,
    /// How long to follow etcd after catching up: 90s, 20m, 1h.
    #[arg(long = "for", value_name = "TIME", default_value = "10m", value_parser = length)]
    length: Duration,
    /// Time between two comparisons. In each, every member hashes all its keys.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = length)]
    interval: Duration,
    /// Directory for the HTML report [default: ~/.cache/fairlead/trial].
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// etcd's config file, environment file or static pod, to report the settings that Fairlead rejects or ignores.
    #[arg(long, value_name = "FILE")]
    etcd_config: Option<PathBuf>,
    /// Join without asking.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    peer_tls: PeerTls,
    #[command(flatten)]
    etcdctl: EtcdctlFlags,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Peer TLS, as for etcd")]
struct PeerTls {
    /// Certificate that the trial shows to the members. It must be valid for the advertised host.
    #[arg(long, value_name = "FILE")]
    peer_cert_file: Option<PathBuf>,
    /// Key of --peer-cert-file.
    #[arg(long, value_name = "FILE")]
    peer_key_file: Option<PathBuf>,
    /// Another certificate for connecting to the members.
    #[arg(long, value_name = "FILE")]
    peer_client_cert_file: Option<PathBuf>,
    /// Key of --peer-client-cert-file.
    #[arg(long, value_name = "FILE")]
    peer_client_key_file: Option<PathBuf>,
    /// CA of the members' peer certificates. With it, a member that connects must show one.
    #[arg(long, value_name = "FILE")]
    peer_trusted_ca_file: Option<PathBuf>,
    /// Require a certificate from a member that connects.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    peer_client_cert_auth: Option<bool>,
    /// List of revoked peer certificates.
    #[arg(long, value_name = "FILE")]
    peer_crl_file: Option<PathBuf>,
    /// Common names that a member's certificate may have, separated by commas.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    peer_cert_allowed_cn: Vec<String>,
    /// Host names for one of which a member's certificate must be valid, separated by commas.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    peer_cert_allowed_hostname: Vec<String>,
    /// Do not compare a member's address with the names in its certificate.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    peer_skip_client_san_verification: Option<bool>,
}

impl PeerTls {
    fn settings(&self) -> Tls {
        Tls {
            cert_file: self.peer_cert_file.clone(),
            key_file: self.peer_key_file.clone(),
            client_cert_file: self.peer_client_cert_file.clone(),
            client_key_file: self.peer_client_key_file.clone(),
            client_cert_auth: self.peer_client_cert_auth == Some(true),
            trusted_ca_file: self.peer_trusted_ca_file.clone(),
            crl_file: self.peer_crl_file.clone(),
            allowed_cns: self.peer_cert_allowed_cn.clone(),
            allowed_hostnames: self.peer_cert_allowed_hostname.clone(),
            skip_client_san_verification: self.peer_skip_client_san_verification == Some(true),
            ..Tls::default()
        }
    }
}

fn length(text: &str) -> Result<Duration, String> {
    let length = chaos::time(text)?;
    (!length.is_zero() && length <= LENGTH_MAX).then_some(length).ok_or_else(|| "expected 1s to 720h".to_owned())
}

/// etcdctl with the same user and files, from any directory. It asks for the password.
fn etcdctl(connection: &Connection, user: Option<String>) -> String {
    let file =
        |flag, path: &Path| format!("--{flag}={}", std::path::absolute(path).as_deref().unwrap_or(path).display());
    // etcdctl exits if it has both a flag and its variable.
    let names = ["ENDPOINTS", "CACERT", "CERT", "KEY", "INSECURE_SKIP_TLS_VERIFY", "USER"];
    let exported = names.map(|it| format!("ETCDCTL_{it}")).into_iter().filter(|it| std::env::var_os(it).is_some());
    let mut words: Vec<String> = exported.flat_map(|name| ["-u".to_owned(), name]).collect();
    if !words.is_empty() {
        words.insert(0, "env".to_owned());
    }
    words.push("etcdctl".to_owned());
    words.extend(connection.ca.as_deref().map(|ca| file("cacert", ca)));
    words.extend(connection.pair.iter().flat_map(|(certificate, key)| [file("cert", certificate), file("key", key)]));
    words.extend(connection.skip_verify.then(|| "--insecure-skip-tls-verify".to_owned()));
    words.extend(user.map(|name| format!("--user={name}")));
    words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ")
}

fn settings(args: &Args) -> anyhow::Result<Settings> {
    // A variable that was exported for etcdctl must not choose the cluster that gets a new member.
    ensure!(args.etcdctl.has_endpoints(), "give --endpoints; ETCDCTL_ENDPOINTS is not used");
    let connection = args.etcdctl.connection()?.context("--endpoints is empty")?;
    let (endpoints, client_of) = (connection.urls(), connection.clone());
    let connect = Box::new(move |url: &str| client_of.client(&[url.to_owned()]).map_err(|error| format!("{error:#}")));
    let mut advertised = args.initial_advertise_peer_urls.clone();
    advertised.sort_by_key(Url::to_string);
    let mut settings = Settings::new(endpoints, connect, args.data_dir.clone(), advertised);
    if !args.listen_peer_urls.is_empty() {
        settings.listen_peer_urls.clone_from(&args.listen_peer_urls);
    }
    settings.advertise_peer_urls.iter().try_for_each(Url::check_advertise).context("--initial-advertise-peer-urls")?;
    settings.listen_peer_urls.iter().try_for_each(Url::check_bind).context("--listen-peer-urls")?;
    settings.peer_tls = args.peer_tls.settings();
    let needs_certificate = settings.listen_peer_urls.iter().any(Url::is_tls) && !settings.peer_tls.has_certificate();
    ensure!(!needs_certificate, "a peer URL with https needs --peer-cert-file and --peer-key-file");
    settings.peer_tls.validate("peer-", &settings.listen_peer_urls)?;
    if settings.endpoints.iter().any(|url| url.starts_with("https://")) {
        settings.https = Some(connection.with_material(|trust, identity| {
            Ok(fairlead_tls::client::client_config(trust, identity, &[b"http/1.1"])?.into())
        })?);
    }
    (settings.etcdctl, settings.length, settings.interval) =
        (etcdctl(&connection, args.etcdctl.user_name()), args.length, args.interval);
    Ok(settings)
}

/// The report's file. Its directory is tried now, and not after hours.
fn report_path(out: Option<&Path>, data_dir: &Path) -> anyhow::Result<PathBuf> {
    let out =
        out.map_or_else(|| Ok::<_, anyhow::Error>(chaos::cache()?.with_file_name("trial")), |out| Ok(out.to_owned()))?;
    let is_inside = std::path::absolute(&out)?.starts_with(std::path::absolute(data_dir)?);
    ensure!(!is_inside, "--out must not be inside --data-dir, which can hold no other files");
    let writable = std::fs::create_dir_all(&out).and_then(|()| tempfile::tempfile_in(&out));
    writable.with_context(|| format!("cannot write to --out {}", out.display()))?;
    Ok(out.join(format!("trial-{}-{}.html", jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S"), std::process::id())))
}

pub(super) fn run(args: &Args) -> ExitCode {
    let prepared = settings(args).and_then(|settings| {
        let findings = args.etcd_config.as_deref().map(etcd_file::check).transpose()?;
        Ok((settings, findings, report_path(args.out.as_deref(), &args.data_dir)?))
    });
    let status = match prepared {
        Ok((settings, findings, path)) => trial(&settings, args.yes, findings, &path).map_err(|it| (it, PRECONDITION)),
        Err(error) => Err((error, USAGE)),
    };
    ExitCode::from(status.unwrap_or_else(|(error, status)| {
        complain(format_args!("{error:#}"));
        status
    }))
}

fn trial(
    settings: &Settings,
    is_confirmed: bool,
    findings: Option<etcd_file::Findings>,
    path: &Path,
) -> anyhow::Result<u8> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime =
        builder.worker_threads(2).enable_all().thread_name("trial").build().context("cannot start the runtime")?;
    let terminal = Terminal::start(runtime.handle(), is_confirmed)?;
    if let Err(error) = raise_open_files_limit() {
        tracing::warn!(%error, "cannot raise the limit on open files");
    }
    #[cfg(feature = "failpoints")]
    if let Some(bug) = fairlead_store::base::planted::from_environment()? {
        terminal.show(&format!("the planted bug {bug} is switched on: for tests only"));
    }
    // Also now, because the trial may take hours, or not join at all.
    findings.iter().flat_map(|it| it.rejected.iter().chain(&it.notes)).for_each(|line| terminal.show(line));
    let is_directory_new = matches!(settings.data_dir.try_exists(), Ok(false));
    let ended = runtime.block_on(fairlead_trial::run(settings, &terminal));
    if is_directory_new {
        // This fails if the trial has left its record or data.
        std::fs::remove_dir(&settings.data_dir).ok();
    }
    let is_interrupted = terminal.interrupted().is_cancelled();
    let status = match ended {
        Ok(mut report) => {
            let findings = findings.unwrap_or_else(etcd_file::Findings::unchecked);
            report.hindrances.extend(findings.rejected);
            report.notes.extend(findings.notes);
            let written = std::fs::write(path, page::render(&report));
            terminal.show(&format!("\n{report}"));
            terminal.show(&match &written {
                Ok(()) => format!("report: {}", path.display()),
                Err(error) => format!("cannot write {}: {error}", path.display()),
            });
            runtime.block_on(terminal.flush());
            match report.verdict {
                Verdict::Different => VIOLATED,
                Verdict::Pass if written.is_ok() => 0,
                _ if is_interrupted && !report.has_left_member => INTERRUPTED,
                _ => INCONCLUSIVE,
            }
        }
        Err(error) => {
            runtime.block_on(terminal.flush());
            complain(&error);
            match error {
                Error::Refused(_) if is_interrupted => INTERRUPTED,
                Error::Refused(_) => PRECONDITION,
                _ => INCONCLUSIVE,
            }
        }
    };
    // A conversion or a prompt that is still running must not hold up the exit.
    runtime.shutdown_background();
    Ok(status)
}
