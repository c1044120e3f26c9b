//! The one place that decides whether a flag or variable counts beside a configuration file.
//!
//! etcd ignores both when it has a file, so units and images set variables that have never had an effect. Fairlead's releases let
//! both override the file, and their users rely on that. Hence, in this order:
//!
//! 1. A directory with Fairlead's data is never passed over, and the variables of `member add` join a cluster.
//! 2. A variable does not change the file's directory, listeners, protections or new cluster. It is ignored, as in etcd. If that
//!    would drop a protection which the variable adds, the start fails and names both.
//! 3. A flag counts, and so does a variable whose key the file lacks. But imported or restored data, which has never been served with
//!    them, accepts only those that are listed as harmless, and a new member none that opens what the file leaves closed.
//!
//! Guarantee: a start that succeeds is followed by starts with the same settings, although the directory is Fairlead's by then.
//! For that, what the directory holds may decide between applying a setting and failing, but never whether one is ignored.
//! Only the directories themselves are chosen by their contents.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use fairlead_store::base::config::{Invalid, Url};
use fairlead_store::state::data_dir::{self, Occupant};

use super::notice::Notice;
use super::settings::{Origin, Settings};
use super::table::{self, Effect, Flag};
use super::{file, value};

/// An empty file in a data directory, from its restore until its first start.
pub(crate) const UNSTARTED: &str = "member/UNSTARTED";

/// An empty file in a data directory that a start without a config file has founded, until a start with one accepts it.
pub(crate) const WITHOUT_FILE: &str = "member/WITHOUT_FILE";

/// A file in a directory of etcd's that a start has passed over for another. It has that one's path.
pub(crate) const PASSED_OVER: &str = "NOT_IMPORTED";

/// What `etcdctl member add` and `member replace` print.
const JOINING: [&str; 4] = ["name", "initial-cluster", "initial-advertise-peer-urls", "initial-cluster-state"];

/// The settings that say which cluster a first start founds.
pub(super) const FOUNDING: [&str; 8] = [
    "initial-cluster",
    "initial-cluster-state",
    "initial-cluster-token",
    "discovery",
    "discovery-token",
    "discovery-endpoints",
    "discovery-srv",
    "discovery-srv-name",
];

/// The settings that change neither who is served nor what, beside those of backups and monitoring. They override the file.
const HARMLESS: [&str; 18] = [
    "config-file",
    "data-dir",
    "wal-dir",
    "heartbeat-interval",
    "election-timeout",
    "leader-priority",
    "initial-election-tick-advance",
    "pre-vote",
    "snapshot-count",
    "snapshot-catchup-entries",
    "log-segment-bytes",
    "socket-reuse-port",
    "socket-reuse-address",
    "grpc-keepalive-interval",
    "grpc-keepalive-timeout",
    "compaction-batch-limit",
    "compaction-sleep-interval",
    "watch-progress-notify-interval",
];

/// The harm that a setting can do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Listener,
    /// Off by default.
    Protection,
    /// Safe by default.
    Risk,
    /// How the member is known to others.
    Identity,
    Founding,
    /// Any other that is not known to be harmless, such as a limit.
    Other,
}

fn class(flag: &Flag) -> Option<Class> {
    Some(match flag.name {
        name if name.starts_with("listen-") => Class::Listener,
        "force-new-cluster"
        | "unsafe-no-fsync"
        | "strict-reconfig-check"
        | "enable-pprof"
        | "peer-skip-client-san-verification" => Class::Risk,
        "auth-token" => Class::Protection,
        name if flag.effect == Effect::Full && table::SECURITY.iter().any(|it| it.name == name) => Class::Protection,
        "name" | "advertise-client-urls" | "initial-advertise-peer-urls" => Class::Identity,
        name if FOUNDING.contains(&name) => Class::Founding,
        name if flag.effect != Effect::Full || HARMLESS.contains(&name) || name.starts_with("discovery-") => {
            return None;
        }
        name if table::BACKUP.iter().chain(table::MONITORING).any(|it| it.name == name) => return None,
        _ => Class::Other,
    })
}

/// Whether the setting decides who can reach the member.
pub(super) fn is_protective(flag: &Flag) -> bool {
    matches!(class(flag), Some(Class::Listener | Class::Protection)) && flag.name != "self-signed-cert-validity"
}

enum Verdict {
    Applies,
    Ignored,
    /// The start fails, for this reason.
    Conflict(&'static str),
}

const IMPORTING: Verdict = Verdict::Conflict(
    "etcd ignores it beside the file, and it would change how the imported or restored data is served",
);
const OPENS: Verdict = Verdict::Conflict("etcd would ignore it beside the file, and it would expose the new member");
const PROTECTS: Verdict = Verdict::Conflict("etcd would ignore it beside the file, but a protection may depend on it");
const FOUNDS: Verdict =
    Verdict::Conflict("etcd would ignore it beside the file, and it decides which cluster this member is in");

/// Adds `file`, which was read from `path`, to the flags and variables in `given`. Reads the names of files in the directories.
///
/// # Errors
/// A conflict, which names both sources.
pub(super) fn merge(given: &mut Settings, file: Settings, path: &Path) -> Result<(), Invalid> {
    let mut merge = Merge { given, file, path };
    let directory = merge.choose_data_dir()?;
    let occupant = data_dir::occupant(&directory);
    // Restored data may be etcd's, and no settings have been used on it yet.
    let user = if directory.join(UNSTARTED).try_exists().unwrap_or(true) { Occupant::Etcd } else { occupant };
    if occupant == Occupant::Etcd {
        file::reject_misplaced(&merge.file).map_err(|error| error.at(path.display().to_string()))?;
    }
    let is_first_start = !data_dir::has_member(&directory);
    let by_variable = |name| merge.given.origin(name) == Some(Origin::Environment);
    let joins = by_variable("initial-cluster")
        && by_variable("initial-cluster-state")
        && merge.given.text("initial-cluster-state") == "existing";
    for (flag, origin) in merge.given.sources() {
        let agrees = value::same(flag.kind, merge.given.text(flag.name), merge.file.text(flag.name));
        if agrees && merge.file.is_set(flag.name) {
            merge.given.remove(flag.name);
        }
        let verdict = match class(flag) {
            _ if agrees => Verdict::Applies,
            _ if flag.name == "wal-dir" => merge.wal_dir(origin, occupant),
            _ if joins && JOINING.contains(&flag.name) => Verdict::Applies,
            Some(class) if origin == Origin::Flag => merge.flag(flag, class, user, is_first_start),
            Some(class) => merge.variable(flag, class, user, is_first_start),
            None => Verdict::Applies,
        };
        merge.carry_out(flag.name, verdict)?;
    }
    merge.given.add(merge.file);
    Ok(())
}

struct Merge<'a> {
    given: &'a mut Settings,
    file: Settings,
    path: &'a Path,
}

impl Merge<'_> {
    /// Settles `data-dir`, and returns the directory whose contents count.
    fn choose_data_dir(&mut self) -> Result<PathBuf, Invalid> {
        let named = |settings: &Settings| PathBuf::from(format!("{}.etcd", settings.text("name")));
        let of_file = self.file.path("data-dir").unwrap_or_else(|| named(&self.file));
        let (source, other) = match self.given.path("data-dir") {
            Some(other) => ("data-dir", other),
            None if self.given.is_set("name") && !self.file.is_set("data-dir") => ("name", named(self.given)),
            None => {
                // It is absent or empty.
                self.given.remove("data-dir");
                return Ok(of_file);
            }
        };
        let is_flag = self.given.origin(source) == Some(Origin::Flag);
        let resolved = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
        if resolved(&other) == resolved(&of_file) {
            return Ok(other);
        }
        let takes_other = match (data_dir::occupant(&other), data_dir::occupant(&of_file)) {
            (Occupant::Fairlead, Occupant::Fairlead) if !is_flag => {
                let why = "both directories hold Fairlead's data; releases up to 0.4.0 have used the variable's";
                return Err(self.conflict(source, why));
            }
            // Releases up to 0.4.0 founded that store beside the file. Now only a start that lacks the file does.
            (Occupant::Fairlead, Occupant::Etcd) if other.join(WITHOUT_FILE).exists() => {
                let why = "the file's directory has etcd's data, and this one was founded by a start without the file";
                return Err(self.conflict(source, why));
            }
            (Occupant::Fairlead, _) => true,
            (_, Occupant::Etcd) if of_file.join(PASSED_OVER).exists() => {
                let why = "earlier starts have served Fairlead's data from there, which is missing now. To import etcd's older \
                           data instead, delete NOT_IMPORTED in the file's directory";
                return Err(self.conflict(source, why));
            }
            // The directory follows whichever name counts.
            (Occupant::Nothing, Occupant::Nothing) if source == "name" => return Ok(other),
            (_, Occupant::Nothing) => is_flag || !self.file.is_set("data-dir"),
            _ if is_flag => {
                return Err(self.conflict(source, "the file's directory has data, which would not be served"));
            }
            _ => false,
        };
        if takes_other && data_dir::occupant(&of_file) == Occupant::Etcd {
            self.given.note(Notice::NotImported { used: other.clone(), unused: of_file.clone() });
        }
        if !takes_other && source == "data-dir" {
            self.carry_out(source, Verdict::Ignored)?;
        }
        let chosen = if takes_other { other } else { of_file };
        if !self.given.is_set("data-dir") || source == "name" {
            self.given.derive("data-dir", chosen.display().to_string());
        }
        Ok(chosen)
    }

    fn wal_dir(&self, origin: Origin, occupant: Occupant) -> Verdict {
        if self.given.path("wal-dir").is_some_and(|directory| data_dir::has_log(&directory)) {
            return Verdict::Applies;
        }
        match (origin, occupant) {
            (Origin::Flag, Occupant::Etcd) => IMPORTING,
            (Origin::Flag, _) => Verdict::Applies,
            (_, Occupant::Nothing) if !self.file.is_set("wal-dir") => Verdict::Applies,
            _ => Verdict::Ignored,
        }
    }

    fn flag(&self, flag: &Flag, class: Class, occupant: Occupant, is_first_start: bool) -> Verdict {
        let is_default = value::same(flag.kind, self.given.text(flag.name), flag.default);
        match (occupant, class) {
            // The file says `existing`.
            _ if flag.name == "initial-cluster-state" && is_default && is_first_start => FOUNDS,
            (_, Class::Founding) if is_first_start && self.file.is_set(flag.name) && !self.is_joining() => FOUNDS,
            (_, Class::Identity | Class::Founding) => Verdict::Applies,
            (Occupant::Etcd, _) => IMPORTING,
            (Occupant::Nothing, Class::Protection) if is_default || self.file.is_set(flag.name) => OPENS,
            (Occupant::Nothing, Class::Listener)
                if self.listener(flag.name).is_some_and(|file| exceeds(self.given.text(flag.name), file)) =>
            {
                OPENS
            }
            _ => Verdict::Applies,
        }
    }

    fn variable(&self, flag: &Flag, class: Class, occupant: Occupant, is_first_start: bool) -> Verdict {
        let (text, in_file) = (self.given.text(flag.name), self.file.is_set(flag.name));
        let is_default = value::same(flag.kind, text, flag.default);
        let unless_importing = if occupant == Occupant::Etcd { IMPORTING } else { Verdict::Applies };
        match class {
            Class::Listener => match self.listener(flag.name) {
                Some(file) if exceeds(file, text) => PROTECTS,
                Some(_) => Verdict::Ignored,
                None if occupant == Occupant::Nothing && exposures(text).iter().any(|it| it.to_other_hosts) => OPENS,
                None => unless_importing,
            },
            Class::Protection if is_default => Verdict::Ignored,
            Class::Protection if in_file => PROTECTS,
            Class::Risk if is_default => PROTECTS,
            Class::Risk => Verdict::Ignored,
            Class::Identity if in_file || (flag.name == "name" && self.file_lists_default_name()) => Verdict::Ignored,
            Class::Identity => Verdict::Applies,
            Class::Founding if in_file && text == "existing" && is_first_start => FOUNDS,
            Class::Founding if in_file => Verdict::Ignored,
            Class::Founding if is_first_start && FOUNDING.iter().any(|name| self.file.is_set(name)) => FOUNDS,
            Class::Founding => Verdict::Applies,
            Class::Protection | Class::Other => unless_importing,
        }
    }

    /// What the file specifies for the listeners of this setting. Without their own, the HTTP paths are on the client listeners.
    fn listener(&self, name: &str) -> Option<&str> {
        let shared = (name == "listen-client-http-urls").then_some("listen-client-urls");
        let name = [name].into_iter().chain(shared).find(|name| self.file.is_set(name))?;
        Some(self.file.text(name))
    }

    fn is_joining(&self) -> bool {
        let name = "initial-cluster-state";
        let source = if self.given.origin(name) == Some(Origin::Flag) { &*self.given } else { &self.file };
        source.text(name) == "existing"
    }

    fn file_lists_default_name(&self) -> bool {
        self.file.text("initial-cluster").split(',').any(|member| member.starts_with("default="))
    }

    fn carry_out(&mut self, name: &str, verdict: Verdict) -> Result<(), Invalid> {
        match verdict {
            Verdict::Applies => {}
            Verdict::Ignored => {
                let (variable, value) = (self.given.place(name), self.given.text(name).to_owned());
                self.given.note(Notice::Ignored { variable, value, used: self.file.text(name).to_owned() });
                self.given.remove(name);
            }
            Verdict::Conflict(why) => return Err(self.conflict(name, why)),
        }
        Ok(())
    }

    fn conflict(&self, name: &str, why: &str) -> Invalid {
        let (source, path, value) = (self.given.place(name), self.path.display(), self.file.text(name));
        let file = if self.file.is_set(name) {
            format!("has {}: {value}", self.file.place(name))
        } else {
            format!("leaves {name} at its default")
        };
        Invalid::new(
            format!("{source}={} conflicts with the config file {path}, which {file}", self.given.text(name)),
            why,
            format!("putting the value that you want into the file, and removing {source}"),
        )
    }
}

/// To whom a listener is open.
#[derive(Clone, Copy)]
struct Exposure {
    without_tls: bool,
    to_other_hosts: bool,
}

fn exposures(urls: &str) -> Vec<Exposure> {
    let of = |url: &Url| {
        let is_local = url.host() == "localhost" || url.host().parse::<IpAddr>().is_ok_and(|it| it.is_loopback());
        Exposure { without_tls: !url.is_tls(), to_other_hosts: !is_local }
    };
    // A value has been checked when it was set; an empty one has no listener.
    Url::parse_list(urls).unwrap_or_default().iter().map(of).collect()
}

/// Whether one of `urls` is more open, in some respect, than each of `others`.
fn exceeds(urls: &str, others: &str) -> bool {
    let covers = |a: &Exposure, b: &Exposure| a.without_tls >= b.without_tls && a.to_other_hosts >= b.to_other_hosts;
    let others = exposures(others);
    exposures(urls).iter().any(|it| !others.iter().any(|other| covers(other, it)))
}

#[cfg(test)]
#[path = "precedence_test.rs"]
mod tests;
