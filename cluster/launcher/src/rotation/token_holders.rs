//! The holders of ServiceAccount tokens: asks them for tokens of a new key, and finds those that still depend on the old one.

use std::collections::BTreeSet;

use fairlead_api::object::Object;
use fairlead_client::rest::{self, Client, ListOptions, Selection};
use fairlead_client::token_refresh::{CONFIRMED, REQUESTED, annotate};
use fairlead_client::typed::resource;
use fairlead_federation_api::{MEMBER, MEMBER_PREFIX};
use fairlead_typed::Kind as _;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Node, Secret};

use crate::error::{During as _, Result};

pub(crate) const METRIC: &str = "fairlead_apiserver_old_token_last_use_seconds";

/// An object that stands for tokens, as [`fairlead_client::token_refresh`] has it.
struct Holder {
    api: rest::Api,
    object: Object,
    /// For the operator.
    name: String,
}

async fn holders(admin: &Client) -> Result<Vec<Holder>> {
    type Name = fn(&Object) -> Option<String>;
    let node: Name = |it| Some(format!("the pods of the node {}", it.name()));
    let secret: Name = |it| Some(format!("the Secret {}/{}", it.namespace(), it.name()));
    let member: Name = |it| {
        Lease::from_ref(it).spec().renew_time()?;
        Some(format!("the federation's member {}", it.namespace().strip_prefix(MEMBER_PREFIX)?))
    };
    let mut all = Vec::new();
    for (resource, fields, name) in [
        (resource::<Node>(), String::new(), node),
        (resource::<Secret>(), "type=kubernetes.io/service-account-token".to_owned(), secret),
        (resource::<Lease>(), format!("metadata.name={MEMBER}"), member),
    ] {
        let options = ListOptions { selection: Selection { fields, ..Selection::default() }, ..ListOptions::default() };
        for object in admin.api(&resource).list(&options).await.during("list the holders of tokens")?.items {
            let api = admin.api(&resource).within(object.namespace());
            all.extend(name(&object).map(|name| Holder { api, object, name }));
        }
    }
    Ok(all)
}

/// Asks every holder for tokens of `key`, with which all apiservers must sign by now.
pub(super) async fn request_refresh(admin: &Client, key: &str) -> Result<()> {
    for Holder { api, object, name } in holders(admin).await? {
        if !object.annotations().any(|annotation| annotation == (REQUESTED, key)) {
            match api.patch(object.name(), &annotate(REQUESTED, key)).await {
                Err(error) if error.is_not_found() => {}
                // A tenant can make an object that takes no more annotations. It must not hold up rotations, and --finish names it.
                Err(error) if error.status().is_some_and(|it| matches!(it.code, 400 | 403 | 413 | 422)) => {
                    tracing::warn!(error = fairlead_errors::chain(&error), "cannot request new tokens for {name}");
                }
                patched => drop(patched.during(format_args!("request new tokens for {name}"))?),
            }
        }
    }
    Ok(())
}

/// The holders that existed at the Unix time `requested`, and have not confirmed tokens of `key`.
pub(crate) async fn not_refreshed(admin: &Client, key: &str, requested: i64) -> Result<Vec<String>> {
    let is_behind = |object: &Object| {
        object.creation_timestamp().is_none_or(|created| created.seconds < requested)
            && !object.annotations().any(|annotation| annotation == (CONFIRMED, key))
    };
    Ok(holders(admin).await?.into_iter().filter(|it| is_behind(&it.object)).map(|it| it.name).collect())
}

/// Who has used a token of `key` after the Unix time `since`, by an apiserver's metrics.
pub(crate) fn users(metrics: &str, key: &str, since: i64) -> BTreeSet<String> {
    let user = |line: &str| {
        let (labels, time) = line.strip_prefix(METRIC)?.strip_prefix('{')?.split_once("} ")?;
        // Names of objects need no escapes.
        let label =
            |name: &str| labels.split(',').find_map(|it| it.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"'));
        if label("key")? != key || time.parse::<i64>().ok()? <= since {
            return None;
        }
        Some(match (label("namespace")?, label("pod").unwrap_or_default()) {
            (namespace, "") => format!("a client with a token of the ServiceAccount {namespace}/{}", label("account")?),
            (namespace, pod) => format!("the pod {namespace}/{pod}"),
        })
    };
    metrics.lines().filter_map(user).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_later_uses_of_that_key_count() {
        let line =
            |key, pod, time| format!("{METRIC}{{account=\"ci\",key=\"{key}\",namespace=\"n\",pod=\"{pod}\"}} {time}\n");
        let metrics =
            [line("old", "", 11), line("old", "a", 11), line("old", "b", 10), line("other", "c", 11)].concat();
        let expected = ["a client with a token of the ServiceAccount n/ci", "the pod n/a"];
        assert_eq!(Vec::from_iter(users(&format!("# HELP {METRIC} x\n{metrics}"), "old", 10)), expected);
    }
}
