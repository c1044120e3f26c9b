//! The built-in signers, and what each of them is allowed to sign.

use std::collections::BTreeSet;

use fairlead_typed::List;

use super::request::{NameType, Request};

/// A signer under `kubernetes.io/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signer {
    KubeletServing,
    KubeletClient,
    ApiServerClient,
    LegacyUnknown,
}

const CLIENT_AUTH: &str = "client auth";
const SIGNATURE: &str = "digital signature";
const ENCIPHERMENT: &str = "key encipherment";

impl Signer {
    pub(crate) const ALL: [Signer; 4] =
        [Signer::KubeletServing, Signer::KubeletClient, Signer::ApiServerClient, Signer::LegacyUnknown];

    /// Its `signerName`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Signer::KubeletServing => "kubernetes.io/kubelet-serving",
            Signer::KubeletClient => "kubernetes.io/kube-apiserver-client-kubelet",
            Signer::ApiServerClient => "kubernetes.io/kube-apiserver-client",
            Signer::LegacyUnknown => "kubernetes.io/legacy-unknown",
        }
    }

    /// Its part of `--cluster-signing-*-cert-file`.
    pub(crate) fn flag_name(self) -> &'static str {
        match self {
            Signer::KubeletServing => "kubelet-serving",
            Signer::KubeletClient => "kubelet-client",
            Signer::ApiServerClient => "kube-apiserver-client",
            Signer::LegacyUnknown => "legacy-unknown",
        }
    }

    /// The error is the message of the `Failed` condition.
    pub(super) fn check(self, request: &Request, usages: List<'_, String>) -> Result<(), String> {
        let (dns, email) = ((NameType::Dns, "DNS"), (NameType::Email, "Email"));
        let (ip, uri) = ((NameType::Ip, "IP"), (NameType::Uri, "URI"));
        match self {
            Signer::KubeletServing if !request.has_name(NameType::Dns) && !request.has_name(NameType::Ip) => {
                Err("DNS or IP subjectAltName is required".to_owned())
            }
            Signer::KubeletServing => check_node(request, &[email, uri], usages, "server auth"),
            Signer::KubeletClient => check_node(request, &[dns, email, ip, uri], usages, CLIENT_AUTH),
            Signer::ApiServerClient => {
                match usages.iter().find(|usage| ![CLIENT_AUTH, SIGNATURE, ENCIPHERMENT].contains(usage)) {
                    Some(usage) => Err(format!("invalid usage for client certificate: {usage}")),
                    None if usages.contains(CLIENT_AUTH) => Ok(()),
                    None => Err(format!("missing required usage for client certificate: {CLIENT_AUTH}")),
                }
            }
            Signer::LegacyUnknown => Ok(()),
        }
    }
}

fn check_node(
    request: &Request,
    forbidden_names: &[(NameType, &str)],
    usages: List<'_, String>,
    purpose: &str,
) -> Result<(), String> {
    if request.organizations() != ["system:nodes"] {
        return Err("subject organization is not system:nodes".to_owned());
    }
    if let Some((_, label)) = forbidden_names.iter().find(|(name_type, _)| request.has_name(*name_type)) {
        return Err(format!("{label} subjectAltNames are not allowed"));
    }
    if !request.common_name().starts_with("system:node:") {
        return Err("subject common name does not begin with system:node:".to_owned());
    }
    // Only RSA keys need key encipherment, so it is optional.
    let allowed = BTreeSet::from([purpose, SIGNATURE, ENCIPHERMENT]);
    if usages.iter().chain([ENCIPHERMENT]).collect::<BTreeSet<_>>() != allowed {
        return Err(format!("usages did not match [{}]", Vec::from_iter(allowed).join(" ")));
    }
    Ok(())
}
