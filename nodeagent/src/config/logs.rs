//! The settings of retained logs.

use std::path::{Path, PathBuf};

use fairlead_logs::Settings;
use fairlead_typed::Quantity;

use super::values::{Values, invalid};

const SIZE_MIN: i64 = 1 << 20;

/// `None` if the size is zero.
pub(super) fn settings(values: &Values, node: &str, root_dir: &Path) -> Result<Option<Settings>, String> {
    let size = Quantity::parse(values.string("log-retention-size")).ok().map(|size| size.value());
    let size = size.filter(|size| *size == 0 || *size >= SIZE_MIN);
    let mut settings = Settings::new(node, root_dir.join("retained-logs"));
    settings.bytes_max =
        size.ok_or_else(|| invalid("log-retention-size", "must be 0, or at least 1Mi"))?.unsigned_abs();
    settings.age_max = values.period("log-retention-age")?;
    settings.component_logs = values.list("component-log").into_iter().map(PathBuf::from).collect();
    settings.component_logs.push(root_dir.join("dataplane.log"));
    Ok((settings.bytes_max > 0).then_some(settings))
}
