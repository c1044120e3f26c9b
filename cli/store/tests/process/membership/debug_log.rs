//! What `--log-level debug` adds.

use fairlead_etcd_client::kv;

use super::harness::found;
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
