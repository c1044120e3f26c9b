//! Containers that cannot pull, start, stay up or pass a probe.

use fairlead_typed::InstantExt as _;
use fairlead_typed::core_v1::{Container, ContainerStateTerminated, ContainerStatus, Event, Pod, Secret};

use super::context::last_seen;
use super::{
    Context, Fix, Query, Report, best, dependencies, listeners, logs, pods, probes, problem, progressing, references,
    suspect, symptom, unknown,
};

/// The kubelet forgets a container's crashes after it has run this long.
const STABLE_SECONDS: u64 = 600;
/// A container that keeps ending after less than this is not taken to be well in between.
const RECURRING_SECONDS: u64 = 86_400;

pub(super) struct Subject<'a> {
    pub(super) cx: &'a Context<'a>,
    pub(super) pod: &'a Pod,
    pub(super) spec: &'a Container,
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

/// A Ready container that keeps logging that it is denied or cannot connect, or that a policy cuts off.
pub(super) fn complaining(cx: &Context, pod: &Pod) -> Option<Report> {
    subjects(cx, pod).filter(|each| !each.is_init).find_map(|each| {
        let [namespace, name, container] = [pod.namespace(), pod.name(), each.spec.name()].map(str::to_owned);
        let log: Vec<&str> =
            cx.lines(Query::RecentLog { namespace, pod: name, container }).iter().map(String::as_str).collect();
        let is_complaint = |line: &&&str| {
            logs::is_network_error(line) || logs::mentions(line, "forbidden|permission denied|read-only file system")
        };
        let Some(line) = logs::tail(&log).iter().rfind(is_complaint) else {
            return dependencies::cut_off(cx, pod, each.spec);
        };
        let is_repeated =
            log.iter().filter(is_complaint).count() > 1 && log.iter().rev().take(2).any(|line| is_complaint(&line));
        let report = each.field_behind(line).or_else(|| dependencies::broken(cx, pod, each.spec, &log));
        let report = report.or_else(|| {
            is_repeated.then(|| symptom("LogsErrors", format!("{} is Ready, but keeps logging: {line}", each.name())))
        });
        Some(report?.log(&log))
    })
}

impl Subject<'_> {
    pub(super) fn name(&self) -> String {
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
        let (restarts, age) = (self.status.restart_count(), self.cx.age(last.finished_at()));
        let recurs = restarts > 1 && lasted < STABLE_SECONDS
            || restarts > 2 && lasted < RECURRING_SECONDS && last.reason() != "Unknown";
        let is_recent = self.cx.seconds_since(last.finished_at()) < STABLE_SECONDS;
        if recurs && is_young || is_recent && (last.reason() == "OOMKilled" || is_young && lasted < STABLE_SECONDS) {
            return Some(self.exited(last, true));
        }
        self.cx.intend(format!(
            "{} was restarted {age} ago, after code {} ({})",
            self.name(),
            last.exit_code(),
            last.reason()
        ));
        None
    }

    fn running(&self) -> Option<Report> {
        let started = self.status.state().running()?.started_at();
        let age = self.cx.age(started);
        if self.is_init {
            return Some(self.initializing(started));
        }
        if self.status.ready() {
            return None;
        }
        let (kind, probe) = match self.spec.startup_probe().filter(|_| self.status.started() != Some(true)) {
            Some(probe) => ("Startup", probe),
            None => ("Readiness", self.spec.readiness_probe()?),
        };
        let is_early = self.cx.seconds_since(started) < probes::allowance(probe).unsigned_abs();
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

    fn initializing(&self, started: Option<fairlead_typed::Instant>) -> Report {
        let (cx, log, command) = (self.cx, self.log(false), self.command());
        let summary = format!("the pod waits for {}, which has been running for {}", self.name(), cx.age(started));
        let cause =
            dependencies::broken(cx, self.pod, self.spec, &log).or_else(|| self.field_behind(&logs::failure(&log)?));
        let is_endless = !listeners::of(self.spec, &log).is_empty()
            || command.as_ref().is_some_and(|it| logs::mentions(it, r#"tail -f|"tail", "-f"|infinity|while true"#));
        let report = match cause {
            Some(report) => report.evidence([summary]),
            None if is_endless => suspect("InitContainerRunning", summary + ", and does not look as if it will exit")
                .fix(cx.edit_pod(self.pod, "if it is a sidecar, give it restartPolicy Always")),
            None => Report { reason: "InitContainerRunning".to_owned(), ..pods::waiting(cx, started, summary) }
                .fix(self.logs_command(false)),
        };
        report.evidence(command).log(&log)
    }

    /// Its Events, and those that name no container.
    fn events(&self) -> impl Iterator<Item = &Event> {
        let suffix = format!("{{{}}}", self.spec.name());
        self.cx.events(self.pod).into_iter().filter(move |event| {
            let path = event.involved_object().field_path();
            path.is_empty() || path.ends_with(&suffix)
        })
    }

    pub(super) fn probe_event(&self, kind: &str) -> Option<&Event> {
        self.events().find(|event| event.reason() == "Unhealthy" && event.message().starts_with(kind))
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
        } else if let Some(report) = self.split_script() {
            report.evidence(self.command())
        } else if code == 0 {
            problem("ContainerExits", format!("{name} exits with code 0, and restartPolicy Always restarts it"))
                .evidence(self.command())
                .log(&self.log(previous))
                .fix(self.cx.edit_pod(self.pod, "keep the process in the foreground, or run it as a Job"))
        } else {
            self.crashed(ended, previous)
        };
        let (age, restarts) = (self.cx.age(ended.finished_at()), self.status.restart_count());
        report.evidence([format!(
            "{name} last ended {age} ago with {}, code {code}; restarts: {restarts}",
            ended.reason()
        )])
    }

    fn crashed(&self, ended: &ContainerStateTerminated, previous: bool) -> Report {
        let (log, code) = (self.log(previous), ended.exit_code());
        let meaning = match code {
            126 => " (not executable)",
            127 => " (command not found)",
            132 => " (SIGILL)",
            137 => " (SIGKILL)",
            139 => " (SIGSEGV)",
            143 => " (SIGTERM)",
            _ => "",
        };
        let exits = format!("{} exits with code {code}{meaning}", self.name());
        // A process that is killed has no last words.
        let error = logs::failure(&ended.message().lines().collect::<Vec<_>>())
            .or_else(|| logs::failure(&log))
            .filter(|_| !matches!(code, 137 | 143));
        let is_remote = logs::tail(&log).iter().any(|line| logs::is_network_error(line));
        let cause = error.as_ref().and_then(|error| self.field_behind(error)).or_else(|| {
            let needed = || dependencies::broken(self.cx, self.pod, self.spec, &log);
            if is_remote {
                return needed();
            }
            // Only the command ties a silent exit to a Service, and nothing ties a signal to one.
            let report = (error.is_none() && meaning.is_empty()).then(needed)??;
            Some(Report { verdict: super::Verdict::Suspect, summary: format!("{exits}; {}", report.summary), ..report })
        });
        let report = cause.unwrap_or_else(|| {
            let report = match error {
                Some(error) if logs::is_network_error(&error) && logs::mentions(&error, "127.0.0.1|localhost") => {
                    suspect("ConnectsToLoopback", format!("{exits}: {error}; in a pod, localhost is that pod alone"))
                }
                Some(error) if is_remote => symptom("ContainerCrashes", format!("{exits}: {error}")),
                Some(error) => problem("ContainerCrashes", format!("{exits}: {error}")),
                None => symptom("ContainerCrashes", format!("{exits}; the cause is not known")),
            };
            report.fix(self.logs_command(previous).advice("then correct the program or its configuration"))
        });
        report.evidence(self.command()).evidence([ended.message().to_owned()]).log(&log)
    }

    /// `sh -c` runs only its next argument.
    fn split_script(&self) -> Option<Report> {
        let words: Vec<&str> = self.spec.command().iter().chain(self.spec.args()).collect();
        let [shell, "-c", script, _, ..] = words[..] else { return None };
        (shell.ends_with("sh") && !script.contains('$')).then(|| {
            problem(
                "CommandInvalid",
                format!("{} exits: {shell} -c runs only {script:?}, and not the arguments after it", self.name()),
            )
            .fix(self.cx.edit_pod(self.pod, "join the script into one argument"))
        })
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
            Some(limit) => (format!("its limit is {limit}"), "--limits=memory=SIZE"),
            None => ("it has no limit of its own".to_owned(), "--requests=memory=SIZE"),
        };
        problem("OOMKilled", format!("{} is killed for lack of memory (OOMKilled); {detail}", self.name()))
            .fix(self.cx.set_resources(self.pod, self.spec.name(), flag, "give the container more memory"))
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
        let summary = format!("{} cannot start: {message}", self.name());
        let known = [
            ("runas", "set securityContext.runAsUser to a number above 0"),
            ("not a directory|is a directory|subpath|mount", "correct the mount"),
            ("not found|no such file|no command|permission denied|unable to find", "correct the command or the image"),
        ];
        let advice = known.iter().find(|(phrases, _)| logs::mentions(message, phrases) && !message.contains("cgroup"));
        let report = self.field_behind(message).unwrap_or_else(|| match advice {
            Some((_, advice)) => problem("CannotStart", summary).fix(self.cx.edit_pod(self.pod, advice)),
            None => symptom("CannotStart", summary),
        });
        report.evidence(self.command())
    }

    fn image(&self, state: &str, message: &str) -> Report {
        let (cx, image, namespace) = (self.cx, self.spec.image(), self.pod.namespace());
        let assignment = format!("{}=IMAGE", self.spec.name());
        let set_image = match fairlead_typed::metadata(self.pod).controller() {
            Some(_) => cx.on_workload(self.pod, "set image", &[&assignment], "correct the image"),
            None => cx.on("set image", self.pod, &[&assignment]),
        };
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
            _ if is_denied => problem(
                "ImagePullDenied",
                format!("cannot pull the image {image}: {error}{}", references::pull_secrets(cx, self.pod)),
            )
            .fix(create("NAME").advice("and name it in imagePullSecrets")),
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

    pub(super) fn log(&self, previous: bool) -> Vec<&str> {
        self.cx.log(self.pod, self.spec.name(), previous)
    }

    pub(super) fn logs_command(&self, previous: bool) -> Fix {
        self.cx.on("logs", self.pod, &["-c", self.spec.name(), "--previous"][..2 + usize::from(previous)])
    }
}
