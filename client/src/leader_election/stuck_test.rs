//! A leader whose work fails, with renewals that do or do not.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::status::Status;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::*;
use crate::cache::Reflector;
use crate::fake::Server;
use crate::rest::{Error, Reporter, Resource, Selection};

const LEASES: Resource = Resource::namespaced("coordination.k8s.io", "v1", "leases", "Lease");
const WATCHED: [Resource; 3] = [
    Resource::namespaced("", "v1", "pods", "Pod"),
    Resource::namespaced("", "v1", "secrets", "Secret"),
    Resource::namespaced("", "v1", "services", "Service"),
];

/// Of an aggregated API. They outnumber the others.
const AGGREGATED: [Resource; 4] = [
    Resource::cluster("a.example", "v1", "ones", "One"),
    Resource::cluster("a.example", "v1", "twos", "Two"),
    Resource::cluster("a.other.example", "v1", "ones", "One"),
    Resource::cluster("a.third.example", "v1", "ones", "One"),
];

/// Leads for two minutes, of which the server rejects matching requests for `seconds`. Returns when the leader resigned.
async fn resigns_after(rejected: &str, status: Status, seconds: u64) -> Option<u64> {
    resigns_watching(&[&WATCHED[..], &AGGREGATED].concat(), rejected, status, seconds).await
}

/// The same with one watch for each entry of `watched`.
async fn resigns_watching(watched: &[Resource], rejected: &str, status: Status, seconds: u64) -> Option<u64> {
    let server = Server::new(WATCHED.into_iter().chain(AGGREGATED).chain([LEASES]));
    let (lease_duration, renew_deadline) = (Duration::from_secs(90), Duration::from_secs(60));
    let election = Election { lease_duration, renew_deadline, ..Election::new("test", "a") };
    let mut term = Elector::new(&server.client(1), election).acquire().await;
    let (link, mut informers) = (server.link(), JoinSet::new());
    let work = link.client(2).permitted(Arc::new(term.permit().clone()));
    for resource in watched {
        let mut reflector = Reflector::new(work.api(resource), Selection::default());
        informers.spawn(async move {
            loop {
                reflector.next().await;
            }
        });
    }
    sleep(Duration::from_secs(1)).await;
    let (started, stuck) = (Instant::now(), term.stuck(Duration::from_secs(10)));
    let fault = async {
        server.refuse(Some((rejected, status)));
        link.cut();
        sleep(Duration::from_secs(seconds)).await;
        server.refuse(None);
        sleep(Duration::from_secs(120 - seconds)).await;
    };
    tokio::select! {
        loss = term.keep() => panic!("{loss}"),
        () = stuck => Some(started.elapsed().as_secs()),
        () = fault => None,
    }
}

#[tokio::test(start_paused = true)]
async fn leader_resigns_only_if_most_watches_fail_while_its_lease_renews() {
    let not_ready = || Status::too_many_requests("storage is (re)initializing", 1);
    // At the first renewal after 5 s and 10 s.
    assert_eq!(resigns_after("GET /api/v1/", not_ready(), 100).await, Some(15));
    for (why, rejected, status, seconds) in [
        ("a short fault", "GET /api/v1/", not_ready(), 10),
        ("an outage of the store", "/api", not_ready(), 40),
        ("one resource", "GET /api/v1/pods", not_ready(), 100),
        ("a narrow role", "GET /api/v1/", Status::forbidden(&LEASES.group_resource(), "", "no"), 100),
        ("a webhook", "GET /api/v1/", Status::internal("conversion webhook failed"), 100),
        ("aggregated APIs", "GET /apis/a.", Status::service_unavailable("no endpoints"), 100),
        ("overload", "GET /api/v1/", Status::too_many_requests("Too many requests", 1), 100),
    ] {
        assert_eq!(resigns_after(rejected, status, seconds).await, None, "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_resource_never_makes_a_leader_resign_however_many_watches_it_has() {
    let [pods, secrets, _] = WATCHED;
    for watched in [vec![pods.clone()], vec![pods.clone(), pods.clone(), pods, secrets]] {
        let status = Status::service_unavailable("no");
        assert_eq!(resigns_watching(&watched, "GET /api/v1/pods", status, 100).await, None, "{}", watched.len());
    }
}

#[tokio::test(start_paused = true)]
async fn forbidden_watches_do_not_hide_that_the_others_fail() {
    let server = Server::new([LEASES]);
    let term = Elector::new(&server.client(1), Election::new("test", "a")).acquire().await;
    let work = server.client(2).permitted(Arc::new(term.permit().clone()));
    let report = |resource: &Resource, status: Status| {
        let mut reporter = Reporter::new(&work.api(resource));
        reporter.report(Some(&Error::Refused(Box::new(status))));
        reporter
    };
    let forbidden = || Status::forbidden(&LEASES.group_resource(), "", "no");
    let _forbidden = [report(&WATCHED[0], forbidden()), report(&LEASES, forbidden())];
    let _failing = [&WATCHED[1], &WATCHED[2]].map(|resource| report(resource, Status::service_unavailable("no")));
    let stalled = term.permit().work().watching.exceeds(Duration::from_secs(1));
    tokio::time::timeout(Duration::from_secs(2), stalled).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn lease_fails_with_the_work_when_no_new_connection_can_be_made() {
    let server = Server::new(WATCHED.into_iter().chain([LEASES]));
    let (renewing, working) = (server.link(), server.link());
    let mut term = Elector::new(&renewing.client(1), Election::new("test", "a")).acquire().await;
    renewing.refuse_new_connections();
    working.refuse_new_connections();
    let work = working.client(2).permitted(Arc::new(term.permit().clone()));
    work.api(&WATCHED[0]).within("x").get("a").await.unwrap_err();
    let stuck = term.stuck(Duration::from_secs(10));
    tokio::select! {
        loss = term.keep() => assert_eq!(loss, Loss::Late),
        () = stuck => panic!("it has resigned"),
        () = sleep(Duration::from_secs(20)) => panic!("it still leads"),
    }
}
