//! Polls until a condition holds. Each function returns whether it did in time.

use std::time::{Duration, Instant};

/// How long anything may take on a loaded machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Waits for [`PATIENCE`].
pub async fn eventually(condition: impl AsyncFnMut() -> bool) -> bool {
    within(PATIENCE, condition).await
}

pub async fn within(patience: Duration, mut condition: impl AsyncFnMut() -> bool) -> bool {
    let begun = Instant::now();
    while !condition().await {
        if begun.elapsed() > patience {
            return false;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    true
}

/// For tests without a runtime. The pauses grow, since their conditions often start a process.
pub fn blocking(patience: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let begun = Instant::now();
    let mut pause = Duration::from_millis(5);
    while !condition() {
        if begun.elapsed() > patience {
            return false;
        }
        std::thread::sleep(pause);
        pause = (pause * 2).min(Duration::from_millis(200));
    }
    true
}
