//! Containers that cannot pull, start, stay up or pass a probe.

use fairlead_typed::core_v1::{Container, ContainerStateTerminated, ContainerStatus, Event, Pod, Probe, Secret};
use fairlead_typed::{InstantExt as _, IntOrString};

use super::context::last_seen;
use super::{Context, Query, Report, best, id, names, pods, problem, progressing, references, unknown};

/// The kubelet forgets a container's crashes after it has run this long.
const STABLE_SECONDS: u64 = 600;

struct Subject<'a> {
    cx: &'a Context<'a>,
    pod: &'a Pod,
    spec: &'a Container,
    status: &'a ContainerStatus,
    /// Whether it is an init container that must exit.
    is_init: bool,
}

fn subjects<'a>(cx: &'a Context, pod: &'a Pod) -> impl Iterator<Item = Subject<'a>> {
    let statuses = pod.status().init_container_statuses().iter().chain(pod.status().container_statuses());
    pod.spec().all_containers().enumerate().filter_map(move |(index, spec)| {
        let status = statuses.clone().find(|status| status.name() == spec.name())?;
        Some(Subject {
            cx,
            pod,
            spec,
            status,
            is_init: index < pod.spec().init_containers().len() && !spec.is_sidecar(),
        })
    })
}

pub(super) fn first_failure(cx: &Context, pod: &Pod) -> Option<Report> {
    // Sidecars are killed when a pod finishes.
    best(
        subjects(cx, pod)
            .filter(|each| !(pod.is_finished() && each.spec.is_sidecar()))
            .filter_map(|each| each.failure()),
    )
}

/// A crashing container without a readiness probe is Ready whenever it runs.
pub(super) fn restarting(cx: &Context, pod: &Pod) -> Option<Report> {
    subjects(cx, pod).find_map(|each| each.crash_loop())
}

impl Subject<'_> {
    fn name(&self) -> String {
        format!("{}container {}", if self.is_init { "init " } else { "" }, self.spec.name())
    }

    fn failure(&self) -> Option<Report> {
        let state = self.status.state();
        if let Some(ended) = state.terminated() {
            let is_done = ended.exit_code() == 0 && (self.is_init || self.pod.spec().restart_policy() != "Always");
            return (!is_done).then(|| self.exited(ended, false));
        }
        let Some(waiting) = state.waiting() else { return self.crash_loop().or_else(|| self.running()) };
        match waiting.reason() {
            "" | "ContainerCreating" | "PodInitializing" => None,
            "CrashLoopBackOff" => self.status.last_state().terminated().map(|ended| self.exited(ended, false)),
            "ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull" | "InvalidImageName" | "RegistryUnavailable" => {
                Some(self.image(waiting.reason(), waiting.message()))
            }
            "PostStartHookError" => Some(self.hook(waiting.message())),
            reason => {
                let missing = (reason == "CreateContainerConfigError")
                    .then(|| references::of_environment(self.cx, self.pod, self.spec));
                let report = missing.flatten().unwrap_or_else(|| self.cannot_start(waiting.message()));
                Some(report.evidence([format!("{} is waiting with {reason}", self.name())]))
            }
        }
    }

    /// It has restarted repeatedly, and has not yet outlived its last attempt.
    fn crash_loop(&self) -> Option<Report> {
        let (running, last) = (self.status.state().running()?, self.status.last_state().terminated()?);
        let lasted = last.finished_at()?.since(last.started_at()?).as_secs();
        let is_young = self.cx.seconds_since(running.started_at()) <= lasted + lasted / 2 + 5;
        (self.status.restart_count() > 1 && lasted < STABLE_SECONDS && is_young).then(|| self.exited(last, true))
    }

    fn running(&self) -> Option<Report> {
        let started = self.status.state().running()?.started_at();
        let age = self.cx.age(started);
        if self.is_init {
            let mut report = pods::waiting(
                self.cx,
                started,
                format!("the pod waits for {}, which has been running for {age}", self.name()),
            );
            "InitContainerRunning".clone_into(&mut report.reason);
            return Some(report.evidence(self.command()).evidence(self.log(false)).fix(self.logs_command(false)));
        }
        if self.status.ready() {
            return None;
        }
        let (kind, probe) = match self.spec.startup_probe().filter(|_| self.status.started() != Some(true)) {
            Some(probe) => ("Startup", probe),
            None => ("Readiness", self.spec.readiness_probe()?),
        };
        let allowance = probe.initial_delay_seconds() + probe.period_seconds() * probe.failure_threshold();
        let is_early = self.cx.seconds_since(started) < allowance.unsigned_abs();
        // A startup probe is expected to fail at first.
        let is_expected = kind == "Startup" && self.status.restart_count() == 0;
        if is_early && (is_expected || self.probe_event(kind).is_none()) {
            let kind = kind.to_lowercase();
            return Some(progressing(format!(
                "{} started {age} ago, and has not passed its {kind} probe yet",
                self.name()
            )));
        }
        Some(self.probe(kind, probe))
    }

    /// Its Events, and those that name no container.
    fn events(&self) -> impl Iterator<Item = &Event> {
        let suffix = format!("{{{}}}", self.spec.name());
        self.cx.events(self.pod).into_iter().filter(move |event| {
            let path = event.involved_object().field_path();
            path.is_empty() || path.ends_with(&suffix)
        })
    }

    fn probe_event(&self, kind: &str) -> Option<&Event> {
        self.events().find(|event| event.reason() == "Unhealthy" && event.message().starts_with(kind))
    }

    fn probe(&self, kind: &str, probe: &Probe) -> Report {
        let port = probe.http_get().map(|get| get.port()).or(probe.tcp_socket().map(|tcp| tcp.port())).flatten();
        let action = match (probe.http_get(), probe.exec(), &port) {
            (Some(get), _, Some(port)) => format!("GET {} on port {port}", get.path()),
            (_, Some(exec), _) => exec.command().iter().collect::<Vec<_>>().join(" "),
            (.., Some(port)) => format!("TCP port {port}"),
            _ => "gRPC".to_owned(),
        };
        let event = self.probe_event(kind);
        let detail = event.and_then(|event| event.message().split_once(": ")).map(|(_, detail)| detail.trim());
        let detail = detail.filter(|detail| !detail.is_empty()).map(|detail| format!(": {detail}")).unwrap_or_default();
        let ports = self.spec.ports();
        let is_undeclared = matches!(port, Some(IntOrString::Int(port)) if !ports.is_empty() && ports.iter().all(|each| each.container_port() != port));
        let declared = names(ports.iter().map(|port| port.container_port().to_string()));
        let summary = format!("{} fails its {} probe ({action}){detail}", self.name(), kind.to_lowercase());
        problem(&format!("{kind}ProbeFailed"), summary)
            .evidence(event.map(|event| self.cx.cite(event)))
            .evidence(is_undeclared.then(|| format!("the container declares other ports: {declared}")))
            .fix(self.cx.edit_pod(self.pod, "correct the probe, or give it more time"))
    }

    fn exited(&self, ended: &ContainerStateTerminated, previous: bool) -> Report {
        let (code, name) = (ended.exit_code(), self.name());
        let is_of_this_attempt = |event: &&Event| last_seen(event) >= ended.started_at();
        let report = if ended.reason() == "OOMKilled" {
            self.out_of_memory()
        } else if matches!(ended.reason(), "StartError" | "ContainerCannotRun") {
            self.cannot_start(ended.message())
        } else if matches!(ended.reason(), "Unknown" | "ContainerStatusUnknown") {
            unknown(format!("the node has lost track of {name}")).evidence([ended.message().to_owned()])
        } else if let Some(report) = self.killed_by_probe(ended) {
            report
        } else if let Some(event) =
            self.events().filter(is_of_this_attempt).find(|event| event.reason() == "FailedPostStartHook")
        {
            self.hook(event.message())
        } else if code == 0 {
            problem("ContainerExits", format!("{name} exits with code 0, and restartPolicy Always restarts it"))
                .evidence(self.command())
                .fix(self.cx.edit_pod(self.pod, "keep the process in the foreground, or run it as a Job"))
        } else {
            let log = self.log(previous);
            let meaning = match code {
                126 => " (not executable)",
                127 => " (command not found)",
                137 => " (SIGKILL)",
                139 => " (SIGSEGV)",
                143 => " (SIGTERM)",
                _ => "",
            };
            let last = log.last().map(|line| format!("; end of its {line}")).unwrap_or_default();
            problem("ContainerCrashes", format!("{name} exits with code {code}{meaning}{last}"))
                .evidence(self.command())
                .evidence([ended.message().to_owned()])
                .evidence(log)
                .fix(self.logs_command(previous) + "  # then correct the program or its configuration")
        };
        let (age, restarts) = (self.cx.age(ended.finished_at()), self.status.restart_count());
        report.evidence([format!(
            "{name} last ended {age} ago with {}, code {code}; restarts: {restarts}",
            ended.reason()
        )])
    }

    fn killed_by_probe(&self, ended: &ContainerStateTerminated) -> Option<Report> {
        // Repeated Events are rate limited, so an older one counts if the exit code is that of a stopped process.
        let fits = |event: &Event| last_seen(event) >= ended.started_at() || matches!(ended.exit_code(), 137 | 143);
        [("Liveness", self.spec.liveness_probe()), ("Startup", self.spec.startup_probe())].into_iter().find_map(
            |(kind, probe)| {
                let (probe, words) =
                    (probe?, format!("Container {} failed {} probe", self.spec.name(), kind.to_lowercase()));
                let kill = self
                    .events()
                    .find(|event| event.reason() == "Killing" && event.message().contains(&words) && fits(event))?;
                Some(self.probe(kind, probe).evidence([self.cx.cite(kill)]))
            },
        )
    }

    fn out_of_memory(&self) -> Report {
        let (detail, flag) = match self.spec.resources().limits().get("memory") {
            Some(limit) => (format!("its limit is {limit}"), format!("--limits=memory={}", limit.plus(&limit))),
            None => ("it has no limit of its own".to_owned(), "--requests=memory=SIZE".to_owned()),
        };
        problem("OOMKilled", format!("{} is killed for lack of memory (OOMKilled); {detail}", self.name()))
            .fix(self.cx.set_resources(self.pod, self.spec.name(), &flag, "give the container more memory"))
    }

    fn hook(&self, message: &str) -> Report {
        problem(
            "PostStartHookFailed",
            format!("the postStart hook of {} fails, so the container is killed", self.name()),
        )
        .evidence([message.to_owned()])
        .fix(self.cx.edit_pod(self.pod, "correct lifecycle.postStart"))
    }

    fn cannot_start(&self, message: &str) -> Report {
        let advice = if message.contains("runAs") {
            "set securityContext.runAsUser to a number above 0"
        } else {
            "correct the container"
        };
        problem("CannotStart", format!("{} cannot start: {message}", self.name()))
            .evidence(self.command())
            .fix(self.cx.edit_pod(self.pod, advice))
    }

    fn image(&self, state: &str, message: &str) -> Report {
        let (cx, image, namespace) = (self.cx, self.spec.image(), self.pod.namespace());
        let workload = cx.workload_of(self.pod).unwrap_or_else(|| id(self.pod));
        let set_image = cx.kubectl(namespace, &["set", "image", &workload, &format!("{}=IMAGE", self.spec.name())]);
        let prefix = format!("Failed to pull image {image:?}: ");
        let error = self.events().find_map(|event| event.message().strip_prefix(&prefix)).unwrap_or(message);
        let lower = error.replace(image, "").to_lowercase();
        let is_denied = ["unauthorized", "denied", "forbidden", "credentials", "authentication"]
            .iter()
            .any(|word| lower.contains(word));
        let mut secrets = self.pod.spec().image_pull_secrets().iter().map(|secret| secret.name());
        let missing = secrets.find(|name| cx.get::<Secret>(namespace, name).is_absent());
        let create = |name| {
            let flags = ["--docker-server=REGISTRY", "--docker-username=USER", "--docker-password=PASSWORD"];
            cx.kubectl(namespace, &[&["create", "secret", "docker-registry", name], &flags[..]].concat())
        };
        let report = match (state, missing) {
            ("InvalidImageName", _) => problem("InvalidImageName", format!("the image name {image:?} is invalid"))
                .evidence([message.to_owned()]),
            ("ErrImageNeverPull", _) => {
                let node = self.pod.spec().node_name();
                problem(
                    "ImageNeverPulled",
                    format!("the image {image} is not on node/{node}, and imagePullPolicy is Never"),
                )
                .fix(cx.edit_pod(self.pod, "set imagePullPolicy to IfNotPresent, or load the image on the node"))
            }
            (_, Some(secret)) if is_denied => problem(
                "PullSecretMissing",
                format!("the pull secret {secret} does not exist, and the registry denies access to {image}"),
            )
            .evidence([error.to_owned()])
            .fix(create(references::name_or_placeholder(secret))),
            _ if is_denied => problem("ImagePullDenied", format!("cannot pull the image {image}: {error}"))
                .fix(create("NAME") + "  # and name it in imagePullSecrets"),
            _ => {
                let also = missing.map(|secret| format!("; the pull secret {secret} does not exist either"));
                problem(
                    "ImagePullFailed",
                    format!("cannot pull the image {image}: {error}{}", also.unwrap_or_default()),
                )
            }
        };
        report.evidence([format!("{} is waiting with {state}", self.name())]).fix(set_image)
    }

    fn command(&self) -> Option<String> {
        let words: Vec<&str> = self.spec.command().iter().chain(self.spec.args()).collect();
        (!words.is_empty()).then(|| format!("command: {words:?}"))
    }

    fn log(&self, previous: bool) -> Vec<String> {
        let [namespace, pod, container] = [self.pod.namespace(), self.pod.name(), self.spec.name()].map(str::to_owned);
        let lines = self.cx.lines(Query::Log { namespace, pod, container, previous }).iter();
        lines.filter(|line| !line.trim().is_empty()).map(|line| format!("log: {line}")).collect()
    }

    fn logs_command(&self, previous: bool) -> String {
        self.cx.on("logs", self.pod, &["-c", self.spec.name(), "--previous"][..2 + usize::from(previous)])
    }
}
