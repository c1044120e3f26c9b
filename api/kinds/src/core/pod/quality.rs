//! A pod's class of service: how surely it has what it uses.

use fairlead_api::object::Value;

use crate::check::resources::quantity;

/// The class of a pod with this spec: `Guaranteed` where all containers may use just what they ask for, `BestEffort` where
/// none says anything, else `Burstable`.
pub fn class(spec: &Value) -> &'static str {
    // Pod-level resources take the place of the containers'.
    let holders: Vec<&Value> = match spec.at(&["resources"]) {
        Some(_) => vec![spec],
        None => {
            ["containers", "initContainers"].iter().filter_map(|list| spec.at(&[list])?.as_list()).flatten().collect()
        }
    };
    let [cpu, memory] = ["cpu", "memory"].map(|resource| class_by(&holders, resource));
    if cpu == memory { cpu } else { "Burstable" }
}

/// The class that one resource alone would give.
fn class_by(holders: &[&Value], resource: &str) -> &'static str {
    let amounts = |list: &'static str| {
        let all = holders.iter().filter_map(move |holder| quantity(holder.at(&["resources", list, resource])?));
        all.filter(|amount| amount.sign() > 0)
    };
    match ["requests", "limits"].map(|list| amounts(list).reduce(|sum, amount| sum.plus(&amount))) {
        [None, None] => "BestEffort",
        [requests, limits] if requests == limits && amounts("limits").count() == holders.len() => "Guaranteed",
        _ => "Burstable",
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::json;

    use super::*;

    #[test]
    fn classes_are_told_by_requests_and_limits() {
        let full = r#"{"requests":{"cpu":"1","memory":"1Gi"},"limits":{"cpu":"1000m","memory":"1Gi"}}"#;
        for (spec, expected) in [
            (r#"{"containers":[{}]}"#.to_owned(), "BestEffort"),
            (r#"{"containers":[{"resources":{"requests":{"cpu":"1"}}}]}"#.to_owned(), "Burstable"),
            (r#"{"containers":[{"resources":{"requests":{"example.com/gpu":"1"}}}]}"#.to_owned(), "BestEffort"),
            (format!(r#"{{"containers":[{{"resources":{full}}}]}}"#), "Guaranteed"),
            (format!(r#"{{"containers":[{{"resources":{full}}},{{}}]}}"#), "Burstable"),
            (format!(r#"{{"containers":[{{}}],"resources":{full}}}"#), "Guaranteed"),
        ] {
            assert_eq!(class(&json::decode_value(spec.as_bytes()).unwrap()), expected, "{spec}");
        }
    }
}
