//! Makes simulated members sick.

use fairlead_store::base::simulated::DiskFaults;

use super::member::{End, Member};
use super::network::Host;
use super::stage::Stage;
use crate::fault::Sickness;

/// Puts and their size: twice the log's buffers, and two segments.
pub(super) const BALLAST: (u64, usize) = (16, 8 << 10);
/// The writes that fill the memtables of an engine which cannot flush: after the log's buffer is full, or before, by the seed.
/// In the first case a leader falls silent, and in the second it goes on sending heartbeats.
const MEMTABLE_WRITES: [u32; 2] = [30, 2];

pub(super) fn sicken(stage: &mut Stage, host: Host, sickness: Sickness) {
    let writes = MEMTABLE_WRITES[stage.seed as usize % MEMTABLE_WRITES.len()];
    let faults = stage.world.disk_faults(host);
    match sickness {
        Sickness::HungDisk => (faults.syncs_hang, faults.engine_writes_left) = (true, Some(writes)),
        Sickness::FullDisk => {
            (faults.is_full, faults.engine_writes_left) = (true, Some(writes));
            stage.member(host).log().0.set_space(Some(0));
        }
        Sickness::StalledApply => faults.engine_writes_left = Some(0),
        Sickness::FailingDisk => stage.expect_down(host, Member::fail_syncs),
        Sickness::Down => stage.keep_down(host, End::Kill),
    }
}

pub(super) fn is_sick(stage: &mut Stage, host: Host, sickness: Sickness) -> bool {
    match sickness {
        Sickness::HungDisk | Sickness::FullDisk => stage.world.disk_faults(host).was_hit,
        // A restart would have ended the stall.
        Sickness::StalledApply => stage.world.disk_faults(host).engine_writes_left == Some(0),
        Sickness::FailingDisk | Sickness::Down => !stage.member(host).has_power(),
    }
}

pub(super) fn cure(stage: &mut Stage, host: Host, sickness: Sickness) -> anyhow::Result<()> {
    if sickness.stays_up() {
        *stage.world.disk_faults(host) = DiskFaults::default();
        stage.member(host).log().0.set_space(None);
        return Ok(());
    }
    stage.cut_power(host);
    stage.let_up(host)
}
