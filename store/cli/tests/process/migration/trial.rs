//! `trial` in a cluster of real etcd. `make trial` has the long runs, with TLS, load and faults.

use std::process::Stdio;

use fairlead_etcd_client::{kv, pb};
use fairlead_test_support::migration::{Server, enable_auth, fairlead, populate};
use fairlead_test_support::wait::PATIENCE;
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::process::{Child, ChildStdout, Command};

use super::directories::start_all;
use super::real_etcd;
use super::replay::{Caller, Step, jwt_flag};

struct Trial {
    process: Child,
    output: BufReader<ChildStdout>,
    text: String,
}

impl Trial {
    /// Runs in the directory and on the peer port of `place`, which is not started.
    fn start(member: &Server, place: &Server, flags: &str, bug: Option<&str>) -> Trial {
        let mut command = Command::new(crate::PROGRAM);
        command.args(["trial", "--endpoints", &member.url(), "--initial-advertise-peer-urls", &place.peer_url()]);
        command.args(["--user=root:root-password", "--out=.", "--interval=1s"]).args(flags.split_whitespace());
        command.current_dir(place.path("")).envs(bug.map(|bug| ("FAIRLEAD_PLANTED", bug))).kill_on_drop(true);
        let mut process = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        Trial { output: BufReader::new(process.stdout.take().unwrap()), process, text: String::new() }
    }

    async fn shown(&mut self, text: &str) {
        while !self.text.contains(text) {
            let read = tokio::time::timeout(PATIENCE, self.output.read_line(&mut self.text)).await;
            assert!(matches!(read, Ok(Ok(1..))), "{text:?} is not in:\n{}", self.text);
        }
    }

    async fn ends(mut self, status: i32, expected: &str) -> String {
        let ended = tokio::time::timeout(PATIENCE, self.output.read_to_string(&mut self.text)).await;
        assert!(matches!(ended, Ok(Ok(_))), "{}", self.text);
        let output = self.process.wait_with_output().await.unwrap();
        let text = self.text + &String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(status) && text.contains(expected), "{}: {text}", output.status);
        text
    }
}

#[tokio::test]
async fn trial_resumes_passes_finds_a_planted_bug_and_always_removes_its_member() {
    let Some(etcd) = real_etcd() else { return };
    let (mut members, place) = (Server::cluster(3), Server::alone());
    members.iter_mut().for_each(|member| member.spawn(&etcd));
    for member in &mut members {
        member.ready().await;
    }
    enable_auth(&members[0].client()).await;
    let (root, trial) = (members[0].login("root"), |flags, bug| Trial::start(&members[0], &place, flags, bug));
    populate(&root, "/before", true).await;
    let listed = async || root.member_list(true).await.unwrap().members;
    let before = listed().await;

    let declined = trial("", None).ends(4, "nothing was changed").await;
    assert!(declined.contains("member remove") && !declined.contains("root-password"), "{declined}");
    assert!(!place.path("trial.etcd").exists());
    root.put(kv::put("rke2/apiaddresses", "")).await.unwrap();
    trial("--yes", None).ends(4, "rke2, which promotes every learner").await;
    root.delete_range(kv::delete("rke2/apiaddresses")).await.unwrap();
    assert_eq!(listed().await, before);

    let mut killed = trial("--yes", None);
    killed.shown("equal on 3 members").await;
    killed.process.kill().await.unwrap();
    let learner = listed().await.into_iter().find(|member| member.is_learner).unwrap();
    assert!(learner.client_ur_ls.is_empty());
    Trial::start(&members[0], &Server::alone(), "--yes", None).ends(4, "the learner's seat is taken").await;
    populate(&root, "/meanwhile", true).await;
    let revision = async || root.range(kv::key("k")).await.unwrap().header.unwrap().revision;
    let last = revision().await;
    trial("--for=1s", None).ends(0, "2 leases, 2 users, 2 roles").await;
    assert_eq!((listed().await, revision().await), (before.clone(), last));

    // The first overwritten key that the compaction has left.
    let different = trial("--yes", Some("version-not-counted")).ends(1, "etcd's members agree among themselves").await;
    assert!(
        different.contains("key \"/before/many/") && different.contains("its version is 1 in Fairlead"),
        "{different}"
    );
    assert!(!different.contains("vvvv"), "{different}");

    let mut promoted = trial("--yes", None);
    promoted.shown("equal on 3 members").await;
    let learner = listed().await.into_iter().find(|member| member.is_learner).unwrap();
    // Only the leader takes the request with this user's token.
    let leader = root.status().await.unwrap().leader;
    let leader = &before.iter().find(|member| member.id == leader).unwrap().name;
    let leader = members.iter().position(|member| member.name == *leader).unwrap();
    members[leader].login("root").member_promote(learner.id).await.unwrap();
    promoted.ends(3, "promoted the trial's member").await;
    assert_eq!((listed().await, place.path("trial.etcd").read_dir().unwrap().count()), (before, 0));

    members[if leader == 2 { 1 } else { 2 }].stop(Signal::KILL).await;
    Trial::start(&members[0], &place, "--yes", None).ends(4, "not healthy").await;
}

#[tokio::test]
async fn trial_is_inconclusive_when_etcd_skips_a_permission_check_during_an_alarm() {
    let Some(etcd) = real_etcd() else { return };
    let (mut members, place) = (Server::cluster(3), Server::alone());
    let flag = jwt_flag(&place);
    members.iter_mut().for_each(|member| member.flags += &flag);
    start_all(&mut members, &etcd).await;
    members[0].client().put(kv::put("/k", "")).await.unwrap();
    enable_auth(&members[0].client()).await;
    let mut root = Caller::logged_in(&members[0], "root").await;
    assert!(root.run(&members[0], Step::AddRole("new".into())).await);
    let mut trial = Trial::start(&members[0], &place, "--yes", None);
    trial.shown("equal on 3 members").await;
    let alarm = Step::Alarm(pb::alarm_request::AlarmAction::Activate, pb::AlarmType::Nospace);
    assert!(root.run(&members[0], alarm).await);
    root.run(&members[0], Step::Delete(kv::delete("/k"))).await;
    trial.ends(3, "a request during an alarm").await;
}

#[tokio::test]
async fn trial_that_resumes_in_a_cluster_that_was_founded_again_says_so() {
    let Some(etcd) = real_etcd() else { return };
    let (mut members, place) = (Server::cluster(3), Server::alone());
    start_all(&mut members, &etcd).await;
    enable_auth(&members[0].client()).await;
    let mut killed = Trial::start(&members[0], &place, "--yes", None);
    killed.shown("equal on 3 members").await;
    killed.process.kill().await.unwrap();
    for member in &mut members {
        member.stop(Signal::KILL).await;
        std::fs::remove_dir_all(member.path("data")).unwrap();
    }
    start_all(&mut members, &etcd).await;
    enable_auth(&members[0].client()).await;
    Trial::start(&members[0], &place, "", None).ends(3, "the cluster was founded again").await;
    assert_eq!(place.path("trial.etcd").read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn trial_adds_no_learner_to_a_cluster_that_has_moved() {
    let (mut members, place) = (Server::cluster(3), Server::alone());
    start_all(&mut members, &fairlead()).await;
    Trial::start(&members[0], &place, "--yes", None).ends(4, "if it runs Fairlead already").await;
}

#[tokio::test]
async fn trial_refuses_a_single_member_and_etcds_own_directory() {
    let Some(etcd) = real_etcd() else { return };
    let (mut member, place) = (Server::alone(), Server::alone());
    member.start(&etcd).await;
    std::fs::write(place.path("etcd"), "DAEMON_ARGS=\"--max-txn-ops=all\"\n").unwrap();
    let refused = Trial::start(&member, &place, "--yes --etcd-config=etcd", None).ends(4, "needs 3 voters").await;
    assert!(refused.contains("Fairlead rejects a setting of etcd: --max-txn-ops"), "{refused}");
    let flags = format!("--yes --data-dir={}", member.path("data").display());
    Trial::start(&member, &place, &flags, None).ends(4, "contains \"member\"").await;
}
