//! The file of the addresses that pods have had, which keeps them from being reused soon after a restart or a power failure.
//!
//! It only orders the free addresses. So pods start even if it is damaged or cannot be written.

use std::fs::File;
use std::io::{self, Read as _};
use std::net::IpAddr;
use std::path::Path;

use fairlead_files::{DEFAULT_MODE, Durability};

use crate::node::Node;
use crate::support::{Context as _, blocking};

const FILE: &str = "address-history";
const BYTES_MAX: u64 = 1 << 20;

pub(crate) fn read(state_dir: &Path) -> Vec<IpAddr> {
    let (path, mut bytes) = (state_dir.join(FILE), Vec::new());
    if let Err(error) = File::open(&path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes))
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, path = %path.display(), "failed to read the pods' earlier addresses");
    }
    String::from_utf8_lossy(&bytes).lines().filter_map(|line| line.parse().ok()).collect()
}

fn write(state_dir: &Path, history: &[IpAddr]) -> io::Result<()> {
    let (path, text) = (state_dir.join(FILE), String::from_iter(history.iter().map(|it| format!("{it}\n"))));
    fairlead_files::replace(&path, &path.with_extension("tmp"), text.as_bytes(), DEFAULT_MODE, Durability::Synced)
}

impl Node {
    /// Returns once all addresses that were allocated so far are on disk. Pods that start together share a write.
    pub(crate) async fn store_address_history(&self) {
        let mut stored = self.stored_addresses.clone().lock_owned().await;
        let history = self.state.lock().veth.as_ref().map(|veth| veth.ranges.history().to_vec());
        let Some(history) = history.filter(|history| *history != *stored) else { return };
        let directory = self.state_dir.clone();
        // The lock moves into the task, which outlives a cancelled call.
        let written = blocking(move || {
            write(&directory, &history).context(format!("failed to write {}", directory.join(FILE).display()))?;
            *stored = history;
            Ok(())
        });
        if let Err(error) = written.await {
            tracing::warn!(%error, "pods' addresses may be reused early after a restart");
        }
    }
}
