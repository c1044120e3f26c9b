//! A pod's settings. All are variables, so that a command under `kubectl exec` has the same ones as the member.
//!
//! | variable | meaning |
//! |---|---|
//! | `ETCD_*` | The member's settings. Its name ends in the pod's ordinal, and its data directory is directly on the volume. |
//! | `ETCDCTL_*` | How to call the members. With a user, which must be `root`, auth is enabled. |
//! | `FAIRLEAD_POD_HOST` | The host name of each pod, with `{}` for its ordinal. |
//! | `FAIRLEAD_POD_SIZE_FILE` | A file with the number of pods. A variable would restart all pods at a resize. |
//! | `FAIRLEAD_POD_UID` | Differs each time that the pod is created. |

use std::ffi::OsString;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser;
use fairlead_store::base::config::Url;

use super::decision::PODS_MAX;
use crate::etcd_flags::{self, Connection, Request, Serve};
use crate::role::EtcdctlFlags;

#[derive(Parser)]
struct Variables {
    #[command(flatten)]
    etcdctl: EtcdctlFlags,
}

pub(super) struct Settings {
    pub(super) member: Serve,
    pub(super) connection: Connection,
    pub(super) root_password: Option<String>,
    pub(super) ordinal: usize,
    /// The member's metrics listener, which has its health checks.
    pub(super) metrics: Url,
    /// The listener of `pod run`, one port above that.
    pub(super) status: Url,
    host: String,
}

pub(super) fn variable(name: &str) -> Result<String> {
    let value = std::env::var(name).ok().filter(|it| !it.is_empty());
    value.with_context(|| format!("{name} is not set; this command runs in a pod of the Helm chart"))
}

/// Parses a number of pods.
pub(super) fn size(text: &str) -> Result<usize> {
    let size = text.trim().parse().ok().filter(|it| (1..=PODS_MAX).contains(it));
    size.with_context(|| format!("{text:?} is not a number of pods from 1 to {PODS_MAX}"))
}

/// The number of pods that is wanted now.
pub(super) fn read_size() -> Result<usize> {
    let path = variable("FAIRLEAD_POD_SIZE_FILE")?;
    size(&std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?)
}

/// For the hook: the size before this upgrade, or 0 if nothing is installed.
pub(super) fn installed_size() -> Result<usize> {
    let Ok(path) = variable("FAIRLEAD_POD_SIZE_FILE") else { return Ok(0) };
    if std::fs::exists(&path).with_context(|| format!("cannot read {path}"))? { read_size() } else { Ok(0) }
}

impl Settings {
    /// `flags` are further flags of the member.
    pub(super) fn read(flags: &[OsString]) -> Result<Settings> {
        let host = variable("FAIRLEAD_POD_HOST")?;
        let Request::Serve(member) =
            etcd_flags::parse(flags.to_vec(), std::env::vars_os(), |path| std::fs::read(path))?
        else {
            bail!("--help and --version are no settings of a member");
        };
        let config = &member.config;
        ensure!(
            !member.config.cluster.force_new_cluster
                && matches!(member.discovery, Ok(None))
                && config.wal_dir.is_none(),
            "a pod cannot use --force-new-cluster, discovery or --wal-dir"
        );
        let ([peer], [_], [metrics]) = (
            &config.initial_advertise_peer_urls[..],
            &config.advertise_client_urls[..],
            &config.listen_metrics_urls[..],
        ) else {
            bail!("a pod needs exactly one advertised peer URL, one advertised client URL and one metrics URL");
        };
        let ordinal = (0..PODS_MAX).find(|at| host.replace("{}", &at.to_string()) == peer.host());
        let ordinal = ordinal.with_context(|| format!("{peer} is none of the first {PODS_MAX} pods at {host}"))?;
        let status =
            Url::parse(&format!("http://localhost:{}", u32::from(metrics.port()) + 1))?.with_host(metrics.host());
        let root_password = match variable("ETCDCTL_USER").ok().as_deref() {
            None => None,
            Some("root") => Some(variable("ETCDCTL_PASSWORD").ok().context(
                "root's password is empty or missing; check that the Secret of auth.existingSecret exists and has the key of auth.passwordKey",
            )?),
            Some(_) => bail!("ETCDCTL_USER must be root"),
        };
        let connection = Variables::try_parse_from(["etcd"])?.etcdctl.settings()?;
        Ok(Settings { metrics: metrics.clone(), status, member: *member, connection, root_password, ordinal, host })
    }

    pub(super) fn host(&self, ordinal: usize) -> String {
        self.host.replace("{}", &ordinal.to_string())
    }

    /// A pod's name, for messages.
    pub(super) fn name(&self, ordinal: usize) -> String {
        format!("{}{ordinal}", self.member.config.name.trim_end_matches(|it: char| it.is_ascii_digit()))
    }

    pub(super) fn peer_url(&self, ordinal: usize) -> String {
        self.member.config.initial_advertise_peer_urls[0].with_host(&self.host(ordinal)).to_string()
    }

    pub(super) fn client_url(&self, ordinal: usize) -> Url {
        self.member.config.advertise_client_urls[0].with_host(&self.host(ordinal))
    }
}
