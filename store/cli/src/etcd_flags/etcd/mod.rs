//! The one model of what etcd makes of a member's flags, variables and file, for the trial and the way back.
//!
//! ```text
//! flags, variables, file ─┬─ our own precedence ─▶ Launch::own ─┬─▶ differences
//!                         └─ reading, by release ───────────────┘   Launch::own ─ printing ─▶ settings for etcd
//! ```
//! No start consults it: ours differs from etcd's on purpose.
//! Does not: compare the defaults of settings that nobody has given.

mod printing;
mod reading;
mod release;

#[cfg(test)]
mod etcd_test;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use fairlead_store::base::config::etcd_settings::{EtcdSettings, SettingsSource};
use fairlead_store::state::quota::Quota;

use super::precedence::{FOUNDING, is_protective};
use super::settings::Settings;
use super::table::{self, Effect, Flag, Kind};
use super::value;
use printing::{Printed, plain};
use reading::Reading;
pub(crate) use release::Release;

type ReadFile<'a> = &'a dyn Fn(&Path) -> io::Result<Vec<u8>>;

const FILE_BYTES_MAX: u64 = 1 << 20;

const QUOTA: &str = "quota-backend-bytes";
const FORCE: &str = "force-new-cluster";

/// Printed even at their defaults: etcd derives some from others.
const ALWAYS_PRINTED: [&str; 8] = [
    "name",
    "data-dir",
    "listen-client-urls",
    "listen-peer-urls",
    "advertise-client-urls",
    "initial-advertise-peer-urls",
    "initial-cluster-state",
    QUOTA,
];

/// How a member was started, and the settings that Fairlead has made of that.
#[derive(Debug)]
pub(crate) struct Launch {
    args: Vec<OsString>,
    variables: Vec<(String, String)>,
    /// The value of each setting that was given, and where.
    own: BTreeMap<&'static str, (String, String)>,
}

impl Launch {
    pub(super) fn new(args: Vec<OsString>, environment: &[(OsString, OsString)], settings: &Settings) -> Launch {
        let text = |(name, value): &(OsString, OsString)| Some((name.to_str()?.to_owned(), value.to_str()?.to_owned()));
        let variables = environment.iter().filter_map(text).filter(|(name, _)| name.starts_with("ETCD_")).collect();
        let given = |name| (name, (settings.text(name).to_owned(), settings.place(name)));
        Launch { args, variables, own: settings.sources().into_iter().map(|(flag, _)| given(flag.name)).collect() }
    }

    /// Reads the file again for each report, as etcd's start will.
    pub(crate) fn into_source(self) -> SettingsSource {
        let read = |path: &Path| {
            let mut text = Vec::new();
            std::fs::File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut text).map(|_| text)
        };
        SettingsSource::new(move |release, database| Some(self.describe(release.parse().ok()?, database, &read)))
    }

    /// The settings that Fairlead uses, and that no typical release of etcd has used with this launch.
    pub(crate) fn differences_from_every_release(&self, read: ReadFile<'_>) -> Vec<String> {
        let readings = Release::TYPICAL.map(|release| (release, self.read(release, read)));
        let started = readings.iter().filter(|(_, reading)| reading.exits.is_empty());
        let each = started.map(|(release, reading)| Vec::from_iter(self.differences(*release, reading).into_values()));
        each.reduce(|all, next| all.into_iter().filter(|it| next.contains(it)).collect()).unwrap_or_default()
    }

    fn read(&self, release: Release, read: ReadFile<'_>) -> Reading {
        Reading::of(release, &self.args, &self.variables, read)
    }

    fn text(&self, flag: &'static Flag) -> &str {
        self.own.get(flag.name).map_or(flag.default, |(text, _)| text)
    }

    fn describe(&self, release: Release, database_bytes: u64, read: ReadFile<'_>) -> EtcdSettings {
        let reading = self.read(release, read);
        let mut differences = self.differences(release, &reading);
        let database = i64::try_from(database_bytes).unwrap_or(i64::MAX);
        let is_short = |text: &str| Quota::from_flag(value::bytes(text).unwrap_or(0)).exceeded(database);
        let needs_more = is_short(self.text(known(QUOTA)));
        if is_short(reading.settings.text(QUOTA)) {
            let problem = format!("{QUOTA} is too small for etcd's database, which may have {database} bytes");
            differences.insert(QUOTA, problem);
        } else if needs_more {
            differences.remove(QUOTA);
        }
        // Fairlead obeys it only once.
        differences.remove(FORCE);
        if reading.settings.flag(FORCE).unwrap_or(false) {
            differences.insert(FORCE, format!("{FORCE} would make etcd remove the other members"));
        }

        let quota = needs_more.then(|| (database_bytes + database_bytes / 2).next_multiple_of(1 << 20));
        let (is_file, Printed { lines, lacking }) = self.print(release, quota);
        let lacking = lacking.into_iter().filter(|flag| flag.effect == Effect::Full);
        let mut described = EtcdSettings::default();
        (described.release, described.is_file, described.lines) = (release.to_string(), is_file, lines);
        described.left_out = lacking
            .map(|flag| format!("{}{}", flag.name, if is_protective(flag) { " (A PROTECTION)" } else { "" }))
            .collect();
        let exits = reading.exits.iter().map(|reason| format!("etcd would exit, because {reason}"));
        described.differences = exits.chain(differences.into_values()).collect();
        described
    }

    /// By the name of the setting. One that the release does not have counts only if it protects the member.
    fn differences(&self, release: Release, etcd: &Reading) -> BTreeMap<&'static str, String> {
        let flags = table::SECTIONS.iter().flat_map(|section| section.flags);
        let compared = flags.filter(|flag| flag.effect == Effect::Full && !is_for_a_first_start(flag));
        let difference = |flag: &'static Flag| {
            let (ours, theirs) = match flag.name {
                "config-file" | "logger" => return None,
                "data-dir" => (self.data_dir(), data_dir(etcd.settings.text("data-dir"), etcd.settings.text("name"))),
                name => (self.text(flag).to_owned(), etcd.settings.text(name).to_owned()),
            };
            let matters = release.flag_name(flag).is_some() || is_protective(flag);
            let place = self.own.get(flag.name).map(|(_, place)| format!(", from {place}")).unwrap_or_default();
            let shown = |text: &str| if text.is_empty() { "none".to_owned() } else { text.to_owned() };
            (matters && !is_same(flag, &ours, &theirs)).then(|| {
                (flag.name, format!("{}: etcd has {}, and Fairlead {}{place}", flag.name, shown(&theirs), shown(&ours)))
            })
        };
        compared.filter_map(difference).collect()
    }

    fn data_dir(&self) -> String {
        data_dir(self.text(known("data-dir")), self.text(known("name")))
    }

    /// In the member's own form, unless the other loses fewer protections. Also returns whether that is a file.
    fn print(&self, release: Release, quota: Option<u64>) -> (bool, Printed) {
        let settings = |is_file| {
            let flags = table::SECTIONS.iter().flat_map(|section| section.flags);
            Vec::from_iter(flags.filter_map(|flag| Some((flag, self.for_etcd(flag, quota, is_file)?))))
        };
        let (flags, file) =
            (printing::as_flags(release, &settings(false)), printing::as_file(release, &settings(true)));
        let lost = |printed: &Printed| printed.lacking.iter().filter(|flag| is_protective(flag)).count();
        let is_file =
            lost(&file) < lost(&flags) || (lost(&file) == lost(&flags) && self.own.contains_key("config-file"));
        (is_file, if is_file { file } else { flags })
    }

    /// `None` if etcd is not given this setting.
    fn for_etcd(&self, flag: &'static Flag, quota: Option<u64>, is_file: bool) -> Option<String> {
        let has = |name| self.own.contains_key(name);
        Some(match flag.name {
            "config-file" | "log-output" | "version" | "enable-v2" | "v2-deprecation" | FORCE => return None,
            "enable-lease-checkpoint-persist" if self.text(known("enable-lease-checkpoint")) != "true" => return None,
            "self-signed-cert-validity" if self.text(flag) == "0" => return None,
            // Without the setting, etcd would allow every origin.
            "cors" if has("cors") && !self.text(flag).contains('*') => with_ports(self.text(flag)),
            name if name.starts_with("discovery") || flag.kind == Kind::Ignored => return None,
            "data-dir" => self.data_dir(),
            // With `new`, etcd would serve an empty store if its directory were missing.
            "initial-cluster-state" => "existing".to_owned(),
            QUOTA => quota.map_or_else(|| self.text(flag).to_owned(), |bytes| bytes.to_string()),
            "logger" => has("log-outputs").then(|| "zap".to_owned())?,
            // Older releases have other defaults for these in a file.
            "enable-grpc-gateway" if is_file => self.text(flag).to_owned(),
            "auto-compaction-mode" if has("auto-compaction-retention") => self.text(flag).to_owned(),
            name => (has(name) || ALWAYS_PRINTED.contains(&name)).then(|| self.text(flag).to_owned())?,
        })
    }
}

fn known(name: &str) -> &'static Flag {
    table::find(name).expect("only names of the table are asked for")
}

fn with_ports(origins: &str) -> String {
    let with_port = |origin: &str| match origin.trim() {
        origin if release::has_port(origin) => origin.to_owned(),
        origin => format!("{origin}:{}", if origin.starts_with("https:") { 443 } else { 80 }),
    };
    origins.split(',').map(with_port).collect::<Vec<_>>().join(",")
}

fn is_for_a_first_start(flag: &Flag) -> bool {
    FOUNDING.contains(&flag.name) || flag.name.starts_with("discovery")
}

fn data_dir(given: &str, name: &str) -> String {
    if given.is_empty() { format!("{name}.etcd") } else { given.to_owned() }
}

fn is_same(flag: &Flag, left: &str, right: &str) -> bool {
    let resolved = |text: &str| PathBuf::from(text).canonicalize().ok();
    match flag.kind {
        Kind::Duration => value::time(left).ok() == value::time(right).ok(),
        Kind::Path if resolved(left).is_some() && resolved(left) == resolved(right) => true,
        kind => value::same(kind, &plain(flag, left), &plain(flag, right)),
    }
}
