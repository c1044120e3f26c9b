//! `fairlead snapshot undelete` and `snapshot changes --deletions`.

use fairlead_etcd_client::{Client, kv, pb};

use super::{cluster, run, url};

async fn value(client: &Client, key: &[u8]) -> Option<Vec<u8>> {
    client.range(kv::key(key.to_vec())).await.unwrap().kvs.pop().map(|it| it.value.to_vec())
}

#[tokio::test]
async fn undelete_restores_missing_keys_and_keeps_newer_writes() {
    let [mut node] = cluster::<1>();
    node.start().await;
    let client = node.client();
    let (binary_key, binary_value) = (&b"/a/\xff\0\n"[..], &b"\0\xfe\n"[..]);
    client.put(kv::put(binary_key, binary_value)).await.unwrap();
    // These need several pages.
    for number in 0..70 {
        client.put(kv::put(format!("/a/{number}"), "old")).await.unwrap();
    }
    for (key, lease) in [("/a/leased", 7), ("/a/lock", 8), ("/b", 0)] {
        if lease != 0 {
            client.lease_grant(3_600, lease).await.unwrap();
        }
        client.put(pb::PutRequest { lease, ..kv::put(key, "old") }).await.unwrap();
    }
    let deleted = client.delete_range(kv::delete_prefix("/a/")).await.unwrap().header.unwrap().revision;
    client.delete_range(kv::delete("/b")).await.unwrap();
    client.lease_revoke(8).await.unwrap();
    for (key, value) in [("/a/1", "new"), ("/a/2", "old")] {
        client.put(kv::put(key, value)).await.unwrap();
    }
    let endpoint = format!("--endpoints={}", url(node.client_port));
    run(&node, &format!("snapshot save saved.db {endpoint}"), 0, "saved").await;
    assert_eq!(
        run(&node, "snapshot changes saved.db --deletions", 0, "").await,
        format!(
            "- revision {deleted} deleted 73 keys with the prefix /a/\n- revision {} deleted 1 key: /b\n",
            deleted + 1
        )
    );

    let command =
        |revision: i64| format!("snapshot undelete saved.db --prefix=/a/ --to-revision={revision} {endpoint}");
    run(&node, &command(deleted), 1, "has no key with this prefix").await;
    let undelete = command(deleted - 1);
    run(&node, &format!("{undelete} --dry-run"), 0, ": 73 (would restore 70, unchanged 1, left 2)").await;
    assert_eq!(value(&client, b"/a/0").await, None);
    let printed = run(&node, &undelete, 0, ": 73 (restored 70, unchanged 1, left 2)").await;
    for line in ["left /a/1: it has another value now\n", "left /a/lock: its lease has ended\n"] {
        assert!(printed.contains(line), "{printed}");
    }
    assert_eq!(client.range(kv::prefix("/")).await.unwrap().count, 72);
    assert_eq!(value(&client, binary_key).await.unwrap(), binary_value);
    assert_eq!(value(&client, b"/a/1").await.unwrap(), b"new");
    assert_eq!(client.range(kv::key("/a/leased")).await.unwrap().kvs[0].lease, 7);

    run(&node, &format!("{undelete} --overwrite"), 0, ": 73 (restored 1, unchanged 71, left 1)").await;
    assert_eq!(value(&client, b"/a/1").await.unwrap(), b"old");
}
