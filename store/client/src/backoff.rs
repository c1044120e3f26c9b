//! The pauses between the attempts of a cache or a campaign.

use std::time::Duration;

use super::error::Error;

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A pause that doubles with each failure.
#[derive(Debug)]
pub(crate) struct Backoff(Duration);

impl Backoff {
    pub(crate) fn new() -> Backoff {
        Backoff(PAUSE_MIN)
    }

    /// Logs the failure of `operation` and pauses, or returns the error if another attempt cannot succeed.
    pub(crate) async fn after(&mut self, operation: &str, error: Error) -> Result<(), Error> {
        if error.is_permanent() {
            return Err(error);
        }
        let cause = std::error::Error::source(&error).map(ToString::to_string);
        tracing::warn!(%error, cause, pause = ?self.0, "failed to {operation}; retrying");
        tokio::time::sleep(self.0).await;
        self.0 = (self.0 * 2).min(PAUSE_MAX);
        Ok(())
    }
}
