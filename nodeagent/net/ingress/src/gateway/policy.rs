//! BackendTLSPolicies. A Service port whose policy is invalid gets no traffic from routes.

use std::collections::BTreeSet;
use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::rest::Resource;

use super::objects::{Parsed, PolicySpec, Reference};
use super::optional::{Source, State};
use super::parse_all;
use super::status::Condition;
use crate::plan::Compiler;
use crate::transport::Tls;

pub(super) struct Policy {
    pub(super) resource: Resource,
    pub(super) parsed: Parsed<PolicySpec>,
    /// The Gateways whose routes lead to its targets.
    pub(super) gateways: BTreeSet<Key>,
    /// `Accepted` comes first. There are none while a ConfigMap is still being read.
    pub(super) conditions: Vec<Condition>,
    tls: Option<Arc<Tls>>,
}

#[derive(Default)]
pub(super) struct Policies {
    is_unreadable: bool,
    /// Oldest first.
    pub(super) all: Vec<Policy>,
}

fn compile(
    compiler: &mut Compiler<'_>,
    Parsed { object, spec }: &Parsed<PolicySpec>,
) -> Result<Arc<Tls>, Vec<Condition>> {
    let (validation, invalid) = (&spec.validation, |message: &str| vec![Condition::no("Accepted", "Invalid", message)]);
    let unresolved = |reason, message: String| {
        vec![
            Condition::no("Accepted", "NoValidCACertificate", &message),
            Condition::no("ResolvedRefs", reason, message),
        ]
    };
    if !spec.options.is_empty() {
        return Err(invalid("options are not supported"));
    }
    if validation.ca_certificate_refs.is_empty() && validation.well_known != "System" {
        return Err(invalid("validation needs caCertificateRefs, or wellKnownCACertificates: System"));
    }
    let mut authorities = None::<String>;
    for reference in &validation.ca_certificate_refs {
        if !reference.is("", "ConfigMap") {
            return Err(unresolved("InvalidKind", format!("{} is not a ConfigMap", reference.name)));
        }
        let loaded = compiler.referenced.authorities(&Key::new(object.namespace(), &reference.name));
        if let Some(problem) = loaded.problem {
            return Err(unresolved("InvalidCACertificateRef", problem));
        }
        authorities.get_or_insert_default().extend([loaded.value.ok_or_else(Vec::new)?.as_str(), "\n"]);
    }
    let names = match &validation.subject_alt_names[..] {
        [] => vec![validation.hostname.clone()],
        names => names.iter().filter_map(|it| it.hostname.clone().or(it.uri.clone())).collect(),
    };
    Tls::verified(&validation.hostname, authorities.as_deref(), names).map_err(|message| invalid(&message))
}

impl Policies {
    pub(super) fn read(compiler: &mut Compiler<'_>, source: &Source) -> Policies {
        let (resource, informer) = match source.state() {
            State::Watched(resource, informer) => (resource, informer),
            other => return Policies { is_unreadable: !matches!(other, State::NotInstalled), all: Vec::new() },
        };
        let all = parse_all(compiler, &informer).into_iter().map(|parsed| {
            let (tls, conditions) = match compile(compiler, &parsed) {
                Ok(tls) => (Some(tls), vec![Condition::yes("Accepted"), Condition::yes("ResolvedRefs")]),
                Err(conditions) => (None, conditions),
            };
            Policy { resource: resource.clone(), parsed, gateways: BTreeSet::new(), conditions, tls }
        });
        Policies { is_unreadable: false, all: all.collect() }
    }

    /// The TLS settings of a Service's port. A policy for the port wins over one for the Service, and then the older.
    /// Notes the route's Gateways in its policies.
    pub(super) fn tls(&mut self, service: &Key, port: &str, gateways: &[Key]) -> Result<Option<Arc<Tls>>, String> {
        if self.is_unreadable {
            return Err("nodes cannot list BackendTLSPolicies, so any backend might require TLS".into());
        }
        let mut chosen = None;
        for section in [Some(port), None] {
            let selects = |it: &Reference| {
                it.is("", "Service") && it.name == service.name() && it.section_name.as_deref() == section
            };
            let applies = |Parsed { object, spec }: &Parsed<PolicySpec>| {
                object.namespace() == service.namespace()
                    && spec.target_refs.iter().chain(&spec.target_ref).any(selects)
            };
            for (rank, policy) in self.all.iter_mut().filter(|it| applies(&it.parsed)).enumerate() {
                policy.gateways.extend(gateways.iter().cloned());
                if let Some(accepted) = policy.conditions.first_mut().filter(|_| rank > 0) {
                    *accepted =
                        Condition::no("Accepted", "Conflicted", format!("an older policy selects Service {service}"));
                }
                let unusable = || {
                    format!("the BackendTLSPolicy {} of Service {service} is not usable", policy.parsed.object.name())
                };
                chosen.get_or_insert(policy.tls.clone().ok_or_else(unusable));
            }
        }
        chosen.transpose()
    }
}
