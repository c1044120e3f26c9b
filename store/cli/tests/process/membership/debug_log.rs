//! What the log says about requests and elections.

use fairlead_etcd_client::kv;
use fairlead_test_support::wait::eventually;
use rustix::process::Signal;

use super::harness::{found, id_of};
use super::sick::make_first_lead;

#[tokio::test]
async fn debug_lines_explain_a_request_and_an_election_and_hold_no_values() {
    let mut servers = found::<3>("--log-level=debug --warning-unary-request-duration=1h").await;
    make_first_lead(&servers).await;
    servers[1].client().put(kv::put("the-key", "the-value")).await.unwrap();
    let request = ["request stats", r#""method":"Put""#, r#""key":"the-key""#, r#""replicate_us":"#];
    assert!(servers[1].logs(&request).await, "{}", servers[1].log());

    // The last member can reach no voter, and says so for each.
    servers[0].kill().await;
    servers[2].kill().await;
    assert!(servers[1].logs(&["vote not received", r#""round":"pre-vote""#]).await, "{}", servers[1].log());
    let logs = servers.each_ref().map(|server| server.log()).concat();
    assert!(logs.contains("vote granted"), "{logs}");
    let value_as_numbers = format!("{:?}", b"the-value");
    assert!(!logs.contains("the-value") && !logs.contains(value_as_numbers.trim_matches(['[', ']'])), "{logs}");
}

#[tokio::test]
async fn a_leader_that_resumes_logs_its_successor_with_the_successors_term() {
    let servers = found::<3>("").await;
    let ids = [id_of(&servers[0]).await, id_of(&servers[1]).await, id_of(&servers[2]).await];
    let mut leader = None;
    let has_leader = async || {
        let id = servers[0].client().status().await.unwrap().leader;
        leader = ids.iter().position(|it| *it == id);
        leader.is_some()
    };
    assert!(eventually(has_leader).await, "{}", servers[0].log());
    let leader = leader.unwrap();
    let (paused, other) = (&servers[leader], &servers[(leader + 1) % 3]);
    let status = async || other.client().status().await.unwrap();
    paused.signal(Signal::STOP);
    assert!(eventually(async || ![0, ids[leader]].contains(&status().await.leader)).await, "{}", other.log());
    let new_term = status().await.raft_term;
    paused.signal(Signal::CONT);

    // The leaders and terms in a log. The last line may be incomplete.
    let known = |log: &str| -> Vec<(String, u64)> {
        let lines = log.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        let lines = lines.filter(|line| line["msg"] == "a leader is known");
        lines.map(|line| (line["leader"].as_str().unwrap().to_owned(), line["term"].as_u64().unwrap())).collect()
    };
    let follows = async || known(&paused.log()).iter().any(|(_, term)| *term >= new_term);
    assert!(eventually(follows).await, "{}", paused.log());
    let all = known(&servers.each_ref().map(|server| server.log()).join("\n"));
    for (leader, term) in &all {
        assert!(all.iter().all(|other| other.1 != *term || other.0 == *leader), "two leaders of term {term}: {all:?}");
    }
}
