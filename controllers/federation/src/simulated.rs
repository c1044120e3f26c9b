//! A member without a cluster, for benchmarks. It has an agent's rights and sends its requests, and every Work is ready at once.

use std::convert::Infallible;
use std::time::Duration;

use fairlead_client::cache::{Change, Reflector};
use fairlead_client::rest::{Event, Selection};
use fairlead_client::typed::{Api, resource};
use fairlead_federation_api::MEMBER;
use fairlead_typed::Kind as _;
use fairlead_typed::coordination_v1::Lease;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use crate::agent::{next_heartbeat, send_status};
use crate::kinds::{Order, Work, WorkSpec, WorkStatus, member_namespace, spec, status};
use crate::{Error, Token, connect, membership};

fn done(work: &WorkSpec, generation: i64) -> WorkStatus {
    let count = work.replicas.unwrap_or(0);
    let status =
        json!({"replicas": count, "updatedReplicas": count, "readyReplicas": count, "availableReplicas": count});
    WorkStatus {
        observed_generation: generation,
        deleted: work.order == Order::Delete,
        observed: true,
        ready: true,
        replicas: count,
        ready_replicas: count,
        status: status.to_string(),
        ..WorkStatus::default()
    }
}

/// Joins and runs until it is dropped.
///
/// # Errors
/// At the first request that fails.
#[fairlead_task::compiled_once]
pub async fn run(token: Token, duration: Duration) -> Result<Infallible, Error> {
    let hub = connect(membership::redeem(&token, token.member()).await?.1.config(0))?;
    let namespace = member_namespace(token.member());
    let (leases, works) = (Api::<Lease>::new(&hub).within(&namespace), hub.api(&resource::<Work>()).within(&namespace));
    let mut lease = Lease::from_object(leases.untyped().get(MEMBER).await?);
    let (mut reflector, mut due) = (Reflector::new(works.clone(), Selection::default()), Instant::now());
    loop {
        let mut orders = match timeout_at(due, reflector.next()).await {
            Ok(Change::Replaced(all)) => all,
            Ok(Change::Event(Event::Added(work) | Event::Modified(work))) => vec![work],
            _ => Vec::new(),
        };
        orders.retain(|work| status::<WorkStatus>(work).observed_generation != work.generation());
        if !orders.is_empty() || Instant::now() >= due {
            // Unlike an agent's, its regular heartbeats keep their pace, so that their cost can be subtracted.
            if Instant::now() >= due {
                due = Instant::now() + duration / 8;
            }
            next_heartbeat(&mut lease, 0, duration);
            lease = leases.update(&lease).await?;
        }
        for work in orders {
            send_status(&works, work.name(), work.uid(), &done(&spec(&work), work.generation())).await?;
        }
    }
}
