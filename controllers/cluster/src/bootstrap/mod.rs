//! The controllers for bootstrap tokens, which are Secrets in `kube-system`.

use std::time::Duration;

use fairlead_api::time::Precision;
use fairlead_client::controller::Context;
use fairlead_client::rest::Selection;
use fairlead_client::typed::Informer;
use fairlead_typed::core_v1::Secret;
use fairlead_typed::{Instant, InstantExt as _};

pub(crate) mod cleaner;
pub(crate) mod signer;

#[cfg(test)]
mod bootstrap_test;

/// Expirations are times of day, so they are checked at least this often in case the clock is stepped.
const WAIT_MAX: Duration = Duration::from_secs(3600);

fn tokens(context: &Context) -> Informer<Secret> {
    let fields = "type=bootstrap.kubernetes.io/token".to_owned();
    context.partial_informer("kube-system", Selection { fields, ..Selection::default() })
}

fn field(token: &Secret, key: &str) -> String {
    String::from_utf8_lossy(&token.data().get(key).unwrap_or_default()).into_owned()
}

/// The time until the token expires; `None` if it never does. One with a malformed expiration has expired.
fn remaining(token: &Secret, now: Instant) -> Option<Duration> {
    let text = Some(field(token, "expiration")).filter(|text| !text.is_empty())?;
    Some(Instant::parse(&text, Precision::Seconds).map_or(Duration::ZERO, |expiration| expiration.since(now)))
}
