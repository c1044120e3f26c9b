//! References to objects and keys that do not exist.

use fairlead_api::object::Object;
use fairlead_typed::core_v1::{ConfigMap, Container, KeyToPath, Pod, Secret};
use fairlead_typed::{Kind as _, List};

use super::context::Lookup;
use super::{Context, Report, names, problem};
use crate::text::similar;

/// `resource` is a kind, a dot and a group, and `user` what refers to the object.
pub(super) fn missing(cx: &Context, resource: &str, namespace: &str, name: &str, user: &str) -> Report {
    let kind = resource.split('.').next().unwrap_or_default();
    let place = if namespace.is_empty() { String::new() } else { format!(" in namespace {namespace}") };
    let others = cx.sample(resource.to_owned(), namespace).iter().map(|other| other.name());
    // Charts add the name of a release or a component.
    let extends =
        |long: &str, short: &str| long.starts_with(&format!("{short}-")) || long.ends_with(&format!("-{short}"));
    let related = || others.clone().find(|other| extends(other, name) || extends(name, other));
    let hint = match similar(name, others.clone()).or_else(related) {
        Some(near) => Some(format!("a {kind} with a similar name exists: {near}")),
        None => (namespace.is_empty() && others.len() > 0).then(|| format!("these exist: {}", names(others))),
    };
    problem(&format!("{kind}Missing"), format!("{kind} {name:?} does not exist{place}, but {user} names it"))
        .evidence(hint)
}

/// A required reference to a ConfigMap or a Secret.
struct Source<'a> {
    kind: &'static str,
    name: &'a str,
    keys: Vec<&'a str>,
}

fn required<'a>(kind: &'static str, name: &'a str, keys: Vec<&'a str>, optional: Option<bool>) -> Option<Source<'a>> {
    (optional != Some(true)).then_some(Source { kind, name, keys })
}

fn keys(items: List<'_, KeyToPath>) -> Vec<&str> {
    items.iter().map(KeyToPath::key).collect()
}

pub(super) fn of_volumes(cx: &Context, pod: &Pod) -> Option<Report> {
    // The kubelet sets up only the volumes that are mounted.
    let is_mounted =
        |name| pod.spec().all_containers().flat_map(Container::volume_mounts).any(|mount| mount.name() == name);
    pod.spec().volumes().iter().filter(|volume| is_mounted(volume.name())).find_map(|volume| {
        let mut sources = vec![
            volume.config_map().and_then(|map| required("ConfigMap", map.name(), keys(map.items()), map.optional())),
            volume
                .secret()
                .and_then(|secret| required("Secret", secret.secret_name(), keys(secret.items()), secret.optional())),
        ];
        for source in volume.projected().into_iter().flat_map(|projected| projected.sources()) {
            sources.push(
                source
                    .config_map()
                    .and_then(|map| required("ConfigMap", map.name(), keys(map.items()), map.optional())),
            );
            sources.push(
                source
                    .secret()
                    .and_then(|secret| required("Secret", secret.name(), keys(secret.items()), secret.optional())),
            );
        }
        sources.iter().flatten().find_map(|source| check(cx, pod, source, &format!("the volume {}", volume.name())))
    })
}

fn sources(container: &Container) -> Vec<Source<'_>> {
    let mut sources = Vec::new();
    for from in container.env_from() {
        sources
            .push(from.config_map_ref().and_then(|map| required("ConfigMap", map.name(), Vec::new(), map.optional())));
        sources.push(
            from.secret_ref().and_then(|secret| required("Secret", secret.name(), Vec::new(), secret.optional())),
        );
    }
    for from in container.env().iter().filter_map(|variable| variable.value_from()) {
        sources.push(
            from.config_map_key_ref()
                .and_then(|key| required("ConfigMap", key.name(), vec![key.key()], key.optional())),
        );
        sources.push(
            from.secret_key_ref().and_then(|key| required("Secret", key.name(), vec![key.key()], key.optional())),
        );
    }
    sources.into_iter().flatten().collect()
}

/// The objects that a container's variables need, with the keys that it uses; none means all.
pub(super) fn environment<'a>(
    cx: &Context<'a>,
    pod: &Pod,
    container: &'a Container,
) -> Vec<(&'a Object, Vec<&'a str>)> {
    let read =
        |it: Source<'a>| Some((cx.get_any(format!("{}.v1.", it.kind), pod.namespace(), it.name).found()?, it.keys));
    sources(container).into_iter().filter_map(read).collect()
}

/// Of a Secret or a ConfigMap.
pub(super) fn keys_of(object: &Object) -> Vec<&str> {
    if object.kind.kind == "Secret" {
        return Secret::from_ref(object).data().iter().map(|(key, _)| key).collect();
    }
    let map = ConfigMap::from_ref(object);
    map.data().iter().map(|(key, _)| key).chain(map.binary_data().iter().map(|(key, _)| key)).collect()
}

/// What is wrong with a pod's pull secrets, as the end of a sentence.
pub(super) fn pull_secrets(cx: &Context, pod: &Pod) -> String {
    let named = pod.spec().image_pull_secrets();
    let mut secrets = named.iter().filter_map(|each| cx.get::<Secret>(pod.namespace(), each.name()).found());
    match secrets.find(|secret| !secret.type_().starts_with("kubernetes.io/docker")) {
        Some(secret) => format!("; the pull secret {} is ignored, as its type is {}", secret.name(), secret.type_()),
        None if named.is_empty() => "; the pod has no imagePullSecrets".to_owned(),
        None => String::new(),
    }
}

pub(super) fn of_environment(cx: &Context, pod: &Pod, container: &Container) -> Option<Report> {
    let user = format!("the environment of container {}", container.name());
    sources(container).iter().find_map(|source| check(cx, pod, source, &user))
}

fn check(cx: &Context, pod: &Pod, Source { kind, name, keys }: &Source, user: &str) -> Option<Report> {
    let (namespace, is_secret, resource) = (pod.namespace(), *kind == "Secret", format!("{kind}.v1."));
    let object = match cx.get_any(resource.clone(), namespace, name) {
        Lookup::Found(object) => object,
        Lookup::Unreadable => return None,
        Lookup::Absent => {
            let create: &[&str] = if is_secret { &["create", "secret", "generic"] } else { &["create", "configmap"] };
            let keys = if keys.is_empty() { &["KEY"] } else { &keys[..] };
            let literals: Vec<String> = keys.iter().map(|key| format!("--from-literal={key}=VALUE")).collect();
            let literals: Vec<&str> = literals.iter().map(String::as_str).collect();
            let fix = cx.kubectl(namespace, &[create, &[name_or_placeholder(name)], &literals].concat());
            return Some(missing(cx, &resource, namespace, name, user).fix(fix));
        }
    };
    let present = keys_of(object);
    let key = *keys.iter().find(|key| !present.contains(key))?;
    let field = if is_secret { "stringData" } else { "data" };
    Some(
        problem("KeyMissing", format!("{kind} {name:?} has no key {key:?}, but {user} names it"))
            .evidence([format!("its keys: {}", names(present))])
            .fix(cx.on("patch", object, &["-p", &serde_json::json!({ field: { key: "VALUE" } }).to_string()])),
    )
}

/// References are not always validated, and kubectl would read a leading dash as a flag.
pub(super) fn name_or_placeholder(name: &str) -> &str {
    if name.starts_with('-') { "NAME" } else { name }
}
