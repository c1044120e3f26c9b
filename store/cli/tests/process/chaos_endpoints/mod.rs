//! `fairlead chaos run --endpoints` on stores that the tests start: no false alarm, no missed fault, and no harm to others.

mod broken;
mod proxy;

use fairlead_chaos_tests::cluster::process::{Config, PATIENT, Port, Target};
use fairlead_etcd_client::pb::kv_client::KvClient;
use fairlead_etcd_client::{Credentials, authpb, kv};
use fairlead_test_support::endpoints::{Run, SECRET, balance, config, contents, start, write_and_compact};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;

use crate::PROGRAM;

/// Two runs with one seed, one of them through a load balancer, while a follower restarts and a client writes and compacts.
async fn passes_while_in_use(mut config: Config) -> Run {
    config.args.extend(PATIENT.map(str::to_owned));
    let (cluster, endpoints, client) = start(config).await;
    // The ID that the load's first lease has in the history.
    client.lease_grant(3_600, 18_000_001).await.unwrap();
    for key in ["r/0", "/fairlead-chaos/other", "~"] {
        client.put(kv::put(key, SECRET)).await.unwrap();
    }
    let leader = cluster.wait_leader(std::time::Duration::from_secs(60)).await.unwrap();
    let follower = cluster.members().iter().find(|member| member.name() != leader).unwrap();
    let (port, leader) = (Port::reserve().unwrap(), cluster.member(&leader).unwrap().client_url());
    let balancer = format!("{},{endpoints}", port.address());
    tokio::spawn(write_and_compact(client.only(&leader).unwrap()));
    tokio::spawn(balance(port, follower.client_url(), leader));

    let (mut direct, mut balanced) = (Run::held(&endpoints, &[]), Run::held(&balancer, &[]));
    tokio::join!(direct.puts(60), balanced.puts(60));
    follower.kill().await.unwrap();
    direct.until(|run| run.read("output").contains(&format!("{}: writes have stopped", follower.client_url()))).await;
    follower.start().await.unwrap();
    direct.puts(60).await;
    balanced.finish(0, &["several members responded at endpoint 1"]).await;
    direct.finish(0, &["the leader is http", "writes resumed after a gap", "I-09 hash: HashKV would read"]).await;

    assert_eq!(contents(&client.only(&follower.client_url()).unwrap()).await, (4, 1));
    assert_eq!(client.range(kv::key("r/0")).await.unwrap().kvs[0].version, 1);
    for checker in ["revision order", "durable", "reliable", "completion", "lease renewal", "liveness"] {
        assert_eq!(direct.word(checker), "kept", "{checker}");
    }
    direct
}

#[tokio::test]
async fn our_store_passes_while_in_use_and_its_history_can_be_checked_again() {
    let run = passes_while_in_use(config(3)).await;
    assert_eq!([run.again("check").await, run.again("report").await, run.again("replay").await], [0, 0, 4]);
    let summary: serde_json::Value = serde_json::from_str(&run.saved("json")).unwrap();
    let requests = run.saved("jsonl").matches(r#""invoke""#).count() as u64;
    // Two thirds of the default rate, and the first group.
    assert!(requests <= summary["duration_ms"].as_u64().unwrap() * 134 / 1_000 + 8, "{requests}");
}

#[tokio::test]
async fn etcd_passes_while_in_use() {
    let Ok(target) = Target::etcd() else { return fairlead_dev::skip!("no etcd to check") };
    passes_while_in_use(Config { target, args: Vec::new(), ..config(3) }).await;
}

#[tokio::test]
async fn planted_bug_is_found_among_other_clients_writes() {
    let env = vec![("FAIRLEAD_PLANTED".to_owned(), "M-19".to_owned())];
    let (_cluster, endpoint, client) = start(Config { env, ..config(1) }).await;
    tokio::spawn(write_and_compact(client));
    let mut run = Run::held(&endpoint, &[]);
    run.puts(100).await;
    run.finish(1, &["in two responses"]).await;
    assert_eq!(run.again("check").await, 1);
}

#[tokio::test]
async fn restored_backup_is_a_violation_and_the_next_run_passes() {
    let (cluster, endpoint, client) = start(config(1)).await;
    let member = &cluster.members()[0];
    let snapshot = async |verb: &str, flags: &[&str]| {
        let mut command = Command::new(PROGRAM);
        let output = command.args(["snapshot", verb]).arg(cluster.dir().join("backup.db")).args(flags).output().await;
        assert!(output.as_ref().unwrap().status.success(), "{output:?}");
    };
    let (peer, data) = (member.peer_url(), member.data_dir().to_str().unwrap());
    let peers = format!("--initial-cluster=n1={peer}");
    let flags = ["--name=n1", &peers, "--initial-advertise-peer-urls", &peer, "--data-dir", data];
    for bump in [&[][..], &["--bump-revision=1000000000000", "--mark-compacted"]] {
        let mut run = Run::held(&endpoint, &[]);
        run.puts(10).await;
        snapshot("save", &["--overwrite", "--endpoints", &endpoint]).await;
        run.puts(60).await;
        member.kill().await.unwrap();
        std::fs::remove_dir_all(data).unwrap();
        snapshot("restore", &[&flags, bump].concat()).await;
        member.start().await.unwrap();
        run.finish(1, &["VIOLATED"]).await;
        assert_eq!(run.word("durable"), "broken", "{bump:?}");
        assert_eq!(contents(&client).await.0, 0);
    }
    let mut run = Run::held(&endpoint, &[]);
    run.puts(30).await;
    run.finish(0, &[]).await;
}

#[tokio::test]
async fn user_needs_rights_on_the_prefix_only_and_logs_in_again() {
    let (_cluster, endpoint, client) = start(Config { args: vec!["--bcrypt-cost=4".to_owned()], ..config(1) }).await;
    for name in ["root", "tester"] {
        client.user_add(name, Some(SECRET)).await.unwrap();
        client.role_add(name).await.unwrap();
        client.user_grant_role(name, name).await.unwrap();
    }
    for (key, kind) in [("mine/", authpb::permission::Type::Readwrite), ("read/", authpb::permission::Type::Read)] {
        client.role_grant_permission("tester", kind, kv::prefix(key)).await.unwrap();
    }
    client.auth_enable().await.unwrap();
    let (root, user) = (client.with_credentials(Credentials::new("root", SECRET)), format!("--user=tester:{SECRET}"));
    for (flags, text) in [
        (&[][..], "check --user"),
        (&["--user=tester:wrong"], "authentication failed"),
        (&[&user], "readwrite permission on the prefix /fairlead-chaos/"),
        (&[&user, "--prefix=read/"], "cannot write to"),
    ] {
        Run::start(&endpoint, None, flags).finish(4, &[text]).await;
    }
    let mut run = Run::held(&endpoint, &[&user, "--prefix=mine/"]);
    run.puts(20).await;
    let token = client.authenticate(&Credentials::new("tester", SECRET)).await.unwrap();
    // Invalidates the user's tokens.
    root.user_change_password("tester", SECRET).await.unwrap();
    run.puts(40).await;
    run.finish(0, &[]).await;
    // The history need not show this error: a write in flight is rejected for its auth revision, which renews the token too.
    let mut stale = tonic::Request::new(kv::key("mine/"));
    stale.metadata_mut().insert("token", token.parse().unwrap());
    let channel = tonic::transport::Endpoint::from_shared(endpoint).unwrap().connect_lazy();
    assert_eq!(KvClient::new(channel).range(stale).await.unwrap_err().message(), "etcdserver: invalid auth token");
    assert_eq!(contents(&root).await, (0, 0));
}

#[tokio::test]
async fn wrong_endpoints_and_flags_are_named_before_any_write() {
    let ((_one, endpoint, client), (_other, other, _)) = tokio::join!(start(config(1)), start(config(1)));
    let port = Port::reserve().unwrap();
    let (closed, both) = (port.address().to_string(), format!("{endpoint},{other}"));
    let mut run = Run::start(&format!("{endpoint},{closed}"), None, &["--command-timeout=1s"]);
    run.finish(4, &[&format!("cannot read from http://{closed}")]).await;
    Run::start(&both, None, &[]).finish(4, &["different clusters"]).await;
    Run::start(&format!("root:{SECRET}@{closed}"), None, &[]).finish(2, &["use --user"]).await;
    for (flag, text) in [
        ("smoke", "cannot be used with"),
        ("--rate=0", "--rate must be"),
        ("--for=2h", "at most 360000 requests"),
        ("--for=18446744073709551615h", "too long"),
        ("--prefix=", "--prefix must"),
        ("--prefix=/registry/pods/", "must not be below /registry/"),
        ("--target=etcd", "takes no --target"),
        ("--faults=/dev/zero", "larger than"),
    ] {
        Run::start(&endpoint, None, &[flag]).finish(2, &[text]).await;
    }
    for (faults, text) in [
        ("", "the key `faults`"),
        ("faults: [{name: a, start: ':', ned: ':'}]", "fault 1: unknown field `ned`"),
        ("faults: [{name: a, start: ':', for: 5}]", "5 is not a duration"),
        ("faults: [{name: a, start: ':', start: ':'}]", "already set"),
        ("faults: [{name: a, start: ':', for: 1m}]", "one round of the faults takes 63s"),
        ("faults: [{name: a, start: ':'}]\n---\nfaults: []", "more than one YAML document"),
    ] {
        Run::start(&endpoint, Some(faults), &["--for=10s"]).finish(2, &[text]).await;
    }
    for (args, status, text) in [(&["--rate=50"][..], 2, "--endpoints"), (&["smoke", "--target=none"], 4, "no target")]
    {
        let mut command = Command::new(PROGRAM);
        let output =
            command.args(["chaos", "run"]).args(args).env("ETCDCTL_ENDPOINTS", &endpoint).output().await.unwrap();
        assert!(
            output.status.code() == Some(status) && String::from_utf8_lossy(&output.stderr).contains(text),
            "{output:?}"
        );
    }
    assert_eq!(client.status().await.unwrap().header.unwrap().revision, 1);
}

#[tokio::test]
async fn fault_file_needs_every_member() {
    let (_cluster, endpoints, _) = start(config(3)).await;
    let (first, faults) = (endpoints.split(',').next().unwrap(), "faults: [{name: a, start: ':'}]");
    Run::start(first, Some(faults), &[]).finish(4, &[r#"lacks the members "n"#]).await;
}

#[tokio::test]
async fn fault_is_ended_and_keys_are_removed_after_a_signal_or_a_failed_command() {
    let (_cluster, endpoint, client) = start(config(1)).await;
    let faults = |keys: &str| {
        let end = format!("end: |\r\n    : {SECRET}\r\n    echo $CHAOS_NAME $CHAOS_HOST >>ended\r\n");
        let second = "- {name: second, start: 'echo second >>ended'}";
        format!("\u{feff}faults:\r\n- name: first\r\n  target: leader\r\n  after: 100ms\r\n  {keys}\r\n  {end}{second}")
    };
    for (keys, signal, status, text) in [
        ("start: echo >started\r\n  for: 10m", Some(Signal::INT), 130, "the run was interrupted"),
        ("start: echo >started\r\n  for: 10m", Some(Signal::TERM), 130, "the run was interrupted"),
        ("start: exit 7", None, 3, "its start command failed with exit status: 7"),
        ("start: sleep 600\r\n  timeout: 5s", None, 3, "its start command was killed"),
    ] {
        let mut run = Run::start(&endpoint, Some(&faults(keys)), &["--rate=60"]);
        if let Some(signal) = signal {
            run.until(|run| !run.read("started").is_empty() && run.saved("jsonl").contains("granted")).await;
            kill_process(Pid::from_raw(run.process.id().unwrap().cast_signed()).unwrap(), signal).unwrap();
        }
        run.finish(status, &[text]).await;
        assert_eq!(run.read("ended"), "n1 127.0.0.1\n");
        assert_eq!(contents(&client).await, (0, 0));
        assert_eq!(run.word("coverage"), "unknown");
    }
    let failing = "faults: [{name: a, start: ':', end: exit 1, after: 100ms, for: 100ms}]";
    Run::start(&endpoint, Some(failing), &[]).finish(3, &["may still be active"]).await;
}

#[tokio::test]
async fn store_that_does_not_come_back_is_inconclusive() {
    let (cluster, endpoint, _) = start(config(1)).await;
    let mut run = Run::held(&endpoint, &["--recovery-timeout=5s"]);
    run.puts(30).await;
    cluster.members()[0].kill().await.unwrap();
    run.finish(3, &["did not serve within", "cannot remove /fairlead-chaos/"]).await;
    assert_eq!(run.again("check").await, 3);
}

#[tokio::test]
async fn interrupted_run_waits_for_the_store_to_remove_its_keys() {
    let (cluster, endpoint, client) = start(config(1)).await;
    let mut run = Run::start(&endpoint, None, &["--for=10m", "--recovery-timeout=3m"]);
    run.puts(10).await;
    cluster.members()[0].kill().await.unwrap();
    kill_process(Pid::from_raw(run.process.id().unwrap().cast_signed()).unwrap(), Signal::INT).unwrap();
    run.until(|run| run.read("output").contains("did not serve the final reads")).await;
    cluster.members()[0].start().await.unwrap();
    run.finish(130, &["removed the run's keys"]).await;
    assert_eq!(contents(&client).await, (0, 0));
}
