//! Discovery with short names, and kubectl's rules for resolving a resource's name.

use std::collections::BTreeSet;

use fairlead_api::gvk::GroupVersion;
use fairlead_api::json;
use fairlead_client::rest::{Client, Resource};
use fairlead_typed::Kind as _;
use fairlead_typed::apidiscovery_v2::APIGroupDiscovery;

use crate::Error;

const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json;q=0.9";

/// A resource that the server offers.
#[derive(Clone, Debug)]
pub struct KindInfo {
    /// The resource.
    pub resource: Resource,
    /// Its singular and short names.
    pub aliases: Vec<String>,
    /// Its verbs.
    pub verbs: Vec<String>,
    /// Whether this is the preferred version of the resource.
    pub preferred: bool,
}

pub(crate) async fn discover(client: &Client) -> Result<Vec<KindInfo>, Error> {
    let mut kinds = Vec::new();
    for root in ["/api", "/apis"] {
        let body = client.get_raw(root.to_owned(), String::new(), AGGREGATED).await?;
        let document = json::decode_value(&body)
            .map_err(|error| Error::Invalid(format!("cannot read the discovery document {root}: {error}")))?;
        for fields in document.as_map().into_iter().flat_map(|list| list.list("items")).filter_map(|each| each.as_map())
        {
            let mut group = APIGroupDiscovery::default().into_object();
            group.fields = fields.clone();
            add_group(APIGroupDiscovery::from_ref(&group), &mut kinds);
        }
    }
    if kinds.is_empty() {
        // Before Kubernetes 1.30 there is no aggregated discovery.
        let offers = client.discover().await?.offers.into_iter();
        kinds.extend(offers.map(|offer| KindInfo {
            resource: offer.resource,
            aliases: Vec::new(),
            verbs: offer.verbs,
            preferred: false,
        }));
    }
    let mut seen = BTreeSet::new();
    for kind in &mut kinds {
        kind.preferred = seen.insert((kind.resource.group_version.group.clone(), kind.resource.name.clone()));
    }
    Ok(kinds)
}

fn add_group(group: &APIGroupDiscovery, kinds: &mut Vec<KindInfo>) {
    for version in group.versions() {
        for each in version.resources() {
            let Some(kind) = each.response_kind().filter(|kind| !kind.kind().is_empty()) else { continue };
            kinds.push(KindInfo {
                resource: Resource {
                    group_version: GroupVersion {
                        group: group.name().to_owned().into(),
                        version: version.version().to_owned().into(),
                    },
                    name: each.resource().to_owned().into(),
                    kind: kind.kind().to_owned().into(),
                    namespaced: each.scope() == "Namespaced",
                },
                aliases: each
                    .short_names()
                    .iter()
                    .chain([each.singular_resource()])
                    .filter(|name| !name.is_empty())
                    .map(str::to_owned)
                    .collect(),
                verbs: each.verbs().iter().map(str::to_owned).collect(),
                preferred: false,
            });
        }
    }
}

/// A full name wins over another resource's short name.
pub(crate) fn resolve(kinds: &[KindInfo], word: &str) -> Option<Resource> {
    let word = word.to_lowercase();
    let (name, suffix) = word.split_once('.').map_or((&*word, None), |(name, suffix)| (name, Some(suffix)));
    let mut candidates = kinds.iter().filter(|each| {
        let GroupVersion { group, version } = &each.resource.group_version;
        suffix.is_none_or(|suffix| suffix == group || suffix.split_once('.') == Some((version, group)))
    });
    let full =
        candidates.clone().find(|each| each.resource.name == name || each.resource.kind.eq_ignore_ascii_case(name));
    let found = full.or_else(|| candidates.find(|each| each.aliases.iter().any(|alias| alias == name)));
    found.map(|each| each.resource.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolve_follows_kubectl() {
        let info = |group, version, name, kind, alias: &str| KindInfo {
            resource: Resource::namespaced(group, version, name, kind),
            aliases: vec![alias.to_owned()],
            verbs: Vec::new(),
            preferred: true,
        };
        let kinds = [
            info("", "v1", "services", "Service", "box"),
            info("a.dev", "v2", "services", "Service", "ksvc"),
            info("a.dev", "v1", "services", "Service", "ksvc"),
            info("a.dev", "v1", "boxes", "Box", "b"),
        ];
        for (word, index) in [
            ("Service", 0),
            ("services.v1.", 0),
            ("service.", 0),
            ("ksvc", 1),
            ("service.a.dev", 1),
            ("services.v1.a.dev", 2),
            ("box", 3),
        ] {
            assert_eq!(resolve(&kinds, word).as_ref(), Some(&kinds[index].resource), "{word}");
        }
        assert_eq!(resolve(&kinds, "boxes.v2.a.dev"), None);
    }
}
