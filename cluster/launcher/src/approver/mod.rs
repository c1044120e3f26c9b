//! Approves the nodes' requests for certificates, except the renewals of client certificates, which the controller manager approves.
//!
//! Every server runs this; the second approval of a request is a conflict.

mod deletions;
mod joining;
mod serving;

use std::time::Duration;

use fairlead_client::cache::InformerOptions;
use fairlead_client::rest::{self, Client};
use fairlead_client::typed::{Api, Delta, Informer};
use fairlead_errors::chain;
use fairlead_typed::certificates_v1::{CertificateSigningRequest, CertificateSigningRequestCondition};
use tokio_util::sync::CancellationToken;

use crate::error::retry;

/// Pending requests are checked again at this interval.
const RESYNC: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// With the reason.
    Approved(&'static str),
    KeyRevoked,
}

/// Never returns. `lifetime` is that of the certificates.
pub(crate) async fn run(client: &Client, lifetime: Duration) {
    let informer = Informer::new(&Api::<CertificateSigningRequest>::new(client), InformerOptions::default());
    let mut changes = informer.changes(Some(RESYNC));
    let review_all = async {
        while let Some(delta) = changes.next().await {
            if let Delta::Added(request) | Delta::Updated { new: request, .. } = delta
                && let Err(error) = review(client, &request).await
                && !error.is_conflict()
            {
                tracing::warn!(request = request.name(), error = chain(&error), "cannot approve a node's certificate");
            }
        }
    };
    let withdraw = async {
        let goal = "the end of the approval of any name";
        drop(retry(goal, Duration::MAX, async || joining::withdraw_general_approval(client).await).await);
    };
    tokio::join!(
        informer.run(CancellationToken::new()),
        review_all,
        withdraw,
        deletions::keep_pruning(client, lifetime)
    );
}

async fn review(client: &Client, request: &CertificateSigningRequest) -> Result<(), rest::Error> {
    let serving = serving::review(client, request).await?.map(Verdict::Approved);
    let (type_, reason, message) = match serving.or(joining::review(client, request).await?) {
        Some(Verdict::Approved(message)) => ("Approved", "AutoApproved", message),
        Some(Verdict::KeyRevoked) => ("Denied", "KeyRevoked", "This key was revoked when its Node was deleted."),
        None => return Ok(()),
    };
    let condition = CertificateSigningRequestCondition::default().with_type(type_).with_status("True");
    let mut decided = request.clone();
    decided.status_mut().set_condition(condition.with_reason(reason).with_message(message));
    Api::new(client).subresource("approval").update(&decided).await.map(drop)
}
