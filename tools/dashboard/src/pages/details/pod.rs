//! The containers, volumes and settings of a pod, or of a workload's template. It names Secrets, and never reads them.

use fairlead_api::object::Object;
use fairlead_explain::text::shell_word;
use fairlead_typed::batch_v1::{CronJob, JobTemplateSpec};
use fairlead_typed::core_v1::{
    Container, ContainerStatus, EnvVarSource, Pod, PodSpec, PodTemplateSpec, Probe, ReplicationController, Toleration,
    Volume,
};
use fairlead_typed::meta_v1::ObjectMeta;
use fairlead_typed::{Kind as _, List, Struct as _};
use maud::{Html, html};

use super::{chips, fields, pairs, reference, row, shown};
use crate::cluster::{APISERVER, kind, workload};
use crate::health::status_tone;
use crate::monitor::{POD_METRICS, container_usage};
use crate::problem::{Result, within};
use crate::ui::{self, Tone};
use crate::view::{REFRESH, View, query};

/// The fields that have a card or a row of their own.
const POD_FIELDS: [&str; 13] = [
    "containers",
    "initContainers",
    "ephemeralContainers",
    "volumes",
    "serviceAccount",
    "serviceAccountName",
    "priorityClassName",
    "runtimeClassName",
    "restartPolicy",
    "nodeSelector",
    "tolerations",
    "affinity",
    "topologySpreadConstraints",
];

struct Subject<'a> {
    view: &'a View,
    object: &'a Object,
    pod: Option<&'a Pod>,
    metrics: Option<Object>,
}

fn template(object: &Object) -> Option<&PodTemplateSpec> {
    Some(match kind(object) {
        ("", "ReplicationController") => ReplicationController::from_ref(object).spec().template()?,
        ("batch", "CronJob") => CronJob::from_ref(object).spec().job_template().spec().template(),
        _ => workload(object)?.1,
    })
}

pub(super) async fn cards(view: &View, object: &Object) -> Result<Html> {
    let pod = (kind(object) == ("", "Pod")).then(|| Pod::from_ref(object));
    let template = template(object);
    let Some(spec) = pod.map(Pod::spec).or(template.map(PodTemplateSpec::spec)) else { return Ok(html! {}) };
    let mut subject = Subject { view, object, pod, metrics: None };
    if pod.is_some() {
        let api = view.cluster()?.api(&POD_METRICS, object.namespace());
        subject.metrics = within(REFRESH, APISERVER, api.get(object.name())).await.ok();
    }
    Ok(html! {
        @for each in spec.init_containers() { (subject.container(if each.is_sidecar() { "Sidecar" } else { "Init container" }, each)) }
        @for each in spec.containers() { (subject.container("Container", each)) }
        @for each in spec.ephemeral_containers() { (subject.container("Ephemeral container", each.as_container())) }
        (pairs("Volumes", html! { @for each in spec.volumes() { (row(each.name(), subject.volume(each))) } }))
        @match template {
            Some(template) => (pairs("Pod template", html! { (subject.metadata(template.metadata())) (subject.settings(spec)) })),
            None => (pairs("Pod", subject.settings(spec))),
        }
        @if kind(object) == ("batch", "CronJob") { (subject.job(CronJob::from_ref(object).spec().job_template())) }
    })
}

impl Subject<'_> {
    fn link(&self, kind: &str, name: &str) -> Html {
        reference(kind, "", self.object.namespace(), name)
    }

    fn text(&self, value: &str) -> String {
        ui::clip(&shown(self.view, self.object, value), 1000).into_owned()
    }

    fn metadata(&self, metadata: &ObjectMeta) -> Html {
        html! {
            (row("Labels", chips(metadata.labels().iter().map(|(key, value)| format!("{key}={value}")))))
            (row("Annotations", chips(metadata.annotations().iter().map(|(key, value)| format!("{key}: {}", self.text(value))))))
        }
    }

    fn job(&self, job: &JobTemplateSpec) -> Html {
        pairs(
            "Job template",
            html! { (self.metadata(job.metadata())) (fields::rest(job.spec().as_map(), &["template"])) },
        )
    }

    fn words(&self, words: List<'_, String>) -> Html {
        let quoted = |word| match self.text(word) {
            script if script.contains(char::is_control) => format!("'{}'", script.replace('\'', r"'\''")),
            word => shell_word(&word).to_string(),
        };
        html! { @if !words.is_empty() { code { (words.iter().map(quoted).collect::<Vec<_>>().join(" ")) } } }
    }

    fn status(&self, name: &str) -> Option<&ContainerStatus> {
        let status = self.pod?.status();
        let lists =
            [status.init_container_statuses(), status.container_statuses(), status.ephemeral_container_statuses()];
        lists.into_iter().flatten().find(|each| each.name() == name)
    }

    fn container(&self, role: &str, container: &Container) -> Html {
        let (name, resources) = (container.name(), container.resources());
        let (status, usage) =
            (self.status(name), self.metrics.as_ref().and_then(|metrics| container_usage(metrics, name)));
        let probes = [
            ("Startup", container.startup_probe()),
            ("Liveness", container.liveness_probe()),
            ("Readiness", container.readiness_probe()),
        ];
        html! {
            section.card {
                h2 {
                    span { span.kind { (role) } " " (name) " " (status.map(state).unwrap_or_default()) }
                    a.button href={ "?tab=logs&" (query(&[("container", name)])) } { "Logs" }
                }
                dl.pairs {
                    (row("Image", container.image()))
                    (status.map(runs).unwrap_or_default())
                    (row("Command", self.words(container.command())))
                    (row("Arguments", self.words(container.args())))
                    (row("Ports", chips(container.ports().iter().map(|port| {
                        let host = if port.host_port() > 0 { format!(", host port {}", port.host_port()) } else { String::new() };
                        format!("{} {}/{}{host}", port.name(), port.container_port(), port.protocol())
                    }))))
                    @if let Some(used) = usage {
                        (row("In use", chips([format!("cpu {}", ui::cores(used.cores)), format!("memory {}", ui::bytes(used.bytes))])))
                    }
                    @for (label, amounts) in [("Requests", resources.requests()), ("Limits", resources.limits())] {
                        (row(label, chips(amounts.iter().map(|(name, amount)| format!("{name} {amount}")))))
                    }
                    @for (label, probe) in probes { @if let Some(probe) = probe { (row(label, self.probe(probe))) } }
                    (row("Environment", self.environment(container)))
                    (row("Mounts", mounts(container)))
                    @if let Some(context) = container.security_context() { (row("Security", fields::of(context.as_map()))) }
                }
            }
        }
    }

    fn probe(&self, probe: &Probe) -> Html {
        html! {
            @if let Some(exec) = probe.exec() { (self.words(exec.command())) }
            @if let Some(get) = probe.http_get() {
                code { "GET " (get.scheme().to_lowercase()) "://" (get.host()) ":" @if let Some(port) = get.port() { (port) } (get.path()) }
            }
            @if let Some(port) = probe.tcp_socket().and_then(|socket| socket.port()) { code { "TCP :" (port) } }
            @if let Some(grpc) = probe.grpc() { code { "gRPC :" (grpc.port()) " " (grpc.service().unwrap_or_default()) } }
            div.soft {
                "delay " (probe.initial_delay_seconds()) " s · period " (probe.period_seconds()) " s · timeout " (probe.timeout_seconds())
                " s · passes after " (probe.success_threshold()) " · fails after " (probe.failure_threshold())
            }
        }
    }

    fn environment(&self, container: &Container) -> Html {
        html! {
            @for source in container.env_from() { div {
                code { (source.prefix()) "*" } span.kind { " from " }
                @if let Some(map) = source.config_map_ref() { (self.link("ConfigMap", map.name())) (optional(map.optional())) }
                @if let Some(secret) = source.secret_ref() { (self.link("Secret", secret.name())) (optional(secret.optional())) }
            } }
            @for variable in container.env() { div {
                @match variable.value_from() {
                    Some(source) => { code { (variable.name()) } span.kind { " from " } (self.source(source)) },
                    None => { code { (variable.name()) "=" (self.text(variable.value())) } },
                }
            } }
        }
    }

    fn source(&self, source: &EnvVarSource) -> Html {
        let secret = source.secret_key_ref().map(|key| ("Secret", key.name(), key.key(), key.optional()));
        let map = source.config_map_key_ref().map(|key| ("ConfigMap", key.name(), key.key(), key.optional()));
        match (secret.or(map), source.field_ref()) {
            (Some((kind, name, key, is_optional)), _) => {
                html! { (self.link(kind, name)) span.kind { " key " } (key) (optional(is_optional)) }
            }
            (_, Some(field)) => html! { (field.field_path()) },
            _ => fields::of(source.as_map()),
        }
    }

    fn volume(&self, volume: &Volume) -> Html {
        html! {
            @if let Some(claim) = volume.persistent_volume_claim() {
                (self.link("PersistentVolumeClaim", claim.claim_name())) @if claim.read_only() { span.kind { " read-only" } }
            } @else if let Some(map) = volume.config_map() {
                (self.link("ConfigMap", map.name())) (optional(map.optional()))
            } @else if let Some(secret) = volume.secret() {
                (self.link("Secret", secret.secret_name())) (optional(secret.optional()))
            } @else if let Some(projected) = volume.projected() {
                @for source in projected.sources() { div {
                    @if let Some(map) = source.config_map() { (self.link("ConfigMap", map.name())) }
                    @else if let Some(secret) = source.secret() { (self.link("Secret", secret.name())) }
                    @else if source.service_account_token().is_some() { "Service account token" }
                    @else if source.downward_api().is_some() { "Downward API" }
                    @else { (fields::of(source.as_map())) }
                } }
            } @else {
                (fields::of(volume.clone().with_name("").as_map()))
            }
        }
    }

    fn settings(&self, spec: &PodSpec) -> Html {
        html! {
            @if let Some(status) = self.pod.map(Pod::status) {
                (row("Reason", status.reason())) (row("Message", status.message()))
                @if status.start_time().is_some() { (row("Started", ui::ago(status.start_time()))) }
                (row("IPs", chips(status.pod_ips().iter().map(|each| each.ip()))))
                (row("Node IP", status.host_ip()))
            }
            @if !spec.service_account_name().is_empty() { (row("Runs as", self.link("ServiceAccount", spec.service_account_name()))) }
            (row("QoS class", spec.qos_class()))
            (row("Priority class", spec.priority_class_name()))
            (row("Runtime class", spec.runtime_class_name().unwrap_or_default()))
            (row("Restart policy", spec.restart_policy()))
            (row("Node selector", chips(spec.node_selector().iter().map(|(key, value)| format!("{key}={value}")))))
            (row("Tolerations", chips(spec.tolerations().iter().map(toleration))))
            @if let Some(affinity) = spec.affinity() { (row("Affinity", fields::of(affinity.as_map()))) }
            (row("Spread", html! { @for each in spec.topology_spread_constraints() { (fields::of(each.as_map())) } }))
            (fields::rest(spec.as_map(), &POD_FIELDS))
        }
    }
}

fn optional(is_optional: Option<bool>) -> Html {
    html! { @if is_optional == Some(true) { span.kind { " optional" } } }
}

fn toleration(toleration: &Toleration) -> String {
    let key = if toleration.key().is_empty() { "any taint" } else { toleration.key() };
    let time = toleration.toleration_seconds().map(|seconds| format!(" for {seconds} s"));
    super::node::taint(key, toleration.value(), toleration.effect()) + &time.unwrap_or_default()
}

fn mounts(container: &Container) -> Html {
    html! {
        @for mount in container.volume_mounts() { div {
            code { (mount.mount_path()) } span.kind { " from " } (mount.name())
            @for path in [mount.sub_path(), mount.sub_path_expr()] { @if !path.is_empty() { "/" (path) } }
            @if mount.read_only() { span.kind { " read-only" } }
        } }
        @for device in container.volume_devices() { div { code { (device.device_path()) } span.kind { " from " } (device.name()) } }
    }
}

fn state(status: &ContainerStatus) -> Html {
    match (status.state().waiting(), status.state().terminated()) {
        (Some(waiting), _) => ui::pill(status_tone(waiting.reason()), waiting.reason()),
        (_, Some(ended)) => {
            ui::pill(status_tone(ended.reason()), &format!("{}, exit code {}", ended.reason(), ended.exit_code()))
        }
        _ if status.ready() => ui::pill(Tone::Ok, "Running"),
        _ => ui::pill(Tone::Warn, "Running, not ready"),
    }
}

fn runs(status: &ContainerStatus) -> Html {
    html! {
        (row("Image ID", status.image_id()))
        (row("Container ID", status.container_id()))
        @if let Some(running) = status.state().running() { (row("Started", ui::ago(running.started_at()))) }
        @if let Some(waiting) = status.state().waiting() { (row("Waiting", ui::clip(waiting.message(), 1000))) }
        @if status.restart_count() > 0 { (row("Restarts", status.restart_count())) }
        @for (label, state) in [("Ended", status.state()), ("Previous run", status.last_state())] {
            @if let Some(end) = state.terminated() {
                (row(label, html! {
                    (end.reason()) ", exit code " (end.exit_code()) ", " (ui::ago(end.finished_at())) div.soft { (ui::clip(end.message(), 1000)) }
                }))
            }
        }
    }
}
