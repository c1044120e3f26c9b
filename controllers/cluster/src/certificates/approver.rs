//! The approving controller: approves a request for a kubelet client certificate if its author is authorized to have one.

use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::typed::{Api, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::authorization_v1::{ResourceAttributes, SubjectAccessReview};
use fairlead_typed::certificates_v1::CertificateSigningRequest;

use super::request::Request;
use super::{ACCOUNT, Signer, WORKERS, condition, has_condition, watch};
use crate::Settings;

/// The subresource on which the author needs `create`, and the message of the approval.
const RENEWAL: (&str, &str) =
    ("selfnodeclient", "Auto approving self kubelet client certificate after SubjectAccessReview.");
const BOOTSTRAP: (&str, &str) = ("nodeclient", "Auto approving kubelet client certificate after SubjectAccessReview.");

struct Approver {
    requests: Lister<CertificateSigningRequest>,
    clock: Clock,
}

pub(crate) async fn run(context: Context, _: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("certificate_approving", ACCOUNT)?;
    let requests = watch(&mut controller);
    controller.run(WORKERS, Approver { requests, clock: context.clock() }).await
}

/// The permissions of which one suffices to approve the request; none if it is not this controller's to approve.
pub(super) fn permissions(csr: &CertificateSigningRequest) -> &'static [(&'static str, &'static str)] {
    let spec = csr.spec();
    let is_decided =
        has_condition(csr, "Approved") || has_condition(csr, "Denied") || !csr.status().certificate().is_empty();
    if is_decided || spec.signer_name() != Signer::KubeletClient.name() {
        return &[];
    }
    let request = Request::parse(&spec.request()).ok();
    match request.filter(|request| Signer::KubeletClient.check(request, spec.usages()).is_ok()) {
        Some(request) if request.common_name() == spec.username() => &[RENEWAL, BOOTSTRAP],
        Some(_) => &[BOOTSTRAP],
        None => &[],
    }
}

pub(super) fn review(csr: &CertificateSigningRequest, subresource: &str) -> SubjectAccessReview {
    let attributes = ResourceAttributes::default()
        .with_group(CertificateSigningRequest::GROUP)
        .with_version("*")
        .with_resource("certificatesigningrequests")
        .with_subresource(subresource)
        .with_verb("create");
    let mut review = SubjectAccessReview::default();
    let (spec, author) = (review.spec_mut(), csr.spec());
    spec.set_user(author.username());
    spec.set_uid(author.uid());
    spec.set_groups(author.groups());
    spec.set_extra(author.extra().iter().map(|(key, values)| (key, values.iter().map(str::to_owned).collect())));
    spec.set_resource_attributes(attributes);
    review
}

impl Reconciler for Approver {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(csr) = self.requests.get(key) else { return Ok(Next::Done) };
        let permissions = permissions(&csr);
        for (subresource, message) in permissions {
            // A review is not stored, so it bypasses the writer.
            let response = Api::new(writer.client()).create(&review(&csr, subresource)).await?;
            if response.status().allowed() {
                let mut approved = csr.to_mut();
                approved.status_mut().set_condition(condition("Approved", "AutoApproved", message, self.clock.now()));
                writer.update_subresource("approval", &approved).await?;
                return Ok(Next::Done);
            }
        }
        // The permission may be granted later.
        Ok(if permissions.is_empty() { Next::Done } else { Next::Retry })
    }
}
