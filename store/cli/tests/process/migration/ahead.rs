//! `import-ahead` beside a running etcd: the start that uses its state, the doubts that make it import in full, and kills.

use std::fs::{self, File};
use std::process::Stdio;

use fairlead_etcd_client::kv;
use fairlead_task::SpawnBoxed as _;
use fairlead_test_support::migration::{Server, assert_auth, enable_auth, fairlead, output, populate};
use fairlead_test_support::wait::{PATIENCE, eventually};
use rustix::process::{Pid, Signal};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;

use super::directories::{Acknowledged, LAGGING_DATABASE, start_all, write_until_aborted};
use super::real_etcd;
use super::rolling::{assert_has_all, assert_no_snapshot};
use super::served::served;

const ADOPTED: &str = "using the state that was converted ahead";
const IN_FULL: &str = "importing in full";

fn command(server: &Server) -> Command {
    let mut command = server.command_as(crate::PROGRAM.as_ref(), Some("import-ahead"));
    command.stdout(Stdio::null());
    command
}

fn log(server: &Server) -> String {
    fs::read_to_string(server.path("ahead.log")).unwrap()
}

async fn convert(server: &Server) -> Child {
    let child = command(server).stderr(File::create(server.path("ahead.log")).unwrap()).spawn().unwrap();
    assert!(eventually(async || log(server).contains("ready for the switch")).await, "{}", log(server));
    child
}

async fn succeeds(mut child: Child) {
    assert!(tokio::time::timeout(PATIENCE, child.wait()).await.unwrap().unwrap().success());
}

fn signal(child: &Child, signal: Signal) {
    fairlead_chaos_tests::cluster::process::signal_child(
        Pid::from_raw(child.id().unwrap().cast_signed()).unwrap(),
        signal,
    )
    .unwrap();
}

async fn terminate(child: Child) {
    signal(&child, Signal::TERM);
    succeeds(child).await;
}

/// Runs `command` until it aborts at the failpoint `point`.
async fn crash_at(mut command: Command, point: &str) {
    let errors = output(command.env("GOFAIL_FAILPOINTS", format!("{point}=panic"))).await.unwrap_err();
    assert!(errors.contains(&format!("failpoint {point} panic")), "{errors}");
}

async fn copy(server: &Server, from: &str, to: &str) {
    fs::remove_dir_all(server.path(to)).ok();
    output(Command::new("cp").args(["-a", from, to]).current_dir(server.path(""))).await.unwrap();
}

#[tokio::test]
async fn members_agree_whether_the_command_runs_was_killed_or_never_ran() {
    let Some(etcd) = real_etcd() else { return };
    let mut servers = Server::cluster(3);
    servers[0].flags += " --snapshot-count=40 --wal-dir=wal";
    servers[1].flags += LAGGING_DATABASE;
    servers.iter_mut().for_each(|server| server.flags += " --strict-reconfig-check=false");
    start_all(&mut servers, &etcd).await;
    let client = servers[0].client();
    populate(&client, "/before", true).await;
    let (acknowledged, mut writers) = (Acknowledged::default(), JoinSet::new());
    for (writer, server) in servers.iter().enumerate() {
        writers.spawn_boxed(write_until_aborted(server.client(), writer, acknowledged.clone()));
    }
    let (running, mut killed) = tokio::join!(convert(&servers[0]), convert(&servers[1]));
    assert!(output(&mut command(&servers[0])).await.unwrap_err().contains("another process uses"));
    let learner = client.member_add(vec!["http://127.0.0.1:1".into()], true).await.unwrap().member.unwrap();
    // etcd drops a change of members that directly follows another (etcd#14040). This write orders them.
    client.role_add("later").await.unwrap();
    client.member_remove(learner.id).await.unwrap();
    populate(&client, "/during", true).await;
    killed.kill().await.unwrap();
    populate(&client, "/after", false).await;
    servers.iter().for_each(|server| server.signal(Signal::KILL));
    writers.shutdown().await;
    for server in &mut servers {
        server.exited().await;
    }

    start_all(&mut servers, &fairlead()).await;
    succeeds(running).await;
    assert!(!log(&servers[0]).contains("converting again"), "{}", log(&servers[0]));
    assert_has_all(&servers[0], &acknowledged).await;
    let expected = served(&servers[2].client()).await;
    for (server, is_ahead) in servers.iter().zip([true, true, false]) {
        assert_eq!(served(&server.client()).await, expected, "{}", server.name);
        assert_eq!(server.client().member_list(true).await.unwrap().members.len(), 3);
        assert_eq!(
            (server.log().contains(ADOPTED), server.log().contains(IN_FULL)),
            (is_ahead, false),
            "{}",
            server.log()
        );
        assert!(!server.path("data/member.ahead").exists());
        assert_no_snapshot(server);
    }
    assert!(output(&mut command(&servers[0])).await.unwrap_err().contains("data directory"));
}

#[tokio::test]
async fn kill_at_each_step_loses_nothing_and_keeps_the_converted_state() {
    let Some(etcd) = real_etcd() else { return };
    let mut server = Server::alone();
    server.start(&etcd).await;
    populate(&server.client(), "/before", true).await;
    for point in ["import_ahead::copied", "import_ahead::converted"] {
        crash_at(command(&server), point).await;
    }
    enable_auth(&server.client()).await;
    populate(&server.login("root"), "/after", true).await;
    crash_at(command(&server), "import_ahead::applied").await;
    let expected = served(&server.login("root")).await;
    server.stop(Signal::KILL).await;
    for point in ["import::caught_up", "import::linked", "import::staged"] {
        crash_at(server.command(&fairlead()), point).await;
    }
    copy(&server, "data", "uncommitted").await;
    for points in [&["import::committed", "import::cleaned"][..], &[]] {
        for point in points {
            crash_at(server.command(&fairlead()), point).await;
        }
        server.start(&fairlead()).await;
        assert_eq!(server.log().contains(ADOPTED), points.is_empty(), "{}", server.log());
        assert_eq!(served(&server.login("root")).await, expected);
        assert_auth(&server).await;
        assert!(!server.path("data/member.ahead").exists());
        server.stop(Signal::KILL).await;
        copy(&server, "uncommitted", "data").await;
    }
}

#[tokio::test]
async fn each_doubt_makes_the_start_import_in_full_and_say_why() {
    let Some(etcd) = real_etcd() else { return };
    let (mut server, mut other) = (Server::alone(), Server::alone());
    // The state keeps a large value in another place than a small one.
    let large = |value: &str| value.repeat(1000);
    let put =
        async |server: &Server, value: &'static str| server.client().put(kv::put("/k", large(value))).await.unwrap();
    tokio::join!(server.start(&etcd), other.start(&etcd));
    populate(&server.client(), "/keys", true).await;
    terminate(convert(&other).await).await;
    server.stop(Signal::TERM).await;
    copy(&server, "data", "older").await;
    // Two histories with the same ids, terms and indexes, of which the second is converted.
    for value in ["forked", "right"] {
        copy(&server, "older", "data").await;
        server.start(&etcd).await;
        put(&server, value).await;
        server.stop(Signal::TERM).await;
        copy(&server, "data", value).await;
    }
    // So that the last write is applied from the WAL.
    copy(&server, "older/member/snap/db", "data/member/snap/db").await;
    terminate(convert(&server).await).await;
    copy(&server, "data/member.ahead", "ahead").await;
    copy(&server, other.path("data/member.ahead").to_str().unwrap(), "foreign").await;
    copy(&server, "right", "other-db").await;
    fs::copy(server.path("forked/member/snap/db"), server.path("other-db/member/snap/db")).unwrap();
    copy(&server, "ahead", "damaged").await;
    for file in fs::read_dir(server.path("damaged/state/gen-0000000001")).unwrap().map(|it| it.unwrap().path()) {
        if file.extension().is_some_and(|it| it == "sst") && file.metadata().unwrap().len() > 4000 {
            std::os::unix::fs::FileExt::write_all_at(&File::options().write(true).open(file).unwrap(), b"bad", 50)
                .unwrap();
        }
    }
    fs::create_dir(server.path("unfinished")).unwrap();
    // A file's name has the index of its first entry.
    copy(&server, "right", "purged").await;
    let wal = |first: u64| server.path(&format!("purged/member/wal/{:016x}-{first:016x}.wal", 0));
    fs::rename(wal(0), wal(9999)).unwrap();

    for (data, ahead, value, reason) in [
        ("right", "ahead", Some("right"), ADOPTED),
        ("older", "ahead", None, "but etcd has committed only"),
        ("forked", "ahead", Some("forked"), "as after a restore"),
        ("other-db", "ahead", Some("forked"), "the last write of etcd's database"),
        ("purged", "ahead", Some("right"), "etcd has purged the WAL file"),
        ("right", "foreign", Some("right"), "another member or cluster"),
        ("right", "damaged", Some("right"), "checksum mismatch"),
        ("right", "unfinished", Some("right"), "has no converted state"),
    ] {
        copy(&server, data, "data").await;
        copy(&server, ahead, "data/member.ahead").await;
        server.start(&fairlead()).await;
        let logged = server.log();
        assert!(logged.contains(reason) && logged.contains(IN_FULL) == (reason != ADOPTED), "{reason}: {logged}");
        let found = server.client().range(kv::key("/k")).await.unwrap().kvs;
        assert_eq!(found.first().map(|kv| kv.value.clone()), value.map(|it| large(it).into()), "{reason}");
        assert!(!server.path("data/member.ahead").exists());
        server.stop(Signal::KILL).await;
    }
}

#[tokio::test]
async fn command_that_hangs_delays_the_start_for_a_bounded_time_and_leaves_nothing() {
    let Some(etcd) = real_etcd() else { return };
    let mut server = Server::alone();
    server.start(&etcd).await;
    let hanging = convert(&server).await;
    signal(&hanging, Signal::STOP);
    server.client().put(kv::put("/k", "")).await.unwrap();
    server.stop(Signal::KILL).await;
    server.start(&fairlead()).await;
    assert!(server.log().contains("import-ahead has not exited"), "{}", server.log());
    assert_eq!(server.client().range(kv::key("/k")).await.unwrap().count, 1);
    signal(&hanging, Signal::CONT);
    succeeds(hanging).await;
    assert!(!server.path("data/member.ahead").exists());
}

#[tokio::test]
async fn command_gives_its_space_back_before_etcd_lacks_any() {
    let Some(etcd) = real_etcd() else { return };
    let mut server = Server::alone();
    server.start(&etcd).await;
    server.stop(Signal::TERM).await;
    let mut running = convert(&server).await;
    // A sparse end makes the database as large as the disk.
    let disk = rustix::fs::statvfs(server.path("data")).unwrap();
    let database = File::options().write(true).open(server.path("data/member/snap/db")).unwrap();
    database.set_len(disk.f_blocks * disk.f_frsize).unwrap();
    assert_eq!(tokio::time::timeout(PATIENCE, running.wait()).await.unwrap().unwrap().code(), Some(1));
    assert!(log(&server).contains("MiB free, and needs") && !server.path("data/member.ahead").exists());
    let errors = output(&mut command(&server)).await.unwrap_err();
    assert!(errors.contains("MiB free, and needs") && !errors.contains("converting"), "{errors}");
}

#[tokio::test]
async fn snapshot_from_etcds_leader_is_converted_again_or_imported_in_full() {
    let Some(etcd) = real_etcd() else { return };
    let mut servers = Server::cluster(3);
    servers.iter_mut().for_each(|server| server.flags += " --snapshot-count=100");
    start_all(&mut servers, &etcd).await;
    terminate(convert(&servers[2]).await).await;
    servers[2].stop(Signal::TERM).await;
    copy(&servers[2], "data/member.ahead", "before").await;
    let running = convert(&servers[2]).await;
    // etcd keeps 5,000 entries for a member that lags.
    let mut writers = JoinSet::new();
    for client in std::iter::repeat_n(servers[0].client(), 64) {
        writers.spawn_boxed(async move {
            for _ in 0..85 {
                client.put(kv::put("/k", "v")).await.unwrap();
            }
        });
    }
    writers.join_all().await;
    servers[2].start(&etcd).await;
    let converted_again = || log(&servers[2]).split("converting again").skip(1).any(|it| it.contains("ready for"));
    assert!(eventually(async || converted_again()).await, "{}", log(&servers[2]));
    terminate(running).await;
    // A state that ends at the snapshot itself is not adopted. The second put makes etcd log that the first is committed.
    for value in ["first", "second"] {
        servers[2].client().put(kv::put("/after", value)).await.unwrap();
    }
    terminate(convert(&servers[2]).await).await;
    assert!(!log(&servers[2]).contains("converting"), "{}", log(&servers[2]));
    let expected = served(&servers[2].client()).await;
    for server in &mut servers {
        server.stop(Signal::KILL).await;
    }

    copy(&servers[2], "data", "outdated").await;
    copy(&servers[2], "before", "outdated/member.ahead").await;
    start_all(&mut servers, &fairlead()).await;
    assert!(servers[2].log().contains(ADOPTED), "{}", servers[2].log());
    assert_eq!(served(&servers[2].client()).await, expected);
    servers[2].stop(Signal::KILL).await;
    copy(&servers[2], "outdated", "data").await;
    servers[2].spawn(&fairlead());
    assert!(eventually(async || servers[2].log().contains("imported etcd's data directory")).await);
    assert!(servers[2].log().contains("as when etcd has received a snapshot"), "{}", servers[2].log());
}
