//! Reports entries of `--runtime-config` that name no API, so that a typo does not silently leave an API enabled.

use fairlead_api::schema::Registry;

/// Logs each entry that matches nothing in `resources`, which must still hold all built-in versions.
pub(super) fn warn_of_unknown(resources: &Registry, entries: &[(String, bool)]) {
    for (entry, _) in entries.iter().filter(|(entry, _)| !is_known(resources, entry)) {
        tracing::warn!(entry, "this entry of --runtime-config names no built-in API and has no effect");
    }
}

fn is_known(resources: &Registry, entry: &str) -> bool {
    matches!(entry, "api/all" | "api/ga" | "api/beta" | "api/alpha")
        || resources.tables().iter().any(|definition| {
            let (version, name) = (&definition.resource.group_version, &definition.resource.name);
            entry == version.to_string() || entry == format!("{version}/{name}")
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_built_in_versions_and_resources_are_known() {
        let resources = Registry::builtin();
        for entry in ["api/beta", "v1", "v1/pods", "batch/v1", "batch/v1/jobs", "storage.k8s.io/v1beta1"] {
            assert!(is_known(&resources, entry), "{entry}");
        }
        for entry in ["batch", "bacth/v1", "batch/v1/job", "api/legacy"] {
            assert!(!is_known(&resources, entry), "{entry}");
        }
    }
}
