//! Compares the survivors of a lost quorum, and words the way forward. No I/O.
//!
//! The order is that of Raft's elections: the term of the last entry, then its index. The first has every committed entry that any
//! of the others has.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use fairlead_store::base::shell::quoted;
use fairlead_store::offline::recovery::Position;
use serde::{Deserialize, Serialize};

use crate::program;
use crate::role::runbook;

#[derive(Serialize, Deserialize)]
pub(super) struct Survivor {
    pub(super) position: Position,
    /// Of one that runs.
    pub(super) url: Option<String>,
    /// Of one that is stopped.
    pub(super) directory_flags: Option<String>,
    pub(super) damage: Option<String>,
    /// The names of its cluster's members by id, as far as they are known.
    #[serde(default)]
    pub(super) names: BTreeMap<u64, String>,
}

impl Survivor {
    fn reach(&self) -> (u64, u64) {
        (self.position.term, self.position.index)
    }

    fn label(&self) -> String {
        format!("{} ({:x})", self.position.name.escape_debug(), self.position.member)
    }

    fn row(&self) -> String {
        let state = match (&self.url, &self.damage) {
            (Some(url), _) => format!("running at {url}"),
            (None, Some(damage)) => format!("stopped and damaged: {damage}"),
            (None, None) => format!("stopped, {}", self.directory_flags.as_deref().unwrap_or_default()),
        };
        format!("{}: last entry {} of term {}; {state}", self.label(), self.position.index, self.position.term)
    }

    fn repair(&self, flag: &str) -> String {
        let directory = self.directory_flags.as_deref().unwrap_or("--data-dir DIR");
        format!("     # on {}\n     {} member repair {flag} {directory}", self.label(), program::name())
    }
}

pub(super) fn advise(mut survivors: Vec<Survivor>) -> Result<String> {
    survivors.sort_by_key(|it| (Reverse(it.reach()), it.damage.is_some(), it.position.member));
    let first = survivors.first().context("no survivor found")?;
    for other in &survivors {
        let is_same = other.position.cluster == first.position.cluster;
        ensure!(is_same, "{} and {} belong to different clusters; leave one out", first.label(), other.label());
    }
    check_histories(&survivors)?;
    let rows = survivors.iter().map(Survivor::row).chain([String::new()]);
    Ok(rows.chain(steps(&survivors, first)).collect::<Vec<_>>().join("\n"))
}

/// Positions in different histories cannot be compared, and only the operator knows which history is wanted.
fn check_histories(survivors: &[Survivor]) -> Result<()> {
    for one in survivors {
        let differs = |it: &&Survivor| one.position.has_other_history_than(&it.position);
        let others: Vec<_> = survivors.iter().filter(differs).map(Survivor::row).collect();
        ensure!(
            others.is_empty(),
            "this member:\n  {}\nshares no history with:\n  {}\nOne side was started on emptied disks, or restored from a \
             backup; even with a quorum it may lack your data. Stop the side that you do not want, move its data away, and \
             run this again without it. `{} member repair --salvage` saves either side and prints its revision",
            one.row(),
            others.join("\n  "),
            program::name()
        );
    }
    Ok(())
}

fn steps(survivors: &[Survivor], first: &Survivor) -> Vec<String> {
    let repair = format!("`{} member repair`", program::name());
    if let Some(serving) = survivors.iter().find(|it| it.position.has_quorum) {
        return vec![format!(
            "{} has a quorum: nothing to recover. Use {repair} for a damaged member.",
            serving.label()
        )];
    }
    let intact: Vec<_> = survivors.iter().filter(|it| it.damage.is_none() && it.position.has_data()).collect();
    let Some(best) = intact.first() else {
        let advice = "No survivor is intact. Salvage each, and restore the backup that has lost the least:";
        return [advice.to_owned()].into_iter().chain(survivors.iter().map(|it| it.repair("--salvage"))).collect();
    };
    let voters = &best.position.voters;
    let left = voters.iter().filter(|id| intact.iter().any(|it| it.position.member == **id)).count();
    let counted = format!("{left} of {} voting members are known to be intact", voters.len());
    if left > voters.len() / 2 {
        return vec![format!(
            "{counted}, which is a quorum: nothing is lost. Start them, and check their connections with `{} doctor`. \
             Then use {repair} for the others.",
            program::name()
        )];
    }
    let mut lines = vec![format!("{counted}, which is no quorum. Continue from {}.", best.label())];
    let unseen = voters.iter().filter(|id| survivors.iter().all(|it| it.position.member != **id));
    let label = |id: &u64| match survivors.iter().find_map(|it| it.names.get(id).filter(|name| !name.is_empty())) {
        Some(name) => format!("{} ({id:x})", name.escape_debug()),
        None => format!("{id:x}"),
    };
    let unseen: Vec<_> = unseen.map(label).collect();
    if !unseen.is_empty() {
        lines.push(format!("Not compared: {}. Go on only if their data is lost for good.", unseen.join(", ")));
    }
    lines.push("Writes that never reached it are lost, and writes that timed out may appear.".to_owned());
    if first.reach() > best.reach() {
        lines.push(format!("{} is damaged but ahead of it. See first whether its backup is newer:", first.label()));
        lines.push(first.repair("--salvage"));
    }
    // Unlike --force-new-cluster, a restore can bump the revision, so that no client sees one number used for two writes.
    lines.extend([
        format!("\nThese are the steps of {} in short:", runbook::LOST_QUORUM),
        "1. Stop all members, and keep the lost ones from starting.".to_owned(),
        "2. Save its data. If `snapshot ls` shows a higher revision in your archive, restore the archive instead."
            .to_owned(),
        best.repair("--salvage"),
        "3. Run the restore that step 2 prints, which bumps the revision. Start that member as usual.".to_owned(),
        "4. Bring back the others one at a time, and start each when its command says so.".to_owned(),
    ]);
    lines.extend(
        survivors.iter().filter(|it| it.position.member != best.position.member).map(|it| it.repair("--rejoin")),
    );
    if !unseen.is_empty() {
        let rejoin = format!("{} member repair --rejoin --data-dir DIR", program::name());
        lines.push(format!("     # for a member that was not compared and still has its old data\n     {rejoin}"));
    }
    lines.push(format!(
        "     # for a lost disk; USER is the user that runs the member\n     install -d -o USER -g USER -m 700 DIR\n     \
         {} member repair --data-dir DIR --name NAME --peer-urls URLS --endpoints {}",
        program::name(),
        quoted(best.url.as_deref().unwrap_or("URL"))
    ));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Survivors of five voters as `id.term.index`. A final `!` marks a damaged one, `+` a quorum, and `?` another cluster.
    fn advice(text: &str) -> String {
        let survivor = |text: &str| {
            let mut numbers = text.trim_end_matches(['!', '+', '?']).split('.').map(|it| it.parse().unwrap());
            let mut position = Position::default();
            [position.member, position.term, position.index] = [(); 3].map(|()| numbers.next().unwrap());
            (position.name, position.voters) = ("m".into(), (1..=5).collect());
            (position.has_quorum, position.cluster) = (text.ends_with('+'), text.ends_with('?').into());
            let (damage, names) = (text.ends_with('!').then(String::new), BTreeMap::from([(4, "n4".to_owned())]));
            Survivor { position, url: None, directory_flags: None, damage, names }
        };
        advise(text.split(' ').map(survivor).collect()).unwrap_or_else(|error| error.to_string())
    }

    #[test]
    fn survivors_are_compared_only_if_they_know_a_directory_in_common() {
        let survivor = |disks: [(u64, u64); 2]| {
            let mut position = Position::default();
            (position.member, position.term, position.incarnations) = (disks[0].0, 2, disks.into());
            Survivor { position, url: None, directory_flags: None, damage: None, names: BTreeMap::new() }
        };
        let is_compared = |other| advise(vec![survivor([(1, 10), (4, 40)]), survivor(other)]).is_ok();
        assert!(is_compared([(2, 20), (1, 10)]), "a member that has been replaced since");
        assert!(!is_compared([(4, 41), (3, 31)]), "an emptied member");
        assert!(!is_compared([(2, 21), (3, 31)]), "an emptied member with the id of a removed founder");
    }

    #[test]
    fn a_new_cluster_is_founded_only_without_a_quorum_and_from_the_newest_intact_log() {
        for (survivors, expected, is_founded) in [
            ("1.2.8 2.2.9", "Continue from m (2).\nNot compared: 3, n4 (4), 5.", true),
            ("1.2.8", "still has its old data", true),
            ("1.2.90 2.3.9", "Continue from m (2)", true),
            ("1.2.8 2.2.8 9.2.9", "Continue from m (9)", true),
            ("1.2.8 1.2.8 2.2.8 3.0.0", "2 of 5", true),
            ("1.2.8 2.2.8 3.0.1", "2 of 5", true),
            ("1.2.8 2.2.8 3.2.9!", "m (3) is damaged but ahead", true),
            ("1.2.8 2.2.8 3.1.2", "nothing is lost", false),
            ("1.2.8+ 2.2.9", "nothing to recover", false),
            ("1.2.8!", "--salvage", false),
            ("1.2.8 2.2.8?", "different clusters", false),
        ] {
            let advice = advice(survivors);
            assert!(advice.contains(expected) && advice.contains("bumps the revision") == is_founded, "{advice}");
        }
    }
}
