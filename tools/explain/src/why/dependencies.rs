//! From a container that waits or cannot connect, to the Service that it needs.
//!
//! A name in a command or a log is only a lead. It becomes a cause if the cluster shows what is wrong with that Service.

use fairlead_typed::core_v1::{ConfigMap, Container, Namespace, Pod, Service};

use super::context::Lookup;
use super::fix::as_patch;
use super::logs::{self, UNRESOLVED};
use super::{Context, Report, best, connection, id, listeners, problem, services};

const HOSTS_MAX: usize = 5;

#[derive(PartialEq)]
struct Host {
    name: String,
    port: Option<u16>,
}

/// Reads a URL, `NAME:PORT` or `NAME`.
fn host(text: &str) -> Option<Host> {
    let authority = text.rsplit("://").next()?.split('/').next()?.rsplit('@').next()?;
    let authority = authority.trim_matches(['\'', '"', ':', ',', '.']);
    let (name, port) =
        authority.split_once(':').unwrap_or((authority, if text.starts_with("http://") { "80" } else { "" }));
    // A script usually fills in its own namespace.
    let name = name.split(".$").next()?;
    let is_name = name.starts_with(|each: char| each.is_ascii_lowercase())
        && name.chars().all(|each| each.is_ascii_lowercase() || each.is_ascii_digit() || "-.".contains(each));
    (is_name && name != "localhost").then(|| Host { name: name.to_owned(), port: port.parse().ok() })
}

fn of_statement(words: &[String]) -> Option<Host> {
    let after =
        |markers: &'static str| words.iter().skip_while(move |word| !markers.split(' ').any(|it| it == *word)).skip(1);
    let mut operands = after("nc ncat nslookup dig ping telnet hosts");
    if let Some(found) = operands.find_map(|word| host(word)).filter(|_| !words.iter().any(|it| it.starts_with("-l"))) {
        return Some(Host { port: found.port.or(operands.next().and_then(|word| word.parse().ok())), ..found });
    }
    if let Some(found) = after("-h --host").next().and_then(|word| host(word)) {
        return Some(Host { port: after("-p -P --port").next().and_then(|word| word.parse().ok()), ..found });
    }
    let is_call = words.iter().any(|word| logs::mentions(word, "wget|curl|wait-for|dockerize"));
    words.iter().filter(|word| is_call && word.contains(':')).filter_map(|word| host(word)).find(|it| it.port.is_some())
}

/// The variables of the spec and of ConfigMaps. Those of Secrets must not get into a report.
fn variables<'a>(cx: &Context<'a>, pod: &Pod, container: &'a Container) -> Vec<(&'a str, &'a str)> {
    let data = |name| cx.get::<ConfigMap>(pod.namespace(), name).found().map(ConfigMap::data);
    let mut all = listeners::literals(container);
    all.extend(container.env().iter().filter_map(|variable| {
        let key = variable.value_from()?.config_map_key_ref()?;
        Some((variable.name(), data(key.name())?.get(key.key())?))
    }));
    let whole = container.env_from().iter().filter_map(|from| data(from.config_map_ref()?.name()));
    all.extend(whole.flat_map(|entries| entries.iter()));
    all
}

pub(super) fn broken(cx: &Context, pod: &Pod, container: &Container, log: &[&str]) -> Option<Report> {
    let errors: Vec<String> =
        logs::tail(log).iter().filter(|line| logs::is_network_error(line)).map(|line| line.to_lowercase()).collect();
    let variables = variables(cx, pod, container);
    let mut hosts: Vec<Host> =
        listeners::statements(container, &variables).iter().filter_map(|it| of_statement(it)).collect();
    for line in &errors {
        hosts.extend(UNRESOLVED.split('|').filter_map(|start| host(super::between(line, start, " ")?)));
        let known = cx.all::<Service>(pod.namespace()).unwrap_or_default();
        hosts.extend(line.split([' ', '(', ')', '"', '\'', '/', ',']).filter_map(|word| {
            let (name, port) = word.trim_end_matches([':', '.']).split_once(':').unwrap_or((word, ""));
            let is_named = |it: &&&Service| it.spec().cluster_ip() == name || it.name() == name && !port.is_empty();
            Some(Host {
                name: known.iter().filter(|_| !name.is_empty()).find(is_named)?.name().to_owned(),
                port: port.parse().ok(),
            })
        }));
    }
    let aliases = pod.spec().host_aliases();
    hosts.retain(|host| host.name != pod.name() && !aliases.iter().any(|alias| alias.hostnames().contains(&host.name)));
    hosts.dedup();
    let user = format!("container {}", container.name());
    let reports = hosts.iter().take(HOSTS_MAX).filter_map(|host| {
        let report = of_host(cx, pod, host, &user).filter(|it| it.verdict.is_lead())?;
        Some(Report { summary: format!("{user} needs {}: {}", host.name, report.summary), ..report })
    });
    best(reports).or_else(|| (!errors.is_empty()).then(|| connection::name_lookup(cx, pod))?)
}

/// A policy drops packets, so a Ready program may hang without a word in its log.
pub(super) fn cut_off(cx: &Context, pod: &Pod, container: &Container) -> Option<Report> {
    let policies =
        Some(connection::isolating(cx, pod, "Egress")).filter(|all| !all.is_empty() && !pod.spec().host_network())?;
    if policies.iter().all(|policy| policy.spec().egress().is_empty()) {
        cx.intend(format!("{} denies all outgoing connections", id(policies[0])));
    }
    let report = broken(cx, pod, container, &[]).filter(|report| report.reason == "NetworkPolicy")?;
    Some(Report { verdict: super::Verdict::Suspect, ..report })
}

/// The Service and namespace of a DNS name; `None` for a name outside the cluster.
pub(super) fn service_of<'a>(cx: &Context, name: &'a str, own: &'a str) -> Option<(&'a str, &'a str)> {
    let is_member = |label: &str| label.rsplit_once('-').is_some_and(|(_, ordinal)| ordinal.parse::<u16>().is_ok());
    match name.split('.').collect::<Vec<_>>()[..] {
        [service] => Some((service, own)),
        [service, namespace, "svc", ..] | [_, service, namespace, "svc", ..] => Some((service, namespace)),
        [member, service] if is_member(member) => Some((service, own)),
        [service, namespace] => cx.get::<Namespace>("", namespace).found().map(|_| (service, namespace)),
        _ => None,
    }
}

fn of_host(cx: &Context, pod: &Pod, host: &Host, user: &str) -> Option<Report> {
    let (name, namespace) = service_of(cx, &host.name, pod.namespace())?;
    let service = match cx.get::<Service>(namespace, name) {
        Lookup::Absent => return Some(services::absent(cx, namespace, name, user)),
        other => other.found()?,
    };
    let selected = services::selected(cx, service).unwrap_or_default();
    if selected.iter().any(|each| each.uid() == pod.uid())
        && !selected.iter().any(|each| each.is_ready())
        && !service.spec().publish_not_ready_addresses()
    {
        let mut patch = Service::default();
        patch.spec_mut().set_publish_not_ready_addresses(true);
        let summary = format!("{} selects this very pod, and publishes it only once it is Ready", id(service));
        let report = problem("WaitsForItself", summary).fix(cx.edit_pod(pod, "do not wait for its own Service"));
        let is_headless = service.spec().cluster_ip() == "None";
        return Some(if is_headless { report.fix(cx.patch(service, &as_patch(&patch.fields))) } else { report });
    }
    match host.port.filter(|_| !pod.is_finished()) {
        Some(port) => Some(connection::explain(cx, pod, &format!("{name}.{namespace}:{port}").parse().ok()?)),
        None => connection::dns_policy(cx, pod).or_else(|| services::backend(cx, namespace, name, user)),
    }
}
