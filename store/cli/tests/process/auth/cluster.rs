//! Auth on three members: tokens on each, revocation under load, snapshot install, restart, and what is left on disk.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use fairlead_chaos_tests::cluster::process::{Cluster, PATIENT};
use fairlead_chaos_tests::page::Page;
use fairlead_store::storage::log;
use fairlead_test_support::wait::{PATIENCE, eventually};

use super::message::{base64, fields, grant_permission, key, message, name, password, range, role};
use super::session::{
    AUTH_FAILED, BAD_TOKEN, DENIED, NO_USER, OK, OLD_REVISION, ROOT_PASSWORD, Session, USER_PASSWORD, start,
};
use super::settings::contains;

async fn three(args: &[&str]) -> (Cluster, Vec<String>) {
    // No test here waits for an election, and a busy machine must not cause one.
    let args = [args, &PATIENT, &["--unsafe-no-fsync"]].concat();
    let cluster = start(crate::settings::ours(), 3, &args).await;
    let urls = cluster.client_urls();
    (cluster, urls)
}

async fn assert_everywhere(session: &Session, urls: &[String], expected: &str) {
    for url in urls {
        assert_eq!(session.at(url).outcome("KV/Range", key("app/a")).await, expected, "{url}");
        assert_eq!(session.at(url).outcome("KV/Put", key("app/a")).await, expected, "{url}");
    }
}

#[tokio::test]
async fn a_token_is_valid_on_every_member_until_it_is_invalidated_and_no_secret_is_stored() {
    let (cluster, urls) =
        three(&["--log-level=debug", "--warning-unary-request-duration=1ns", "--warning-apply-duration=1ns"]).await;
    let anonymous = Session::new(&urls[0]);
    anonymous.enable().await;
    let (root, alice) = (anonymous.root().await.at(&urls[1]), anonymous.alice().await);
    assert_everywhere(&alice, &urls, OK).await;

    let (secret, index) = alice.token.as_ref().unwrap().split_once('.').unwrap();
    for forged in
        [format!("{secret}.1"), format!("{secret}.{}", u64::MAX), format!("{}.{index}", "A".repeat(16)), String::new()]
    {
        assert_everywhere(&anonymous.with_token(&forged), &urls[..1], BAD_TOKEN).await;
    }

    let changed = "a-new-password-of-alice";
    root.must("Auth/UserChangePassword", password("alice", changed)).await;
    assert_everywhere(&alice, &urls, BAD_TOKEN).await;
    assert_eq!(anonymous.outcome("Auth/Authenticate", password("alice", USER_PASSWORD)).await, AUTH_FAILED);
    let again = anonymous.login("alice", changed).await;
    root.must("Auth/UserDelete", name("alice")).await;
    root.must("Auth/UserAdd", password("alice", changed)).await;
    assert_everywhere(&again, &urls, BAD_TOKEN).await;
    root.must("Auth/AuthDisable", message()).await;
    assert_everywhere(&anonymous, &urls, OK).await;
    anonymous.must("Auth/AuthEnable", message()).await;
    assert_everywhere(&root, &urls, BAD_TOKEN).await;

    for member in cluster.members() {
        member.kill().await.unwrap();
    }
    let member = &cluster.members()[0];
    assert!(contains(member.data_dir(), &base64(b"$2a$04")) && contains(member.log_path(), "rejected a login"));
    for secret in [ROOT_PASSWORD, USER_PASSWORD, changed, secret] {
        assert!(!contains(member.data_dir(), secret) && !contains(member.log_path(), secret), "{secret}");
    }
    assert!(!contains(member.log_path(), "$2a$") && !contains(member.log_path(), &base64(b"$2a$04")));
}

#[tokio::test]
async fn no_write_takes_effect_after_a_revocation() {
    let (_cluster, urls) = three(&[]).await;
    let anonymous = Session::new(&urls[0]);
    anonymous.enable().await;
    let (root, alice) = (anonymous.root().await, anonymous.alice().await);
    let (written, is_revoked) = (AtomicUsize::new(0), AtomicBool::new(false));
    let writers = urls.iter().cycle().take(12).map(async |url| {
        let writer = alice.at(url);
        loop {
            let began_after = is_revoked.load(SeqCst);
            match writer.outcome("KV/Put", key("app/a")).await.as_str() {
                OK if !began_after => drop(written.fetch_add(1, SeqCst)),
                OLD_REVISION => {}
                other => return assert_eq!(other, DENIED),
            }
        }
    });
    let revoking = async {
        assert!(eventually(async || written.load(SeqCst) > 50).await);
        let response = root.must("Auth/RoleDelete", role("app")).await;
        is_revoked.store(true, SeqCst);
        response
    };
    let (_, revocation) = tokio::join!(futures::future::join_all(writers), revoking);
    let revision = |response: &[u8]| fields(fields(response, 1)[0], 3)[0].to_vec();
    for url in &urls {
        assert_eq!(revision(&root.at(url).must("KV/Range", key("app/a")).await), revision(&revocation));
    }
}

#[tokio::test]
async fn auth_survives_a_snapshot_install_and_a_restart() {
    let (cluster, _) = three(&["--snapshot-count=20", "--snapshot-catchup-entries=5"]).await;
    let leader = cluster.wait_leader(PATIENCE).await.unwrap();
    let lagging = cluster.members().iter().find(|member| member.name() != leader).unwrap();
    let (anonymous, url) = (Session::new(&cluster.member(&leader).unwrap().client_url()), lagging.client_url());
    anonymous.enable().await;
    let (root, alice) = (anonymous.root().await, anonymous.alice().await);
    assert_eq!(alice.at(&url).outcome("KV/Range", key("app/a")).await, OK);

    lagging.kill().await.unwrap();
    root.must("Auth/RoleGrantPermission", grant_permission("app", 0, "app/", "app0")).await;
    // The log is purged in steps, some time after it has grown. From then on the leader has only a snapshot to offer.
    let scratch = tempfile::tempdir().unwrap();
    let disk = log::RealDisk::new(scratch.path(), false).unwrap();
    let directory = cluster.member(&leader).unwrap().data_dir().join("member/log");
    let is_purged = eventually(async || {
        for _ in 0..100 {
            root.must("KV/Put", key("filler")).await;
        }
        matches!(log::inspect(&disk, &directory), Ok(Some(log)) if log.state.purged.is_some())
    });
    assert!(is_purged.await, "the leader's log still reaches back to the member");
    lagging.start().await.unwrap();
    let installs = async || Page::of(&url).await.unwrap().sum("etcd_network_snapshot_receive_success");
    assert!(eventually(async || installs().await > 0.0).await, "the member caught up from the log");
    for restart in [false, true] {
        if restart {
            lagging.kill().await.unwrap();
            lagging.start().await.unwrap();
        }
        let there = Session::new(&url);
        assert_eq!(there.outcome("KV/Range", key("app/a")).await, NO_USER);
        let alice = there.alice().await;
        assert_eq!(alice.outcome("KV/Range", key("app/a")).await, OK);
        assert_eq!(alice.outcome("KV/Put", key("app/a")).await, DENIED);
        assert_eq!(there.root().await.outcome("KV/Put", key("app/a")).await, OK);
    }
}

#[tokio::test]
async fn watch_denied_leaves_the_stream_open_and_leases_expire() {
    let cluster = start(crate::settings::ours(), 1, &[]).await;
    let anonymous = Session::new(&cluster.client_urls()[0]);
    anonymous.enable().await;
    let (root, alice) = (anonymous.root().await, anonymous.alice().await);
    let creates = [key("secret"), range("app/", "app0")].map(|request| message().nested(1, "create_request", request));
    let mut stream = alice.stream("Watch/Watch", &creates).await.unwrap();
    let mut next = async || stream.message().await.unwrap().unwrap();

    let denied = next().await;
    let minus_one = [[0xff; 9].as_slice(), &[1]].concat();
    assert_eq!(
        [2, 3, 4].map(|tag| fields(&denied, tag).concat()),
        [minus_one, vec![1], vec![1]],
        "id, created, canceled"
    );
    let created = next().await;
    assert_eq!([3, 4].map(|tag| fields(&created, tag).concat()), [vec![1], vec![]]);

    root.must("KV/Put", key("secret")).await;
    // On a stalled machine the lease may expire before the put.
    let attached = eventually(async || {
        root.outcome("Lease/LeaseGrant", message().number(1, "TTL", 1).number(2, "ID", 7)).await;
        alice.outcome("KV/Put", key("app/a").number(3, "lease", 7)).await == OK
    });
    assert!(attached.await);
    for kind in [vec![], vec![1]] {
        let response = next().await;
        let event = fields(&response, 11)[0];
        assert_eq!(
            (fields(event, 1).concat(), fields(fields(event, 2)[0], 1)[0]),
            (kind, &b"app/a"[..]),
            "put, then delete"
        );
    }
}

#[tokio::test]
async fn a_renewal_needs_permission_for_keys_before_and_after_a_permitted_range() {
    let cluster = start(crate::settings::ours(), 1, &[]).await;
    let anonymous = Session::new(&cluster.client_urls()[0]);
    anonymous.enable().await;
    let (root, alice) = (anonymous.root().await, anonymous.alice().await);
    root.must("Lease/LeaseGrant", message().number(1, "TTL", 600).number(2, "ID", 7)).await;
    let attach = async |name| root.must("KV/Put", key(name).number(3, "lease", 7)).await;
    let renew = async || alice.outcome("Lease/LeaseKeepAlive", message().number(1, "ID", 7)).await;
    for permitted in ["app/", "app/z"] {
        attach(permitted).await;
    }
    for forbidden in ["app", "app0", "secret"] {
        assert_eq!(renew().await, OK);
        attach(forbidden).await;
        let denied = renew().await;
        assert!(denied.contains("permission denied"), "{forbidden}: {denied}");
        root.must("KV/DeleteRange", key(forbidden)).await;
    }
}

/// This is also what a member sees that has not yet applied the entry that enables auth.
#[tokio::test]
async fn anonymous_streams_get_nothing_that_is_written_after_auth_is_enabled() {
    let cluster = start(crate::settings::ours(), 1, &[]).await;
    let anonymous = Session::new(&cluster.client_urls()[0]);
    anonymous.must("KV/Put", key("vote/1")).await;
    let create = message().nested(1, "create_request", range("\0", "\0"));
    let mut watch = anonymous.stream("Watch/Watch", &[create]).await.unwrap();
    let mut observe = anonymous.stream("Election/Observe", &[name("vote")]).await.unwrap();
    assert!(watch.message().await.unwrap().is_some() && observe.message().await.unwrap().is_some());
    anonymous.enable().await;
    anonymous.root().await.must("KV/Put", key("vote/1")).await;
    let canceled = watch.message().await.unwrap().unwrap();
    assert!(fields(&canceled, 6)[0].ends_with(b"user name is empty") && fields(&canceled, 11).is_empty());
    assert_eq!(observe.message().await.unwrap(), None);
}
