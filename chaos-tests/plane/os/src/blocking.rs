//! Runs a runtime's `spawn_blocking` work between turns, while everything else waits.
//!
//! The runtime has at most one blocking thread. It waits at a gate when it starts, and ends as soon as its queue is empty.

use std::sync::{Arc, Barrier};
use std::time::Duration;

use tokio::runtime::{Builder, Handle};

use crate::kernel::{self, Shared};

pub(crate) struct Gate(Arc<Barrier>);

impl Gate {
    pub(crate) fn install(builder: &mut Builder, shared: Shared) -> Gate {
        let gate = Arc::new(Barrier::new(2));
        let (entry, exit) = (Arc::clone(&gate), Arc::clone(&gate));
        builder.max_blocking_threads(1).thread_keep_alive(Duration::ZERO);
        builder.on_thread_start(move || {
            entry.wait();
            kernel::attach(Some(Arc::clone(&shared)));
        });
        builder.on_thread_stop(move || {
            kernel::attach(None);
            exit.wait();
        });
        Gate(gate)
    }

    /// Runs the work that is queued, and returns when it is done.
    pub(crate) fn run_queued(&self, runtime: &Handle) {
        if blocking_threads(runtime) > 0 {
            self.0.wait();
            self.0.wait();
        }
    }
}

#[cfg(tokio_unstable)]
fn blocking_threads(runtime: &Handle) -> usize {
    runtime.metrics().num_blocking_threads()
}

#[cfg(not(tokio_unstable))]
fn blocking_threads(_: &Handle) -> usize {
    panic!("a simulation needs `--cfg tokio_unstable` in RUSTFLAGS, or the rustc wrapper of .cargo/config.toml")
}
