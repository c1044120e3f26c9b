//! What to look at next: keys, each by one worker at a time, again after a while, and more rarely the more often it fails.

mod causes;
mod delaying;
mod queue;
mod rate_limit;

pub use queue::{Load, Meter, Queue, Work};
pub use rate_limit::RateLimit;
