//! The pods that workloads ask for.

use fairlead_typed::core_v1::{Container, PodSpec, PodTemplateSpec};

use crate::actor::Me;

/// A pod for the fake runtime, with an image that no earlier call named. It ends within a second of its deletion.
pub(crate) fn spec(me: &Me) -> PodSpec {
    let container = Container::default().with_name("main").with_image(format!("registry.invalid/app:{}", me.unique()));
    PodSpec::default()
        .with_containers([container])
        .with_termination_grace_period_seconds(1)
        .with_automount_service_account_token(false)
}

/// The same as a template, with the client's label.
pub(crate) fn template(me: &Me) -> PodTemplateSpec {
    let mut template = PodTemplateSpec::default().with_spec(spec(me));
    template.metadata_mut().set_labels(me.labels());
    template
}
