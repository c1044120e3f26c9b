//! Failing probes. The failure is a symptom, unless the answer or the spec shows what is wrong.

use fairlead_typed::IntOrString;
use fairlead_typed::core_v1::{Container, Probe};

use super::containers::Subject;
use super::logs::{self, mentions};
use super::{Report, dependencies, listeners, names, problem, suspect, symptom};

fn port(probe: &Probe) -> Option<IntOrString> {
    let of_grpc = probe.grpc().map(|grpc| IntOrString::Int(grpc.port()));
    probe.http_get().map(|get| get.port()).or(probe.tcp_socket().map(|tcp| tcp.port())).flatten().or(of_grpc)
}

pub(super) fn port_number(container: &Container, probe: &Probe) -> Option<i64> {
    match port(probe)? {
        IntOrString::Int(number) => Some(number),
        IntOrString::String(name) => {
            container.ports().iter().find(|it| it.name() == name).map(|it| it.container_port())
        }
    }
}

/// How long after the start a probe has failed for good.
pub(super) fn allowance(probe: &Probe) -> i64 {
    probe.initial_delay_seconds() + probe.period_seconds() * probe.failure_threshold()
}

impl Subject<'_> {
    pub(super) fn probe(&self, kind: &str, probe: &Probe) -> Report {
        let action = match (probe.http_get(), port(probe)) {
            (Some(get), Some(port)) => format!("GET {} on port {port}", get.path()),
            (None, Some(port)) => format!("port {port}"),
            _ => probe.exec().into_iter().flat_map(|exec| exec.command()).collect::<Vec<_>>().join(" "),
        };
        let event = self.probe_event(kind);
        let answer = event.and_then(|event| event.message().split_once(": ")).map_or("", |(_, answer)| answer.trim());
        let colon = if answer.is_empty() { "" } else { ": " };
        let failure = format!("{} fails its {} probe ({action}){colon}{answer}", self.name(), kind.to_lowercase());
        let log = self.log(false);
        let report = self.behind_probe(kind, probe, &failure, answer, &log).unwrap_or_else(|| {
            let report = symptom(&format!("{kind}ProbeFailed"), failure).fix(self.logs_command(false));
            if mentions(answer, "refused") { report.fix(listeners::show(self.cx, self.pod)) } else { report }
        });
        report.evidence(event.map(|event| self.cx.cite(event))).log(&log)
    }

    fn behind_probe(&self, kind: &str, probe: &Probe, failure: &str, answer: &str, log: &[&str]) -> Option<Report> {
        let (cx, pod, number) = (self.cx, self.pod, port_number(self.spec, probe));
        let report = |verdict: fn(&str, String) -> Report, detail: &str, advice| {
            Some(verdict(&format!("{kind}ProbeFailed"), format!("{failure}; {detail}")).fix(cx.edit_pod(pod, advice)))
        };
        let declared = names(
            self.spec.ports().iter().map(|it| format!("{} {}", it.name(), it.container_port()).trim().to_owned()),
        );
        let host =
            probe.http_get().map(|get| get.host()).or(probe.tcp_socket().map(|tcp| tcp.host())).unwrap_or_default();
        let is_refused = mentions(answer, "refused");
        if number.is_none() && port(probe).is_some() {
            return report(
                problem,
                &format!("no port has that name, only: {declared}"),
                "correct the port of the probe",
            );
        }
        if probe.exec().and_then(|exec| exec.command().first()).is_some_and(|program| program.contains(' '))
            && mentions(answer, "exec")
        {
            return report(
                problem,
                "its command is one word, which no shell splits",
                "make each argument an item of the list",
            );
        }
        if matches!(host, "localhost" | "127.0.0.1") && !pod.spec().host_network() {
            return report(
                problem,
                &format!("its host, {host}, is the node and not the pod"),
                "remove host from the probe",
            );
        }
        if let Some(number) = number.filter(|_| is_refused) {
            let listeners = listeners::of(self.spec, log);
            if let Some(report) = listeners::loopback(cx, pod, self.spec.name(), &listeners, number) {
                return Some(report);
            }
            if let Some((other, source)) = listeners::elsewhere(&listeners, number) {
                return report(problem, &format!("it listens on {other}: {source}"), "correct the port of the probe");
            }
            if !self.spec.ports().is_empty() && self.spec.ports().iter().all(|each| each.container_port() != number) {
                return report(
                    suspect,
                    &format!("it declares other ports: {declared}"),
                    "correct the port of the probe",
                );
            }
        }
        for (phrases, detail, advice) in [
            ("statuscode: 404", "the server has no such path", "correct the path of the probe"),
            ("statuscode: 401|statuscode: 403", "that path needs credentials", "probe a path that is open"),
            (
                "response to https|malformed http|corrupt message",
                "the server speaks another protocol",
                "correct the scheme of the probe",
            ),
            (
                "executable file not found|: not found|command not found",
                "the image has no such program",
                "correct the command of the probe",
            ),
        ] {
            if mentions(answer, phrases) {
                return report(problem, detail, advice);
            }
        }
        let of_probe = probe
            .exec()
            .and_then(|exec| dependencies::broken(cx, pod, &self.spec.clone().with_command(exec.command()), &[answer]));
        let of_program =
            || dependencies::broken(cx, pod, self.spec, log).or_else(|| self.field_behind(&logs::failure(log)?));
        if let Some(report) = of_probe.or_else(of_program) {
            return Some(report);
        }
        if mentions(answer, "no such file") {
            return report(
                suspect,
                "the probe needs a file that the container lacks",
                "correct the probe, unless the program should create that file",
            );
        }
        if mentions(answer, "timed out|timeout|deadline exceeded") {
            let limit = self.spec.resources().limits().get("cpu").map(|cpu| format!(", and the CPU limit {cpu}"));
            let detail = format!("timeoutSeconds is {}{}", probe.timeout_seconds(), limit.unwrap_or_default());
            return report(suspect, &detail, "raise timeoutSeconds, if the program is only slow");
        }
        let is_starting = kind == "Startup" || kind == "Liveness" && self.spec.startup_probe().is_none();
        let detail = format!("the probe kills it unless it listens within {} s of its start", allowance(probe));
        report(suspect, &detail, "if it starts slowly, give it the time in a startupProbe")
            .filter(|_| is_starting && is_refused)
    }
}
