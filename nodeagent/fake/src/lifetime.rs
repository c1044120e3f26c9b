//! When and how a fake container exits by itself.

use std::time::Duration;

use fairlead_cri::{Error, Labels, v1};

const EXIT_AFTER: &str = "fake.fairlead.io/exit-after";
const EXIT_CODE: &str = "fake.fairlead.io/exit-code";

/// The node agent's annotation on a container that is expected to exit: `init`, or `job` for one of a pod that can finish.
const COMPLETES: &str = "fairlead.io/completes";

/// The time after its start at which a container exits, and its exit code.
pub(crate) fn exit_of(pod: &Labels, container: &v1::ContainerConfig) -> Result<Option<(Duration, i32)>, Error> {
    let name = container.metadata.as_ref().map_or("", |metadata| &metadata.name);
    let completes = container.annotations.get(COMPLETES).map(String::as_str);
    let read = |key: &str| pod.get(&format!("{key}.{name}")).or(pod.get(key).filter(|_| completes != Some("init")));
    let invalid = |key: &str, value: &str, expected: &str| {
        Error::Failed(format!("annotation {key}: {value:?} is not {expected}"))
    };
    let code =
        read(EXIT_CODE).map(|text| text.parse().map_err(|_| invalid(EXIT_CODE, text, "an integer"))).transpose()?;
    let after = match read(EXIT_AFTER).map(String::as_str) {
        Some("never") => None,
        Some("0") => Some(Duration::ZERO),
        Some(text) => {
            let parsed = text.parse::<jiff::SignedDuration>().ok().and_then(|after| Duration::try_from(after).ok());
            Some(parsed.ok_or_else(|| invalid(EXIT_AFTER, text, "a duration such as 30s, or never"))?)
        }
        None => (completes.is_some() || code.is_some()).then_some(Duration::ZERO),
    };
    Ok(after.map(|after| (after, code.unwrap_or(0))))
}
