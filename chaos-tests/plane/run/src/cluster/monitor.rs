//! Watches the processes during a run: restarts those that exit, samples their memory, and follows the nodes' journals.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError};

use fairlead_plane_history::Event;
use tokio::time::sleep;

use super::{POLL_EVERY, Parts};

/// Polls between two looks at the processes, which makes a second.
const SUPERVISE_EVERY: u64 = 40;
/// Restarts of one process after which it is left down.
const RESTARTS_MAX: u32 = 100;

impl Parts {
    pub(super) fn record_containers(&self) {
        self.journals.lock().unwrap_or_else(PoisonError::into_inner).record(&self.recorder);
        if let Err(error) = super::machine::observe(&self.machines) {
            self.recorder.record(Event::Doubt(format!("cannot list the processes: {error}")));
        }
    }
}

/// Runs until it is dropped. Upstream's components exit when they lose their Lease, and count on being restarted.
pub(super) async fn monitor(parts: Arc<Parts>) {
    let mut restarts: HashMap<&str, u32> = HashMap::new();
    for poll in 1_u64.. {
        sleep(POLL_EVERY).await;
        parts.record_containers();
        for component in parts.components.iter().filter(|_| poll.is_multiple_of(SUPERVISE_EVERY)) {
            component.sample_memory();
            let count = restarts.entry(component.name()).or_default();
            if *count >= RESTARTS_MAX {
                continue;
            }
            match component.supervise(parts.host.cluster()) {
                Ok(restarted) => *count += u32::from(restarted),
                Err(error) => {
                    *count = RESTARTS_MAX;
                    parts.recorder.record(Event::Doubt(error.to_string()));
                }
            }
        }
    }
}
