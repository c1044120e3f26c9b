//! `fairlead top` and `fairlead du`: who uses the store, and what takes its space.

pub(crate) mod du;
pub(crate) mod top;

use fairlead_store::state::quota::ABOVE_QUOTA;
use fairlead_store_usage::Flows;
use futures::future::join_all;

use super::member::survey::{Survey, Surveyed, client_of, label};
use crate::etcd_flags::Connection;

/// What a member says that does not have the service.
const UNKNOWN_SERVICE: &str = "unknown service";

/// The flows of the members that report them.
pub(super) struct Gathered {
    pub(super) flows: Flows,
    pub(super) reporting: usize,
    /// Each other member, with the reason.
    pub(super) missing: Vec<String>,
}

pub(super) async fn gather(survey: &Survey, connection: &Connection) -> Gathered {
    let ask = async |each: &Surveyed| {
        let (url, _) = each.status.as_ref().map_err(String::clone)?;
        let voter = each.member.is_learner.then_some(survey.voter.as_str());
        let client = client_of(connection, url, voter).map_err(|error| format!("{error:#}"))?;
        client.flows().await.map_err(|error| match error.message() {
            text if text.starts_with(UNKNOWN_SERVICE) => {
                "it runs etcd or Fairlead before 0.7, which count no flows and keep no reserve".to_owned()
            }
            text if text.contains("permission denied") => "this needs the role root".to_owned(),
            _ => format!("{:#}", anyhow::Error::from(error)),
        })
    };
    let responses = join_all(survey.members.iter().map(ask).collect::<Vec<_>>()).await;
    let mut gathered = Gathered { flows: Flows::default(), reporting: 0, missing: Vec::new() };
    for (each, response) in survey.members.iter().zip(responses) {
        match response {
            Ok(flows) => {
                gathered.flows.add(flows);
                gathered.reporting += 1;
            }
            Err(reason) => {
                gathered.missing.push(format!("{}: {}", label(&each.member), reason.replace(char::is_control, " ")));
            }
        }
    }
    gathered
}

/// The largest size among the members, and their quota if they report one.
fn size_and_quota(survey: &Survey) -> String {
    let statuses = survey.members.iter().filter_map(|each| each.status.as_ref().ok());
    let Some((_, status)) = statuses.max_by_key(|(_, status)| status.db_size_in_use) else {
        return "an unknown size".to_owned();
    };
    let size = fairlead_store_usage::bytes(status.db_size_in_use as f64);
    match status.db_size_quota {
        ..=0 => size,
        quota => {
            // The size leaves the leases out, as etcd's does.
            let has_leases = status.db_size_in_use < quota && status.errors.iter().any(|error| error == ABOVE_QUOTA);
            let leases = if has_leases { ", and leases take the rest" } else { "" };
            format!("{size} of its quota of {}{leases}", fairlead_store_usage::bytes(quota as f64))
        }
    }
}
