//! Mistakes that a pod's spec and configuration show, whatever the node says about them.

use fairlead_api::object::Object;
use fairlead_typed::core_v1::{ConfigMap, Container, Pod, PodSpec, Secret, Volume, VolumeMount};
use fairlead_typed::{Kind as _, Quantity};

use super::health::last_edit;
use super::{Context, Report, id, names, problem, references, suspect};

/// No process starts with less.
const MEMORY_BYTES_MIN: i64 = 100_000;

/// What keeps a container from ever starting.
pub(super) fn fatal(cx: &Context, pod: &Pod) -> Option<Report> {
    pod.spec().all_containers().find_map(|container| {
        memory_unit(cx, pod, container).or_else(|| not_executable(cx, pod, container, container.command().first()?))
    })
}

/// What a Ready pod can have wrong.
pub(super) fn latent(cx: &Context, pod: &Pod) -> Option<Report> {
    pod.spec().containers().iter().find_map(|container| {
        references::of_environment(cx, pod, container)
            .or_else(|| container.volume_mounts().iter().find_map(|mount| sub_path(cx, pod, mount)))
            .or_else(|| variable_order(cx, pod, container))
            .or_else(|| super::listeners::secluded(cx, pod, container))
            .or_else(|| outdated(cx, pod, container))
            .or_else(|| trailing_newline(cx, pod, container))
    })
}

/// What was probably meant by a quantity of a few bytes. The apiserver turns `2000m` into `2`.
fn meant(bytes: &Quantity) -> Option<Quantity> {
    let text = match bytes.value() {
        ..=0 | MEMORY_BYTES_MIN.. => return None,
        ..16 => format!("{}Mi", bytes.milli_value()),
        whole => format!("{whole}Mi"),
    };
    Quantity::parse(&text).ok()
}

fn memory_unit(cx: &Context, pod: &Pod, container: &Container) -> Option<Report> {
    let (limit, name) = (container.resources().limits().get("memory")?, container.name());
    let intended = meant(&limit)?;
    let fix = cx.patch_pod(pod, "give the memory in Mi", &|template| {
        let old = template.containers().iter().find(|each| each.name() == name)?.resources();
        let mut new = Container::default().with_name(name);
        new.resources_mut().limits_mut().insert("memory", meant(&old.limits().get("memory")?)?);
        if let Some(request) = old.requests().get("memory").as_ref().and_then(meant) {
            new.resources_mut().requests_mut().insert("memory", request);
        }
        Some(PodSpec::default().with_containers([new]))
    });
    let unit = if limit.to_string().ends_with('m') { "thousandths of a byte" } else { "bytes" };
    let summary = format!(
        "resources.limits.memory of container {name} is {limit}, which counts {unit}; did you mean {intended}?"
    );
    Some(problem("MemoryUnit", summary).fix(fix))
}

/// The innermost mount that has a path, and the path within its volume.
pub(super) fn mount_of<'a>(
    pod: &'a Pod,
    container: &'a Container,
    path: &'a str,
) -> Option<(&'a VolumeMount, &'a Volume, &'a str)> {
    let within = |mount: &'a VolumeMount| match path.strip_prefix(mount.mount_path().trim_end_matches('/'))? {
        "" => Some((mount, mount.sub_path())),
        rest => Some((mount, rest.strip_prefix('/')?)),
    };
    let (mount, rest) =
        container.volume_mounts().iter().filter_map(within).max_by_key(|(it, _)| it.mount_path().len())?;
    Some((mount, pod.spec().volumes().iter().find(|volume| volume.name() == mount.name())?, rest))
}

pub(super) fn not_executable(cx: &Context, pod: &Pod, container: &Container, path: &str) -> Option<Report> {
    let (_, volume, file) = mount_of(pod, container, path)?;
    let of_map = volume.config_map().map(|map| (map.default_mode(), map.items()));
    let (default, items) = of_map.or(volume.secret().map(|secret| (secret.default_mode(), secret.items())))?;
    let own = items.iter().find(|item| item.path() == file).and_then(|item| item.mode());
    let mode = own.or(default).unwrap_or(0o644);
    if mode & 0o111 != 0 || !files(cx, pod, volume)?.contains(&file) {
        return None;
    }
    let fix = cx.patch_pod(pod, "set the mode to 0755", &|template| {
        let mut new = template.volumes().iter().find(|each| each.name() == volume.name() && own.is_none())?.clone();
        // Whoever may read it may run it.
        let mode = mode | (mode & 0o444) >> 2;
        match of_map {
            Some(_) => new.config_map_mut().set_default_mode(mode),
            None => new.secret_mut().set_default_mode(mode),
        };
        Some(PodSpec::default().with_volumes([new]))
    });
    let field = if own.is_some() { "item's mode" } else { "defaultMode" };
    let summary =
        format!("{path} is not executable: it is from the volume {}, whose {field} is 0{mode:o}", volume.name());
    Some(problem("NotExecutable", summary).fix(fix))
}

/// The ConfigMap or Secret of a volume.
pub(super) fn source<'f>(cx: &Context<'f>, pod: &Pod, volume: &Volume) -> Option<&'f Object> {
    match volume.config_map() {
        Some(map) => Some(cx.get::<ConfigMap>(pod.namespace(), map.name()).found()?),
        None => Some(cx.get::<Secret>(pod.namespace(), volume.secret()?.secret_name()).found()?),
    }
}

/// The files of the volume of a ConfigMap or Secret.
pub(super) fn files<'a>(cx: &Context<'a>, pod: &Pod, volume: &'a Volume) -> Option<Vec<&'a str>> {
    let items = volume.config_map().map(|map| map.items()).or(volume.secret().map(|secret| secret.items()))?;
    let keys = references::keys_of(source(cx, pod, volume)?);
    Some(if items.is_empty() { keys } else { items.iter().map(|item| item.path()).collect() })
}

pub(super) fn sub_path(cx: &Context, pod: &Pod, mount: &VolumeMount) -> Option<Report> {
    let wanted = Some(mount.sub_path().trim_start_matches("./")).filter(|path| !matches!(*path, "" | "."))?;
    let files = files(cx, pod, pod.spec().volumes().iter().find(|volume| volume.name() == mount.name())?)?;
    (!files.iter().any(|file| std::path::Path::new(file).starts_with(wanted))).then(|| {
        let (volume, path, files) = (mount.name(), mount.mount_path(), names(files));
        let summary = format!(
            "the subPath {wanted} is no file of the volume {volume}, which has {files}; so {path} is not that file"
        );
        problem("SubPathMissing", summary).fix(cx.edit_pod(pod, "correct subPath"))
    })
}

pub(super) fn variable_order(cx: &Context, pod: &Pod, container: &Container) -> Option<Report> {
    container.env().iter().enumerate().filter(|(_, it)| it.value().contains("$(")).find_map(|(index, variable)| {
        let is_used = |name| variable.value().replace("$$", "").contains(&format!("$({name})"));
        let is_earlier = |name| container.env().iter().take(index).any(|each| each.name() == name);
        let mut rest = container.env().iter().skip(index + 1).map(|each| each.name());
        let later = rest.find(|name| container.env_from().is_empty() && is_used(*name) && !is_earlier(*name))?;
        let summary = format!(
            "$({later}) in the variable {} is not expanded, because {later} is defined after it",
            variable.name()
        );
        Some(problem("VariableOrder", summary).fix(cx.edit_pod(pod, "define each variable before its use")))
    })
}

/// The usual result of `echo VALUE | base64`.
pub(super) fn trailing_newline(cx: &Context, pod: &Pod, container: &Container) -> Option<Report> {
    references::environment(cx, pod, container).into_iter().filter(|(it, _)| it.kind.kind == "Secret").find_map(
        |(object, keys)| {
            let mut used =
                Secret::from_ref(object).data().iter().filter(|(key, _)| keys.is_empty() || keys.contains(key));
            let (key, _) =
                used.find(|(_, value)| value.strip_suffix(b"\n").is_some_and(|rest| !rest.contains(&b'\n')))?;
            let summary = format!(
                "the key {key} of {} ends with a newline, and so does its variable in container {}",
                id(object),
                container.name()
            );
            Some(
                suspect("TrailingNewline", summary)
                    .fix(cx.edit(object, "encode it with echo -n, then restart the pods")),
            )
        },
    )
}

/// Variables and files with a `subPath` are read once.
fn outdated(cx: &Context, pod: &Pod, container: &Container) -> Option<Report> {
    let status = pod.status().container_statuses().iter().find(|each| each.name() == container.name())?;
    let started = status.state().running()?.started_at()?;
    let mounts = container.volume_mounts().iter().filter(|mount| !mount.sub_path().is_empty());
    let volumes = mounts.filter_map(|mount| pod.spec().volumes().iter().find(|each| each.name() == mount.name()));
    let files = volumes.filter_map(|volume| Some((source(cx, pod, volume)?, "a mount with subPath")));
    let variables = references::environment(cx, pod, container).into_iter().map(|(it, _)| (it, "its environment"));
    let (object, how) = files.chain(variables).find(|(object, _)| last_edit(object) > Some(started))?;
    let summary = format!(
        "{} was changed after container {} started, and {how} keeps the old values",
        id(object),
        container.name()
    );
    Some(suspect("ConfigurationOutdated", summary).fix(cx.on_workload(pod, "rollout restart", &[], "restart the pod")))
}
