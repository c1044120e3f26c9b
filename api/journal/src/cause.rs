//! Reads the `Fairlead-Cause` header, which `fairlead-cause` writes and any client can forge.

use serde::{Deserialize, Serialize};

use crate::{Step, is_default};

const ITEMS_MAX: usize = 32;

/// A revision that a client reacted to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Trigger {
    /// It is lower than the revision of the write.
    pub revision: u64,
    /// When the client saw it.
    pub seen: u64,
}

/// Why a client wrote. Its times are by the client's clock, and not after `sent`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Cause {
    /// Such as `deployment controller` or `scheduler`.
    pub component: String,
    /// Whether the user is a component of the cluster or an administrator. Otherwise the cause is only a claim.
    pub trusted: bool,
    /// When the request was sent.
    pub sent: u64,
    /// Empty for work that no change started, such as a periodic pass.
    #[serde(skip_serializing_if = "is_default")]
    pub triggers: Vec<Trigger>,
    /// What the client did before the request, if the query requested steps.
    #[serde(skip_serializing_if = "is_default")]
    pub steps: Vec<Step>,
}

impl Cause {
    /// Reads the header of the write at `revision`, or at an unknown revision if that is 0. The result is not trusted.
    ///
    /// # Errors
    /// If it is malformed, or names a revision that did not exist yet.
    pub fn parse(header: &str, revision: u64) -> Result<Cause, &'static str> {
        let cause = parse(header).ok_or("it is malformed")?;
        if revision != 0 && cause.triggers.iter().any(|trigger| trigger.revision >= revision) {
            return Err("it names a revision that did not exist yet");
        }
        Ok(cause)
    }
}

/// Further parts are ignored, so that later versions can add some.
fn parse(header: &str) -> Option<Cause> {
    let mut parts = header.split(';');
    let (component, sent) = (parts.next()?.to_owned(), parts.next()?.parse::<u64>().ok()?);
    let time = |age: &str| sent.checked_sub(age.parse().ok()?);
    let triggers = parts.next()?.split_terminator(',').take(ITEMS_MAX).map(|text| {
        let (revision, age) = text.split_once(':')?;
        Some(Trigger { revision: revision.parse().ok()?, seen: time(age)? })
    });
    let steps = parts.next()?.split_terminator(',').take(ITEMS_MAX).map(|text| {
        let mut fields = text.splitn(4, ':');
        let start = time(fields.next()?)?;
        let end = start.saturating_add(fields.next()?.parse().ok()?).min(sent);
        Some(Step::new(fields.next()?, fields.next()?, start, end))
    });
    let (triggers, steps) = (triggers.collect::<Option<_>>()?, steps.collect::<Option<_>>()?);
    Some(Cause { component, trusted: false, sent, triggers, steps })
}
