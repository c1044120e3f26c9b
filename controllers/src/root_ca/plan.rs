//! What is wrong with a namespace's CA.

use fairlead_api::object::{Map, Object};

use crate::namespace::is_active;
use crate::resources::CONFIG_MAPS;

/// The config map that every pod mounts.
pub(super) const NAME: &str = "kube-root-ca.crt";

const DATA_KEY: &str = "ca.crt";
const DESCRIPTION: &str = "kubernetes.io/description";
const DESCRIPTION_TEXT: &str = "Contains a CA bundle that can be used to verify the kube-apiserver when using internal endpoints \
    such as the internal service IP or kubernetes.default.svc. No other usage is guaranteed across distributions of \
    Kubernetes clusters.";

/// The config map to write; `None` when all is as it should be.
pub(super) fn plan(namespace: &Object, config_map: Option<&Object>, ca: &str) -> Option<Object> {
    if !is_active(namespace) {
        return None;
    }
    let mut wanted = match config_map {
        Some(there) => there.clone(),
        None => {
            let mut new = Object { kind: CONFIG_MAPS.gvk(), fields: Map::new() };
            new.set_namespace(namespace.name());
            new.set_name(NAME);
            new
        }
    };
    wanted.metadata_mut().map_entry("annotations").insert(DESCRIPTION, DESCRIPTION_TEXT);
    wanted.fields.insert("data", Map::from_iter([(DATA_KEY, ca)]));
    (config_map != Some(&wanted)).then_some(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::NAMESPACES;

    #[test]
    fn what_was_changed_is_put_right_and_what_is_right_is_left_alone() {
        let mut namespace = Object { kind: NAMESPACES.gvk(), fields: Map::new() };
        namespace.set_name("a");
        namespace.fields.map_entry("status").insert("phase", "Active");
        let mut map = plan(&namespace, None, "CA").unwrap();
        assert_eq!((map.namespace(), map.name()), ("a", NAME));
        assert_eq!(plan(&namespace, Some(&map), "CA"), None);
        map.fields.map_entry("data").insert("more", "x");
        assert!(plan(&namespace, Some(&map), "CA").is_some_and(|right| right != map));
        namespace.fields.map_entry("status").insert("phase", "Terminating");
        assert_eq!(plan(&namespace, None, "CA"), None);
    }
}
