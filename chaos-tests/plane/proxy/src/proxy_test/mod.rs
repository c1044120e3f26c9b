//! What the client gets, what the apiserver gets, and what is recorded, for each action.

mod rig;

use std::time::Duration;

use fairlead_api::body::Form;
use fairlead_plane_history::{Event, Item, Key, List, Verb, Version};
use http_body_util::BodyExt as _;

use self::rig::{MAPS, Rig, config_map, encoded, read};
use crate::{Action, Failure, Rule};

const FORMS: [Form; 2] = [Form::Json, Form::Protobuf];
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

#[tokio::test]
async fn only_the_clients_own_certificate_is_forwarded() {
    let rig = Rig::start().await;
    for protocol in PROTOCOLS {
        for identity in rig.identities() {
            assert_eq!(rig.connect(protocol, identity.as_ref()).await.unwrap().update().await, 200);
        }
    }
    let users: Vec<String> = rig.received().iter().map(|line| line.split(' ').nth(1).unwrap().to_owned()).collect();
    assert_eq!(users, ["user", "anonymous", "anonymous"].repeat(2));
}

#[tokio::test]
async fn partition_of_a_server_behind_a_balancer_holds_only_what_goes_to_the_client() {
    let rig = Rig::start().await;
    rig.proxy.set_balancer("one", rig.backends[0]);
    let client = rig.client().await;
    let partition = |server| rig.proxy.inject(Rule::new(Action::Partition).server(server));
    // The rig's certificate has the common name `server`.
    let _other = partition("one");
    assert_eq!(client.update().await, 200);
    let held = partition("server");
    let mut update = std::pin::pin!(client.update());
    tokio::select! {
        _ = &mut update => panic!("the response passed the partition"),
        _ = async { tokio::join!(held.triggered(), rig.until_received(2)) } => held.release(),
    }
    assert_eq!(update.await, 200);
    assert!(rig.events().iter().any(|event| matches!(event, Event::Request(request) if request.server == "server")));
}

#[tokio::test]
async fn writes_are_recorded_with_preconditions_and_epoch() {
    let rig = Rig::start().await;
    let (client, target) = (rig.client().await, format!("{MAPS}/m"));
    let options = r#"{"apiVersion":"v1","kind":"DeleteOptions","preconditions":{"uid":"u","resourceVersion":"5"}}"#;
    for form in FORMS {
        let sent = encoded(&config_map(5), form);
        let echoed = client.send("PUT", &target, form, sent.clone()).await.unwrap();
        assert_eq!(echoed.collect().await.unwrap().to_bytes(), sent);
        client.send("DELETE", &target, form, encoded(options, form)).await.unwrap();
    }
    client
        .send("PATCH", &target, Form::Json, r#"{"metadata":{"uid":"u","resourceVersion":"5"}}"#.into())
        .await
        .unwrap();
    client.send("GET", "/healthz", Form::Json, Vec::new()).await.unwrap();
    let mut verbs = Vec::new();
    for event in rig.events() {
        let Event::Request(request) = event else { continue };
        assert_eq!((request.client.as_str(), request.server.as_str()), ("user", "one"));
        assert_eq!((request.if_uid.as_str(), request.if_rv), ("u", Some(5)), "{request:?}");
        assert_eq!(request.key, Key::new("configmaps", "a", "m"));
        assert_eq!(request.fence, Some((Key::new("leases", "kube-system", "leader"), 4)));
        verbs.push(request.verb);
    }
    assert_eq!(verbs, [Verb::Update, Verb::Delete, Verb::Update, Verb::Delete, Verb::Patch]);
}

#[tokio::test]
async fn compressed_metadata_lists_are_recorded() {
    for form in FORMS {
        let rig = Rig::start().await;
        let target = format!("{MAPS}?resourceVersion=0&limit=500");
        let response = rig.client().await.send("GET", &target, form, Vec::new()).await.unwrap();
        assert_eq!(response.headers()["content-encoding"], "gzip");
        let [Event::Request(request), Event::Response(response)] = &rig.events()[..] else { panic!("two records") };
        let items = vec![Item { name: "m".into(), uid: "u".into(), rv: 8, ..Item::default() }];
        assert_eq!((request.version, &response.list), (Version::Any, &Some(List { rv: 9, items, more: false })));
    }
}

#[tokio::test]
async fn request_actions_decide_the_response_and_the_effect() {
    let busy = Failure::TooManyRequests { retry_after_seconds: 2 };
    for (action, code, effect, recorded) in [
        (Action::Fail(Failure::Gone), 410, false, "410/Client"),
        (Action::Fail(Failure::TooLargeResourceVersion), 504, false, "504/Client"),
        (Action::Fail(Failure::Conflict), 409, false, "409/Client"),
        (Action::Fail(busy), 429, false, "429/Client"),
        (Action::Fail(Failure::Internal), 500, false, "500/Client"),
        (Action::Fail(Failure::Unavailable), 503, false, "503/Client"),
        (Action::Hang, 504, false, "504/Client"),
        (Action::Hold, 200, true, "200/Both"),
        (Action::Delay(Duration::from_millis(1)), 200, true, "200/Both"),
        (Action::TimeoutAfterEffect, 504, true, "200/Server 504/Client"),
        (Action::ResetAfterEffect, 0, true, "200/Server 0/Client"),
        (Action::HangAfterEffect, 200, true, "200/Server 200/Client"),
    ] {
        let rig = Rig::start().await;
        let (client, rule) = (rig.client().await, rig.proxy.inject(Rule::new(action)));
        let release = async {
            rule.triggered().await;
            rule.release();
        };
        assert_eq!(tokio::join!(client.update(), release).0, code, "{action:?}");
        assert_eq!((rig.received().len() == 1, rig.recorded().as_str(), rule.effects()), (effect, recorded, 1));
        let Some(Event::Response(response)) = rig.events().pop() else { panic!("no response") };
        assert_eq!(
            response.reason == "ResourceVersionTooLarge",
            action == Action::Fail(Failure::TooLargeResourceVersion)
        );
        assert!(code != 429 || response.retry_after);
    }
}

#[tokio::test]
async fn every_second_update_conflicts_until_the_rule_is_dropped() {
    let rig = Rig::start().await;
    let client = rig.client().await;
    let rule = rig.proxy.inject(Rule::new(Action::Fail(Failure::Conflict)).verbs(&[Verb::Update]).every(2));
    assert_eq!([client.update().await, client.update().await, client.update().await], [200, 409, 200]);
    drop(rule);
    assert_eq!(client.update().await, 200);
}

#[tokio::test]
async fn a_held_write_is_delivered_after_its_client_has_died() {
    for protocol in PROTOCOLS {
        let rig = Rig::start().await;
        let client = rig.connect(protocol, rig.identities()[0].as_ref()).await.unwrap();
        let rule = rig.proxy.inject(Rule::new(Action::Hold).writes());
        tokio::select! {
            code = client.update() => panic!("a held request got {code}"),
            () = rule.triggered() => {}
        }
        drop(client);
        rig.until_recorded("0/Client").await;
        assert_eq!(rig.received(), [""; 0]);
        rule.release();
        rig.until_recorded("200/Server").await;
        assert_eq!(rig.received(), [format!("one user PUT {MAPS}/m")]);
    }
}

#[tokio::test]
async fn a_partition_stops_requests_until_it_heals() {
    let rig = Rig::start().await;
    let client = rig.client().await;
    let other = rig.proxy.inject(Rule::new(Action::Partition).client("other"));
    assert_eq!(client.update().await, 200);
    let rule = rig.proxy.inject(Rule::new(Action::Partition).client("user"));
    let heal = async {
        rule.triggered().await;
        assert_eq!(rig.received().len(), 1);
        rule.release();
    };
    assert_eq!((tokio::join!(client.update(), heal).0, other.effects()), (200, 0));
}

#[tokio::test]
async fn a_moved_client_reconnects_to_the_first_reachable_apiserver() {
    let rig = Rig::start().await;
    let client = rig.client().await;
    let watch = client.watch(Form::Json).await;
    // The port is bound and does not listen, so connections are refused.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    rig.proxy.set_backend("down", closed.local_addr().unwrap());
    assert_eq!(rig.proxy.move_client("user", &["down"]), 1);
    assert_eq!(read(Form::Json, watch).await, "reset");
    assert!(rig.connect(b"h2", None).await.is_err());
    rig.proxy.move_client("user", &["down", "two"]);
    assert_eq!(rig.client().await.update().await, 200);
    assert_eq!(rig.received().pop().unwrap(), format!("two user PUT {MAPS}/m"));
}

#[tokio::test]
async fn event_actions_change_what_the_client_reads() {
    let second = |action| Rule::new(action).skip(1).limit(1);
    for (rule, expected) in [
        (second(Action::DropEvents), "1 3 i4 b5"),
        (second(Action::DuplicateEvents), "1 2 2 3 i4 b5"),
        (second(Action::ReorderEvents), "1 3 2 i4 b5"),
        (second(Action::CorruptEvents), "1 corrupt 3 i4 b5"),
        (second(Action::DelayEvents(Duration::from_millis(5))), "1 2 3 i4 b5"),
        (second(Action::ErrorEvent(Failure::Gone)), "1 e410"),
        (Rule::new(Action::CloseWatch).limit(1), "reset"),
        (Rule::new(Action::DropBookmarks), "1 2 3 i4"),
    ] {
        for (form, protocol) in FORMS.into_iter().zip(PROTOCOLS) {
            let rig = Rig::start().await;
            let (client, injected) = (rig.connect(protocol, None).await.unwrap(), rig.proxy.inject(rule.clone()));
            let watch = client.watch(form).await;
            rig.feed(form, "1 2 3 i4 b5").await;
            rig.end_watch();
            assert_eq!((read(form, watch).await.as_str(), injected.effects()), (expected, 1), "{rule:?} {form:?}");
            let recorded = rig.recorded();
            let delivered =
                recorded.split(' ').filter_map(|word| word.strip_suffix("/Both").or(word.strip_suffix("/Client")));
            let expected = format!("200 {expected} end").replace("reset ", "");
            assert_eq!(delivered.collect::<Vec<_>>().join(" "), expected);
        }
    }
}

#[tokio::test]
async fn withheld_events_wait_for_release_or_are_lost() {
    let second = |action| Rule::new(action).skip(1).limit(1);
    for (rule, discard, expected) in [
        (second(Action::WithholdEvents), false, "1 2 3"),
        (second(Action::WithholdEvents), true, "1 e410"),
        (Rule::new(Action::StaleCache { revision: 1 }), false, "1 2 3"),
        (Rule::new(Action::WithholdInitialEventsEnd), false, "1 i2 3"),
        (second(Action::HalfOpenWatch), false, "reset"),
    ] {
        let rig = Rig::start().await;
        let (client, injected) = (rig.client().await, rig.proxy.inject(rule.clone()));
        let watch = client.watch(Form::Json).await;
        rig.feed(Form::Json, if expected.contains('i') { "1 i2 3" } else { "1 2 3" }).await;
        rig.end_watch();
        rig.until_recorded("end/Server").await;
        assert_eq!(rig.recorded().replace('i', ""), "200/Both 1/Both 2/Server 3/Server end/Server", "{rule:?}");
        if discard {
            injected.discard()
        } else {
            injected.release()
        }
        // A reset may take unread events with it.
        assert_eq!(read(Form::Json, watch).await.replace("1 reset", "reset"), expected);
        assert!(rig.recorded().ends_with("end/Client"));
    }
}

#[tokio::test]
async fn a_stale_cache_affects_only_reads_that_accept_one() {
    let rig = Rig::start().await;
    let (client, rule) = (rig.client().await, rig.proxy.inject(Rule::new(Action::StaleCache { revision: 7 })));
    for query in ["resourceVersion=0", "limit=1", "watch=1&sendInitialEvents=true"] {
        client.send("GET", &format!("{MAPS}?{query}"), Form::Json, Vec::new()).await.unwrap();
    }
    let expected = ["resourceVersion=7&resourceVersionMatch=Exact", "limit=1"];
    assert_eq!(rig.received(), expected.map(|query| format!("one user GET {MAPS}?{query}")));
    assert_eq!((rig.recorded().as_str(), rule.effects()), ("200/Client 200/Both 422/Client", 1));
}

#[tokio::test]
async fn a_stale_cache_can_serve_gets_and_initial_events() {
    let rig = Rig::start().await;
    let rule = rig.proxy.inject(Rule::new(Action::StaleCache { revision: 9 }).all_cached_reads());
    let client = rig.client().await;
    let get = async |rest: &str| client.send("GET", &format!("{MAPS}{rest}"), Form::Json, Vec::new()).await.unwrap();
    let object = get("/m?resourceVersion=0").await.collect().await.unwrap().to_bytes();
    assert_eq!(crate::decode(&object).unwrap().resource_version(), "8");
    assert!(rig.received()[0].ends_with("name%3Dm&labelSelector=&resourceVersion=9&resourceVersionMatch=Exact"));
    let watch = get("?watch=1&resourceVersion=0").await.into_body();
    let stream = get("?watch=1&resourceVersion=0&sendInitialEvents=true").await.into_body();
    get("/m").await;
    assert_eq!(rule.effects(), 3);
    rule.release();
    assert_eq!([read(Form::Json, watch).await, read(Form::Json, stream).await], ["8 e410", "8 i9 e410"]);
}

#[tokio::test]
async fn the_holder_of_a_lease_is_known_until_it_is_released() {
    let rig = Rig::start().await;
    let client = rig.client().await;
    for (rv, holder, expected) in [(1, "user_1", Some("user")), (2, "", None)] {
        let lease = format!(
            r#"{{"apiVersion":"coordination.k8s.io/v1","kind":"Lease",
            "metadata":{{"name":"l","resourceVersion":"{rv}"}},"spec":{{"holderIdentity":"{holder}"}}}}"#
        );
        client
            .send("PUT", "/apis/coordination.k8s.io/v1/namespaces/a/leases/l", Form::Json, lease.into())
            .await
            .unwrap();
        assert_eq!(rig.proxy.lease_holder("l").as_deref(), expected);
    }
}

#[tokio::test]
async fn an_oversized_request_is_rejected() {
    let rig = Rig::start().await;
    let response = rig.client().await.send("POST", MAPS, Form::Json, vec![b' '; (8 << 20) + 1]).await.unwrap();
    assert_eq!((response.status().as_u16(), rig.received().len()), (413, 0));
}
