//! The pods that workloads ask for.

use fairlead_typed::core_v1::{Container, EnvVar, EnvVarSource, ObjectFieldSelector, PodSpec, PodTemplateSpec};

use crate::actor::Me;

/// The image of real containers. Not `latest`, which a node would pull every time.
pub const IMAGE: &str = "busybox:1";

/// In the environment of a real container: the namespace, name and UID of its pod, with slashes between them.
pub const POD_VARIABLE: &str = "CHAOS_POD";

fn sleeper(me: &Me) -> Container {
    let fields = ["namespace", "name", "uid"].map(|name| {
        let field = ObjectFieldSelector::default().with_field_path(format!("metadata.{name}"));
        EnvVar::default().with_name(name).with_value_from(EnvVarSource::default().with_field_ref(field))
    });
    let version = EnvVar::default().with_name("VERSION").with_value(me.unique());
    let pod = EnvVar::default().with_name(POD_VARIABLE).with_value("$(namespace)/$(name)/$(uid)");
    let environment = [version].into_iter().chain(fields).chain([pod]);
    Container::default().with_image(IMAGE).with_command(["sleep", "86400"]).with_env(environment)
}

/// What distinguishes the results of two calls of [`spec`].
pub(crate) fn version(spec: &PodSpec) -> &str {
    spec.containers().first().map_or("", |it| it.env().first().map_or(it.image(), |version| version.value()))
}

/// A pod that differs from that of every earlier call. It ends within a second of its deletion.
pub(crate) fn spec(me: &Me) -> PodSpec {
    let container = match me.has_containers {
        true => sleeper(me),
        false => Container::default().with_image(format!("registry.invalid/app:{}", me.unique())),
    };
    PodSpec::default()
        .with_containers([container.with_name("main")])
        .with_termination_grace_period_seconds(1)
        .with_automount_service_account_token(false)
}

/// The same as a template, with the client's label.
pub(crate) fn template(me: &Me) -> PodTemplateSpec {
    let mut template = PodTemplateSpec::default().with_spec(spec(me));
    template.metadata_mut().set_labels(me.labels());
    template
}
