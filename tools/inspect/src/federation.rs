//! `why` on a federation's hub, where an object has a Placement and no pods.

use fairlead_api::object::Object;
use fairlead_errors::chain;
use fairlead_explain::why::{Report, Verdict};
use fairlead_federation_api::{Assignment, GROUP, ObjectId, Placed};

use crate::Session;

/// `None` if the cluster is no hub, or the usual rules apply to the object.
pub(crate) async fn explain(session: &Session, object: &Object) -> Option<Report> {
    let is_hub = session.kinds().await.ok()?.iter().any(|kind| kind.resource.group_version.group == GROUP);
    if !is_hub || object.deletion_timestamp().is_some() {
        return None;
    }
    let id = format!("{}/{}", object.kind.kind.to_lowercase(), object.name());
    let needs_members = matches!(&*object.kind.group, "apps" | "batch") && object.owner_references().is_empty();
    let report = match fairlead_federation_api::object(&session.client, &ObjectId::of(object)).await {
        Ok(placed) => judge(&id, &placed?, needs_members)?,
        Err(error) => {
            Report::new(Verdict::Unknown, "Unknown", format!("cannot read the Placement of {id}: {}", chain(&error)))
        }
    };
    Some(report.sanitized())
}

fn judge(id: &str, placed: &Placed, needs_members: bool) -> Option<Report> {
    let mut report = match (placed.problems.first(), placed.clusters.iter().find(|each| each.state != "Ready")) {
        (Some(problem), _) => Report::new(Verdict::Problem, &problem.reason, problem.message.clone()),
        (None, Some(Assignment { cluster, state, .. })) => match state.as_str() {
            "Progressing" | "Pending" | "Failed" | "Deleting" => Report::new(
                Verdict::Unknown,
                "Unknown",
                format!("{id} is {state} in the member {cluster}; run why in that cluster"),
            ),
            _ => Report::new(Verdict::Problem, "MemberNotReady", format!("the member {cluster} is {state}")),
        },
        (None, None) if placed.policy.is_empty() && placed.clusters.is_empty() => {
            let summary = format!("no placement policy selects {id}, and a hub runs no pods");
            needs_members.then(|| Report::new(Verdict::Problem, "NotPlaced", summary))?
        }
        (None, None) => Report::new(Verdict::Healthy, "Healthy", format!("{id} is ready in all its clusters")),
    };
    report.evidence.extend(placed.clusters.iter().map(|each| {
        let counts = each.replicas.map(|wanted| format!(", {} of {wanted} ready", each.ready_replicas));
        format!("{}: {}{} ({})", each.cluster, each.state, counts.unwrap_or_default(), each.why)
    }));
    report.evidence.extend(placed.problems.iter().skip(1).map(|problem| format!("also: {}", problem.message)));
    Some(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_placement_decides() {
        for (status, reason) in [
            ("{}", "NotPlaced"),
            (r#"{"clusters": [{"state": "Ready"}]}"#, "Healthy"),
            (r#"{"clusters": [{"state": "Ready"}, {"state": "Held"}]}"#, "MemberNotReady"),
            (r#"{"clusters": [{"state": "Progressing"}]}"#, "Unknown"),
            (r#"{"problems": [{"reason": "NoCluster"}]}"#, "NoCluster"),
        ] {
            assert_eq!(judge("a/b", &serde_json::from_str(status).unwrap(), true).unwrap().reason, reason);
        }
        assert!(judge("a/b", &Placed::default(), false).is_none());
    }
}
