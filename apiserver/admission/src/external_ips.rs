//! DenyServiceExternalIPs: nobody takes addresses that are not the cluster's.
//!
//! Source: k8s.io/kubernetes `plugin/pkg/admission/network/denyserviceexternalips`.

use async_trait::async_trait;
use fairlead_api::status::Status;

use super::parts::spec;
use super::{Operation, Plugin, Review};

/// Refuses services with external addresses that they did not have before.
#[derive(Debug)]
pub(super) struct DenyServiceExternalIps;

#[async_trait]
impl Plugin for DenyServiceExternalIps {
    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let is_write = matches!(review.operation, Operation::Create | Operation::Update);
        let Some(service) = review.object.as_ref().filter(|_| is_write && review.is_of("", "services")) else {
            return Ok(());
        };
        let had = |address: &str| {
            review.old.as_ref().is_some_and(|old| spec(old).texts("externalIPs").any(|known| known == address))
        };
        match spec(service).texts("externalIPs").all(had) {
            true => Ok(()),
            false => Err(review.forbidden("Use of external IPs is denied by admission control")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{review, said};
    use super::*;

    #[tokio::test]
    async fn addresses_may_be_kept_and_not_added() {
        let service = |ips: &str| {
            format!("{{apiVersion: v1, kind: Service, metadata: {{name: a}}, spec: {{externalIPs: [{ips}]}}}}")
        };
        const NO: &str = r#"services "a" is forbidden: Use of external IPs is denied by admission control"#;
        for (ips, old, expected) in [
            ("", None, ""),
            ("1.1.1.1", None, NO),
            ("1.1.1.1", Some("1.1.1.1, 2.2.2.2"), ""),
            ("1.1.1.1, 3.3.3.3", Some("1.1.1.1"), NO),
        ] {
            let old = old.map(service);
            let said = said(&DenyServiceExternalIps, &mut review(&service(ips), old.as_deref())).await;
            assert_eq!(said, expected, "{ips} {old:?}");
        }
    }
}
