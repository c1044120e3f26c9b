//! Names the largest flows, so that a report on a slow or full store already has its likely cause.

use fairlead_store_usage::Order;

use super::report::Check;
use crate::etcd_flags::Connection;
use crate::role::member::survey::Survey;
use crate::role::usage::{Gathered, gather};

/// This is information and no check, so it is left out where no member reports any flow.
pub(super) async fn describe(survey: &Survey, connection: &Connection) -> Option<Check> {
    let Gathered { flows, missing, .. } = gather(survey, connection).await;
    let busiest = flows.name_largest(Order::Load).map(|flow| format!("the busiest is {flow}"));
    let writer = flows.name_largest(Order::Written).map(|flow| format!("most was written by {flow}"));
    let refused = flows.name_largest(Order::Refused).map(|flow| format!("most refusals go to {flow}"));
    let mut parts: Vec<_> = [refused, flows.name_heavy_reader().or(busiest), writer].into_iter().flatten().collect();
    if parts.is_empty() {
        return None;
    }
    parts.extend(missing.iter().map(|member| format!("not counted: {member}")));
    Some(Check::new("clients", format!("{:x}", survey.cluster_id), parts.join("; ")))
}
