//! Who uses a store, and what takes its space. `fairlead top`, `fairlead du`, the doctor and the dashboard all take it from here.

mod flows;
mod space;

pub use flows::{Flow, Flows, Order};
pub use space::{Group, Scan, Space};

/// An amount of bytes for people, such as `1.5 MiB`.
#[must_use]
pub fn bytes(amount: f64) -> String {
    let power = (amount.max(1.0).log2() as usize / 10).min(4);
    let scaled = amount / 1024_f64.powi(power as i32);
    format!("{scaled:.*} {}", usize::from(power > 0 && scaled < 100.0), ["B", "KiB", "MiB", "GiB", "TiB"][power])
}

/// A prefix as text without control characters.
#[must_use]
pub fn prefix_name(prefix: &[u8]) -> String {
    match str::from_utf8(prefix) {
        Ok("") => "(no prefix)".to_owned(),
        Ok(text) => text.escape_debug().to_string(),
        Err(_) => prefix.escape_ascii().to_string(),
    }
}
