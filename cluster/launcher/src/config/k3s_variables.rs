//! k3s's variables that say where a server's cluster is. They have no effect here, and may still be meant for a k3s on this machine.
//!
//! Without the same setting in our form, a first start would create a new cluster, so it stops. No message repeats a value.

use crate::error::{Error, Result};

/// Each variable, and the flag that takes its place.
const VARIABLES: [(&str, &str); 5] = [
    ("K3S_DATASTORE_ENDPOINT", "datastore-endpoint"),
    ("K3S_DATASTORE_CAFILE", "datastore-cafile"),
    ("K3S_DATASTORE_CERTFILE", "datastore-certfile"),
    ("K3S_DATASTORE_KEYFILE", "datastore-keyfile"),
    ("K3S_URL", "server"),
];

/// Returns a warning for each variable that is set.
pub(crate) fn check(is_set: &dyn Fn(&str) -> bool, creates_embedded_cluster: bool) -> Result<Vec<String>> {
    let set = VARIABLES.iter().filter(|(variable, _)| is_set(variable));
    let warnings = Vec::from_iter(set.map(|(variable, flag)| {
        let ours = flag.to_uppercase().replace('-', "_");
        format!("{variable} has no effect: set FAIRLEAD_{ours} or --{flag} in its place, or unset it")
    }));
    if creates_embedded_cluster && !warnings.is_empty() {
        let all = warnings.join("; ");
        return Err(Error::permanent(format_args!(
            "this start would create a cluster with an embedded store, because {all}"
        )));
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_of_k3s_stops_a_new_embedded_cluster_and_warns_any_other() {
        for (variable, ours) in
            [("K3S_DATASTORE_ENDPOINT", "FAIRLEAD_DATASTORE_ENDPOINT"), ("K3S_URL", "FAIRLEAD_SERVER")]
        {
            let is_set = |name: &str| name == variable;
            let error = check(&is_set, true).unwrap_err().to_string();
            assert!(error.contains(variable) && error.contains(ours), "{error}");
            assert_eq!(check(&is_set, false).unwrap().len(), 1);
        }
        assert!(check(&|_| false, true).unwrap().is_empty());
    }
}
