//! Whether the store accepts writes, and what to do if it does not. The dashboard, `why` and the demo all take it from here.
//!
//! A store is [`Health::Writable`] only if both its quorum and its members' errors have been read. No I/O, and no caller tests
//! by a write. Source: the field `errors` of etcd's `StatusResponse`.

use std::collections::BTreeSet;
use std::fmt;

/// A member's own state, which says nothing of the others.
const NO_LEADER: &str = "etcdserver: no leader";

/// A member is above its quota without an alarm.
const ABOVE_QUOTA: &str = "fairlead: the quota is reached";

/// What a caller has found out about the quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Quorum {
    /// A majority follows one leader, or a linearizable read has succeeded.
    Present,
    /// None is visible, with the evidence.
    Lost(String),
    /// It could not be checked, with the reason.
    Unknown(String),
}

/// Why a store with a quorum refuses writes, the most serious first. An alarm has the name of its member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusal {
    /// The alarm CORRUPT.
    Corrupt(String),
    /// The alarm NOSPACE.
    NoSpace(String),
    /// The quota is reached, and only the largest writers are refused.
    AboveQuota,
    /// Any other error of a member's status.
    Other(String),
}

impl Refusal {
    /// Reads an error such as `memberID:161 alarm:NOSPACE`.
    fn parse(error: &str, name: &dyn Fn(u64) -> Option<String>) -> Refusal {
        let field = |label: &str| error.split_whitespace().find_map(|word| word.strip_prefix(label));
        // Protobuf's text form leaves out an ID of 0.
        let id = field("memberID:").and_then(|id| id.parse().ok()).unwrap_or(0);
        let member = name(id).unwrap_or_else(|| format!("{id:x}"));
        match field("alarm:") {
            Some("NOSPACE") => Refusal::NoSpace(member),
            Some("CORRUPT") => Refusal::Corrupt(member),
            _ if error.starts_with(ABOVE_QUOTA) => Refusal::AboveQuota,
            _ => Refusal::Other(error.to_owned()),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Corrupt(member) => write!(out, "member {member} has the alarm CORRUPT, since its data differs"),
            Refusal::NoSpace(member) => {
                write!(out, "member {member} has the alarm NOSPACE, since its quota or its disk is full")
            }
            Refusal::AboveQuota => write!(out, "its quota is reached, and the largest writers are refused"),
            Refusal::Other(error) => write!(out, "a member reports: {error}"),
        }
    }
}

/// The state of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// It has a quorum, and no member reports an error.
    Writable,
    /// Members report errors that stop writes; at least one.
    Refusing(BTreeSet<Refusal>),
    /// No quorum is visible, with the evidence.
    NoQuorum(String),
    /// Nothing is known to be wrong, but not all could be checked, with the reason.
    Unchecked(String),
}

/// How to make a store accept writes again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remedy {
    /// The steps, in short.
    pub advice: &'static str,
    /// The manual's page that has the commands.
    pub runbook: &'static str,
}

impl Health {
    /// `errors` are those of every status that was read, or why none was. `name` gives the name of a member's ID.
    pub fn of(quorum: Quorum, errors: Result<Vec<&str>, String>, name: &dyn Fn(u64) -> Option<String>) -> Health {
        let reported = errors.iter().flatten().filter(|error| **error != NO_LEADER);
        let refusals: BTreeSet<_> = reported.map(|error| Refusal::parse(error, name)).collect();
        match (quorum, errors) {
            // No alarm can be cleared before the quorum is back.
            (Quorum::Lost(evidence), _) => Health::NoQuorum(evidence),
            _ if !refusals.is_empty() => Health::Refusing(refusals),
            (Quorum::Unknown(reason), _) | (_, Err(reason)) => Health::Unchecked(reason),
            (Quorum::Present, Ok(_)) => Health::Writable,
        }
    }

    /// Whether writes are known to fail.
    pub fn is_failing(&self) -> bool {
        matches!(self, Health::Refusing(_) | Health::NoQuorum(_))
    }

    /// The state in a few words.
    pub fn title(&self) -> &'static str {
        match self {
            Health::Writable => "The store accepts writes",
            Health::Refusing(_) => "The store refuses writes",
            Health::NoQuorum(_) => "No quorum is visible in the store",
            Health::Unchecked(_) => "The store is not checked",
        }
    }

    /// The evidence for the title, as a clause.
    pub fn cause(&self) -> String {
        match self {
            Health::Writable => "it has a quorum, and no alarm".to_owned(),
            Health::Refusing(refusals) => refusals.iter().map(Refusal::to_string).collect::<Vec<_>>().join("; "),
            Health::NoQuorum(text) | Health::Unchecked(text) => text.clone(),
        }
    }

    /// `None` unless writes fail.
    pub fn remedy(&self) -> Option<Remedy> {
        let (advice, runbook) = match self {
            Health::Writable | Health::Unchecked(_) => return None,
            Health::NoQuorum(_) => (
                "Start or reconnect the members until a majority of them runs. Until then, writes and ordinary reads fail.",
                "docs/runbooks/lost-quorum.md",
            ),
            Health::Refusing(refusals) => match refusals.first()? {
                Refusal::Corrupt(_) => ("Repair the member whose data differs.", "docs/runbooks/damaged-member.md"),
                Refusal::NoSpace(_) => (
                    "If a disk is full, free space on it. If the quota is reached, delete keys and compact the history; \
                     etcd then also needs `etcdctl defrag --cluster` and `etcdctl alarm disarm`. Reads and deletes still work.",
                    "docs/runbooks/full-disk.md",
                ),
                Refusal::AboveQuota => (
                    "Find the writer with `fairlead top --written`, stop it, and delete its keys. Leases, locks and deletes still work.",
                    "docs/runbooks/slow-or-full.md",
                ),
                Refusal::Other(_) => ("Run `fairlead doctor` on a member.", "docs/runbooks/troubleshooting.md"),
            },
        };
        Some(Remedy { advice, runbook })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn health(quorum: Quorum, errors: &[&str]) -> Health {
        Health::of(quorum, Ok(errors.to_vec()), &|id| (id == 161).then(|| "n1".to_owned()))
    }

    #[test]
    fn an_alarm_names_its_member_once_and_has_a_runbook() {
        // etcd ends the text with a space.
        let full = health(Quorum::Present, &["memberID:161 alarm:NOSPACE", "memberID:161 alarm:NOSPACE "]);
        assert_eq!(full.cause(), "member n1 has the alarm NOSPACE, since its quota or its disk is full");
        assert_eq!(full.remedy().unwrap().runbook, "docs/runbooks/full-disk.md");
        let both = health(Quorum::Present, &["memberID:161 alarm:NOSPACE", "memberID:255 alarm:CORRUPT"]);
        assert!(both.cause().starts_with("member ff has the alarm CORRUPT"), "{both:?}");
        assert_eq!(both.remedy().unwrap().runbook, "docs/runbooks/damaged-member.md");
    }

    #[test]
    fn a_store_is_writable_only_if_its_quorum_and_its_errors_were_read() {
        let (lost, unknown) = (Quorum::Lost("lost".to_owned()), Quorum::Unknown("unknown".to_owned()));
        assert_eq!(health(Quorum::Present, &[NO_LEADER]), Health::Writable);
        assert_eq!(health(unknown.clone(), &[]), Health::Unchecked("unknown".to_owned()));
        assert_eq!(Health::of(Quorum::Present, Err("denied".to_owned()), &|_| None).cause(), "denied");
        assert_eq!(health(lost, &["alarm:NOSPACE"]), Health::NoQuorum("lost".to_owned()));
        assert!(health(unknown, &["alarm:NOSPACE"]).is_failing());
        assert!(health(Quorum::Present, &["fairlead: the cluster is fenced"]).is_failing());
        assert_eq!(health(Quorum::Present, &[ABOVE_QUOTA]).remedy().unwrap().runbook, "docs/runbooks/slow-or-full.md");
    }
}
