//! `pod prepare`: the chart's hook. If it fails before an upgrade, Helm changes no pod.
//!
//! It checks the settings and the certificate, and removes the members of surplus pods while those still run. It succeeds if the
//! cluster is down and need not shrink, so that it never blocks the upgrade that repairs a cluster. Whether it must shrink follows
//! from the installed size, since pods that do not respond say nothing.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use fairlead_tls::Certificate;
use rustls::pki_types::ServerName;

use super::decision::{Pod, Shrink, shrink};
use super::observe;
use super::settings::{self, Settings};
use crate::role::member::etcdctl::time_limit;

const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The number of pods that is wanted.
    #[arg(long, value_name = "N", value_parser = settings::size)]
    members: usize,
    /// How long to wait for a cluster that cannot shrink safely.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = time_limit)]
    timeout: Duration,
    /// The directory that has one for each entry of the chart's `files`.
    #[arg(long, value_name = "DIR")]
    files: Option<PathBuf>,
    /// Flags of the members, which are only checked.
    #[arg(last = true)]
    pub(super) flags: Vec<OsString>,
}

pub(super) async fn run(settings: &Settings, args: &Args) -> Result<()> {
    check_certificate(settings, args.members).context("cannot use the Secret of tls.existingSecret")?;
    args.files.as_deref().map_or(Ok(()), check_files)?;
    settings.member.config.auth.check_token().map_err(anyhow::Error::msg).context("cannot use settings.auth-token")?;
    let (began, installed) = (Instant::now(), settings::installed_size()?);
    loop {
        match step(settings, args.members, installed).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) if began.elapsed() >= args.timeout => return Err(error),
            Err(_) => tokio::time::sleep(RETRY).await,
        }
    }
}

/// Returns whether no member is left to remove.
async fn step(settings: &Settings, size: usize, installed: usize) -> Result<bool> {
    let pods = observe::pods(settings, size).await;
    let is_unfounded = pods.view.pods[..installed].iter().all(|it| *it == Pod::Empty);
    let shrinks = pods.known_voters > size || (installed > size && !is_unfounded);
    let has_surplus = shrinks || pods.view.pods[size..].iter().any(|it| *it != Pod::Silent);
    let seen = match observe::list(settings, pods).await {
        Ok(seen) => seen,
        // As after a change of root's password. The upgrade may be what corrects it.
        Err(error) if !has_surplus => {
            eprintln!("warning: {error:#}");
            return Ok(true);
        }
        Err(error) => return Err(error),
    };
    // Surplus pods that are down still have their data.
    let is_blind = seen.view.listing.is_none() && shrinks;
    match if is_blind { Shrink::Unsafe } else { shrink(&seen.view) } {
        Shrink::Done => Ok(true),
        Shrink::Remove(id) => {
            seen.client()?.member_remove(id).await.with_context(|| format!("cannot remove member {id:x}"))?;
            println!("removed member {id:x}");
            Ok(false)
        }
        Shrink::Unsafe => bail!(
            "the cluster shrinks to {size} only while it has a quorum, and all pods that stay are healthy voters. If it was \
             never founded, upgrade with --no-hooks. Now {}",
            seen.describe(settings)
        ),
    }
}

/// The hook mounts a missing Secret or ConfigMap as an empty directory. A member's pod would wait for it.
fn check_files(parent: &Path) -> Result<()> {
    for entry in std::fs::read_dir(parent).with_context(|| format!("cannot list {}", parent.display()))? {
        let entry = entry?;
        // The kubelet's own entries begin with two dots.
        let mut files = std::fs::read_dir(entry.path())?.flatten();
        ensure!(
            files.any(|it| !it.file_name().as_encoded_bytes().starts_with(b"..")),
            "the Secret or ConfigMap of files.{} is empty or missing",
            entry.file_name().display()
        );
    }
    Ok(())
}

fn check_certificate(settings: &Settings, size: usize) -> Result<()> {
    let tls = &settings.member.config.peer_tls;
    let Some(path) = &tls.cert_file else { return Ok(()) };
    // Reads the CA, and checks that the key is the certificate's.
    settings.connection.options(&[settings.client_url(0).to_string()])?;
    let certificate = Certificate::from_pem(&std::fs::read(path)?)?;
    for host in (0..size).map(|at| settings.host(at)) {
        let is_valid = certificate.is_valid_for(&ServerName::try_from(host.as_str())?);
        ensure!(is_valid, "the certificate is not valid for {host}");
    }
    let name = certificate.common_name();
    ensure!(
        tls.allowed_cns.is_empty() || tls.allowed_cns.iter().any(|it| it == name),
        "the certificate's common name is {name:?}; set tls.commonName to it"
    );
    let clients = &settings.member.config.client_tls;
    let has_name = |host: &String| ServerName::try_from(host.as_str()).is_ok_and(|it| certificate.is_valid_for(&it));
    ensure!(
        (clients.allowed_cns.is_empty() || clients.allowed_cns.iter().any(|it| it == name))
            && (clients.allowed_hostnames.is_empty() || clients.allowed_hostnames.iter().any(has_name)),
        "the pods call each other with the certificate of {name:?}; allow it in client-cert-allowed-cn or client-cert-allowed-hostname"
    );
    Ok(())
}
