//! Adapts the manifests of an operator's project to a subject that runs outside the cluster.

use std::collections::BTreeSet;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};

use fairlead_api::object::{Map, Object};
use fairlead_plane_history::resource_name;
use fairlead_typed::admissionregistration_v1::{
    MutatingWebhookConfiguration, ValidatingWebhookConfiguration, WebhookClientConfig,
};
use fairlead_typed::core_v1::{Namespace, ServiceAccount};
use fairlead_typed::rbac_v1::{Role, RoleBinding};
use fairlead_typed::{Kind, Struct as _};

const FILES_MAX: usize = 1_000;
/// Groups whose objects serve only a deployed operator. They are left out unless the setup has their CRDs.
const ADD_ONS: [&str; 2] = ["cert-manager.io", "monitoring.coreos.com"];

/// The files that a path names: itself, the manifests in a directory, or the matches of `*` in its last part.
pub(crate) fn files(path: &Path) -> Result<Vec<PathBuf>, String> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let (directory, pattern) = match path.parent() {
        _ if path.is_dir() => (path.to_owned(), r".*\.(yaml|yml|json)".to_owned()),
        Some(parent) if name.contains('*') => (parent.join("."), regex::escape(&name).replace(r"\*", ".*")),
        _ => return Ok(vec![path.to_owned()]),
    };
    let pattern = regex::Regex::new(&format!("^{pattern}$")).map_err(|error| error.to_string())?;
    let failed = |error| format!("cannot read {}: {error}", directory.display());
    let mut files = Vec::new();
    for entry in std::fs::read_dir(&directory).map_err(failed)? {
        let file = entry.map_err(failed)?.path();
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let is_kustomize = name.starts_with("kustomization.") || name.starts_with("kustomizeconfig.");
        if pattern.is_match(&name) && !is_kustomize && !file.is_dir() {
            files.push(file);
        }
    }
    files.sort();
    match files.len() {
        1..=FILES_MAX => Ok(files),
        count => Err(format!("{} has {count} manifest files; expected 1 to {FILES_MAX}", path.display())),
    }
}

fn is<K: Kind>(object: &Object) -> bool {
    object.kind.kind == K::KIND && object.kind.group == K::GROUP
}

/// The plural and the group that a CRD defines.
fn defined(object: &Object) -> Option<(&str, &str)> {
    object.name().split_once('.').filter(|_| object.kind.kind == "CustomResourceDefinition")
}

/// The resources that the setup defines.
pub(crate) fn custom_resources(setup: &[Object]) -> BTreeSet<String> {
    setup.iter().filter_map(defined).map(|(plural, group)| resource_name(group, plural)).collect()
}

/// The setup with its missing namespaces, in an order that can be applied. `home` is the subject's namespace.
pub(crate) fn complete(setup: &[Object], home: Option<&str>) -> Vec<Object> {
    let groups: BTreeSet<&str> = setup.iter().filter_map(defined).map(|(_, group)| group).collect();
    let is_needed = |object: &&Object| !ADD_ONS.contains(&&*object.kind.group) || groups.contains(&*object.kind.group);
    let mut objects: Vec<Object> = setup.iter().filter(is_needed).cloned().collect();
    for object in objects.iter_mut().filter(|it| is::<Role>(it) || is::<RoleBinding>(it) || is::<ServiceAccount>(it)) {
        if let Some(home) = home.filter(|_| object.namespace().is_empty()) {
            object.set_namespace(home);
        }
    }
    let mut missing: BTreeSet<String> = objects.iter().map(|object| object.namespace().to_owned()).collect();
    missing.retain(|name| !name.is_empty() && !objects.iter().any(|it| is::<Namespace>(it) && it.name() == name));
    objects.extend(missing.iter().map(|name| Namespace::named("", name).into_object()));
    // Webhooks come last, because the subject does not serve them yet.
    let is_webhook = |it: &Object| is::<MutatingWebhookConfiguration>(it) || is::<ValidatingWebhookConfiguration>(it);
    objects.sort_by_key(|object| (!is::<Namespace>(object), defined(object).is_none(), is_webhook(object)));
    objects
}

/// Points the object's admission or conversion webhooks that name a Service at `address`. Returns whether it has any.
pub(crate) fn redirect_webhooks(object: &mut Object, address: SocketAddrV4, ca: &[u8]) -> bool {
    let mut has_any = false;
    let mut redirect = |config: &mut WebhookClientConfig| {
        let Some(service) = config.service() else { return };
        let url = format!("https://{address}{}", service.path().unwrap_or_default());
        (*config, has_any) = (WebhookClientConfig::default().with_url(url).with_ca_bundle(ca), true);
    };
    if is::<MutatingWebhookConfiguration>(object) {
        let mut typed = MutatingWebhookConfiguration::from_object(object.clone());
        typed.webhooks_mut().iter_mut().for_each(|webhook| redirect(webhook.client_config_mut()));
        *object = typed.into_object();
    } else if is::<ValidatingWebhookConfiguration>(object) {
        let mut typed = ValidatingWebhookConfiguration::from_object(object.clone());
        typed.webhooks_mut().iter_mut().for_each(|webhook| redirect(webhook.client_config_mut()));
        *object = typed.into_object();
    } else if let Some(config) = conversion_webhook(object) {
        redirect(WebhookClientConfig::from_map_mut(config));
    }
    has_any
}

/// CRDs have no typed form.
fn conversion_webhook(object: &mut Object) -> Option<&mut Map> {
    defined(object)?;
    let path = ["spec", "conversion", "webhook", "clientConfig"];
    path.iter().try_fold(&mut object.fields, |map, name| map.get_mut(name)?.as_map_mut())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Workload, fields};

    fn setup(entries: &str) -> Result<Vec<Object>, String> {
        let text = format!("setup: [{entries}]\nsteps: [{{delete: {{kind: Pod}}}}]");
        Workload::parse(&text, Path::new("website/config")).map(|workload| workload.setup)
    }

    #[test]
    fn directories_and_patterns_become_a_setup_that_can_be_applied() {
        let issuer = "{apiVersion: cert-manager.io/v1, kind: Issuer, metadata: {name: a}}";
        let objects = complete(&setup(&format!("webhook, 'rbac/l*.yaml', crd/bases, {issuer}")).unwrap(), Some("home"));
        let kinds: Vec<String> = objects.iter().map(|it| format!("{}/{}", it.kind.kind, it.namespace())).collect();
        let expected = "Namespace/ CustomResourceDefinition/ Role/home RoleBinding/home MutatingWebhookConfiguration/";
        assert_eq!(kinds.join(" "), expected);
        assert_eq!(setup("rbac").unwrap().len(), 5);
        assert!(setup("'rbac/x*'").unwrap_err().contains("has 0 manifest files"));
    }

    #[test]
    fn admission_and_conversion_webhooks_are_redirected_once() {
        let crd = "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: a.x.io}, \
                   spec: {conversion: {webhook: {clientConfig: {service: {name: a, path: /mutate}}}}}}";
        for mut object in setup(&format!("webhook, {crd}")).unwrap() {
            let mut redirect = || redirect_webhooks(&mut object, "127.0.0.1:1".parse().unwrap(), b"ca");
            assert!(redirect() && !redirect());
            let values: String = fields::flatten(&object).into_values().collect();
            assert!(values.contains(r#""Y2E=""https://127.0.0.1:1/mutate"#), "{values}");
        }
    }
}
