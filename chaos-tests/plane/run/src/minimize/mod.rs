//! Makes a run with a violation smaller: its plan by running it again, or its history by checking it again.

mod history;
mod plan;

pub use history::shrink_history;
pub use plan::PlanSearch;
