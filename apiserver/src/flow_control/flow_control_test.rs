//! The door: classes, limits, and what a flood does to others.

use std::time::Duration;

use futures::future::join_all;
use http::Method;

use super::*;
use crate::bootstrap::{defaults, mandatory};
use crate::objects::Objects as _;
use crate::objects::memory::Memory;

#[derive(Debug)]
struct Nothing;

impl Sizes for Nothing {
    fn stored(&self, _: &Info) -> Option<Stored> {
        None
    }
}

pub(super) fn control(total: u32) -> Arc<FlowControl> {
    Arc::new(FlowControl::new(total, &defaults(), Arc::new(Nothing), metrics::Flow::default()))
}

pub(super) fn info(method: &Method, url: &str) -> Info {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    Info::read(method, path, query).unwrap()
}

pub(super) fn user(name: &str, groups: &[&str]) -> User {
    User { name: name.into(), groups: groups.iter().map(|group| (*group).to_owned()).collect(), ..User::default() }
}

#[test]
fn requests_find_the_schema_that_upstream_finds() {
    let config = control(600).config();
    let all = "system:authenticated";
    let account = "system:serviceaccount:kube-system:a";
    for (who, groups, method, url, expected) in [
        ("admin", &["system:masters"][..], Method::GET, "/api/v1/pods", "exempt"),
        ("joe", &[all], Method::GET, "/livez", "probes"),
        ("joe", &[all], Method::GET, "/livez/ping", "probes"),
        ("joe", &[all], Method::GET, "/livezz", "global-default"),
        ("joe", &[all], Method::GET, "/api/v1/pods", "global-default"),
        ("system:node:a", &["system:nodes", all], Method::PATCH, "/api/v1/nodes/a/status", "system-node-high"),
        ("system:node:a", &["system:nodes", all], Method::GET, "/api/v1/pods", "system-nodes"),
        ("system:kube-scheduler", &[all], Method::GET, "/api/v1/pods", "kube-scheduler"),
        (
            "system:kube-scheduler",
            &[all],
            Method::PUT,
            "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/x",
            "system-leader-election",
        ),
        (account, &["system:serviceaccounts", all], Method::GET, "/api/v1/pods", "kube-system-service-accounts"),
        (
            "system:serviceaccount:a:b",
            &["system:serviceaccounts", all],
            Method::GET,
            "/api/v1/pods",
            "service-accounts",
        ),
        ("nobody", &[], Method::GET, "/api/v1/pods", ""),
    ] {
        let (info, user) = (info(&method, url), user(who, groups));
        let found = config.schemas.iter().find(|(schema, _)| schema.fits(&info, &user));
        assert_eq!(found.map_or("", |(schema, _)| schema.name.as_str()), expected, "{who} {url}");
    }
}

#[test]
fn levels_have_the_seats_of_their_shares() {
    let config = control(600).config();
    let seats = |name: &str| config.levels[name].seats;
    assert_eq!(seats("workload-low"), Seats { nominal: 245, lower: 24, upper: 845 });
    assert_eq!(seats("catch-all").nominal, 13);
    assert_eq!(seats("exempt"), Seats { nominal: 0, lower: 0, upper: 600 });
}

/// The rule of the house: who floods at ten times the capacity is refused, and nobody else is.
#[tokio::test(start_paused = true)]
async fn a_flood_is_refused_and_its_neighbour_never() {
    const WORK: Duration = Duration::from_millis(100);
    let control = control(60);
    // How many could be served in the time, by all seats that the level may ever have.
    let capacity = 60 * 10;
    let ask = |name: &'static str, count: u32| {
        let control = Arc::clone(&control);
        async move {
            let (info, user) = (info(&Method::GET, "/api/v1/pods"), user(name, &["system:authenticated"]));
            let one = |number: u32| {
                let (control, info, user) = (Arc::clone(&control), info.clone(), user.clone());
                async move {
                    tokio::time::sleep(Duration::from_secs(10) * number / count).await;
                    let deadline = Instant::now() + Duration::from_secs(15);
                    let seat = control.enter(Urgency::of(&info, &user), &info, &user, deadline).await.1;
                    tokio::time::sleep(if seat.is_ok() { WORK } else { Duration::ZERO }).await;
                    seat.is_ok()
                }
            };
            let served = join_all((0..count).map(one)).await;
            served.into_iter().filter(|is_served| *is_served).count()
        }
    };
    let (flood, neighbour) = tokio::join!(ask("flood", capacity * 10 * 10), ask("neighbour", 100));
    assert_eq!(neighbour, 100, "the neighbour is served, always");
    assert!(flood < capacity as usize * 10 * 10 / 2, "most of the flood is refused: {flood} were served");
    assert!(flood > 500, "and it has what is left: {flood}");
}

#[tokio::test(start_paused = true)]
async fn who_waits_too_long_or_gives_up_takes_no_seat_with_it() {
    let control = control(1);
    let (info, user) = (info(&Method::GET, "/api/v1/pods"), user("joe", &["system:authenticated"]));
    let soon = || Instant::now() + Duration::from_secs(5);
    let seat = control.enter(Urgency::of(&info, &user), &info, &user, soon()).await.1.unwrap();
    assert_eq!(control.enter(Urgency::of(&info, &user), &info, &user, soon()).await.1.unwrap_err(), Refused::NoTime);
    {
        let mut waiting = Box::pin(control.enter(Urgency::of(&info, &user), &info, &user, soon()));
        assert!(futures::poll!(waiting.as_mut()).is_pending());
    }
    let mut told_and_gone = Box::pin(control.enter(Urgency::of(&info, &user), &info, &user, soon()));
    assert!(futures::poll!(told_and_gone.as_mut()).is_pending());
    drop(seat);
    drop(told_and_gone);
    assert!(control.enter(Urgency::of(&info, &user), &info, &user, soon()).await.1.is_ok());
}

#[tokio::test(start_paused = true)]
async fn people_can_see_who_waits_and_where() {
    let control = control(1);
    let (info, user) = (info(&Method::GET, "/api/v1/namespaces/a/pods"), user("joe", &["system:authenticated"]));
    let soon = || Instant::now() + Duration::from_secs(5);
    let _seat = control.enter(Urgency::of(&info, &user), &info, &user, soon()).await.1.unwrap();
    let mut waiting = Box::pin(control.enter(Urgency::of(&info, &user), &info, &user, soon()));
    assert!(futures::poll!(waiting.as_mut()).is_pending());
    let rows = |name: &str, details| {
        let text = control.dump(name, details).unwrap();
        let words = |line: &str| line.split(',').map(|cell| cell.trim().to_owned()).collect::<Vec<_>>();
        text.lines().map(words).filter(|row| row[0] == "global-default").collect::<Vec<_>>()
    };
    assert_eq!(rows("dump_priority_levels", false), [["global-default", "1", "false", "false", "1", "1"]]);
    let queues = rows("dump_queues", false);
    assert_eq!(queues.iter().filter(|row| row[2] == "1" && row[6] == "1").count(), 1, "{queues:?}");
    let [request]: [Vec<String>; 1] = rows("dump_requests", true).try_into().unwrap();
    assert_eq!([&request[1], &request[4], &request[9], &request[10]], ["global-default", "joe", "joe", "list"]);
    assert_eq!(request[11..], ["/api/v1/namespaces/a/pods", "a", "", "v1", "pods", ""]);
    drop(waiting);
    assert_eq!(rows("dump_requests", false).len(), 0);
    assert_eq!(control.dump("dump_all", false), None);
}

#[tokio::test(start_paused = true)]
async fn the_feed_follows_objects_and_says_which_dangle() {
    let (control, objects) = (control(600), Memory::default());
    let schemas = fairlead_api::gvk::GroupResource::of("flowcontrol.apiserver.k8s.io", "flowschemas");
    let levels = fairlead_api::gvk::GroupResource::of("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations");
    for object in defaults() {
        let resource = if object.kind.kind == "FlowSchema" { &schemas } else { &levels };
        if object.name() != "catch-all" && object.name() != "workload-low" {
            objects.create(resource, object).await.unwrap();
        }
    }
    let shutdown = tokio_util::sync::CancellationToken::new();
    let feed = Feed::new(Arc::clone(&control), Arc::new(objects.clone()), mandatory());
    let feed = fairlead_task::spawn(feed.run(shutdown.clone()));
    tokio::time::sleep(Duration::from_secs(1)).await;
    let config = control.config();
    assert!(config.levels.contains_key("catch-all") && !config.levels.contains_key("workload-low"));
    let condition = |name: &'static str| {
        let (objects, schemas) = (objects.clone(), schemas.clone());
        async move {
            let schema = objects.get(&schemas, "", name).await.unwrap().unwrap();
            let conditions = schema.fields.get("status").unwrap().at(&["conditions"]).unwrap().as_list().unwrap();
            conditions[0].at(&["status"]).unwrap().as_str().unwrap().to_owned()
        }
    };
    assert_eq!((condition("service-accounts").await, condition("exempt").await), ("True".into(), "False".into()));
    shutdown.cancel();
    feed.await.unwrap();
}

#[test]
fn only_the_routine_writes_of_programs_are_paced() {
    let (node, admin) = (user("system:node:a", &["system:nodes"]), user("admin", &["system:masters"]));
    let manager = user("system:kube-controller-manager", &["system:masters"]);
    let account = user("system:serviceaccount:a:b", &["system:serviceaccounts"]);
    for (user, method, url, expected) in [
        (&node, Method::PUT, "/apis/coordination.k8s.io/v1/namespaces/a/leases/a", Urgency::Election),
        (&account, Method::GET, "/api/v1/namespaces/a/endpoints/a", Urgency::Election),
        (&account, Method::GET, "/apis/coordination.k8s.io/v1/leases", Urgency::Prompt),
        (&node, Method::POST, "/api/v1/namespaces/a/serviceaccounts/a/token", Urgency::Prompt),
        (&node, Method::PATCH, "/api/v1/nodes/a/status", Urgency::Prompt),
        (&node, Method::POST, "/apis/authorization.k8s.io/v1/subjectaccessreviews", Urgency::Prompt),
        (&node, Method::GET, "/api/v1/pods", Urgency::Prompt),
        (&admin, Method::POST, "/api/v1/namespaces/a/events", Urgency::Prompt),
        (&node, Method::PATCH, "/api/v1/namespaces/a/pods/a/status", Urgency::Paced),
        (&manager, Method::DELETE, "/api/v1/namespaces/a/events", Urgency::Paced),
        (&account, Method::POST, "/apis/example.com/v1/namespaces/a/leases", Urgency::Paced),
        (&account, Method::POST, "/apis/events.k8s.io/v1/namespaces/a/events", Urgency::Dispensable),
    ] {
        assert_eq!(Urgency::of(&info(&method, url), user), expected, "{method} {url}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_stalls_or_calls_out_returns_its_permit() {
    use fairlead_apiserver_base::pacing::{HOLD_MAX, hold, release};
    let permits = Arc::new(tokio::sync::Semaphore::new(1));
    for stalls in [true, false] {
        let write = async {
            assert_eq!(permits.available_permits(), 0);
            if stalls {
                tokio::time::sleep(HOLD_MAX * 2).await
            } else {
                release()
            }
            assert_eq!(permits.available_permits(), 1);
        };
        hold(Arc::clone(&permits).try_acquire_owned().unwrap(), write).await;
    }
}
