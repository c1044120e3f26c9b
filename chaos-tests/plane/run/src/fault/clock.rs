//! A scheduler's wall clock jumps; its monotonic clock does not. This needs libfaketime, which does not reach Go programs.

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_chaos_tests::fault::clock_environment;
use fairlead_client::clock;
use fairlead_client::typed::Api;
use fairlead_typed::coordination_v1::Lease;
use tokio::time::sleep;

use super::Active;
use crate::Error;
use crate::error::During as _;

const LOOK_EVERY: Duration = Duration::from_millis(250);

fn file(directory: &Path, process: &str) -> PathBuf {
    directory.join(format!("{process}.clock"))
}

/// The environment of a process whose clock can jump.
pub(crate) fn environment(directory: &Path, process: &str) -> Result<Vec<(String, String)>, Error> {
    let variables = clock_environment(&file(directory, process));
    variables.ok_or_else(|| Error::Precondition("clock jumps need libfaketime".to_owned()))
}

/// The target has to lead, since the witness is the time that it writes into its Lease.
pub(super) async fn jump(active: &Active<'_>, seconds: i32) -> Result<String, Error> {
    let file = file(active.cluster.dir(), &active.target);
    let set = |seconds: i32| fs::write(&file, format!("{seconds:+}")).during(format_args!("write {}", file.display()));
    let lease = active.cluster.component(&active.target)?.kind.upstream().unwrap_or_default();
    let (leases, skew) = (Api::<Lease>::new(active.cluster.admin()).within("kube-system"), Cell::new(0));
    let look = async {
        loop {
            let renewed = leases.get(lease).await.ok().flatten().and_then(|lease| lease.spec().renew_time());
            let off = renewed.map_or(0, |renewed| renewed.seconds.abs_diff(clock::now().seconds));
            if off > u64::from(seconds.unsigned_abs() / 2) {
                skew.set(off);
            }
            sleep(LOOK_EVERY).await;
        }
    };
    set(seconds)?;
    let stayed = tokio::select! {
        stayed = active.stay(|| skew.get()) => stayed,
        never = look => never,
    };
    set(0)?;
    Ok(format!("its Lease was renewed with a time that was {} s off", stayed?))
}
