//! Who may approve, sign and attest for a signer, and who may not be made a master: CertificateApproval, CertificateSigning,
//! ClusterTrustBundleAttest, CertificateSubjectRestriction.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/admission/certificates`, `pkg/certauthorization`.

use std::sync::Arc;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::status::Status;
use fairlead_api::text::quote;
use fairlead_api::user::{MASTERS, User};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::FromDer;

use super::parts::{map, spec, text};
use super::{Operation, Plugin, Review};
use crate::authz::{Attributes, Authorizer, Decision};
use crate::escalation::is_same_but_for_collection;

const GROUP: &str = "certificates.k8s.io";
const REQUESTS: &str = "certificatesigningrequests";
const SIGNERS: GroupResource = GroupResource::of(GROUP, "signers");
/// The signer of certificates with which one is somebody.
const CLIENTS: &str = "kubernetes.io/kube-apiserver-client";

async fn may(authorizer: &dyn Authorizer, user: &Arc<User>, verb: &'static str, signer: &str) -> bool {
    let domain = signer.split('/').next().unwrap_or_default();
    for name in [signer, &format!("{domain}/*")] {
        let asked = Attributes::of_object(user, verb, &SIGNERS, "").named("", name);
        if matches!(authorizer.authorize(&asked).await, Decision::Allow(_)) {
            return true;
        }
    }
    false
}

/// One of the plugins that ask whether a user may do something for a signer.
#[derive(Debug)]
pub(super) struct ForSigner {
    pub(super) authorizer: Arc<dyn Authorizer>,
    pub(super) act: Act,
}

/// What is done for a signer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Act {
    Approve,
    Sign,
    Attest,
}

impl Act {
    /// The signer, if a write does this for one.
    fn signer(self, review: &Review) -> Option<&str> {
        let (object, old) = (review.object.as_ref()?, review.old.as_deref());
        let is_request =
            review.resource_group == GROUP && review.resource == REQUESTS && review.operation == Operation::Update;
        let judged = match self {
            Act::Approve if is_request && review.subresource == "approval" => old?,
            Act::Sign if is_request && review.subresource == "status" && signs(object, old?) => old?,
            Act::Attest if review.is_of(GROUP, "clustertrustbundles") => {
                let is_write = matches!(review.operation, Operation::Create | Operation::Update);
                let is_kept = old.is_some_and(|old| is_same_but_for_collection(object, old));
                (is_write && !is_kept).then_some(object)?
            }
            _ => return None,
        };
        Some(text(spec(judged), "signerName")).filter(|name| self != Act::Attest || !name.is_empty())
    }
}

fn signs(new: &Object, old: &Object) -> bool {
    let (new, old) = (map(&new.fields, "status"), map(&old.fields, "status"));
    new.get("certificate") != old.get("certificate") || new.list("conditions") != old.list("conditions")
}

#[async_trait]
impl Plugin for ForSigner {
    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let Some(signer) = self.act.signer(review) else { return Ok(()) };
        let (verb, what) = match self.act {
            Act::Approve => ("approve", "approve requests with"),
            Act::Sign => ("sign", "sign requests with"),
            Act::Attest => ("attest", "attest for"),
        };
        match may(&*self.authorizer, &review.user, verb, signer).await {
            true => Ok(()),
            false => Err(review.forbidden(&format!("user not permitted to {what} signerName {}", quote(signer)))),
        }
    }
}

/// A certificate request: its subject's organizations and common names.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Subject {
    pub(super) organizations: Vec<String>,
    pub(super) common_name: String,
}

impl Subject {
    /// Of a CertificateSigningRequest.
    pub(super) fn read(request: &Object) -> Result<Subject, String> {
        let pem = STANDARD.decode(text(spec(request), "request")).unwrap_or_default();
        let (_, pem) = parse_x509_pem(&pem).map_err(|_| "PEM block type must be CERTIFICATE REQUEST".to_owned())?;
        let (_, parsed) = X509CertificationRequest::from_der(&pem.contents).map_err(|error| error.to_string())?;
        let subject = &parsed.certification_request_info.subject;
        let organizations = subject.iter_organization().filter_map(|each| Some(each.as_str().ok()?.to_owned()));
        let common_name = subject.iter_common_name().last().and_then(|each| each.as_str().ok()).unwrap_or_default();
        Ok(Subject { organizations: organizations.collect(), common_name: common_name.to_owned() })
    }
}

/// Nobody becomes a master by a certificate of the cluster.
#[derive(Debug)]
pub(super) struct SubjectRestriction;

#[async_trait]
impl Plugin for SubjectRestriction {
    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let is_meant = review.operation == Operation::Create && review.is_of(GROUP, REQUESTS);
        let request = review.object.as_ref().filter(|request| is_meant && text(spec(request), "signerName") == CLIENTS);
        let Some(request) = request else { return Ok(()) };
        let subject = Subject::read(request).map_err(|why| review.forbidden(&format!("failed to parse CSR: {why}")))?;
        match subject.organizations.iter().any(|group| group == MASTERS) {
            true => Err(review.forbidden(&format!("use of {CLIENTS} signer with system:masters group is not allowed"))),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::super::testing::{objects, review, said};
    use super::*;
    use crate::authz::rbac;

    /// A request for a certificate, in YAML.
    pub(crate) fn request(signer: &str, group: &str, name: &str) -> String {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::OrganizationName, group);
        params.distinguished_name.push(DnType::CommonName, name);
        let pem = params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap();
        let pem = STANDARD.encode(pem);
        format!(
            "{{apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, metadata: {{name: r}}, spec: {{signerName: {signer}, request: {pem}}}}}"
        )
    }

    #[tokio::test]
    async fn nobody_becomes_a_master() {
        const NO: &str = r#"certificatesigningrequests.certificates.k8s.io "r" is forbidden: use of kubernetes.io/kube-apiserver-client signer with system:masters group is not allowed"#;
        for (signer, group, expected) in [(CLIENTS, "devs", ""), (CLIENTS, MASTERS, NO), ("example.com/x", MASTERS, "")]
        {
            assert_eq!(
                said(&SubjectRestriction, &mut review(&request(signer, group, "n"), None)).await,
                expected,
                "{signer}"
            );
        }
    }

    #[tokio::test]
    async fn signers_are_served_by_who_may() {
        const POLICY: &str = "
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: ca},
 rules: [{apiGroups: [certificates.k8s.io], resources: [signers], verbs: [approve, sign, attest], resourceNames: [a.com/*]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: ca},
 roleRef: {kind: ClusterRole, name: ca}, subjects: [{kind: User, name: joe}]}";
        let memory = objects("").await;
        let authorizer: Arc<dyn Authorizer> = rbac::testing::following(&memory, POLICY).await;
        let head = "apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, metadata: {name: r}, spec: {signerName: ";
        let trust = "{apiVersion: certificates.k8s.io/v1beta1, kind: ClusterTrustBundle, metadata: {name: r}, spec: {signerName: b.com/x, trustBundle: x}}";
        for (act, subresource, signer, expected) in [
            (Act::Approve, "approval", "a.com/x", ""),
            (
                Act::Approve,
                "approval",
                "b.com/x",
                r#"user not permitted to approve requests with signerName "b.com/x""#,
            ),
            (Act::Sign, "status", "b.com/x", r#"user not permitted to sign requests with signerName "b.com/x""#),
        ] {
            let old = format!("{{{head}{signer}}}}}");
            let new = format!("{{{head}{signer}}}, status: {{certificate: eA==}}}}");
            let mut write = review(&new, Some(&old));
            write.subresource = subresource.into();
            let said = said(&ForSigner { authorizer: Arc::clone(&authorizer), act }, &mut write).await;
            assert_eq!(said.split_once("forbidden: ").map_or("", |(_, why)| why), expected, "{act:?} {signer}");
        }
        let said = said(&ForSigner { authorizer, act: Act::Attest }, &mut review(trust, None)).await;
        assert!(said.ends_with(r#"user not permitted to attest for signerName "b.com/x""#), "{said}");
    }
}
