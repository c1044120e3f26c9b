//! The settings of graceful node shutdown.

use std::collections::BTreeMap;
use std::time::Duration;

use super::values::{Values, invalid};

const BY_PRIORITY: &str = "shutdownGracePeriodByPodPriority";
const CRITICAL: &str = "shutdownGracePeriodCriticalPods";
const CRITICAL_PRIORITY: i64 = 2_000_000_000;

#[derive(serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Group {
    #[serde(default)]
    priority: i32,
    shutdown_grace_period_seconds: u32,
}

/// The grace periods by the lowest priority that gets each.
pub(super) fn periods(values: &Values) -> Result<BTreeMap<i64, Duration>, String> {
    let (total, critical) = (values.duration("shutdownGracePeriod"), values.duration(CRITICAL));
    let ordinary =
        total.checked_sub(critical).ok_or_else(|| invalid(CRITICAL, "must not exceed shutdownGracePeriod"))?;
    let groups: Vec<Group> = match values.is_default(BY_PRIORITY) {
        true => Vec::new(),
        false => {
            serde_json::from_value(values.get(BY_PRIORITY).clone()).map_err(|error| invalid(BY_PRIORITY, error))?
        }
    };
    if total.is_zero() {
        Ok(groups
            .iter()
            .map(|it| (it.priority.into(), Duration::from_secs(it.shutdown_grace_period_seconds.into())))
            .collect())
    } else if groups.is_empty() {
        Ok([(0, ordinary), (CRITICAL_PRIORITY, critical)].into())
    } else {
        Err(invalid(BY_PRIORITY, "cannot be combined with shutdownGracePeriod"))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_critical_period_is_a_part_of_the_whole() {
        let by_priority = "shutdownGracePeriodByPodPriority: [{priority: 5, shutdownGracePeriodSeconds: 7}]";
        for (settings, expected) in [
            ("", Some("{}")),
            ("shutdownGracePeriod: 30s, shutdownGracePeriodCriticalPods: 10s", Some("{0: 20s, 2000000000: 10s}")),
            (by_priority, Some("{5: 7s}")),
            ("shutdownGracePeriodCriticalPods: 10s", None),
            (&format!("shutdownGracePeriod: 1s, {by_priority}"), None),
        ] {
            let text =
                format!("---\n{{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, {settings}}}");
            let periods =
                crate::Config::from_document(text.as_bytes()).map(|(it, _)| format!("{:?}", it.shutdown_periods));
            assert_eq!(periods.ok().as_deref(), expected, "{settings}");
        }
    }
}
