//! The flags of membership changes and the checks between members.

use std::time::Duration;

use fairlead_store::base::config::Invalid;
use fairlead_store::base::config::cluster;

use crate::etcd_flags::settings::Settings;
use crate::etcd_flags::value;

/// What `--compact-hash-check-time=0` means.
const COMPACT_HASH_CHECK_DEFAULT: Duration = Duration::from_secs(60);

pub(super) fn read(flags: &Settings) -> Result<cluster::Settings, Invalid> {
    let mut settings = cluster::Settings::default();
    settings.learners_max = flags.small("max-learners", value::integer)? as usize;
    settings.force_new_cluster = flags.flag("force-new-cluster")?;
    settings.election_tick_advance = flags.flag("initial-election-tick-advance")?;
    settings.leader_priority = flags.small("leader-priority", value::integer)?;
    settings.initial_corrupt_check = alpha_feature(flags, "initial-corrupt-check", "InitialCorruptCheck")?;
    settings.corrupt_check_interval = flags.time("corrupt-check-time")?;
    let interval = flags.time("compact-hash-check-time")?;
    if alpha_feature(flags, "compact-hash-check-enabled", "CompactHashCheck")? {
        settings.compact_hash_check_interval = if interval.is_zero() { COMPACT_HASH_CHECK_DEFAULT } else { interval };
    }
    settings.set_member_local_addr = gate(flags, "SetMemberLocalAddr")?.or(gate(flags, "AllAlpha")?).unwrap_or(false);
    settings.wait_cluster_ready_timeout = flags.time("wait-cluster-ready-timeout")?;
    Ok(settings)
}

/// Whether a feature is on that has both a flag and an alpha feature gate. Either overrides `AllAlpha`.
fn alpha_feature(flags: &Settings, flag: &str, name: &str) -> Result<bool, Invalid> {
    let by_flag = flags.is_set(flag).then(|| flags.flag(flag)).transpose()?;
    match (by_flag, gate(flags, name)?) {
        (Some(by_flag), Some(by_gate)) if by_flag != by_gate => Err(Invalid::new(
            format!("cannot specify both flags: --{flag}={by_flag} and --feature-gates={name}={by_gate}"),
            "they contradict each other",
            format!("only --feature-gates={name}={by_gate}"),
        )),
        (by_flag, by_gate) => Ok(by_flag.or(by_gate).or(gate(flags, "AllAlpha")?).unwrap_or(false)),
    }
}

/// The last value that `--feature-gates` has for `name`.
fn gate(flags: &Settings, name: &str) -> Result<Option<bool>, Invalid> {
    flags.read("feature-gates", |text| {
        let found = text.split(',').filter_map(|gate| gate.split_once('=')).rfind(|(gate, _)| gate.trim() == name);
        found.map(|(_, on)| value::boolean(on.trim())).transpose()
    })
}
