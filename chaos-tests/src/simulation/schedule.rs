//! What is done to the members of a simulation, and when: drawn from the seed, written into the history, replayable from it.

use serde::{Deserialize, Serialize};

use super::incidents::draw_incidents;
use crate::fault::{MemberFlags, Spec};
use crate::model::random::Random;
use crate::nemesis::draw_operations;

/// Faults begin this far apart, milliseconds.
const GAP_MS: (u64, u64) = (150, 1_500);
/// How long most last.
const LASTS_MS: (u64, u64) = (60, 2_600);
/// Half of them no longer than this: about an election.
const SHORT_MS_MAX: u64 = 700;
/// Changes of a disk until it fails.
const CHANGES: (u64, u64) = (1, 60);
/// Idle round trips, and some of the others, last this long with no other fault: I-15 is checked only then.
const STEADY_MS: u64 = 5_500;

/// On whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Whom {
    /// Who led when it was last looked at.
    Leader,
    /// Somebody else, by turns.
    Follower(u8),
}

/// What.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Blow {
    /// Its process ends, and is started again.
    Kill,
    /// Its disk forgets what was not synced.
    PowerCut,
    /// The same for all members at one instant.
    PowerCutOfAll,
    /// Its disk fails at a change to come, and power goes when it has noticed.
    DiskFails {
        /// How many changes still pass.
        after: u64,
    },
    /// Syncs of two disks fail; then all lose power.
    SyncsFail,
    /// Neither hears from it nor is heard.
    Partition,
    /// It hears nobody.
    Deaf,
    /// Nobody hears it.
    Mute,
    /// It and one other do not hear each other; the third hears both.
    HalfPartition,
    /// Everything to and from it takes up to this much longer, milliseconds.
    Delay {
        /// At most.
        ms: u64,
    },
    /// It stands still while its clock goes on.
    Pause,
    /// It and its clock stand still.
    ClockStop,
    /// Its connections are reset.
    Reset,
    /// Leadership is moved to it.
    Transfer,
    /// It is away, and what it misses is compacted.
    Lag,
    /// It restarts with other flags, which it keeps for the rest of the run.
    Flags(MemberFlags),
    /// One direction of one of its links is held, then released parcel by parcel.
    LateLink {
        /// Whether the direction towards it is held.
        inbound: bool,
    },
    /// The followers' replies to the leader are held until it is deposed and has begun a linearizable read.
    StaleReplies,
    /// All links between members have a steady round-trip time.
    RoundTrip {
        /// The round-trip time, milliseconds.
        ms: u64,
        /// Whether writes stop meanwhile, so that leadership rests on heartbeats alone.
        idle: bool,
    },
    /// An operator's work or an incident.
    #[serde(untagged)]
    Operation(#[serde(deserialize_with = "operation")] Spec),
}

/// Rejects the faults that only real processes can have.
fn operation<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Spec, D::Error> {
    let spec = <Spec as Deserialize>::deserialize(deserializer)?;
    if spec.is_operation() { Ok(spec) } else { Err(serde::de::Error::custom("it is no operation")) }
}

impl Blow {
    /// Its id in the catalogue.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Blow::Kill => "F-01",
            Blow::PowerCut | Blow::PowerCutOfAll => "F-50",
            Blow::DiskFails { .. } => "F-62",
            Blow::SyncsFail => "F-55",
            Blow::Partition => "F-20",
            Blow::Deaf | Blow::Mute => "F-21",
            Blow::HalfPartition => "F-22",
            Blow::Delay { .. } => "F-28",
            Blow::Pause => "F-03",
            Blow::ClockStop => "F-44",
            Blow::Reset => "F-24",
            Blow::Transfer => "F-70",
            Blow::Lag => "F-73",
            Blow::LateLink { .. } => "F-35",
            Blow::StaleReplies => "F-36",
            Blow::RoundTrip { .. } => "F-37",
            Blow::Flags(_) => "F-76",
            Blow::Operation(operation) => operation.id(),
        }
    }

    /// The work that a script of [`crate::operate`] carries out, if it is that.
    pub(super) fn script(&self) -> Option<&Spec> {
        match self {
            Blow::Operation(Spec::Backup { .. }) => None,
            Blow::Operation(operation) => Some(operation),
            _ => None,
        }
    }
}

/// A fault of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Strike {
    /// Its number, from 1.
    pub number: u64,
    /// When, in milliseconds of the safety phase.
    pub at_ms: u64,
    /// For how long.
    pub for_ms: u64,
    /// On whom.
    pub on: Whom,
    /// What.
    pub blow: Blow,
}

/// A schedule for a safety phase of `safety_ms`.
#[must_use]
pub fn draw(seed: u64, safety_ms: u64) -> Vec<Strike> {
    let mut random = Random::new(seed);
    let mut at_ms = random.between(50, 400);
    let mut strikes = Vec::new();
    while at_ms + LASTS_MS.0 < safety_ms {
        let on = if random.chance(450) { Whom::Leader } else { Whom::Follower(random.below(2) as u8) };
        let blow = blow(&mut random);
        let most = if random.chance(500) { SHORT_MS_MAX } else { LASTS_MS.1 };
        let is_steady = matches!(blow, Blow::RoundTrip { idle, .. } if idle || random.chance(200));
        let lasts = match blow {
            _ if is_steady => STEADY_MS,
            Blow::StaleReplies => random.between(2_200, 3_200),
            Blow::Operation(_) => random.between(800, 1_500),
            Blow::Flags(_) => random.between(LASTS_MS.0, SHORT_MS_MAX),
            Blow::Lag => random.between(1_200, 2_600),
            Blow::SyncsFail => random.between(100, 400),
            // Shorter and longer than an election.
            _ => random.between(LASTS_MS.0, most),
        };
        let for_ms = lasts.min(safety_ms - at_ms);
        strikes.push(Strike { number: strikes.len() as u64 + 1, at_ms, for_ms, on, blow });
        // Most overlap the one before; some leave time to recover.
        at_ms += random.between(GAP_MS.0, GAP_MS.1) + if is_steady { for_ms } else { 0 };
    }
    let incidents = draw_incidents(seed, safety_ms);
    for (at_ms, for_ms, operation) in draw_operations(seed, safety_ms).into_iter().chain(incidents) {
        let (number, blow) = (strikes.len() as u64 + 1, Blow::Operation(operation));
        strikes.push(Strike { number, at_ms, for_ms, on: Whom::Leader, blow });
    }
    strikes.sort_by_key(|strike| strike.at_ms);
    strikes
}

fn blow(random: &mut Random) -> Blow {
    match random.below(29) {
        0..2 => Blow::Kill,
        2..4 => Blow::PowerCut,
        4 => Blow::PowerCutOfAll,
        5..7 => Blow::DiskFails { after: random.between(CHANGES.0, CHANGES.1) },
        7 => Blow::SyncsFail,
        8..11 => Blow::Partition,
        11 => Blow::Deaf,
        12 => Blow::Mute,
        13 => Blow::HalfPartition,
        14..16 => Blow::Delay { ms: random.between(5, 300) },
        16 => Blow::Pause,
        17 => Blow::ClockStop,
        18 => Blow::Reset,
        19 => Blow::Transfer,
        20..22 => Blow::Lag,
        22..24 => Blow::Flags(flags(random)),
        24 => Blow::LateLink { inbound: random.chance(500) },
        25 => Blow::StaleReplies,
        26 => Blow::RoundTrip { ms: random.between(50, 300), idle: random.chance(250) },
        _ => Blow::Operation(Spec::Backup { ballast_mib: 0, count: 1 }),
    }
}

fn flags(random: &mut Random) -> MemberFlags {
    let timings = [(25, 400), (100, 800), (100, 1_000), (50, 2_000)];
    let (heartbeat_ms, election_ms) = timings[random.below(4) as usize];
    let request_bytes = if random.chance(500) { 16 << 10 } else { 10 << 20 };
    MemberFlags { heartbeat_ms, election_ms, request_bytes, snapshot_count: random.between(20, 200) }
}
