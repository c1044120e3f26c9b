//! Where a container listens, as far as its command, environment and log tell. The API itself does not show it.

use fairlead_typed::core_v1::{Container, Pod};

use super::logs::mentions;
use super::{Context, Fix, Report, Risk, Verdict, problem};

/// Words that are followed by the address or port of a server, without their dashes.
const FLAGS: &str =
    "p lp port b bind bind-address bind_ip host listen listen-addr listen-address http-port runserver http.server";
const VARIABLES: &str = "PORT BIND BIND_ADDR BIND_ADDRESS LISTEN LISTEN_ADDR LISTEN_ADDRESS ASPNETCORE_URLS";
/// Programs that take the same flags for another purpose.
const CLIENTS: &str = "psql pg_isready mysql mysqladmin redis-cli mongo mongosh ssh mkdir";
/// The most variables that are expanded, and the longest value.
const EXPANSION_MAX: usize = 256;

pub(super) struct Listener {
    pub(super) port: Option<i64>,
    is_loopback: bool,
    /// As in "its command has -p 80".
    pub(super) source: String,
}

fn is_among(word: &str, words: &str) -> bool {
    words.split(' ').any(|each| each == word)
}

/// The words of each statement of a command, which may be a shell script, with the given variables filled in.
pub(super) fn statements(container: &Container, variables: &[(&str, &str)]) -> Vec<Vec<String>> {
    let line = container.command().iter().chain(container.args()).collect::<Vec<_>>().join(" ");
    let expand = |word: &str| {
        let mut parts = word.split('$');
        let mut expanded = parts.next().unwrap_or_default().to_owned();
        for part in parts.map(|part| part.trim_start_matches(['(', '{'])) {
            let rest = part.trim_start_matches(|each: char| each.is_ascii_alphanumeric() || each == '_');
            let known = variables.iter().take(EXPANSION_MAX).find(|(name, _)| Some(*name) == part.strip_suffix(rest));
            expanded += known.filter(|(_, value)| value.len() <= EXPANSION_MAX).map_or("$", |(_, value)| value);
            expanded += rest.trim_start_matches([')', '}']);
        }
        expanded
    };
    let words = |text: &str| text.split([' ', '\t', '=', '"', '\'']).filter(|it| !it.is_empty()).map(expand).collect();
    line.split([';', '&', '|', '\n']).map(words).collect()
}

/// The variables whose values stand in the spec.
pub(super) fn literals(container: &Container) -> Vec<(&str, &str)> {
    container.env().iter().map(|each| (each.name(), each.value())).filter(|(_, value)| !value.is_empty()).collect()
}

fn listener(address: &str, source: String) -> Option<Listener> {
    let address = address.rsplit("://").next()?.trim_end_matches(['/', '.', ',']);
    let (host, port) = address.rsplit_once(':').unwrap_or((address, address));
    let (port, is_loopback) = (port.parse::<u16>().ok(), is_among(host, "127.0.0.1 localhost [::1]"));
    let is_any = is_among(host, "0.0.0.0 [::] * +") || port.is_some() && (host.is_empty() || host == address);
    (is_loopback || is_any).then(|| Listener { port: port.map(i64::from), is_loopback, source })
}

pub(super) fn of(container: &Container, log: &[&str]) -> Vec<Listener> {
    let (variables, mut found) = (literals(container), Vec::new());
    for words in statements(container, &variables).iter().filter(|it| !it.iter().any(|word| is_among(word, CLIENTS))) {
        let pairs = words.windows(2).filter(|pair| is_among(pair[0].trim_start_matches('-'), FLAGS));
        found.extend(pairs.filter_map(|pair| listener(&pair[1], format!("its command has {}", pair.join(" ")))));
    }
    for line in log.iter().filter(|line| mentions(line, "listening|running on|serving ")) {
        // Many programs print "localhost" whatever they are bound to.
        let addresses =
            line.split([' ', '"', '=', '(', ')']).filter(|it| it.contains(':') && !it.contains("localhost"));
        let port = super::between(line, " port ", " ");
        found.extend(addresses.chain(port).filter_map(|each| listener(each, format!("its log has {line:?}"))));
    }
    if found.is_empty() {
        let set = variables.iter().filter(|(name, _)| is_among(name, VARIABLES));
        found.extend(set.filter_map(|(name, value)| listener(value, format!("its environment has {name}={value}"))));
    }
    found
}

/// A port other than `port`, if the container shows no sign of listening on that one.
pub(super) fn elsewhere(listeners: &[Listener], port: i64) -> Option<(i64, &str)> {
    let other = listeners.iter().filter(|each| !each.is_loopback).find_map(|each| Some((each.port?, &*each.source)));
    other.filter(|_| listeners.iter().all(|each| each.port != Some(port)))
}

pub(super) fn loopback(cx: &Context, pod: &Pod, name: &str, listeners: &[Listener], port: i64) -> Option<Report> {
    let is_alone = pod.spec().containers().len() == 1;
    let mut relevant = listeners.iter().filter(|each| each.port.map_or(is_alone, |own| own == port));
    if relevant.clone().any(|each| mentions(&each.source, "0.0.0.0|[::]")) {
        return None;
    }
    let source = &relevant.find(|each| each.is_loopback)?.source;
    let summary =
        format!("container {name} listens only on loopback, so port {port} of the pod's address is closed: {source}");
    Some(problem("ListensOnLoopback", summary).fix(cx.edit_pod(pod, "make the server listen on 0.0.0.0")))
}

pub(super) fn show(cx: &Context, pod: &Pod) -> Fix {
    cx.on("exec", pod, &["--", "netstat", "-ltun"])
        .risk(Risk::ReadOnly)
        .advice("lists the open ports, if the image has netstat")
}

/// Whether its command does nothing but wait.
pub(super) fn is_idle(container: &Container) -> bool {
    let waits = |words: &Vec<String>| {
        let mut programs = words.iter().filter_map(|word| word.rsplit('/').next());
        programs
            .find(|word| !is_among(word, "sh bash -c -- exec while true do done"))
            .is_none_or(|word| is_among(word, "sleep tail echo"))
    };
    !container.command().is_empty() && statements(container, &[]).iter().all(waits)
}

/// With no other container to connect to it, a server on loopback is rarely meant.
pub(super) fn secluded(cx: &Context, pod: &Pod, container: &Container) -> Option<Report> {
    let is_alone =
        pod.spec().all_containers().count() == 1 && !pod.spec().host_network() && container.readiness_probe().is_none();
    let listeners = of(container, &[]);
    let port = listeners
        .iter()
        .find_map(|each| each.port)
        .filter(|port| is_alone && listeners.iter().all(|each| each.port.is_none_or(|own| own == *port)))?;
    let report = loopback(cx, pod, container.name(), &listeners, port)?;
    Some(Report { verdict: Verdict::Suspect, ..report })
}
