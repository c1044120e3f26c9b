//! Imports the directories of three killed members of etcd 3.6, which no package provides. `fixtures/generate.py` wrote them.

use fairlead_etcd_client::{Credentials, kv};

use crate::released::{expected, start, state, unpack};

const FIXTURE: &str = "etcd-3.6/cluster";

/// A number in a line of the JSON log.
fn field(line: &str, name: &str) -> u64 {
    serde_json::from_str::<serde_json::Value>(line).unwrap()[name].as_u64().unwrap()
}

#[tokio::test]
async fn directories_of_etcd_3_6_give_the_hash_leases_and_users_that_it_served() {
    let (directory, expected) = (unpack(FIXTURE), expected(FIXTURE));
    let mut members: Vec<_> = expected.flags.iter().map(|flags| start(directory.path(), flags)).collect();
    let converted = members[0].0.logged("converted etcd's database and WAL").await;
    let only_in_wal = field(&converted, "last_index") - field(&converted, "consistent_index");
    assert!(only_in_wal >= 6, "the first member's database must lack the last writes: {converted}");
    for (member, _) in &mut members {
        member.logged("ready to serve client requests").await;
    }
    for (_, client) in &members {
        let [root, app] = ["root", "app"].map(|user| client.with_credentials(Credentials::new(user, "secret")));
        assert_eq!(state(&root).await, expected.state);
        let listed = root.member_list(true).await.unwrap().members.into_iter();
        let mut listed: Vec<_> =
            listed.map(|it| format!("{:x} {} {}", it.id, it.name, it.peer_ur_ls.join(" "))).collect();
        listed.sort();
        assert_eq!(listed, expected.members);
        assert!(client.range(kv::key("/a")).await.unwrap_err().message().contains("user name is empty"));
        assert!(app.put(kv::put("/denied", "")).await.unwrap_err().message().contains("permission denied"));
    }
    let app = members[0].1.with_credentials(Credentials::new("app", "secret"));
    let revision = app.put(kv::put("/app/after", "")).await.unwrap().header.unwrap().revision;
    assert_eq!(revision, expected.state.revision + 1);
}
