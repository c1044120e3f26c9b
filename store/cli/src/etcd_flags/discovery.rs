//! The `--discovery*` flags: whether and how a first start finds the other members.
//!
//! An explicit `--initial-cluster` wins over discovery, with a warning; etcd rejects the combination. Settings that are incomplete
//! or in conflict are an error only at a first start, where ignoring them would make each member found a cluster of its own.

use std::time::Duration;

use fairlead_etcd_client::{ConnectOptions, Credentials};
use fairlead_store::base::config::Invalid;

use super::connection::Connection;
use super::settings::Settings;
use super::table;

/// Stands for a time limit of zero, which turns the limit off.
const UNLIMITED: Duration = Duration::from_secs(365 * 24 * 3_600);

/// How the members of a new cluster are found.
#[derive(Debug)]
pub(crate) enum Discovery {
    /// By DNS SRV records.
    Srv { domain: String, suffix: String },
    /// By registering in another cluster.
    Registry { token: String, connection: Box<Connection> },
}

/// The method that the settings select, if any.
pub(super) fn read(settings: &Settings) -> Result<Option<Discovery>, Invalid> {
    let has = |name| !settings.text(name).is_empty();
    if has("initial-cluster") {
        return Ok(None);
    }
    if has("discovery") {
        let what = format!("{} without --initial-cluster", settings.place("discovery"));
        let why = "v2 discovery is not supported, so this member would bootstrap a separate cluster";
        return Err(Invalid::new(what, why, "--discovery-token and --discovery-endpoints, or --initial-cluster"));
    }
    match (has("discovery-srv"), has("discovery-token"), has("discovery-endpoints")) {
        (false, false, false) if has("discovery-srv-name") => Err(Invalid::new(
            format!("{} without --discovery-srv", settings.place("discovery-srv-name")),
            "there is no domain to query, so this member would bootstrap a separate cluster",
            "--discovery-srv=DOMAIN",
        )),
        (false, false, false) => Ok(None),
        (true, false, false) => Ok(Some(Discovery::Srv {
            domain: settings.text("discovery-srv").to_owned(),
            suffix: settings.text("discovery-srv-name").to_owned(),
        })),
        (true, _, _) => Err(Invalid::new(
            "multiple discovery or bootstrap flags are set",
            "the methods could find different clusters",
            "one of --initial-cluster, --discovery-endpoints and --discovery-srv",
        )),
        (false, true, true) => registry(settings).map(Some),
        (false, _, _) => Err(Invalid::new(
            "both --discovery-token and --discovery-endpoints must be set",
            "the endpoints name the discovery service, and the token names the cluster in it",
            "both flags, or --initial-cluster",
        )),
    }
}

fn registry(settings: &Settings) -> Result<Discovery, Invalid> {
    if settings.text("initial-cluster-state") == "existing" {
        return Err(Invalid::new(
            "discovery should not be set when joining an existing cluster",
            "v3 discovery only forms new clusters",
            "the --initial-cluster that `etcdctl member add` prints",
        ));
    }
    let pair = match (settings.path("discovery-cert"), settings.path("discovery-key")) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        _ => {
            return Err(Invalid::new(
                "only one of --discovery-cert and --discovery-key is set",
                "a certificate and its private key must be set together",
                "setting both flags, or neither",
            ));
        }
    };
    let limit = |name| settings.time(name).map(|time| if time.is_zero() { UNLIMITED } else { time.min(UNLIMITED) });
    let user = Some(settings.text("discovery-user")).filter(|user| !user.is_empty());
    let connection = Connection {
        endpoints: settings.list("discovery-endpoints"),
        ca: settings.path("discovery-cacert"),
        pair,
        insecure_transport: settings.flag("discovery-insecure-transport")?,
        skip_verify: settings.flag("discovery-insecure-skip-tls-verify")?,
        credentials: user.map(|user| Credentials::new(user, settings.text("discovery-password"))),
        connect: ConnectOptions {
            timeout: limit("discovery-dial-timeout")?,
            keep_alive_interval: limit("discovery-keepalive-time")?,
            keep_alive_timeout: limit("discovery-keepalive-timeout")?,
        },
        request_timeout: limit("discovery-request-timeout")?,
    };
    Ok(Discovery::Registry { token: settings.text("discovery-token").to_owned(), connection: Box::new(connection) })
}

/// Adds a notice for each discovery flag that is set and that other settings leave unused.
pub(super) fn note_unused(settings: &mut Settings) {
    for flag in table::DISCOVERY.iter().filter(|flag| flag.effect == table::Effect::Full) {
        let has = |name| !settings.text(name).is_empty();
        let reason = match flag.name {
            name if !settings.is_set(name) || !has(name) => continue,
            _ if has("initial-cluster") => "--initial-cluster lists the members",
            "discovery-srv" | "discovery-srv-name" | "discovery-token" => continue,
            _ if !has("discovery-endpoints") => "--discovery-endpoints is not set",
            "discovery-password" if !has("discovery-user") => "--discovery-user is not set",
            _ => continue,
        };
        settings.note(super::Notice::Unused { spelt: settings.place(flag.name), reason });
    }
}
